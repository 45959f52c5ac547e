"""Nothing rises beside a member whose peerupgrade is too old to run with this release (R36)."""

import pytest

from peerupgrade.core.explain.why import explain
from peerupgrade.core.liveness.verdicts import Verdict
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import UpgradeInProgress
from peerupgrade.core.model.ways import Act
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.decision_filter import may_allow_decision
from peerupgrade.core.raising.outdated_peers import is_outdated_peer
from peerupgrade.core.rollout.order import next_members
from tests.core.builders import NOW_MS, V, are_down, member, record, snapshot, with_dead
from tests.core.rollouts import brought, names, rollout, view

OLD = {"release": "0.5.9"}
UPGRADING = {"upgrade": UpgradeInProgress("1.0", 1)}


def decided(the_record, *members):
    decision = next_decision(snapshot(the_record, *members), NOW_MS, MasterKnowledge())
    return decision and decision.kind


def why(shown, dead=()):
    return explain(with_dead(shown, dead), NOW_MS, are_down(dead))


@pytest.mark.parametrize(
    ("release", "is_outdated"),
    [
        ("", True),
        ("no version", True),
        ("0.5.9", True),
        ("0.6.0", False),
        ("0.7.0.dev0", False),
        ("0.10.0", False),
    ],
)
def test_a_member_is_outdated_by_its_release_of_peerupgrade(release, is_outdated):
    assert is_outdated_peer(member("a", release=release)) is is_outdated


@pytest.mark.parametrize(
    ("changes", "otherwise"), [({}, DecisionKind.FLOOR), ({"floor": V("2.0")}, DecisionKind.RAISED)]
)
def test_no_raise_begins_or_goes_on(changes, otherwise):
    known = record(**UPGRADING, **changes)
    assert decided(known, member("a", "2.0"), member("b", "2.0", **OLD)) is None
    assert decided(known, member("a", "2.0"), member("b", "2.0")) is otherwise


def test_the_level_rises_only_after_its_upgrade_and_the_master_notices_that():
    known = record(level=3)
    assert decided(known, member("a"), member("b", **OLD)) is None
    assert decided(known, member("a"), member("b")) is DecisionKind.LEVEL_RAISED
    assert may_allow_decision(snapshot(known, member("b", **OLD)), "b", member("b"))
    assert not may_allow_decision(snapshot(known, member("b")), "b", member("b"))


@pytest.mark.parametrize("how", [{}, {"task": "restart"}], ids=["an upgrade", "a task"])
def test_no_node_gets_a_turn(how):
    def following(**changes):
        return names(
            next_members(view(member("a"), member("b", **changes), rollout=rollout(**how)), NOW_MS)
        )

    assert following(**OLD) == []
    assert following() == ["a"]


@pytest.mark.parametrize("how", [{"rollback": True}, {"downgrade": True, "version": V("1.0")}])
def test_nodes_still_go_back(how):
    shown = view(brought("a"), member("b", **OLD), rollout=rollout(**how))
    assert names(next_members(shown, NOW_MS)) == ["a"]


@pytest.mark.parametrize(
    ("state", "verdict", "following"),
    [
        (MembershipState.SERVING, Verdict.DOWN, ["a"]),
        (MembershipState.STANDBY, Verdict.STOPPED, ["a"]),
        (MembershipState.AWAY, Verdict.SUSPECTED, ["a"]),
        (MembershipState.SERVING, Verdict.SUSPECTED, []),
        (MembershipState.SERVING, Verdict.CUT_OFF, []),
    ],
)
def test_the_entry_of_a_stopped_or_dead_member_holds_no_turn(state, verdict, following):
    members = member("a"), member("b", membership=state, **OLD), member("c")
    shown = view(*members, rollout=rollout(budget=2, skipped=("b", "c")))
    assert names(next_members(shown, NOW_MS, are_down("b", verdict))) == following


@pytest.mark.parametrize(
    "shown",
    [
        pytest.param(snapshot(record(), member("a"), member("b", **OLD)), id="at rest"),
        pytest.param(
            snapshot(record(**UPGRADING), member("a", "2.0"), member("b", "2.0", **OLD)), id="raise"
        ),
        pytest.param(view(member("a"), member("b", **OLD)), id="rollout"),
        pytest.param(
            view(member("a"), member("b", **OLD), rollout=rollout(task="restart")), id="task"
        ),
    ],
)
def test_why_says_to_upgrade_it_first_unless_it_is_dead(shown):
    (blocker,) = [one for one in why(shown) if one.code == "outdated_peerupgrade"]
    assert blocker.evidence.startswith("b runs peerupgrade 0.5.9")
    assert blocker.remedy == "upgrade peerupgrade on b to 0.6.0 first"
    about_b = [one for one in why(shown, dead="b") if one.subject == "b"]
    assert {one.ways[0].act for one in about_b} == {Act.START}
    assert "outdated_peerupgrade" not in [one.code for one in about_b]


def test_why_explains_that_other_nodes_wait_for_an_outdated_master():
    (blocker,) = why(snapshot(record(master="b"), member("a"), member("b", **OLD)))
    assert "it is the master, so nodes with a newer peerupgrade wait" in blocker.evidence


def test_a_stopped_member_is_only_away():
    away = member("b", membership=MembershipState.AWAY, **OLD)
    found = why(snapshot(record(**UPGRADING), member("a", "2.0"), away))
    assert {one.code for one in found} == {"older_version", "away"}

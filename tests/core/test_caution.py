"""Advice neither spreads a bad release, nor takes down the last host that serves (R80)."""

import pytest

from peerupgrade.core.explain.caution import failing_members, with_caution
from peerupgrade.core.liveness.verdicts import Verdict
from peerupgrade.core.model import advised
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Crash, Health, HealthState, MembershipState, Tombstone
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.ways import (
    ROLL_BACK,
    Act,
    If,
    change,
    exclude,
    fix,
    install,
    run,
    wait,
)
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.rollout_reasons import paused
from tests.core.builders import V, are_down, member
from tests.core.rollouts import UNKNOWN, at, brought, ended, health, names, rollout, turn, view
from tests.support.values import replace

SKIP, RESUME, REPAIR = run(advised.Skip(), "a"), run(advised.Resume()), fix("fix the cause")
WAIT = wait("wait until another node serves")
ONE_FAILED_PROBE = Health(HealthState.HEALTHY, "503")
ROLLBACK = rollout(rollback=True, last_good=V("1.0"))
DOWNGRADE = rollout(version=V("1.0"), downgrade=True)
BROKEN = brought("a", health=health())


def judged(shown, *ways, subject="a", dead=(), verdict=Verdict.DOWN):
    """What becomes of a blocker that advises these ways."""
    blocker = Blocker(paused.code, subject, 0, "it waits", ways)
    (found,) = with_caution([blocker], shown, are_down(dead, verdict))
    return found


@pytest.mark.parametrize(
    ("changes", "dead", "is_failing"),
    [
        ({"health": health()}, "", True),
        ({"health": ONE_FAILED_PROBE}, "", True),
        ({"health": UNKNOWN}, "", False),
        ({"health": health()}, "a", False),
        ({"health": health(), "membership": MembershipState.AWAY}, "", False),
        ({"health": health(), "turn_progress": at(TurnStep.RESTART)}, "", False),
    ],
    ids=["unhealthy", "one failed probe", "starting", "dead", "away", "drained"],
)
def test_only_a_member_that_gets_requests_can_degrade_the_cluster(changes, dead, is_failing):
    failing = failing_members(view(member("a", **changes)), are_down(dead))
    assert names(failing) == (["a"] if is_failing else [])


@pytest.mark.parametrize(("aborted", "way"), [(False, ROLL_BACK), (True, exclude("a"))])
def test_a_dead_host_may_be_excluded_once_the_bad_release_cannot_spread(aborted, way):
    shown = view(BROKEN, member("b"), member("c"), rollout=rollout(aborted=aborted))
    assert judged(shown, exclude("a"), dead="a").ways == (way,)


@pytest.mark.parametrize("back", [ROLLBACK, DOWNGRADE], ids=["rollback", "downgrade"])
def test_the_last_host_may_go_back_if_its_release_is_what_breaks_the_others(back):
    shown = view(BROKEN, brought("b", "3.11"), rollout=back)
    assert judged(shown, install("1.0", "b"), SKIP).ways == (SKIP.only(If.VICTIM),)


@pytest.mark.parametrize(
    ("changes", "dead"),
    [({"health": health()}, ""), ({"health": ONE_FAILED_PROBE}, ""), ({}, "a")],
    ids=["unhealthy", "in doubt", "dead"],
)
def test_a_skip_must_not_let_the_last_host_go_while_the_other_stays_down(changes, dead):
    assert judged(view(member("a", **changes), member("b")), SKIP, dead=dead).ways == (WAIT,)


@pytest.mark.parametrize(
    ("progress", "is_advised"),
    [
        (at(TurnStep.INSTALL, TurnState.FAILED), True),
        (at(TurnStep.INSTALL), True),
        (at(TurnStep.VERIFY, TurnState.FAILED), True),
        (at(TurnStep.RESTART), False),
        (at(TurnStep.RESTART, TurnState.FAILED), False),
        (at(TurnStep.RESTART, TurnState.WAITING), True),
    ],
    ids=["not installed", "installing", "has started", "restarting", "does not start", "by hand"],
)
def test_the_other_host_may_be_skipped_in_its_turn_if_it_will_come_back(progress, is_advised):
    shown = view(member("a", turn_progress=progress), member("b"), rollout=rollout(turn("a")))
    assert (Act.SKIP in [way.act for way in judged(shown, SKIP).ways]) == is_advised


def test_a_dead_host_may_be_skipped_if_the_last_host_has_had_its_turn():
    assert judged(view(member("a"), brought("b")), SKIP, dead="a").ways == (SKIP,)


def test_the_last_host_may_be_skipped_itself():
    shown, both = view(member("a"), member("b", health=health())), run(advised.Skip(), "a", "b")
    assert judged(shown, both).ways == (both,)
    assert judged(shown, SKIP, dead="a", verdict=Verdict.STOPPED).ways == (SKIP,)


@pytest.mark.parametrize(("budget", "way"), [(1, RESUME), (2, WAIT)])
def test_a_rollout_is_not_to_be_resumed_if_its_budget_would_take_the_last_host(budget, way):
    shown = view(member("a"), member("b"), rollout=rollout(budget=budget, pause=Hold("ann", "", 1)))
    assert judged(shown, RESUME, dead="a").ways == (way,)


@pytest.mark.parametrize(
    ("members", "is_advised"),
    [
        ((member("a"),), True),
        ((member("a"), member("b", membership=MembershipState.AWAY)), False),
        (
            (member("a", operating=V("0.9"), operating_revision=1), member("b", health=UNKNOWN)),
            False,
        ),
    ],
    ids=["a cluster of one", "the other is away", "it serves while it switches"],
)
def test_the_last_host_is_not_to_be_upgraded_by_hand_unless_it_is_alone(members, is_advised):
    way = install("2.0", "a")
    assert judged(view(*members, rollout=None), way).ways == (way if is_advised else WAIT,)


@pytest.mark.parametrize(
    ("under_way", "settled_revision", "dead", "is_advised"),
    [
        (DOWNGRADE, 4, "a", False),
        (DOWNGRADE, 4, "", True),
        (DOWNGRADE, 5, "a", True),
        (rollout(), 4, "a", True),
    ],
    ids=["its answer is needed", "alive", "all have answered", "upgrade"],
)
def test_a_skip_is_not_advised_if_a_downgrade_would_still_wait_for_the_dead_host(
    under_way, settled_revision, dead, is_advised
):
    members = (member(name, "1.5") for name in "abc")
    shown = view(*members, rollout=under_way, settled_revision=settled_revision)
    assert (SKIP in judged(shown, SKIP, dead=dead).ways) == is_advised


def test_a_cluster_in_which_both_releases_fail_is_shown_how_to_stop():
    shown = view(BROKEN, member("b", health=health()))
    stop = run(advised.Abort()).to("give up").only(If.BOTH_BROKEN)
    assert judged(shown, ROLL_BACK).ways == (ROLL_BACK, stop)
    assert judged(shown, REPAIR).ways == (REPAIR,)


@pytest.mark.parametrize(
    ("subject", "way", "conditions"),
    [
        ("", RESUME, [If.OLDER_BROKEN, If.OLDER_WORKS]),
        ("a", REPAIR, [If.ALWAYS, If.OLDER_BROKEN]),
        ("b", REPAIR, [If.ALWAYS]),
    ],
    ids=["going on", "the failing node", "another node"],
)
def test_a_rollback_to_a_failing_release_offers_to_stop(subject, way, conditions):
    members = member("a", health=health()), brought("b"), brought("c", "3.11")
    ways = judged(view(*members, rollout=ROLLBACK), way, subject=subject).ways
    assert [one.condition for one in ways] == conditions


@pytest.mark.parametrize(
    ("under_way", "condition"),
    [(rollout(version=V("1.0"), task="restart"), If.TRUSTED), (ROLLBACK, If.ALWAYS)],
    ids=["restart", "rollback"],
)
def test_going_on_beside_a_failing_release_is_safe_only_in_a_rollback(under_way, condition):
    shown = view(member("a", "2.0", health=health()), member("b"), member("c"), rollout=under_way)
    assert judged(shown, RESUME).ways[-1] == RESUME.only(condition)


def test_a_release_that_cannot_serve_or_has_crashed_is_not_to_be_installed():
    others, way = (member("b"), member("c")), install("2.0", "b")
    too_new = member("a", "2.0", lowest="1.5", membership=MembershipState.STANDBY)
    found = judged(view(too_new, *others, rollout=None), way)
    assert (found.evidence, found.ways[0]) == ("it waits; 2.0 does not support 1.0", ROLL_BACK)
    crashed = replace(view(*others, rollout=None), crashes=(Crash("a", V("2.0"), 1, 2, 3),))
    found = judged(crashed, way)
    assert (found.evidence, found.ways[0]) == ("it waits; 2.0 has crashed", ROLL_BACK)


def test_a_release_is_not_blamed_for_what_another_release_does_not_support():
    too_new = member("a", "3.0", lowest="2.0", membership=MembershipState.STANDBY)
    assert judged(view(too_new, member("b"), member("c")), RESUME).ways == (RESUME,)


@pytest.mark.parametrize(
    ("paused_by", "members", "evidence"),
    [
        ("a", "bc", "it waits; a was excluded since"),
        ("a", "abc", "it waits"),
        ("ann", "bc", "it waits"),
    ],
    ids=["excluded", "back again", "an operator"],
)
def test_a_release_stays_in_doubt_after_its_victim_was_excluded(paused_by, members, evidence):
    shown = view(*map(member, members), rollout=rollout(pause=Hold(paused_by, "errors", 1)))
    shown = replace(shown, excluded={"a": Tombstone("a", 0, "an earlier token", "ann", "gone", 2)})
    assert judged(shown, RESUME).evidence == evidence


def test_a_release_is_not_blamed_for_the_crash_of_another():
    shown = replace(view(*map(member, "abc")), crashes=(Crash("d", V("1.0"), 1, 2, 3),))
    assert judged(shown, RESUME).ways == (RESUME,)


def test_a_rejected_release_that_no_member_has_is_not_said_to_be_anywhere():
    last = ended(aborted=True, given_up=(V("2.0"),))
    shown = view(*map(member, "abc"), rollout=None, rollout_end=last)
    assert judged(shown, install("2.0", "a")).evidence == "it waits; 2.0 was rejected"


@pytest.mark.parametrize(("budget", "is_advised"), [(2, True), (3, False)])
def test_no_budget_is_advised_that_would_take_all_members_down(budget, is_advised):
    way = change(budget=budget)
    assert (way in judged(view(*map(member, "abc")), way).ways) == is_advised


def test_only_going_on_is_said_to_end_a_rollback_that_has_reached_every_member():
    shown = view(member("a", health=health()), rollout=ROLLBACK)
    assert judged(shown, REPAIR, SKIP).ways == (REPAIR, SKIP.to("end the rollback"))


@pytest.mark.parametrize("way", [SKIP, RESUME])
def test_without_a_rollout_going_on_takes_no_host_down(way):
    assert judged(view(member("a"), member("b"), rollout=None), way, dead="a").ways == (way,)

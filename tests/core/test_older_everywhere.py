"""What `rollback` does, and `why` advises, after an older release was put back by hand."""

import pytest

from peerupgrade.core.explain.failed_starts import failed_applications
from peerupgrade.core.explain.node_status import for_visitor
from peerupgrade.core.explain.refused_release import refused_release
from peerupgrade.core.explain.why import explain
from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.holders import held_release
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.model.notes import STARTUP_NOTE
from peerupgrade.core.model.record import CompletedUpgrade
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import RefusedRelease
from peerupgrade.core.model.ways import Act, If
from peerupgrade.core.planning.downgrade_plan import plan_downgrade
from peerupgrade.core.raising.acting import MasterKnowledge, next_decision
from peerupgrade.core.reasons.node_reasons import no_master
from peerupgrade.core.rollout.rollback import rollback_target
from peerupgrade.core.rollout.rollback_command import StartDowngrade, start_downgrade
from tests.core.builders import V, are_down, member, record, snapshot
from tests.core.rollouts import NOW_MS, health, refused
from tests.support.values import replace

BACK = StartDowngrade(V("1.0"), "ann")
REFUSED = RefusedRelease("a", "1.0", Rule.INSTALLED_BELOW_ACTING, 1, NOW_MS)
NEWER_DATA = {"notes": CollectionView({"2.0": 3})}


def put_back(name, release="1.0", **changes):
    return member(name, release, membership=MembershipState.STANDBY, **changes)


def cluster(*members, hold=None, **changes):
    done = CompletedUpgrade("1.0", "2.0", 1, 2)
    upgraded = record("2.0", level=HIGHEST_LEVEL, completion=done, hold=hold)
    return snapshot(upgraded, *members, **changes)


def lowered(seen):
    seen = replace(
        seen, record=replace(seen.record, downgrade=start_downgrade(seen, BACK).downgrade)
    )
    while seen.record.downgrade is not None:
        seen = replace(seen, record=next_decision(seen, NOW_MS, MasterKnowledge()).record)
    return seen.record


def first_ways(seen, dead=()):
    return {one.subject: one.ways[0] for one in explain(seen, NOW_MS, are_down(dead))}


@pytest.mark.parametrize("prepares", [False, True])
def test_the_acting_version_falls_without_a_hold(prepares):
    seen = cluster(put_back("a", prepares=prepares), put_back("b"))
    assert rollback_target(seen) == V("1.0")
    assert (lowered(seen).acting, lowered(seen).hold) == (V("1.0"), None)


def test_without_nodes_only_the_removed_release_is_held():
    assert held_release(lowered(cluster())) == V("2.0")


def test_the_hold_of_an_operator_stays():
    hold = Hold("ann", "until Monday", 1)
    assert lowered(cluster(hold=hold)).hold == hold


def test_without_members_a_version_must_be_known_to_exist():
    older = StartDowngrade(V("0.9"), "ann")
    assert refused(cluster(), older) == Rule.NOTHING_TO_DO
    assert start_downgrade(cluster(refused_release=replace(REFUSED, installed="0.9")), older)


def test_a_rollback_to_the_acting_version_still_has_nothing_to_do():
    seen = cluster(put_back("a"))
    assert refused(seen, StartDowngrade(V("2.0"), "ann")) == Rule.NOTHING_TO_DO


def test_newer_data_still_forbids_it_so_it_is_not_advised():
    seen = cluster(put_back("a"), collections=NEWER_DATA)
    assert refused(seen, BACK) == Rule.NEWER_DOCUMENTS
    assert first_ways(seen)["a"].act == Act.INSTALL
    gone = cluster(collections=NEWER_DATA, refused_release=REFUSED)
    assert "rollback" not in refused_release(gone, NOW_MS)[2]


def test_the_advice_names_the_release_that_every_member_can_serve_with():
    ways = first_ways(cluster(put_back("a", "1.1"), put_back("b")))
    assert {(way.act, way.arguments) for way in ways.values()} == {(Act.ROLLBACK, ("1.0",))}


@pytest.mark.parametrize(
    ("other", "dead", "advice"),
    [
        ({}, "", (Act.INSTALL, "")),
        ({"health": health()}, "", (Act.ROLLBACK, "")),
        ({}, "b", (Act.ROLLBACK, If.REMOVED)),
        ({"membership": MembershipState.AWAY}, "", (Act.ROLLBACK, If.REMOVED)),
    ],
    ids=["works", "fails", "dead", "stopped"],
)
def test_the_advice_depends_on_the_members_with_the_newer_release(other, dead, advice):
    way = first_ways(cluster(put_back("a"), member("b", "2.0", **other)), dead)["a"]
    assert (way.act, way.condition) == advice


def test_the_warning_about_a_refused_node_advises_the_rollback_unless_others_serve():
    *_, remedy = refused_release(cluster(refused_release=REFUSED), NOW_MS)
    assert remedy.startswith("to let 1.0 serve: peerupgrade rollback 1.0 --wait; ")
    *_, remedy = refused_release(cluster(member("b", "2.0"), refused_release=REFUSED), NOW_MS)
    assert "rollback" not in remedy


def test_after_the_rollback_a_refused_node_only_needs_another_start():
    seen = snapshot(lowered(cluster()), refused_release=REFUSED)
    assert refused_release(seen, NOW_MS)[2].startswith("start the node again")


def exited(name, release="1.0"):
    """An embedded node that was a member already, and whose start has ended with an error."""
    starting = Health(HealthState.UNKNOWN, STARTUP_NOTE)
    return member(name, release, membership=MembershipState.AWAY, health=starting)


def without_master(seen):
    own = for_visitor([no_master("command", None, 0)], seen)
    (found,) = (one for one in explain(seen, NOW_MS, own=own) if one.code is no_master.code)
    return found


def test_the_rollback_is_advised_if_every_node_has_exited_with_the_older_release():
    found = without_master(cluster(exited("a"), exited("b")))
    assert found.evidence.endswith("1.0 cannot serve, because the cluster acts at 2.0")
    assert found.remedy.startswith("to let 1.0 serve: peerupgrade rollback 1.0 --wait; ")


@pytest.mark.parametrize(
    "seen", [cluster(exited("a", "2.0")), cluster(exited("a"), collections=NEWER_DATA)]
)
def test_without_a_master_no_needless_or_forbidden_rollback_is_advised(seen):
    assert "rollback" not in without_master(seen).remedy


def test_a_rollback_is_no_remedy_for_a_running_node_that_finds_no_master():
    own = no_master("b", None, 0)
    assert own in explain(cluster(exited("a")), NOW_MS, own=[own])


def test_the_warning_about_a_member_that_is_too_old_to_start_names_the_acting_version():
    ((_, evidence, remedy),) = failed_applications(cluster(exited("a")), NOW_MS, bool)
    assert evidence.endswith("cannot start with release 1.0, because the cluster acts at 2.0")
    assert remedy.startswith("to let 1.0 serve: peerupgrade rollback 1.0 --wait; ")
    beside_newer = cluster(exited("a"), member("b", "2.0"))
    ((*_, remedy),) = failed_applications(beside_newer, NOW_MS, bool)
    assert remedy == "install 2.0 or newer on a"


def test_failed_probes_below_the_acting_version_do_not_speak_against_the_older_release():
    seen = cluster(put_back("a", health=health()), put_back("b", health=health()))
    assert not any("fails on" in warning for warning in plan_downgrade(seen, BACK).warnings)
    assert {(way.act, way.condition) for way in first_ways(seen).values()} == {(Act.ROLLBACK, "")}


def just_put_back(seen):
    (found,) = (one for one in explain(seen, NOW_MS) if one.subject == "a")
    return found


def test_waiting_is_not_advised_for_a_host_that_was_just_put_back():
    found = just_put_back(cluster(put_back("a", changed_at_ms=NOW_MS), member("b", "2.0")))
    assert (found.ways[0].act, found.is_urgent) == (Act.INSTALL, True)


def test_waiting_is_advised_while_a_platform_or_a_downgrade_may_help():
    container = put_back("a", changed_at_ms=NOW_MS, ephemeral=True)
    assert just_put_back(cluster(container, member("b", "2.0"))).in_progress
    seen = cluster(put_back("a", changed_at_ms=NOW_MS), member("b", "2.0"))
    falling = replace(seen.record, downgrade=start_downgrade(seen, BACK).downgrade)
    assert just_put_back(replace(seen, record=falling)).in_progress


@pytest.mark.parametrize(
    ("ephemeral", "command"), [("ab", "rollback 1.0"), ("a", "downgrade start 1.0"), ("", None)]
)
def test_serving_containers_do_not_hide_the_way_back(ephemeral, command):
    serving = [member(name, "2.0", ephemeral=name in ephemeral) for name in "ab"]
    remedy = refused_release(cluster(*serving, refused_release=REFUSED), NOW_MS)[2]
    assert f"peerupgrade {command} --wait," in remedy if command else "peerupgrade" not in remedy


def test_a_member_that_was_stopped_after_its_startup_has_not_failed_to_start():
    stopped = replace(exited("a"), health=Health(HealthState.HEALTHY))
    assert list(failed_applications(cluster(stopped), NOW_MS, bool)) == []

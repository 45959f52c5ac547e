"""What `peerupgrade rollback` does in each state of a cluster, and which release it leads to."""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import CompletedUpgrade, Downgrade, UpgradeInProgress
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.snapshot import RefusedRelease
from peerupgrade.core.model.ways import Act
from peerupgrade.core.planning.downgrade_plan import plan_downgrade
from peerupgrade.core.rollout.commands import apply_command
from peerupgrade.core.rollout.rollback import (
    failing_with_older,
    rejected_after,
    rollback_target,
    with_last_good,
)
from peerupgrade.core.rollout.rollback_command import (
    StartDowngrade,
    as_rollback,
    refused_as_old,
    rollout_obstacles,
)
from peerupgrade.core.rollout.turns import is_stopped
from tests.core.builders import V, member, snapshot
from tests.core.rollouts import NOW_MS, at, brought, ended, health, refused, rollout, turn, view
from tests.support.values import replace

MIXED = brought("a"), member("b")
NEWER = member("a", "2.0"), member("b", "2.0")
HALF = at(TurnStep.UNDRAIN, TurnState.ENDED, partly_installed=True)
RESTORING = at(version=V("1.0"), before=V("2.0"), restores=True)
RESTORED = replace(RESTORING, step=TurnStep.UNDRAIN, state=TurnState.ENDED)
DOWNGRADE = rollout(version=V("1.0"), downgrade=True)
TO_2 = CompletedUpgrade("1.0", "2.0", 1, 2)


def back_to(version="1.0", **options):
    return StartDowngrade(V(version), "ann", **options)


def cluster(*members, rollout=None, level=HIGHEST_LEVEL, **changes):
    return view(*members, rollout=rollout, level=level, **changes)


def obstacle(shown, command):
    (found,) = rollout_obstacles(shown, command)
    return found


def steps(found):
    """The steps of each remedy, as commands with their arguments."""
    return [[" ".join((one.act, *one.arguments)) for one in (way, *way.then)] for way in found.ways]


def upgraded_from(before, name="a", **changes):
    done = at(TurnStep.UNDRAIN, TurnState.ENDED, before=V(before))
    return member(name, "2.0", turn_progress=done, **changes)


def test_the_acting_version_falls_later_if_a_node_must_prepare():
    shown = cluster(member("a", "2.0", prepares=True), acting="2.0")
    assert apply_command(shown, back_to()).rollout.lowers_later


@pytest.mark.parametrize(
    ("changes", "skip"), [({"ephemeral": True}, ()), ({}, ("a",))], ids=["a container", "skipped"]
)
def test_the_acting_version_falls_at_once_if_no_preparation_can_be_awaited(changes, skip):
    members = member("a", "2.0", prepares=True, **changes), member("b", "2.0")
    request = apply_command(cluster(*members, acting="2.0"), back_to(skip=skip))
    assert request.downgrade.version == V("1.0")


def test_an_acting_version_that_is_low_enough_is_not_lowered_later():
    shown = cluster(member("a", "2.0", prepares=True), member("b"))
    assert not apply_command(shown, back_to()).rollout.lowers_later


def test_a_build_that_was_given_up_is_not_installed_again():
    last = ended("1.5+bad", aborted=True, given_up=(V("1.5+bad"),))
    members = upgraded_from("1.5+bad"), upgraded_from("1.5+good", "b")
    begun = apply_command(cluster(*members, rollout_end=last), back_to("1.5")).rollout
    assert begun.version.text == "1.5+good"


@pytest.mark.parametrize(
    ("other", "is_downgrade"),
    [(member("b", "1.5"), True), (member("b"), True), (member("b", turn_progress=HALF), False)],
    ids=["untouched", "behind", "partly installed"],
)
def test_an_ended_rollout_is_reopened_only_to_repair_a_partial_install(other, is_downgrade):
    last = ended(aborted=True, last_good=V("1.5"))
    begun = apply_command(cluster(brought("a"), other, rollout_end=last), back_to("1.5")).rollout
    assert (begun.downgrade, begun.rollback) == (is_downgrade, not is_downgrade)


def test_a_rollout_is_not_rolled_back_to_its_own_release():
    shown = cluster(brought("a"), acting="2.0", rollout=rollout(last_good=V("1.0")))
    assert refused(shown, back_to("2.0")) == "rollout_under_way"


def test_a_number_of_nodes_replaces_the_percentage_of_the_rollout():
    shown = cluster(*MIXED, rollout=rollout(budget_percent=50))
    strategy = apply_command(shown, back_to(strategy=Strategy(budget=2))).rollout.strategy
    assert strategy.budget_for(100) == 2


def test_a_repetition_with_now_interrupts_a_step_that_is_left_from_the_upgrade():
    back = rollout(turn("a", abandoned=True, restores=True), rollback=True)
    shown = cluster(member("a", turn_progress=at()), rollout=back)
    assert apply_command(shown, back_to(now=True)).rollout.turn_of("a").interrupts == 1


@pytest.mark.parametrize(
    ("node", "order"),
    [
        (brought("a"), turn("a", id="3.12", version=V("1.0"), restores=True)),
        (member("a", "2.0", turn_progress=RESTORING), turn("a", abandoned=True, restores=True)),
    ],
    ids=["about to go back", "has turned around"],
)
def test_a_repetition_with_now_does_not_interrupt_the_rollback_itself(node, order):
    shown = cluster(node, rollout=rollout(order, rollback=True))
    assert refused(shown, back_to(now=True)) == "rollout_under_way"


def test_no_rollback_is_planned_in_a_store_that_may_have_lost_writes():
    shown = cluster(*MIXED, rollout=rollout(), identity="an earlier server")
    assert obstacle(shown, back_to()).rule == "unverified"


@pytest.mark.parametrize(("version", "installed"), [("0.9", "1.0"), ("1.0", "2.0")])
def test_a_requested_downgrade_is_decided_first(version, installed):
    members = member("a", installed), member("b", turn_progress=HALF)
    requested = Downgrade(V("0.9"), "bob", "", 1)
    shown = cluster(*members, downgrade=requested, rollout_end=ended(aborted=True))
    assert obstacle(shown, back_to(version)).rule == "downgrade_under_way"


def test_containers_go_back_only_after_the_acting_version_has_fallen():
    found = obstacle(cluster(member("a", "2.0", ephemeral=True), acting="2.0"), back_to())
    assert str(found.ways[0]).startswith("run `peerupgrade rollback 1.0 --wait`, then roll back")


def test_there_is_nothing_to_do_if_all_nodes_but_the_containers_are_skipped():
    shown = cluster(member("a", "2.0", ephemeral=True), member("b", "2.0"))
    found = obstacle(shown, back_to(skip=("b",)))
    assert found.evidence == "every node with a newer version than 1.0 is skipped"


def test_a_release_that_was_installed_by_hand_everywhere_needs_no_further_proof():
    shown = cluster(member("a", membership=MembershipState.STANDBY), acting="2.0")
    assert apply_command(shown, back_to()).downgrade.version == V("1.0")


@pytest.mark.parametrize(
    ("rule", "older"), [("installed_below_acting", V("1.0")), ("other_scheme", None)]
)
def test_only_a_release_that_was_refused_for_its_age_suggests_a_rollback(rule, older):
    last = RefusedRelease("a", "1.0", rule, 1, NOW_MS)
    assert refused_as_old(replace(cluster(acting="2.0"), refused_release=last)) == older


@pytest.mark.parametrize(
    ("shown", "version", "advice"),
    [
        (cluster(*MIXED, rollout=rollout(rollback=True)), "1.0", [["wait"], ["look"]]),
        (cluster(*MIXED, rollout=rollout(rollback=True)), "1.5", [["wait"], ["look"]]),
        (cluster(*NEWER, rollout=replace(DOWNGRADE, pause=Hold("bob", "", 1))), "1.0", [["look"]]),
        (
            cluster(*NEWER, rollout=replace(DOWNGRADE, version=V("1.5"))),
            "1.0",
            [["upgrade abort", "wait", "rollback 1.0"]],
        ),
        (
            cluster(*MIXED, rollout=rollout(version=V("1.0"), task="restart")),
            "0.9",
            [["upgrade abort", "wait", "rollback 1.0"]],
        ),
        (
            cluster(rollout=rollout(version=V("1.0"), task="restart")),
            "0.9",
            [["upgrade abort", "wait", "rollback 0.9"]],
        ),
    ],
    ids=["repeated", "newer", "paused", "further back", "in two steps", "no members"],
)
def test_the_advice_if_a_rollout_is_in_the_way(shown, version, advice):
    assert steps(obstacle(shown, back_to(version))) == advice


@pytest.mark.parametrize(
    ("under_way", "is_repeated"),
    [
        (DOWNGRADE, True),
        (rollout(rollback=True), True),
        (replace(DOWNGRADE, aborted=True), False),
        (replace(DOWNGRADE, skipped=("a",)), False),
        (replace(DOWNGRADE, skipped=("b",)), True),
    ],
    ids=["downgrade", "rollback", "aborted", "one left out", "that one is back"],
)
def test_a_plan_says_whether_the_running_rollout_does_the_same(under_way, is_repeated):
    plan = plan_downgrade(cluster(*MIXED, rollout=under_way), back_to())
    assert plan.repeats == (under_way if is_repeated else None)


def test_a_rollback_is_no_repetition_of_an_upgrade_to_that_release():
    assert plan_downgrade(cluster(member("a"), rollout_end=ended("1.0")), back_to()).repeats is None


def test_no_good_release_is_noted_for_a_downgrade():
    members = member("a", "2.0"), member("b", "1.2")
    shown = cluster(*members, rollout=replace(DOWNGRADE, version=V("1.5")))
    assert with_last_good(shown, shown.record.rollout).last_good is None


@pytest.mark.parametrize("last", [ended("1.0", downgrade=True), ended(rollback=True), None])
def test_a_plan_names_the_ended_rollout_that_has_done_the_same(last):
    assert plan_downgrade(cluster(member("a"), rollout_end=last), back_to()).repeats == last


@pytest.mark.parametrize(
    ("members", "good"),
    [
        ((upgraded_from("1.5"),), "1.5"),
        ((upgraded_from("1.5", health=health()),), "1.5"),
        ((member("a", "1.5"), member("b", "0.9", membership=MembershipState.STANDBY)), "1.5"),
        ((member("a", "1.0+b7", health=health()),), "1.0+b7"),
    ],
    ids=["replaced", "broken since", "beside a late node", "build of the acting version"],
)
def test_the_members_show_the_good_release_if_the_rollout_lacks_it(members, good):
    assert rollback_target(cluster(*members, rollout=rollout())).text == good


def test_the_target_is_the_version_before_the_raise_if_no_good_release_was_noted():
    raised = UpgradeInProgress("1.0", 1)
    shown = cluster(brought("a"), acting="2.0", rollout=rollout(), upgrade=raised)
    assert rollback_target(shown) == V("1.0")


def test_the_running_rollout_decides_the_target_although_an_earlier_one_left_a_partial_install():
    shown = cluster(
        brought("a"),
        member("b", turn_progress=HALF),
        rollout=rollout(id="3.20", version=V("3.0"), last_good=V("2.0")),
        rollout_end=ended(last_good=V("1.0"), skipped=("b",)),
    )
    assert rollback_target(shown) == V("2.0")


def test_an_upgrade_by_hand_outdates_the_good_release_of_the_last_rollout():
    by_hand, last = CompletedUpgrade("2.0", "3.0", 1, 2), ended(last_good=V("1.0"))
    shown = cluster(member("a", "3.0"), acting="3.0", completion=by_hand, rollout_end=last)
    assert rollback_target(shown) == V("2.0")


@pytest.mark.parametrize(
    "progress",
    [at(), at(version=V("1.0"), before=V("2.0"), undo_began=0, partly_installed=True)],
    ids=["upgrading", "undoing to the good release"],
)
def test_a_rollback_does_not_retry_a_step_by_itself(progress):
    under_way = rollout(turn("a"), last_good=V("1.0"))
    shown = cluster(member("a", turn_progress=progress), rollout=under_way)
    assert apply_command(shown, back_to()).rollout.turn_of("a").attempt == 1


def test_a_failed_undoing_to_a_rejected_release_does_not_pause_the_rollback():
    failed = at(state=TurnState.FAILED, version=V("1.5"), restores=True, attempt=2)
    undoing = replace(failed, undo_began=0, partly_installed=True)
    under_way = rollout(turn("a"), last_good=V("1.0"))
    shown = cluster(member("a", "1.5", turn_progress=undoing), rollout=under_way)
    going_back = apply_command(shown, back_to()).rollout.turn_of("a")
    assert not is_stopped(undoing, going_back)


def test_a_skipped_old_node_is_included_in_a_rollback_only_to_repair_a_partial_install():
    members = member("a", turn_progress=HALF), member("b"), member("c", "1.5")
    shown = cluster(*members, rollout=rollout(skipped=("a", "b"), last_good=V("1.5")))
    assert apply_command(shown, back_to("1.5")).rollout.skipped == ("b",)


@pytest.mark.parametrize(
    ("ending", "node", "changes", "releases"),
    [
        (rollout(), brought("a"), {}, []),
        (replace(DOWNGRADE, aborted=True), member("a", turn_progress=RESTORED), {}, []),
        (DOWNGRADE, member("a", turn_progress=RESTORED), {}, ["2.0"]),
        (DOWNGRADE, member("a", turn_progress=replace(RESTORED, turn="2.5")), {}, []),
        (DOWNGRADE, member("a"), {"downgraded_from": V("2.0")}, ["2.0"]),
        (DOWNGRADE, member("a"), {"completion": TO_2}, ["2.0"]),
        (DOWNGRADE, member("a"), {"completion": CompletedUpgrade("0.9", "1.0", 1, 2)}, []),
    ],
    ids=[
        "upgrade",
        "aborted downgrade",
        "downgrade",
        "turn of an earlier rollout",
        "by hand",
        "by hand and confirmed",
        "never raised",
    ],
)
def test_a_completed_downgrade_gives_up_the_release_that_it_removed(
    ending, node, changes, releases
):
    shown = cluster(node, rollout=ending, **changes)
    assert [release.text for release in rejected_after(shown, ending)] == releases


def test_a_cluster_that_has_not_formed_has_no_rollout_to_roll_back():
    assert as_rollback(snapshot(None), back_to()) is None


def test_a_rollback_keeps_a_budget_in_percent_unless_it_names_another():
    shown = cluster(*MIXED, rollout=rollout(budget_percent=50))
    assert apply_command(shown, back_to()).rollout.strategy.budget_percent == 50


def test_containers_go_back_at_once_if_the_acting_version_has_not_risen():
    found = obstacle(cluster(member("a", "2.0", ephemeral=True)), back_to())
    assert str(found.ways[0]).startswith("roll back with the platform")


def test_a_rollback_to_the_installed_release_does_not_speak_of_skipped_nodes():
    assert (
        obstacle(cluster(member("a")), back_to()).evidence == "no node has a newer version than 1.0"
    )


def test_a_refused_release_of_another_version_scheme_is_not_taken_for_an_old_one():
    last = RefusedRelease("a", "bookworm", "installed_below_acting", 1, NOW_MS)
    shown = replace(cluster(*NEWER, acting="2.0"), refused_release=last)
    assert refused_as_old(shown) is None


def test_no_second_rollback_is_advised_to_a_release_above_the_last_good_one():
    assert steps(obstacle(cluster(*MIXED, rollout=rollout()), back_to("1.5"))) == [["rollback 1.0"]]


def test_a_rollback_that_works_is_not_to_be_stopped_for_one_that_goes_further():
    found = obstacle(cluster(*MIXED, rollout=rollout(rollback=True)), back_to("0.9"))
    assert [way.act for way in found.ways] == [Act.WAIT]


def test_one_failed_verify_step_puts_the_target_of_a_rollback_in_doubt():
    work = at(TurnStep.UNDRAIN, TurnState.ENDED, verify_failure="no such table")
    unverified = member("a", "2.0", turn_progress=work)
    assert failing_with_older(snapshot(None, unverified, member("b", "2.0")), V("2.0")) == {"a"}


def test_a_release_can_be_seen_to_fail_before_the_cluster_has_formed():
    assert failing_with_older(snapshot(None, member("a", health=health())), V("1.0")) == {"a"}

"""Which members may be taken down next, and which of them together."""

import pytest

from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Verdict
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState, ProcessReport
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.rollout.order import interchangeable_members, next_members
from peerupgrade.core.rollout.timing import OUTAGE_MS
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, are_down, member
from tests.core.rollouts import NOW_MS, UNKNOWN, at, brought, health, names, rollout, turn, view

FAILING = ProcessReport(failed=9, answered=10)
LAST = {"upgrade": "last"}
BACK = {"version": V("1.0"), "before": V("2.0"), "restores": True}
A_GOES_BACK = {"rolling_back": ("a",), "skipped": ("a",), "failed": ("a",), "failures": 1}


def following(*members, how, liveness=ALL_ALIVE, **changes):
    return names(next_members(view(*members, rollout=how, **changes), NOW_MS, liveness))


@pytest.mark.parametrize(("master", "batch"), [("", ["b", "a"]), ("b", ["b"])])
def test_a_member_that_fails_requests_goes_first_and_alone_only_as_the_master(master, batch):
    members = member("a"), member("b", process=FAILING)
    assert following(*members, how=rollout(budget=2), master=master) == batch


def test_a_member_that_is_labelled_last_waits_even_if_it_fails_requests():
    assert following(member("a", process=FAILING, labels=LAST), member("b"), how=rollout()) == ["b"]


@pytest.mark.parametrize(("one_zone", "batch"), [(False, ["b"]), (True, [])])
def test_a_free_slot_is_used_beside_a_running_turn_unless_zones_are_kept_apart(one_zone, batch):
    members = member("a", zone="east"), member("b", zone="west")
    assert following(*members, how=rollout(turn("a"), budget=2, one_zone=one_zone)) == batch


@pytest.mark.parametrize(("is_embedded", "batch"), [(False, ["b"]), (True, [])])
def test_no_turn_begins_while_an_embedded_node_is_lost_in_its_restart(is_embedded, batch):
    lost = member("a", turn_progress=at(TurnStep.RESTART), has_own_program=is_embedded)
    how, liveness = rollout(turn("a"), budget=2), are_down("a", Verdict.STOPPED)
    assert following(lost, member("b"), how=how, liveness=liveness) == batch


def test_a_member_of_unknown_health_is_passed_over_unless_it_is_too_old_to_serve():
    assert following(member("a", health=UNKNOWN), member("b"), how=rollout(budget=2)) == ["b"]
    behind = member("a", "0.9", health=UNKNOWN, membership=MembershipState.STANDBY)
    assert following(behind, how=rollout()) == ["a"]


def test_members_that_are_too_old_to_serve_are_upgraded_a_budget_at_a_time():
    standby = {"health": UNKNOWN, "membership": MembershipState.STANDBY}
    members = [member(name, "0.9", **standby) for name in "abc"]
    assert following(*members, how=rollout(budget=2)) == ["a", "b"]


@pytest.mark.parametrize(
    ("how", "expected"), [({"health": health()}, ["c"]), ({"labels": LAST}, ["a", "b"])]
)
def test_a_dry_run_does_not_take_a_broken_or_last_member_together_with_the_others(how, expected):
    shown = view(member("a"), member("b"), member("c", **how))
    assert names(interchangeable_members(shown, NOW_MS, ALL_ALIVE)) == expected


def test_the_last_member_waits_for_the_turn_of_a_dead_host():
    members, how = (member("a"), member("b", labels=LAST)), rollout(turn("a"), budget=2)
    assert following(*members, how=how, liveness=are_down("a")) == []


# --- going back -----------------------------------------------------------------------------------


def test_a_member_that_fails_requests_goes_back_in_spite_of_a_dead_machine():
    members = brought("a", process=FAILING), member("b")
    assert following(*members, how=rollout(rollback=True), liveness=are_down("b")) == ["a"]


def test_a_repair_takes_no_working_member_along():
    """The repair ignores the dead machine, but the working member must not."""
    members = brought("a", process=FAILING), brought("b", "3.11"), member("c")
    how = rollout(rollback=True, budget=2)
    assert following(*members, how=how, liveness=are_down("c")) == ["a"]


@pytest.mark.parametrize(("aborted", "batch"), [(False, ["a"]), (True, [])])
def test_an_abort_also_ends_the_rollback_of_a_single_member(aborted, batch):
    assert following(brought("a"), how=rollout(aborted=aborted, **A_GOES_BACK)) == batch


def test_a_paused_rollback_takes_no_member_down():
    assert following(brought("a"), how=rollout(rollback=True, pause=Hold("ann", "", 5000))) == []


@pytest.mark.parametrize(("floor", "batch"), [("1.0", ["a"]), ("2.0", [])])
def test_no_member_goes_back_while_the_cluster_would_refuse_the_good_release(floor, batch):
    assert following(brought("a"), how=rollout(rollback=True), floor=V(floor)) == batch


@pytest.mark.parametrize(
    ("turns", "quiet_ms", "batch"),
    [((), OUTAGE_MS, ["a"]), ((), OUTAGE_MS - 1, []), ((turn("b", id="3.11"),), OUTAGE_MS, [])],
)
def test_a_second_turn_waits_until_the_member_has_had_time_to_recover(turns, quiet_ms, batch):
    drained = at(TurnStep.UNDRAIN, TurnState.DRAINED, skipped_prepare=True, **BACK)
    how = rollout(*turns, rollback=True, budget=2, turn_ended_at_ms=NOW_MS - quiet_ms)
    assert following(member("a", turn_progress=drained), member("b"), how=how) == batch


def test_a_first_turn_comes_before_a_second_one_while_the_old_release_is_down():
    drained = at(TurnStep.UNDRAIN, TurnState.DRAINED, skipped_prepare=True, **BACK)
    members = member("a", turn_progress=drained, health=health()), member("b", "2.0")
    how = rollout(excused=(), rollback=True, budget=3, turn_ended_at_ms=NOW_MS - OUTAGE_MS)
    assert following(*members, member("c", health=health()), how=how)[0] == "b"


def test_a_downgrade_begins_with_a_broken_member():
    members = member("a", "2.0"), member("b", "2.0", health=health())
    assert following(*members, how=rollout(version=V("1.0"), downgrade=True)) == ["b"]


@pytest.mark.parametrize(("other_health", "batch"), [(None, []), (health(), ["b"])])
def test_a_downgrade_goes_on_after_a_failure_only_to_repair_a_broken_member(other_health, batch):
    done = at(TurnStep.UNDRAIN, TurnState.ENDED, **BACK)
    failed = member("a", turn_progress=done, health=health())
    how = rollout(version=V("1.0"), downgrade=True, budget=2)
    assert following(failed, member("b", "2.0", health=other_health), how=how) == batch


@pytest.mark.parametrize(("soak_ms", "batch"), [(0, ["b"]), (10_000, [])])
def test_an_upgrade_keeps_its_soak_time_while_a_broken_member_waits_to_go_back(soak_ms, batch):
    how = rollout(budget=2, soak_ms=soak_ms, turn_ended_at_ms=NOW_MS, **A_GOES_BACK)
    members = brought("a", health=health()), member("b")
    assert following(*members, how=how, liveness=are_down("a")) == batch


def test_a_downgrade_keeps_its_soak_time_if_the_older_release_has_not_failed():
    done = member("a", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED, **BACK))
    how = rollout(version=V("1.0"), downgrade=True, soak_ms=10_000, turn_ended_at_ms=NOW_MS)
    assert following(done, member("b", "2.0", health=health()), how=how) == []


def test_a_pause_for_a_failed_step_does_not_hold_up_the_rollback_of_another_member():
    failed = member("b", turn_progress=at(state=TurnState.FAILED, turn="3.11"))
    how = rollout(turn("b", id="3.11"), budget=2, pause=Hold("b", "failed", 1), **A_GOES_BACK)
    decision = rollout_decision(view(brought("a"), failed, rollout=how, slots="ab"), NOW_MS, "a")
    assert decision.record.rollout.turn_of("a").restores

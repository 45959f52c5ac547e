"""When a rollout waits for a review, a stage, a soak time or a bake time, and when it does not."""

import pytest

from peerupgrade.core.calendar.dates import check_moment
from peerupgrade.core.liveness.verdicts import Verdict
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import ProcessReport
from peerupgrade.core.model.record import Bake, UpgradeInProgress
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.rollout.timing import (
    OUTAGE_MS,
    bakes_until_ms,
    is_baking,
    judged_at_ms,
    rollout_bake,
    running_bake,
    settles_at_ms,
)
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.core.rollout.waits import may_begin_at_ms, present_gap, timed_waits
from tests.core.builders import V, are_down, member, record, snapshot
from tests.core.rollouts import NOW_MS, brought, health, rollout, turn, view

MINUTE_MS = 60_000
PAUSE = Hold("ann", "lunch", 7000)
B_IN_TURN = turn("b", id="3.11")


def timed_until_ms(shown):
    return max((wait.until_ms for wait in timed_waits(present_gap(shown, NOW_MS))), default=0)


def decide(*members, how):
    return rollout_decision(view(*members, rollout=how), NOW_MS, ())


@pytest.mark.parametrize(
    ("how", "is_paused"),
    [
        pytest.param(rollout(canary=1), True, id="canary is done"),
        pytest.param(rollout(canary=2), False, id="another canary follows"),
        pytest.param(rollout(B_IN_TURN, canary=2), False, id="last turn runs"),
        pytest.param(rollout(canary=1, rollback=True), False, id="rollback"),
    ],
)
def test_the_review_begins_once_the_turns_of_all_canaries_have_ended(how, is_paused):
    decision = decide(brought("a"), member("b"), how=how)
    assert (decision and decision.kind) is (DecisionKind.ROLLOUT_PAUSED if is_paused else None)


def test_there_is_no_review_if_no_member_was_upgraded():
    assert decide(member("a", "2.0"), how=rollout(canary=1)).kind is DecisionKind.ROLLOUT_ENDED


@pytest.mark.parametrize(
    ("how", "ends_at_ms"),
    [
        pytest.param(rollout(stages="1:1m", turn_ended_at_ms=5000), 5000 + MINUTE_MS, id="done"),
        pytest.param(rollout(stages="2:1m"), 0, id="another member follows"),
        pytest.param(rollout(B_IN_TURN, stages="1:1m"), 0, id="a turn runs"),
        pytest.param(rollout(stages="1:1m", rollback=True), 0, id="rollback"),
    ],
)
def test_the_wait_after_a_stage_begins_once_its_turns_have_ended(how, ends_at_ms):
    shown = view(brought("a"), member("b"), member("c"), rollout=how)
    assert present_gap(shown, NOW_MS).stage_ends_at_ms == ends_at_ms


@pytest.mark.parametrize("stages", ["1", "1:1m"])
def test_a_stage_does_not_end_during_a_pause(stages):
    assert decide(brought("a"), member("b"), how=rollout(stages=stages, pause=PAUSE)) is None


@pytest.mark.parametrize(("suspect", "has_ended"), [("a", False), ("b", True)])
def test_a_rollout_stays_open_only_for_a_suspected_member_that_it_has_upgraded(suspect, has_ended):
    shown = view(brought("a"), member("b", "2.0"))
    decision = rollout_decision(shown, NOW_MS, (), are_down(suspect, Verdict.SUSPECTED))
    assert (decision and decision.kind) is (DecisionKind.ROLLOUT_ENDED if has_ended else None)


@pytest.mark.parametrize("rollback", [False, True])
def test_a_rollback_does_not_wait_for_the_start_time(rollback):
    how = rollout(not_before=check_moment("2026-12-20 22:00"), rollback=rollback)
    assert (may_begin_at_ms(record(), how, NOW_MS) == NOW_MS) is rollback


@pytest.mark.parametrize(
    ("how", "until_ms"),
    [({"soak_ms": 1000}, 6000), ({}, 0), ({"soak_ms": 1000, "rollback": True}, 0)],
)
def test_a_soak_time_follows_a_turn_if_it_was_asked_for_and_is_no_rollback(how, until_ms):
    shown = view(brought("a"), rollout=rollout(turn_ended_at_ms=5000, **how))
    assert timed_until_ms(shown) == until_ms


def test_a_member_gets_its_time_to_recover_after_the_last_turn():
    failed = member("a", health=health(), health_since_ms=2000)
    assert judged_at_ms(rollout(turn_ended_at_ms=5000), failed) == 15_000


def test_programs_get_their_time_to_recover_after_a_pause_too():
    assert settles_at_ms(rollout(turn_ended_at_ms=5000, pause=PAUSE)) == PAUSE.at_ms + OUTAGE_MS


# --- the bake time --------------------------------------------------------------------------------


def baking(*turns, **how):
    return rollout(*turns, bake_ms=MINUTE_MS, turn_ended_at_ms=NOW_MS, **how)


@pytest.mark.parametrize(
    ("other", "how", "bake"),
    [
        pytest.param(brought("b"), baking(), Bake(V("2.0"), NOW_MS, NOW_MS + MINUTE_MS), id="all"),
        pytest.param(member("b"), baking(), None, id="a member waits"),
        pytest.param(member("b"), baking(B_IN_TURN), None, id="a turn runs"),
        pytest.param(brought("b"), baking(aborted=True), None, id="aborted"),
        pytest.param(brought("b"), rollout(), None, id="no bake time"),
        pytest.param(brought("b"), None, None, id="no rollout"),
    ],
)
def test_the_bake_time_of_a_rollout_runs_once_all_members_are_upgraded(other, how, bake):
    assert rollout_bake(view(brought("a"), other, rollout=how)) == bake


def test_an_empty_store_has_no_bake_time():
    assert rollout_bake(snapshot(None)) is None


@pytest.mark.parametrize(("installed", "delay_ms"), [("2.0", 500), ("1.0", 0)])
def test_only_a_start_with_the_new_release_restarts_the_bake_time(installed, delay_ms):
    container = member("b", installed, ephemeral=True, joined_at_ms=NOW_MS + 500)
    shown = view(brought("a"), container, rollout=baking())
    assert bakes_until_ms(shown) == NOW_MS + delay_ms + MINUTE_MS


def test_the_bake_time_does_not_run_out_while_requests_fail():
    shown = view(brought("a", process=ProcessReport(failed=9, answered=10)), rollout=baking())
    assert is_baking(shown, NOW_MS + 2 * MINUTE_MS)


@pytest.mark.parametrize(("task", "waits"), [("", True), ("restart", False)])
def test_a_restart_does_not_wait_for_the_bake_time_that_members_ask_for(task, waits):
    began = UpgradeInProgress("1.0", 1000)
    shown = view(brought("a", bake_ms=MINUTE_MS), rollout=rollout(task=task), upgrade=began)
    assert is_baking(shown, NOW_MS) is waits


def test_there_is_no_soak_time_before_the_first_turn():
    assert timed_until_ms(view(member("a"), rollout=rollout(soak_ms=MINUTE_MS))) == 0


def test_the_bake_time_of_a_rollout_is_over_once_it_has_passed():
    assert rollout_bake(view(brought("a"), rollout=rollout(bake_ms=MINUTE_MS))).is_over


def test_a_running_bake_time_counts_before_a_longer_one_that_was_ended():
    cut_short = Bake(V("2.0"), NOW_MS, NOW_MS + 10 * MINUTE_MS, is_over=True)
    baking = rollout(bake_ms=MINUTE_MS, turn_ended_at_ms=NOW_MS)
    shown = view(brought("a"), rollout=baking, bake=cut_short)
    assert running_bake(shown).ends_at_ms == NOW_MS + MINUTE_MS


@pytest.mark.parametrize("known", [None, record()], ids=["no record", "no rollout"])
def test_nothing_is_waited_for_without_a_rollout(known):
    shown = snapshot(known, member("a"))
    assert (bakes_until_ms(shown), running_bake(shown)) == (0, None)
    assert not is_baking(shown, NOW_MS)

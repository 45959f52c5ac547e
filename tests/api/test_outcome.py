"""A command with `--wait` succeeds only if its own rollout has ended as it should."""

import pytest

from peerupgrade.api.outcome import Goal, Outcome, outcome_of, outcome_of_migrations
from peerupgrade.api.structs.status import Assessment, Blocker, Hold
from peerupgrade.api.structs.upgrade import EndedRollout, Rollout, RolloutMember, Upgrade
from tests.support.assessment import WELL, assessed, standing
from tests.support.values import replace

NOW_MS = 1_000_000
WAITS, SUCCEEDS = None, ""
DONE = EndedRollout(id="4.1", version="2.0", outcome="done", ended_at_ms=1000)
ROLLED_BACK = replace(DONE, outcome="rolled back")
BY_ITSELF = replace(ROLLED_BACK, cause="a fails")
TASK = replace(DONE, task="restart")
TURNS = (RolloutMember(name="a", state="in_progress"), RolloutMember(name="b", state="pending"))
RUNS = Rollout(id="4.1", version="2.0", members=TURNS)
UPGRADE, ROLLBACK = Goal("4.1"), Goal("4.1", rolls_back=True)


def fault(code, ago_ms=10_000, subject="a", **more):
    told = {"since_ms": NOW_MS - ago_ms, "evidence": f"{code} on {subject}", "urgent": True, **more}
    return Blocker(code=code, subject=subject, **told)


def answer(*blockers, **more):
    return Upgrade(**{"blockers": blockers, "last_rollout": DONE, "now_ms": NOW_MS, **more})


def outcome(told, goal=UPGRADE, members=WELL):
    assessment = Assessment.of(assessed(told.blockers, members=members))
    found = outcome_of(goal, replace(told, assessment=assessment))
    # A pipeline gets the same exit code from a node with 0.6.0, which makes no assessment.
    older = outcome_of(goal, told)
    assert (older and older.failure) == (found and found.failure)
    return found


def failure(told, goal=UPGRADE):
    found = outcome(told, goal)
    return WAITS if found is None else found.failure


@pytest.mark.parametrize(
    ("goal", "ended", "expected"),
    [
        (UPGRADE, DONE, SUCCEEDS),
        (UPGRADE, replace(DONE, outcome="prepared"), SUCCEEDS),
        (UPGRADE, replace(DONE, outcome="aborted"), "the rollout was aborted"),
        (UPGRADE, ROLLED_BACK, "the rollout was rolled back"),
        (UPGRADE, replace(DONE, all_left_out=True), "every node was left out"),
        (ROLLBACK, ROLLED_BACK, SUCCEEDS),
        (ROLLBACK, DONE, "the rollout was done"),
        (ROLLBACK, BY_ITSELF, "the rollout was rolled back"),
        (Goal("4.1", rolls_back=True, for_any_cause=True), BY_ITSELF, SUCCEEDS),
        (Goal("3.1"), DONE, "another rollout has followed, so the end of this one is not known"),
        (Goal(""), None, "there has been no rollout"),
    ],
)
def test_the_rollout_must_end_as_the_command_has_asked(goal, ended, expected):
    assert failure(answer(last_rollout=ended), goal) == expected


LOST = "a has not come back from its restart"
UNSWITCHED = "the nodes have the release, but have not all switched to it"
UNHEALTHY = "the nodes have the release, but it is not healthy on a"
UNMIGRATED = "the nodes have the release, but the migration of the data fails"
BACK = {"rollout": RUNS, "converting_back_from": "2.0"}
IN_DOUBT, SWITCHES = {"migration_in_doubt": True}, {"switch_pending": True}
CASES = {
    # An outdated report decides nothing.
    "the store does not answer": (answer(live=False), WAITS),
    "the store may have lost writes": (answer(verified=False), WAITS),
    "an outdated report shows a pause": (
        answer(live=False, rollout=replace(RUNS, pause=Hold())), WAITS),

    "the rollout runs": (answer(rollout=RUNS), WAITS),
    "the next rollout runs": (answer(rollout=replace(RUNS, id="5.1")), SUCCEEDS),
    "it is paused": (answer(rollout=replace(RUNS, pause=Hold())), "the rollout is paused"),
    "a node has been gone for ten minutes in its turn": (
        answer(fault("member_down", 600_000), rollout=RUNS), LOST),
    "it has been gone for an unknown time": (
        answer(fault("member_down", since_ms=None), rollout=RUNS), LOST),
    "it may still be starting": (answer(fault("member_down", 599_999), rollout=RUNS), WAITS),
    "the store's time is not known": (
        answer(fault("member_down", 600_000), fault("parked"), now_ms=None, **BACK), WAITS),
    "a node without a turn is gone": (
        answer(fault("member_down", 600_000, "b"), rollout=RUNS), WAITS),
    "a step is slow": (answer(fault("step_runs", 600_000), rollout=RUNS), WAITS),
    "a record cannot be converted back": (
        answer(fault("parked"), **BACK), "some records cannot be converted back"),
    "it has only just been parked": (answer(fault("parked", 9999), **BACK), WAITS),
    "its converter is missing": (answer(fault("no_converter"), **BACK), WAITS),
    "a record is parked beside an upgrade": (answer(fault("parked"), rollout=RUNS), WAITS),

    "the nodes still switch": (answer(**SWITCHES), WAITS),
    "a callback keeps failing": (answer(fault("callback_failed"), **SWITCHES), UNSWITCHED),
    "it may recover": (answer(fault("callback_failed", 9999), **SWITCHES), WAITS),
    "the rollout may just have fixed it": (
        answer(fault("callback_failed"), last_rollout=replace(DONE, ended_at_ms=NOW_MS - 9999),
               **SWITCHES), WAITS),
    "its age is not known": (answer(fault("callback_failed", since_ms=None), **SWITCHES), WAITS),
    "it is not urgent": (answer(fault("callback_failed", urgent=False), **SWITCHES), WAITS),
    "a switch is only slow": (answer(fault("still_running"), **SWITCHES), WAITS),
    "a task needs no switch": (answer(last_rollout=None, last_task=TASK, **SWITCHES), SUCCEEDS),

    "the release stays unhealthy": (answer(fault("program_unhealthy")), UNHEALTHY),
    "it may become healthy": (answer(fault("program_unhealthy", 9999)), WAITS),
    "the unhealthy node was skipped": (
        answer(fault("program_unhealthy"), last_rollout=replace(DONE, skipped=("a",))), SUCCEEDS),
    "a preparation answers for no program or migration": (
        answer(fault("program_unhealthy"), fault("migration"), **IN_DOUBT,
               last_rollout=replace(DONE, outcome="prepared")), SUCCEEDS),

    "a migration keeps failing": (answer(fault("migration"), **IN_DOUBT), UNMIGRATED),
    "it fails while the nodes switch": (
        answer(fault("migration"), **IN_DOUBT, **SWITCHES), UNMIGRATED),
    "it may recover, and the nodes switch": (answer(**IN_DOUBT, **SWITCHES), WAITS),
    "it is in doubt, and something else fails": (answer(fault("other"), **IN_DOUBT), WAITS),
    "it is only long": (
        answer(fault("migration", evidence="it failed: once"), migration_in_doubt=False), SUCCEEDS),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_the_outcome_if(case):
    told, expected = CASES[case]
    assert failure(told) == expected


def test_a_failure_has_no_reservations():
    assert outcome(answer(fault("program_unhealthy"))) == Outcome(UNHEALTHY)


def test_a_success_names_every_fault_but_only_the_first_wait():
    waits = [fault(code, urgent=False) for code in ("bake_time", "converting")]
    assert outcome(answer(fault("verify_failed"))).reservations == ("verify_failed on a",)
    assert outcome(answer(*waits, fault("verify_failed"))).reservations == (
        "verify_failed on a",
        "the cluster is not done: bake_time on a",
    )


def test_a_success_says_that_no_member_is_left():
    assert outcome(answer(), members=[]).reservations == ("no member is left",)


def test_migrations_are_judged_without_a_rollout_but_not_by_an_outdated_report():
    failing = answer(fault("parked"), last_rollout=None, **IN_DOUBT)
    assert outcome_of_migrations(failing) == Outcome(UNMIGRATED)
    assert outcome_of_migrations(replace(failing, live=False)) is WAITS


HOLD = Blocker(code="hold", evidence="ann holds the acting version: audit")


def test_a_finished_upgrade_succeeds_without_reservation():
    assert outcome(answer()) == Outcome()


def test_a_success_names_the_hold_even_behind_another_blocker():
    older = Blocker(code="older_version", subject="b", evidence="b has 1.0")
    said = f"the cluster acts at 1.0 and is not done: b has 1.0; {HOLD.evidence}"
    assert outcome(answer(older, HOLD, acting="1.0")) == Outcome(reservations=(said,))


def test_a_success_names_a_member_that_is_down():
    assert outcome(answer(), members=[standing("b", "away")]).reservations == ("b is away",)


def test_a_success_gives_the_master_a_moment_but_does_not_wait_for_an_operator():
    assert outcome(answer(Blocker(code="converting", in_progress=True))).may_clear
    assert not outcome(answer(HOLD)).may_clear

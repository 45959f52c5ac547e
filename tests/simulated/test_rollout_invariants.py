"""The invariants of rollouts, hooks and programs accept a valid state, and name each violation."""

import pytest

from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.hooks import HookPhase, HookState, Job
from peerupgrade.core.model.member import Health, HealthState, MembershipState, ProcessReport
from peerupgrade.core.model.rollout import TurnStep
from tests.core.builders import V, member, record
from tests.core.rollouts import at, brought, rollout, turn
from tests.sim import invariants
from tests.simulated.test_invariants import node
from tests.support.values import replace

OLD, NEW = V("1.0"), V("2.0")
UNHEALTHY = Health(HealthState.UNHEALTHY, required=True)
SERVING, AWAY = member("a"), member("a", membership=MembershipState.AWAY)
DRAINED, BROKEN = member("a", turn_progress=at()), member("a", health=UNHEALTHY)


def rule(violation):
    return violation and violation.partition(":")[0]


def test_after_a_rollback_a_node_serves_with_the_good_release():
    def judged(one, good=OLD, *, is_readable=True):
        return rule(invariants.has_good_release(rollout(), good, one, is_readable=is_readable))

    assert judged(SERVING) is None
    assert judged(SERVING, is_readable=False) == "S30"
    assert judged(member("a", "1.5")) == "S30"
    assert judged(member("a", "2.0"), good=NEW) == "S30"
    assert judged(AWAY) == "S30"
    assert judged(DRAINED) == "S30"


@pytest.mark.parametrize(
    ("changes", "violated"),
    [
        ({}, None),
        ({"rollback": True}, "S21"),
        ({"downgrade": True}, "S21"),
        ({"rolling_back": ("a",)}, "S21"),
        ({"bake_ms": 1}, "S21"),
        ({"probation_ms": 1}, "S21"),
        ({"canary": 1}, "S21"),
        ({"pause": Hold("ann", "", 1)}, "S21"),
    ],
)
def test_a_rollout_holds_the_raise(changes, violated):
    before = record(rollout=rollout(**changes))
    assert rule(invariants.no_raise_while_rollout_holds(before, NEW)) == violated
    assert invariants.no_raise_while_rollout_holds(before, OLD) is None


def test_a_raise_waits_for_the_last_turn_and_for_healthy_programs():
    before = record(rollout=rollout(turn()))
    assert invariants.last_node_is_judged(before, {"a": AWAY}) is None
    assert rule(invariants.last_node_is_judged(before, {"a": SERVING})) == "S36"
    assert invariants.programs_are_healthy(NEW, [SERVING]) is None
    assert rule(invariants.programs_are_healthy(NEW, [BROKEN])) == "S23"


def test_a_node_is_drained_before_its_installation():
    assert invariants.drained_before_install("a", AWAY, operates=False) is None
    assert rule(invariants.drained_before_install("a", AWAY, operates=True)) == "S18"
    assert rule(invariants.drained_before_install("a", SERVING, operates=False)) == "S18"


@pytest.mark.parametrize(("step", "violated"), [(TurnStep.INSTALL, "S19"), (TurnStep.VERIFY, None)])
def test_a_step_with_an_effect_runs_once_in_each_attempt(step, violated):
    ended = [(at().turn, step, 1)]
    assert rule(invariants.step_ran_once("a", ended, at(step))) == violated
    assert invariants.step_ran_once("a", ended, at(step, attempt=2)) is None


def test_no_turn_follows_one_that_has_left_its_node_unhealthy():
    members, given = {"a": SERVING, "b": brought("b", health=UNHEALTHY)}, [at().turn]
    check = invariants.only_healthy_upgraded
    assert rule(check(rollout(), turn(), members, given)) == "S20"
    assert check(rollout(), turn(restores=True), members, given) is None
    assert check(rollout(skipped=("b",)), turn(), members, given) is None


def test_no_turn_begins_before_all_have_prepared():
    members = {"b": member("b", prepares=True, operating=OLD)}
    assert invariants.all_have_prepared(rollout(), turn(), members, ["b"]) is None
    assert rule(invariants.all_have_prepared(rollout(), turn(), members, [])) == "S25"


@pytest.mark.parametrize("after", [record("2.0"), record(rollout=rollout(turn()))])
def test_nothing_is_upgraded_in_a_freeze(after):
    before = record(freezes=(Freeze("today", 10, 20, "ann", ""),))
    assert rule(invariants.nothing_upgraded_while_frozen(before, after, {}, 15)) == "S26"
    assert invariants.nothing_upgraded_while_frozen(before, after, {}, 25) is None


@pytest.mark.parametrize("down", [AWAY, DRAINED, BROKEN])
def test_a_member_that_does_not_work_spends_the_budget(down):
    taken = member("b")
    assert rule(invariants.slot_is_affordable(taken, [taken, down], 1)) == "S37"
    assert invariants.slot_is_affordable(taken, [taken, down], 2) is None


@pytest.mark.parametrize("broken", [DRAINED, BROKEN, member("a", process=ProcessReport(9, 9))])
def test_only_the_rollback_of_a_broken_node_is_a_repair(broken):
    assert invariants.is_repair(rollout(rollback=True), broken, [])
    assert not invariants.is_repair(rollout(rollback=True), SERVING, [])
    assert not invariants.is_repair(rollout(), broken, [])


def test_a_hook_only_moves_forward_and_must_finish():
    begun = HookState(HookPhase.MIGRATION, NEW, "fill", done=5)
    finished, job = replace(begun, finished=True), Job(HookPhase.MIGRATION, OLD, NEW)
    assert invariants.hook_progresses(begun, finished, 2, 2) is None
    assert rule(invariants.hook_progresses(begun, finished, 1, 2)) == "S17"
    assert rule(invariants.hook_progresses(finished, begun, 2, 2)) == "S17"
    assert rule(invariants.hook_progresses(begun, replace(begun, done=4), 2, 2)) == "S17"
    assert invariants.hooks_have_run(job, [NEW], [finished]) is None
    assert rule(invariants.hooks_have_run(job, [NEW], [begun])) == "S17"


def test_an_unconfirmed_program_runs_only_as_a_member_that_supports_the_acting_version():
    assert invariants.runs_as_member("a", (OLD, NEW), NEW, has_left=False) is None
    assert rule(invariants.runs_as_member("a", (OLD, NEW), NEW, has_left=True)) == "S31"
    assert rule(invariants.runs_as_member("a", (OLD, OLD), NEW, has_left=False)) == "S31"
    assert rule(invariants.runs_as_member("a", (NEW, NEW), OLD, has_left=False)) == "S31"


def test_all_nodes_understand_the_level_and_the_probation_of_each():
    older = node("a", "1.0", installed="1.0")
    newer = replace(node("b", "1.0"), level=4, levels=(1, 4), provisional=NEW)
    assert invariants.protocol_understood([newer]) is None
    assert rule(invariants.protocol_understood([older, newer])) == "S24"
    assert invariants.provisional_understood([newer]) is None
    assert rule(invariants.provisional_understood([older, newer])) == "S27"


@pytest.mark.parametrize(
    ("violated", "check", "arguments", "valid", "invalid"),
    [
        ("S22", invariants.installed_is_recorded, ("a", OLD), OLD, NEW),
        ("S28", invariants.newest_is_read, ("key", 1), [1, 2], [2]),
        ("S29", invariants.layout_is_kept, (record(),), record(), record(layout=9)),
        ("S33", invariants.has_no_newer_version, (rollout(),), brought("a"), member("a", "3.0")),
        ("S34", invariants.kept_program_fits, ("a", (0, "1")), (0, "1"), (0, "2")),
        ("S35", invariants.rejected_release_is_gone, ("a", at(), NEW), NEW, OLD),
        ("S37", invariants.returned_when_healthy, (), SERVING, BROKEN),
        ("S38", invariants.switch_has_succeeded, ("a", NEW), "2.0", "1.0"),
        ("S47", invariants.loss_is_noticed, ("a",), 0, 1),
    ],
)
def test_the_last_argument_decides(violated, check, arguments, valid, invalid):
    assert check(*arguments, valid) is None
    assert rule(check(*arguments, invalid)) == violated

"""Upgrade steps of the application: when they run, where, and how they are shown."""

import pytest

from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.core.data.migration_tracking import due_notes
from peerupgrade.core.data.progress import HookProgress, begun_hooks, due_hooks, has_both_kinds
from peerupgrade.core.messages.effects import RunHooks, StopHooks
from peerupgrade.core.messages.replies import Done, View
from peerupgrade.core.messages.requests import SaveHook
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.hooks import HookPhase, HookState, Job
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import CompletedUpgrade, UpgradeInProgress
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import all_blockers, hook_blockers
from peerupgrade.core.raising.downgrade import obstacles
from tests.core.builders import V, member, record, snapshot
from tests.core.test_master import began, read, requested
from tests.support.values import replace

HAS = {"before": (V("2.0"),), "migration": (V("2.0"),)}
STEPS = {HookPhase.BEFORE: frozenset({V("2.0")}), HookPhase.MIGRATION: frozenset({V("2.0")})}
COMMANDS = {"before_command": (), "migration_command": ()}
BEFORE = Job(HookPhase.BEFORE, V("1.0"), V("2.0"))
BEGUN = record(upgrade=UpgradeInProgress("1.0", 1))
MIGRATION = Job(HookPhase.MIGRATION, V("1.0"), V("2.0"))


def raising(**changes):
    changes = {
        "floor": V("2.0"),
        "floor_revision": 10,
        "upgrade": UpgradeInProgress("1.0", 1),
    } | changes
    return record(**changes)


def settled(**changes):
    return record("2.0", data=V("1.0"), upgrade=UpgradeInProgress("1.0", 1), **changes)


def at(the_record, *states, steps=HAS, **changes):
    one = member("a", "2.0", steps=steps)
    return snapshot(the_record, one, steps={one.key: one for one in states}, **changes)


def state(done=0, total=0, phase=HookPhase.BEFORE, version="2.0", **changes):
    began = {"started_at_ms": 990_000, "saved_at_ms": 990_000}
    return HookState(phase, V(version), "fill", done=done, total=total, **(began | changes))


def test_the_acting_version_rises_after_the_before_steps():
    master, effects = began(at(raising()), steps=STEPS)
    assert effects[0] == RunHooks(BEFORE, 4, "token")
    assert requested(master.decide(1.0)) == []
    (commit,) = requested(master.hooks_done(2.0, BEFORE, 4))
    assert commit.kind == DecisionKind.PREPARED
    written = replace(commit.record, revision=11)
    (commit,) = requested(master.replied(2.0, 2, Done(View(written, "server"))))
    assert commit.kind == DecisionKind.RAISED


def test_the_data_version_rises_after_the_migrations():
    master, effects = began(at(settled()), steps=STEPS)
    assert RunHooks(MIGRATION, 4, "token") in effects
    assert requested(read(master, master.decide(1.0), at(settled()))) == []
    (commit,) = requested(read(master, master.hooks_done(2.0, MIGRATION, 4), at(settled())))
    assert commit.kind == DecisionKind.CONVERTED


def test_without_steps_nothing_waits():
    for the_record, name in ((raising(), DecisionKind.RAISED), (settled(), DecisionKind.CONVERTED)):
        _, effects = began(at(the_record, steps={}), steps=STEPS)
        (commit,) = requested(effects)
        assert commit.kind == name


def test_steps_of_a_skipped_version_are_due():
    skipping = raising(floor=V("3.0"))
    assert due_hooks(at(skipping)) == {V("2.0")}
    assert due_hooks(at(record("2.0", floor=V("3.0")))) == frozenset()


def test_a_step_that_has_begun_stays_due_without_its_member():
    assert due_hooks(at(raising(), state(1, 3), steps={})) == {V("2.0")}
    assert due_hooks(at(raising(), state(3, 3, finished=True), steps={})) == frozenset()


def raised_with_steps():
    """The record after a raise, by a member that has migrations and one that has none."""
    shown = snapshot(BEGUN, member("a", "2.0", steps=HAS), member("b", "2.0"))
    for name in (DecisionKind.FLOOR, DecisionKind.RAISED):
        step = next_decision(shown, shown.now_ms, MasterKnowledge())
        assert step.kind is name
        shown = replace(shown, record=step.record)
    return shown.record


@pytest.mark.parametrize(
    "others",
    [
        [],
        [member("a", "1.0", membership=MembershipState.STANDBY, steps={"migration": (V("1.0"),)})],
    ],
    ids=["gone", "put back"],
)
def test_migrations_stay_due_after_their_programs_have_left(others):
    view = snapshot(raised_with_steps(), member("b", "2.0"), *others)
    assert due_hooks(view) == {V("2.0")}
    (waits,) = [one for one in all_blockers(view, 1_000_000) if one.code == "migration"]
    assert waits.remedy == "start a program that registers the hooks of 2.0"
    finished = state(3, 3, phase=HookPhase.MIGRATION, finished=True)
    assert due_hooks(replace(view, steps={finished.key: finished})) == frozenset()


def test_before_steps_stay_due_after_their_member_has_left():
    before = snapshot(BEGUN, member("a", "2.0", steps=HAS), member("b", "2.0"))
    floor = next_decision(before, before.now_ms, MasterKnowledge()).record
    assert due_hooks(snapshot(floor, member("b", "2.0"))) == {V("2.0")}
    older = snapshot(floor, member("b", "1.0"))  # withdrawn, it is forgotten
    assert next_decision(older, older.now_ms, MasterKnowledge()).record.announced_steps == ()


def test_results_of_another_mastership_or_job_are_ignored():
    master, _ = began(at(raising()), steps=STEPS)
    for job, epoch in ((BEFORE, 3), (MIGRATION, 4)):
        assert master.hooks_done(1.0, job, epoch) == []
        assert master.hooks_failed(1.0, job, epoch, "no") == []
    assert master.hooks.failure == ""


def test_failed_steps_are_repeated_after_a_pause():
    master, _ = began(at(raising()), steps=STEPS)
    master.hooks_failed(1.0, BEFORE, 4, "no room")
    assert master.hooks.failure == "no room"
    assert requested(master.decide(1.5)) == []
    assert RunHooks(BEFORE, 4, "token") in master.decide(2.0)


def test_steps_that_are_no_longer_due_are_interrupted():
    master, _ = began(at(raising()), steps=STEPS)
    held = raising(revision=11, hold=Hold("ann", "wait", 1))
    (withdraw,) = requested(master.receive_record(1.0, held))
    assert withdraw.kind == DecisionKind.FLOOR_WITHDRAWN
    lowered = replace(withdraw.record, revision=12)
    effects = master.replied(1.0, 2, Done(View(lowered, "server")))
    assert StopHooks() in effects
    master, _ = began(at(settled()), steps=STEPS)
    paused = settled(revision=11, pause=Hold("ann", "wait", 1))
    assert StopHooks() in read(master, master.receive_record(1.0, paused), at(paused))
    master, _ = began(at(raising()), steps=STEPS)
    assert StopHooks() in master.end()


def test_a_master_without_the_steps_hands_over():
    master, effects = began(at(raising()), steps={})
    assert not any(isinstance(effect, RunHooks) for effect in effects)
    assert master.hooks.needs_other_master
    nobody = at(raising(), state(1, 3), steps={})
    master, _ = began(nobody, steps={})
    assert not master.hooks.needs_other_master


# --- the store ------------------------------------------------------------------------------------


def save(number=1, *, epoch=3, **changes):
    given = {"done": number, "total": 3, "version": V("2.0")} | changes
    return SaveHook("token", epoch, "before", name="fill", checkpoint="1", number=number, **given)


def asked(the_state, *requests):
    """What the store says to each."""
    return [type(execute(the_state, one, 1_000_000, "server")[0]).__name__ for one in requests]


def store(the_record):
    return StoreState(record=the_record, master_token="token")


def test_only_the_newest_mastership_saves():
    superseded = store(raising(epoch=4))
    assert asked(superseded, save(epoch=3)) == ["Fenced"]
    assert superseded.steps == {}
    superseded.master_token = "another"
    assert asked(superseded, save(epoch=4)) == ["Fenced"]


def test_a_step_is_saved_only_while_it_is_due():
    assert asked(store(record()), save()) == ["Refused"]
    assert asked(store(raising()), save(version=V("3.0"))) == ["Refused"]
    due = store(raising())
    assert asked(due, save(1), save(2, finished=True), save(3)) == ["Done", "Done", "Refused"]


def test_a_late_save_is_refused():
    due = store(raising())
    assert asked(due, save(2), save(1), save(2)) == ["Done", "Conflict", "Conflict"]


# --- what everyone sees ---------------------------------------------------------------------------


def codes(view):
    return [(one.code, one.subject, one.evidence) for one in all_blockers(view, view.now_ms)]


def test_blockers_show_the_progress_of_steps():
    waits = ("before_step", "2.0", "the hooks before 2.0 have not begun")
    assert waits in codes(at(raising()))
    half = "hook 'fill' for 2.0: [##########..........] 5 of 10 done, about 10 s left"
    assert ("before_step", "2.0 fill", half) in codes(at(raising(), state(5, 10)))
    failed = "hook 'fill' for 2.0 failed: no room"
    assert ("before_step", "2.0 fill", failed) in codes(
        at(raising(), state(5, 10, failure="no room"))
    )
    runs = ("migration", "2.0 fill", "migration 'fill' for 2.0 is running")
    assert runs in codes(at(settled(), state(phase=HookPhase.MIGRATION)))
    finished = state(10, 10, finished=True)
    assert not any(code == "before_step" for code, *_ in codes(at(raising(), finished)))


@pytest.mark.parametrize("begun", [(), (state(5, 10),)], ids=["not begun", "begun"])
def test_hooks_that_wait_for_another_master_say_what_to_check(begun):
    view = at(replace(raising(), master="elsewhere"), *begun)
    (found,) = (one for one in all_blockers(view, view.now_ms) if one.code == "before_step")
    assert found.remedy.endswith("if they do not, run peerupgrade doctor there")


def test_the_command_of_an_agent_is_due_for_the_version_that_it_reports():
    announced_with_the_old_release = {"before": (V("1.0"),), "before_command": (V("1.0"),)}
    view = at(raising(), steps=announced_with_the_old_release)
    assert due_hooks(view) == {V("2.0")}
    _, effects = began(view, steps={"before_command": frozenset()})
    assert effects[0] == RunHooks(BEFORE, 4, "token")


def test_commands_and_hooks_of_programs_do_not_mix():
    agent = member("b", "2.0", steps={"before": (V("2.0"),), "before_command": (V("2.0"),)})
    assert has_both_kinds(snapshot(raising(), agent, member("a", "2.0", steps=HAS)), BEFORE)
    assert not has_both_kinds(snapshot(raising(), agent, member("a", "2.0")), BEFORE)


def test_a_migration_that_the_store_has_forgotten_forbids_a_rollback():
    done = record("2.0", completion=CompletedUpgrade("1.0", "2.0", 1, 6), raised_at_ms=5)
    restored = replace(done, verification=7)
    safe = HookState("migration", V("2.0"), "migration_command #1", '"reversible"', finished=True)
    assert obstacles(at(restored, steps=COMMANDS), V("1.0"))
    assert not obstacles(at(restored, safe, steps=COMMANDS), V("1.0"))
    assert not obstacles(at(restored, steps={}), V("1.0"))
    assert not obstacles(at(done, steps=COMMANDS), V("1.0"))  # the command was added later


# --- withdrawn releases ---------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["fill", "before_command #1"])
@pytest.mark.parametrize("fixed", ["2.0", "2.1"])
def test_the_hook_of_a_release_that_was_rolled_back_is_no_longer_due(name, fixed):
    again = raising(floor=V(fixed), floor_at_ms=995_000, upgrade=UpgradeInProgress("1.0", 994_000))
    failed = replace(state(failure="no room"), name=name)
    view = snapshot(again, member("a", fixed), steps={failed.key: failed})
    assert (due_hooks(view), codes(view)) == (frozenset(), [])


@pytest.mark.parametrize(
    "the_record",
    [
        raising(floor_at_ms=995_000),
        raising(floor=V("2.1"), floor_at_ms=980_000),
        raising(floor=V("2.1"), floor_at_ms=995_000, announced_steps=(("before", V("2.0")),)),
    ],
    ids=["after a hold", "of a late member", "kept by the fix"],
)
def test_a_hook_that_was_not_withdrawn_stays_due(the_record):
    assert due_hooks(at(the_record, state(failure="no room"), steps={})) == {V("2.0")}


def test_a_newer_release_on_every_member_supersedes_a_raise_that_waits_for_hooks():
    waiting = raising(announced_steps=(("before", V("2.0")),))
    fixed, knowledge = member("a", "2.1", steps=COMMANDS), MasterKnowledge(hooks=True)
    waiting = replace(waiting, migration_notes=due_notes(snapshot(waiting, fixed), 0))
    assert next_decision(snapshot(waiting, fixed, member("b", "2.0")), 0, knowledge) is None
    for kind in (DecisionKind.FLOOR_WITHDRAWN, DecisionKind.FLOOR):
        decision = next_decision(snapshot(waiting, fixed), 0, knowledge)
        assert decision.kind is kind
        waiting = decision.record
    assert due_hooks(snapshot(waiting, fixed)) == {V("2.1")}


def test_the_run_of_a_command_before_a_downgrade_does_not_count():
    again = settled(downgrades=1, announced_steps=(("migration", V("2.0")),))
    earlier = HookState("migration", V("2.0"), "migration_command #1", finished=True)
    assert due_hooks(at(again, earlier, steps={})) == {V("2.0")}


def test_a_failed_hook_does_not_block_the_plan_of_its_fix():
    view = at(raising(), state(failure="no room"))
    assert make_plan(view, PlanRequest(V("2.1"), current_blockers=all_blockers(view, 0))).ok


@pytest.mark.parametrize(
    ("hook", "share"), [(state(1, 4), 0.25), (state(), 0), (state(1, 4, finished=True), 1)]
)
def test_the_share_of_a_hook_is_known_from_its_total_or_its_end(hook, share):
    assert HookProgress(hook, None).share == share


@pytest.mark.parametrize(
    ("the_record", "hook", "counts"),
    [
        (settled(), state(phase="migration", saved_at_ms=0), True),
        (raising(announced_steps=(("before", V("2.0")),)), state(saved_at_ms=0), True),
        (raising(), replace(state(), name="before_command #1"), True),
        (raising(), replace(state(version="1.5"), name="before_command #1"), False),
        (raising(floor_at_ms=990_001), state(version="1.5"), False),
    ],
)
def test_only_progress_that_no_present_release_has_announced_can_be_left_over(
    the_record, hook, counts
):
    assert begun_hooks(at(the_record, hook)) == [hook] * counts


def test_the_blocker_of_a_migration_says_what_stops_it():
    (paused,) = hook_blockers(at(settled(pause=Hold("ann", "peak", 1))), 1)
    assert paused.evidence.endswith("; paused by ann: peak")
    mixed = snapshot(settled(), member("a", "2.0", steps=HAS), member("b", "2.0", steps=COMMANDS))
    assert hook_blockers(mixed, 1)[0].evidence.endswith("but no master can run both")


@pytest.mark.parametrize(
    ("phase", "name", "is_repeatable", "may_be", "is_backlog_wait"),
    [
        (HookPhase.MIGRATION, "drain-jobs", True, True, True),
        (HookPhase.MIGRATION, "drain-jobs", False, True, False),
        (HookPhase.MIGRATION, "backfill", True, False, False),
        (HookPhase.BEFORE, "drain-jobs", True, False, False),
    ],
)
def test_only_the_migration_of_an_integration_is_known_to_be_a_drain(
    phase, name, is_repeatable, may_be, is_backlog_wait
):
    state = HookState(phase, V("2.0"), name, is_repeatable=is_repeatable)
    assert (state.may_be_backlog_wait, state.is_backlog_wait) == (may_be, is_backlog_wait)

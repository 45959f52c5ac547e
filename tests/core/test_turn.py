"""The upgrade of one node, without a cluster."""

from random import Random

import pytest

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.following import Follower
from peerupgrade.core.membership.health import EXITS_MAX, Prober, Probing, Supervision
from peerupgrade.core.membership.knowledge import Membership, NodeState
from peerupgrade.core.membership.persistence import Persistence
from peerupgrade.core.messages.effects import (
    Persist,
    PersistedState,
    RunProbes,
    RunTurnStep,
    StopTurnStep,
)
from peerupgrade.core.messages.inputs import ProgramState, StepOutcome
from peerupgrade.core.messages.replies import View
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.rollout.members import version_replaced
from peerupgrade.core.rollout.node_preparation import NodePreparation
from peerupgrade.core.rollout.node_upgrade import NodeUpgrade
from tests.core.builders import V, record
from tests.core.rollouts import ended
from tests.support.values import replace

TURN = Turn("3.10", "a", V("2.0"), 2000)
GIVEN = record(rollout=Rollout("3.9", V("2.0"), "ann", "new", 1000, turns=(TURN,)))
INSTALLING = TurnProgress("3.10", V("2.0"), V("1.0"), TurnStep.INSTALL)


def walker(
    memory,
    *,
    member_state=MembershipState.SERVING,
    told=MembershipState.SERVING,
    acknowledged=GIVEN,
    probing=None,
):
    """A registered member that has heard of its turn."""
    config = NodeConfig("a", V("1.0"), V("0"), installs=True)
    membership = Membership(config, Persistence(memory, Random(1), Timers()), Random(1), Timers())
    membership.view, membership.registration.registered = View(acknowledged, "server"), True
    membership.switch.version = V("1.0") if member_state is MembershipState.SERVING else None
    membership.registration.member_state = member_state
    membership.registration.reported = replace(membership.registration.reported, membership=told)
    prober = Prober(probing, membership, membership.timers)
    return NodeUpgrade(membership, prober, NodePreparation(membership))


def test_a_turn_begins_with_a_save():
    (_, remember) = walker(PersistedState("t", record=GIVEN)).reconcile(0.0)
    assert isinstance(remember, Persist)
    assert remember.state.turn_progress == TurnProgress("3.10", V("2.0"), V("1.0"))


@pytest.mark.parametrize("state", [MembershipState.SERVING, MembershipState.STANDBY])
def test_a_node_that_has_got_a_newer_version_meanwhile_keeps_it(state):
    made = walker(PersistedState("t", record=GIVEN), member_state=state)
    made.membership.config = replace(made.membership.config, installed=V("3.0"))
    (save,) = made.reconcile(0.0)
    progress = save.state.turn_progress
    assert progress.state is TurnState.ENDED
    assert version_replaced(GIVEN.rollout, progress) is None  # a rollback leaves it alone, too


def test_a_turn_missing_on_the_disk_does_not_begin():
    assert walker(PersistedState("t", record=record())).reconcile(0.0) == []


def test_a_turn_in_an_unverified_store_is_ignored():
    doubtful = replace(GIVEN, identity="another server")
    assert walker(PersistedState("t", record=GIVEN), acknowledged=doubtful).reconcile(0.0) == []


def test_after_a_restart_no_step_runs_before_the_store_knows_that_the_node_is_away():
    memory = PersistedState("t", record=GIVEN, turn_progress=INSTALLING)
    assert walker(memory, member_state=MembershipState.AWAY).reconcile(0.0) == []
    (run,) = walker(memory, member_state=MembershipState.AWAY, told=MembershipState.AWAY).reconcile(
        0.0
    )
    assert run == RunTurnStep(run.order)
    assert (run.order.progress, run.order.check_only) == (INSTALLING, True)


def test_operators_see_what_a_running_step_waits_for():
    memory = PersistedState("t", record=GIVEN, turn_progress=INSTALLING)
    made = walker(memory, member_state=MembershipState.AWAY, told=MembershipState.AWAY)
    (run,) = made.reconcile(0.0)
    told, remember = made.step_waits(run.order, "a budget\nis spent")
    assert told.detail == "install waits: a budget is spent"
    assert remember.state.turn_progress == replace(INSTALLING, note="a budget is spent")
    assert made.step_waits(run.order, "a budget is spent") == []
    (remember,) = made.step_waits(run.order, "")
    assert remember.state.turn_progress == INSTALLING
    made.step_ended(0.0, run.order, StepOutcome.DONE, "")
    assert made.step_waits(run.order, "too late") == []


def test_a_drain_that_waits_ends_with_the_rollout():
    draining = replace(INSTALLING, step=TurnStep.DRAIN)
    made = walker(PersistedState("t", record=GIVEN, turn_progress=draining))
    (run,) = made.reconcile(0.0)
    made.membership.view = View(replace(GIVEN, rollout=None), "server")
    assert made.reconcile(0.0) == []  # it may be half done
    (_, remember) = made.step_waits(run.order, "a budget is spent")
    made.membership.disk.finish()
    assert remember.state == made.membership.disk.saved
    assert made.reconcile(0.0) == [StopTurnStep()]
    assert made.reconcile(0.0) == []


def test_a_completed_turn_does_not_begin_again():
    ended = replace(INSTALLING, step=TurnStep.UNDRAIN, state=TurnState.ENDED)
    assert walker(PersistedState("t", record=GIVEN, turn_progress=ended)).reconcile(0.0) == []


def test_nothing_happens_without_a_turn():
    assert walker(PersistedState("t", record=record()), acknowledged=record()).reconcile(0.0) == []


def abandoned(work, installed="1.0"):
    """A member that is away, in a turn that somebody gave up."""
    turns = (replace(TURN, abandoned=True),)
    state = PersistedState("t", record=GIVEN, turn_progress=work)
    made = walker(
        state,
        member_state=MembershipState.AWAY,
        told=MembershipState.AWAY,
        acknowledged=replace(GIVEN, rollout=replace(GIVEN.rollout, turns=turns)),
    )
    made.membership.config = replace(made.membership.config, installed=V(installed))
    return made


def saved(effects):
    (memory,) = [effect.state for effect in effects if isinstance(effect, Persist)]
    return memory.turn_progress.step


def test_an_installed_version_is_started_before_the_member_returns():
    made = abandoned(INSTALLING)
    (run,) = made.reconcile(0.0)
    assert saved(made.step_ended(0.0, run.order, StepOutcome.DONE, "")) is TurnStep.RESTART
    assert saved(abandoned(replace(INSTALLING, state=TurnState.FAILED)).reconcile(0.0)) is (
        TurnStep.RETURN
    )
    half = replace(INSTALLING, state=TurnState.FAILED)
    assert saved(abandoned(half, installed="2.0").reconcile(0.0)) is TurnStep.RESTART


def rolled_back(work, installed="1.0", **changes):
    """A member that is away, in a turn that is rolled back."""
    made = abandoned(work, installed)
    turns = (replace(TURN, abandoned=True, restores=True, **changes),)
    view = made.membership.view
    record = replace(view.record, rollout=replace(GIVEN.rollout, turns=turns))
    made.membership.view = replace(view, record=record)
    return made


def work_of(effects):
    (memory,) = [effect.state for effect in effects if isinstance(effect, Persist)]
    return memory.turn_progress


HALF = replace(INSTALLING, state=TurnState.FAILED, partly_installed=True)


@pytest.mark.parametrize(
    ("work", "installed"),
    [
        (HALF, "1.0"),  # the version cannot be read, so the last known one is reported
        (HALF, "2.0rc1"),
        (HALF, "0.9"),
        (replace(HALF, step=TurnStep.VERIFY), "2.0"),
        (replace(INSTALLING, step=TurnStep.RETURN), "2.0"),
    ],
)
def test_a_rollback_installs_what_was_there_whatever_is_there_now(work, installed):
    restoring = work_of(rolled_back(work, installed).reconcile(0.0))
    assert (restoring.version, restoring.step) == (V("1.0"), TurnStep.LEAVE)
    assert (restoring.restores, restoring.attempt) == (True, 2)
    again = rolled_back(replace(restoring, step=TurnStep.INSTALL), installed)
    (run,) = again.reconcile(0.0)
    assert isinstance(run, RunTurnStep)
    kept = work_of(again.step_ended(0.0, run.order, StepOutcome.FAILED, "no space"))
    assert (kept.state, kept.note) == (TurnState.FAILED, "no space")  # an operator decides


def test_a_late_admission_does_not_let_the_node_serve_while_it_is_rolled_back():
    made = rolled_back(replace(INSTALLING, step=TurnStep.RETURN), "2.0")
    assert made.membership.is_out_of_service
    made.reconcile(0.0)  # its request to be admitted may still be under way
    assert not made.membership.is_out_of_service  # until the store has confirmed that again


def test_a_rollback_before_the_installation_installs_nothing():
    for step in (TurnStep.DRAIN, TurnStep.LEAVE):
        assert saved(rolled_back(replace(INSTALLING, step=step)).reconcile(0.0)) is TurnStep.RETURN


def test_a_repeated_rollback_does_not_interrupt_the_installation_of_the_earlier_version():
    restoring = replace(INSTALLING, version=V("1.0"), before=V("2.0"), restores=True, attempt=2)
    made = rolled_back(restoring, "2.0")
    (run,) = made.reconcile(0.0)
    assert isinstance(run, RunTurnStep)
    turns = (replace(TURN, abandoned=True, restores=True, interrupts=1),)
    record = replace(made.membership.view.record, rollout=replace(GIVEN.rollout, turns=turns))
    made.membership.view = replace(made.membership.view, record=record)
    assert made.reconcile(0.0) == []


def test_a_late_rollback_installs_the_version_that_the_node_only_seems_to_have():
    turn = replace(TURN, version=V("1.0"), restores=True)
    given = replace(GIVEN, rollout=replace(GIVEN.rollout, turns=(turn,), rollback=True))
    half = replace(HALF, turn="3.5", state=TurnState.ENDED)
    memory = PersistedState("t", record=given, turn_progress=half)
    work = work_of(walker(memory, acknowledged=given).reconcile(0.0))
    assert (work.step, work.state) == (TurnStep.DRAIN, TurnState.RUNNING)


def test_half_of_a_version_is_never_what_a_later_rollback_restores():
    half = replace(HALF, turn="3.5", state=TurnState.ENDED)
    memory = PersistedState("t", record=GIVEN, turn_progress=half)
    made = walker(memory)
    made.membership.config = replace(made.membership.config, installed=V("2.0rc1"))
    work = work_of(made.reconcile(0.0))
    assert (work.before, work.partly_installed) == (V("1.0"), True)


def test_an_abandoned_turn_installs_nothing():
    made = abandoned(INSTALLING)
    (run,) = made.reconcile(0.0)
    assert run.order.check_only
    assert saved(made.step_ended(0.0, run.order, StepOutcome.NOT_DONE, "")) is TurnStep.RETURN


# --- health ---------------------------------------------------------------------------------------

PROBING = Probing(interval_s=5.0, failures=2, successes=1, wait_s=60.0)
BACK = replace(INSTALLING, step=TurnStep.RETURN)


def back(turn_progress=BACK, acknowledged=GIVEN):
    """A member that serves again, and whose program is probed."""
    made = walker(
        PersistedState("t", record=GIVEN, turn_progress=turn_progress),
        acknowledged=acknowledged,
        probing=PROBING,
    )
    made.prober.reset()
    return made


def probed(made, now, error=""):
    made.prober.probe_answered(now, made.prober._probe_number, error)


def test_a_member_returns_only_with_a_healthy_program():
    made = back()
    (timer,) = made.reconcile(0.0)
    assert timer.at_s == 60.0
    probed(made, 1.0, "503")
    assert made.reconcile(1.0) == []
    probed(made, 6.0)
    assert saved(made.reconcile(6.0)) is TurnStep.UNDRAIN


def test_a_turn_fails_without_a_healthy_program_and_can_be_retried():
    made = back()
    made.reconcile(0.0)
    probed(made, 1.0, "503")
    probed(made, 6.0, "503")
    assert made.reconcile(59.0) == []
    (remember,) = made.reconcile(60.0)
    work = remember.state.turn_progress
    assert (work.step, work.state) == (TurnStep.RETURN, TurnState.FAILED)
    assert work.note == "not healthy within 60 s, its probes fail: 503"
    retried = replace(GIVEN.rollout, turns=(replace(TURN, attempt=2),))
    made = back(work, replace(GIVEN, rollout=retried))
    probe, again = made.reconcile(61.0)
    assert isinstance(probe, RunProbes)
    assert again.state.turn_progress.state is TurnState.RUNNING
    assert made.membership.health.state is HealthState.UNKNOWN


def test_a_program_that_crashes_fails_the_turn_with_its_last_words():
    made = back()
    made.prober.supervision = Supervision()
    made.reconcile(0.0)
    probed(made, 1.0, "refused")
    probed(made, 1.5, "refused")  # reported: newer words of the same state follow only later
    for _ in range(EXITS_MAX):
        made.prober.program_changed(2.0, ProgramState.STARTED, "")
        made.prober.program_changed(3.0, ProgramState.EXITED, "exited with status 4: no licence")
    (remember,) = made.reconcile(3.0)
    note = "not healthy: it exited with status 4: no licence (3 times)"
    assert remember.state.turn_progress.note == note


def test_probes_of_the_replaced_program_are_ignored():
    made = walker(PersistedState("t", record=GIVEN, turn_progress=INSTALLING), probing=PROBING)
    (before,) = made.prober.reset()
    made._save(BACK)
    made.prober.probe_answered(1.0, before.call, "")
    assert made.membership.health.state is HealthState.UNKNOWN


@pytest.mark.parametrize(
    ("error", "state", "step"),
    [("503", TurnState.DRAINED, TurnStep.RETURN), ("", TurnState.RUNNING, TurnStep.UNDRAIN)],
)
def test_an_abandoned_member_is_undrained_only_if_it_is_healthy(error, state, step):
    turns = (replace(TURN, abandoned=True),)
    unwanted = replace(GIVEN, rollout=replace(GIVEN.rollout, turns=turns))
    for work in (BACK, replace(BACK, state=TurnState.FAILED)):
        made = back(work, unwanted)
        probed(made, 1.0, error)
        probed(made, 6.0, error)
        (remember,) = made.reconcile(6.0)
        assert (remember.state.turn_progress.step, remember.state.turn_progress.state) == (
            step,
            state,
        )


# --- out of its turn, and drained -----------------------------------------------------------------

DRAINED = replace(BACK, state=TurnState.DRAINED, note="its probes fail: 503")
OVER = record()  # no rollout any more


def test_a_drained_member_is_undrained_once_its_program_is_healthy():
    made = back(DRAINED, OVER)
    assert made.reconcile(0.0) == []
    probed(made, 1.0)
    (remember,) = made.reconcile(1.0)
    work = remember.state.turn_progress
    assert (work.step, work.state, work.note) == (TurnStep.UNDRAIN, TurnState.RUNNING, "")
    Follower(made.membership).saved(1.0, remember.state)
    (run,) = made.reconcile(1.0)
    assert (run.order.progress.step, run.order.check_only) == (TurnStep.UNDRAIN, False)
    (_, remember) = made.step_ended(2.0, run.order, StepOutcome.DONE, "")
    assert remember.state.turn_progress.state is TurnState.ENDED


def test_no_member_is_undrained_before_it_operates():
    made = back(DRAINED, OVER)
    probed(made, 1.0)
    made.membership.switch.version = None
    assert made.reconcile(1.0) == []


UNDRAIN_FAILED = replace(BACK, step=TurnStep.UNDRAIN, state=TurnState.FAILED, note="no answer")


def test_a_failed_undrain_is_repeated_after_growing_pauses():
    made = walker(
        PersistedState("t", record=GIVEN, turn_progress=UNDRAIN_FAILED), acknowledged=OVER
    )
    now, pauses = 0.0, []
    for attempt in range(1, 10):
        (remember,) = made.reconcile(now)
        work = remember.state.turn_progress
        assert (work.state, work.attempt) == (TurnState.DRAINED, attempt)
        Follower(made.membership).saved(now, remember.state)
        (timer,) = made.reconcile(now)
        assert made.reconcile(timer.at_s - 0.1) == []
        pauses.append(timer.at_s - now)
        now = timer.at_s
        (remember,) = made.reconcile(now)
        Follower(made.membership).saved(now, remember.state)
        (run,) = made.reconcile(now)
        assert (run.order.progress.attempt, run.order.check_only) == (attempt + 1, False)
        (_, remember) = made.step_ended(now, run.order, StepOutcome.FAILED, "no answer")
        Follower(made.membership).saved(now, remember.state)
    assert pauses == [5, 10, 20, 40, 80, 160, 300, 300, 300]


def test_a_failed_undrain_is_repeated_immediately_after_a_restart():
    made = walker(
        PersistedState("t", record=GIVEN, turn_progress=UNDRAIN_FAILED), acknowledged=OVER
    )
    (remember,) = made.reconcile(0.0)
    drained = remember.state.turn_progress
    assert drained == replace(UNDRAIN_FAILED, state=TurnState.DRAINED)
    (remember,) = walker(
        PersistedState("t", record=GIVEN, turn_progress=drained), acknowledged=OVER
    ).reconcile(0.0)
    again = remember.state.turn_progress
    assert (again.step, again.state, again.attempt) == (TurnStep.UNDRAIN, TurnState.RUNNING, 2)


def test_a_turn_abandoned_before_it_begins_leaves_the_member_drained():
    turns = (replace(TURN, id="3.20", abandoned=True),)
    seen = replace(GIVEN, rollout=replace(GIVEN.rollout, turns=turns))
    (remember,) = back(DRAINED, seen).reconcile(0.0)
    work = remember.state.turn_progress
    assert (work.turn, work.step, work.state) == ("3.20", TurnStep.RETURN, TurnState.DRAINED)
    assert work.note == DRAINED.note


# --- an operator does not wait --------------------------------------------------------------------


def hurried(made, interrupts):
    """The turn, given up, with so many words to end the step that runs."""
    turns = (replace(TURN, abandoned=True, interrupts=interrupts),)
    seen = replace(GIVEN, rollout=replace(GIVEN.rollout, turns=turns))
    made.membership.view = View(seen, "server")
    return made.reconcile(1.0)


def test_each_interrupt_ends_only_the_step_that_is_running():
    made = walker(
        PersistedState("t", record=GIVEN, turn_progress=INSTALLING),
        member_state=MembershipState.AWAY,
        told=MembershipState.AWAY,
    )
    (install,) = made.reconcile(0.0)
    assert hurried(made, 0) == []
    assert hurried(made, 1) == [StopTurnStep("stopped by an operator")]
    assert hurried(made, 1) == []
    assert hurried(made, 2) == [StopTurnStep("stopped by an operator")]
    made.membership.config = replace(made.membership.config, installed=V("2.0"))
    effects = made.step_ended(1.0, install.order, StepOutcome.FAILED, "")
    for step in (TurnStep.INSTALL, TurnStep.RESTART):  # what was installed also runs
        (remember,) = [one for one in effects if isinstance(one, Persist)]
        assert remember.state.turn_progress.step is step
        Follower(made.membership).saved(1.0, remember.state)
        effects = hurried(made, 2)
    (restart,) = effects
    assert isinstance(restart, RunTurnStep)
    assert hurried(made, 2) == []
    assert hurried(made, 3) == [StopTurnStep("stopped by an operator")]


def test_a_program_goes_on_during_the_upgrade_while_it_behaves_as_the_cluster_does():
    memory = PersistedState("t", record=GIVEN, turn_progress=INSTALLING)
    away = walker(memory, member_state=MembershipState.AWAY).membership
    assert not away.is_program_kept, "it starts, and learns from the store where it is"
    away.state = NodeState.AWAY
    assert away.is_program_kept
    away.switch.failures = 1  # the program was not told
    assert not away.is_program_kept
    away.switch.failures = 0
    away.view = View(replace(GIVEN, acting=V("1.5"), revision=99), "server")
    assert not away.is_program_kept, "the raise had begun before the node was away"
    away.view = View(GIVEN, "server")
    away.switch.has_operated = True
    away.switch.raised_revision = GIVEN.raised_revision
    assert away.is_program_kept
    away.switch.raised_revision -= 1
    assert not away.is_program_kept, "the node had missed a raise, and has its record only now"
    away.switch.has_operated = False
    for task, goes_on in (("restart", True), ("reboot", False)):
        away.disk.saved = replace(memory, turn_progress=replace(INSTALLING, task=task))
        assert away.is_program_kept == goes_on
    away.disk.saved = replace(memory, turn_progress=None)
    assert not away.is_program_kept, "an operator has taken the node out of service"


@pytest.mark.parametrize("abandoned", [False, True])
def test_an_interrupted_installation_that_has_changed_the_version_is_repeated(abandoned):
    turns = (replace(TURN, abandoned=abandoned),)
    known = replace(GIVEN, rollout=replace(GIVEN.rollout, turns=turns))
    memory, away = PersistedState("t", record=known, turn_progress=INSTALLING), MembershipState.AWAY
    made = walker(memory, member_state=away, told=away, acknowledged=known)
    made.membership.config = replace(made.membership.config, installed=V("2.0"))
    (check,) = made.reconcile(0.0)
    _, save = made.step_ended(0.0, check.order, StepOutcome.NOT_DONE, "")
    assert save.state.turn_progress == replace(
        INSTALLING, partly_installed=True, repeated_attempt=1
    )


def test_a_program_that_is_too_broken_to_be_told_its_version_fails_in_time():
    memory = PersistedState(
        "t", record=GIVEN, turn_progress=replace(INSTALLING, step=TurnStep.RETURN)
    )
    made = walker(memory, probing=Probing(wait_s=60.0))
    made.prober.reset()
    made.membership.switch.version, made.membership.switch.failures = None, 1
    made.reconcile(0.0)
    (save,) = made.reconcile(60.0)
    assert save.state.turn_progress.state is TurnState.FAILED


def fixing(state, step=TurnStep.RESTART, *, given=None, exits=False, takes_over=False, **changes):
    """A node that had the aborted 1.5, and whose upgrade to 2.0 has failed."""
    under_way = replace(GIVEN.rollout, last_good=V("1.0"), **changes)
    if given is not None:
        under_way = replace(under_way, turns=(replace(under_way.turns[0], **given),))
    known = replace(GIVEN, rollout=under_way, rollout_end=ended("1.5", aborted=True))
    failed = TurnProgress("3.10", V("2.0"), V("1.5"), step, TurnState.FAILED, partly_installed=True)
    made = walker(PersistedState("t", record=known, turn_progress=failed))
    membership = made.membership
    membership.view = replace(membership.view, record=known)
    config = {"installed": V("1.5"), "takes_over": takes_over, "installs": True}
    membership.config, membership.health = replace(membership.config, **config), state
    made.prober.supervision = Supervision()
    made.prober._runs_since_s = None if exits else 0.0
    saved = [effect for effect in made.reconcile(0.0) if isinstance(effect, Persist)]
    return saved[0].state.turn_progress if saved else None


@pytest.mark.parametrize(
    ("state", "stops_first"),
    [
        (Health(HealthState.HEALTHY), False),
        (Health(HealthState.UNHEALTHY), True),
        (Health(HealthState.UNHEALTHY, by_checks=True), False),
    ],
)
def test_the_rollback_of_a_fix_passes_over_the_aborted_release_before_it(state, stops_first):
    back = fixing(state, given={"abandoned": True, "restores": True}, rollback=True)
    assert (back.version, back.step, back.stops_first) == (V("1.0"), TurnStep.LEAVE, stops_first)


def test_a_node_whose_drain_has_failed_is_drained_before_it_goes_back():
    back = fixing(None, TurnStep.DRAIN, given={"abandoned": True, "restores": True}, rollback=True)
    assert back.step is TurnStep.DRAIN


@pytest.mark.parametrize("step", [TurnStep.INSTALL, TurnStep.RESTART])
def test_a_failed_takeover_is_undone_once_the_serving_release_is_gone(step):
    pause = Hold("a", "failed", 1)
    undone = fixing(None, step, exits=True, takes_over=True, pause=pause)
    assert (undone.version, undone.is_undoing) == (V("1.0"), True)
    assert fixing(None, step, takes_over=True, pause=pause) is None  # it still serves
    assert fixing(None, step, exits=True, takes_over=True) is None  # the master must see it first
    assert fixing(None, step, exits=True, pause=pause) is None

"""A node has a release before it goes back to it (R76), and never serves half of one (R66)."""

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.messages.effects import PersistedState, RunTurnStep, StopTurnStep
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.messages.replies import View
from peerupgrade.core.model.member import Health, HealthState
from peerupgrade.core.model.rollout import Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.rollout.commands import RetryNode, SkipNode, apply_command
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.core.rollout.turns import is_stopped
from tests.core.builders import V, member, next_member, record
from tests.core.test_preparation import NOW_MS, able, order, result, rollout, view
from tests.core.test_turn import HALF, INSTALLING, abandoned, rolled_back, walker, work_of
from tests.support.values import replace

OLD, NEW = V("1.0"), V("2.0")
UPGRADED = TurnProgress("3.10", NEW, OLD, TurnStep.UNDRAIN, TurnState.ENDED)
LOST = result(TurnState.FAILED, turn="3.20", version=OLD, note="no route to the mirror")
BROKEN = Health(HealthState.UNHEALTHY, "no answer")


# --- the master -----------------------------------------------------------------------------------


def rolling_back(*members, **changes):
    orders = [order(one.id, id="3.20", version=OLD) for one in members if one.prepares]
    return view(*members, rollout=rollout(*orders, rollback=True, **changes))


def newer(name, preparation=None, **changes):
    return able(name, preparation, installed="2.0", **changes)


@pytest.mark.parametrize("state", [{}, {"turn_progress": UPGRADED}, {"health": BROKEN}])
def test_a_rollback_orders_its_own_release_to_be_prepared(state):
    shown = view(newer("a", **state), able("b"), rollout=rollout(rollback=True))
    (ordered,) = rollout_decision(shown, NOW_MS, ()).record.rollout.preparing
    assert (ordered.node, ordered.version) == ("a", OLD)


@pytest.mark.parametrize(
    ("host", "goes_back"),
    [
        (newer("a"), False),
        (newer("a", LOST), False),
        (newer("a", result()), False),  # it has prepared the bad release
        (newer("a", replace(LOST, state=TurnState.ENDED)), True),
        (newer("a", replace(LOST, has_had=True)), False),
        (newer("a", replace(LOST, has_had=True), asks_version=True), True),
        (newer("a", LOST, health=BROKEN), True),
        (member("a", installed="2.0"), True),
        (newer("a", turn_progress=UPGRADED), False),
        (newer("a", LOST, turn_progress=UPGRADED), False),
        (newer("a", turn_progress=UPGRADED, health=BROKEN), True),
        (newer("a", turn_progress=UPGRADED, asks_version=True), True),
        (newer("a", turn_progress=UPGRADED, prepare_only_checks=True), True),
        (newer("a", asks_version=True), False),
    ],
)
def test_a_working_member_goes_back_only_with_a_sign_of_the_release(host, goes_back):
    assert (next_member(rolling_back(host, member("b")), NOW_MS) is not None) == goes_back


def test_the_waiver_is_offered_if_the_prepare_step_has_failed():
    shown = rolling_back(newer("a", LOST, turn_progress=UPGRADED), member("b"))
    assert "retry a --unprepared" in " ".join(one.remedy for one in find_blockers(shown, NOW_MS))


def test_a_member_without_the_release_pauses_the_rollback_only_after_the_others():
    late, other = newer("a", LOST), newer("b", LOST, turn_progress=UPGRADED, asks_version=True)
    assert rollout_decision(rolling_back(late, other), NOW_MS, ()).record.rollout.pause is None
    paused = rollout_decision(rolling_back(late, member("b")), NOW_MS, ()).record.rollout
    assert paused.pause.reason == "a: prepare failed: no route to the mirror"
    shown = view(late, member("b"), rollout=paused)
    for command in (RetryNode("a", "ann"), SkipNode("a", "ann")):
        assert apply_command(shown, command).rollout.pause is None
    broken = view(replace(late, health=BROKEN), member("b"), rollout=paused)
    assert rollout_decision(broken, NOW_MS, ()).record.rollout.pause is None


# --- the node -------------------------------------------------------------------------------------


def preparing(made, installed=NEW):
    made.membership.config = replace(made.membership.config, prepares=True, installed=installed)
    return made


def going_back(oldest, **traits):
    """A serving node in its turn, which a master has given without an order to prepare."""
    turns = (Turn("3.20", "a", OLD, 2000, restores=True),)
    given = record(rollout=rollout(turns=turns, rollback=True))
    memory = PersistedState("t", record=given, oldest_release=oldest)
    made = preparing(walker(memory, acknowledged=given))
    made.membership.config = replace(made.membership.config, **traits)
    settle(made)
    return made


def settle(made, now=0.0):
    """Let the node go on as far as it can alone, and return the steps that it starts or stops."""
    made.membership.now_s, steps = now, []
    for _ in range(6):
        if made.membership.saving:
            made.membership.disk.finish()
        effects = made.preparation.reconcile() if made.running is None else []
        effects += made.reconcile(now)
        steps += [one for one in effects if isinstance(one, RunTurnStep | StopTurnStep)]
    return steps


def end_preparation(made, outcome, note="", now=0.0):
    made.preparation.ended(now, made.preparation.running, outcome, note)
    return [run.order.progress.step for run in settle(made, now)]


@pytest.mark.parametrize(
    ("outcome", "steps"), [(StepOutcome.DONE, [TurnStep.DRAIN]), (StepOutcome.FAILED, [])]
)
@pytest.mark.parametrize("oldest", [OLD, NEW])
def test_a_node_prepares_in_its_turn_before_it_is_drained(outcome, steps, oldest):
    made = going_back(oldest)
    assert made.running is None
    assert made.membership.disk.saved.turn_progress.note == "it waits for the prepare step"
    assert end_preparation(made, outcome) == steps


def test_a_node_with_a_version_probe_does_not_prepare_a_release_that_it_has_had():
    made = going_back(OLD, asks_version=True)
    assert (made.preparation.running, made.running.progress.step) == (None, TurnStep.DRAIN)


def test_a_restart_during_the_preparation_is_no_interrupted_drain():
    before = going_back(NEW).membership
    made = preparing(walker(before.disk.saved, acknowledged=before.view.record))
    settle(made)
    end_preparation(made, StepOutcome.DONE)
    assert not made.running.check_only


def test_a_withdrawn_preparation_is_no_failure():
    made = going_back(NEW)
    made.membership.view = View(record(), "server")
    assert settle(made) == [StopTurnStep()]
    made.preparation.ended(0.0, made.preparation.running, StepOutcome.FAILED, "stopped")
    assert made.membership.preparation is None


def test_a_download_that_was_needed_after_all_gets_its_time():
    made = preparing(rolled_back(HALF))
    assert [run.order.progress.step for run in settle(made)] == [TurnStep.INSTALL]
    made.step_ended(1.0, made.running, StepOutcome.FAILED, "no such file")
    assert [run.order.progress.step for run in settle(made, 1.0)] == [TurnStep.PREPARE]
    assert settle(made, 500.0) == []
    assert end_preparation(made, StepOutcome.FAILED, "timed out", 601.0) == [TurnStep.INSTALL]
    failed = work_of(made.step_ended(601.0, made.running, StepOutcome.FAILED, "no such file"))
    assert failed.state is TurnState.FAILED
    made.membership.view = rolled_back(HALF, attempt=failed.attempt + 1).membership.view
    assert [run.order.progress.step for run in settle(made, 700.0)] == [TurnStep.PREPARE]


def test_a_node_that_has_never_had_the_release_ends_its_turn_as_it_is():
    work = replace(INSTALLING, before=V("1.5"), step=TurnStep.LEAVE)
    made = preparing(rolled_back(work), V("1.5"))
    given = made.membership.view.record
    noted = replace(given, rollout=replace(given.rollout, last_good=OLD))
    made.membership.view = View(noted, "server")
    assert work_of(made.reconcile(0.0)).step is TurnStep.RETURN


# --- half a release -------------------------------------------------------------------------------


@pytest.mark.parametrize("state", [TurnState.FAILED, TurnState.UNKNOWN])
@pytest.mark.parametrize(
    ("installed", "step", "version"),
    [("1.0", TurnStep.RETURN, NEW), ("2.0", TurnStep.LEAVE, OLD), ("1.5", TurnStep.LEAVE, OLD)],
)
def test_an_abandoned_installation_is_undone_if_it_has_changed_the_version(
    state, installed, step, version
):
    work = work_of(abandoned(replace(HALF, state=state), installed).reconcile(0.0))
    assert (work.step, work.version) == (step, version)


@pytest.mark.parametrize("begin", [abandoned, rolled_back])
def test_half_a_release_stays_out_of_service_if_it_cannot_be_undone(begin):
    made = begin(HALF, "2.0")
    settle(made)
    made.step_ended(0.0, made.running, StepOutcome.FAILED, "no space left")
    given = made.membership.view.record

    def skip_now(times, *, as_is=False):
        skipped = replace(given.rollout.turns[0], restores=False, interrupts=times, as_is=as_is)
        now = replace(given, rollout=replace(given.rollout, turns=(skipped,)))
        made.membership.view = View(now, "server")
        return now.rollout, settle(made)

    skipping, steps = skip_now(1)
    work = made.membership.disk.saved.turn_progress
    assert steps == []
    assert work.is_out_of_service
    assert is_stopped(work, skipping.turns[0])
    shown = view(member("a", installed="2.0", turn_progress=work), rollout=skipping)
    assert any("install 1.0 on a, then" in one.remedy for one in find_blockers(shown, NOW_MS))
    made.membership.config = replace(made.membership.config, installed=OLD)
    assert skip_now(2)[1] == []  # the version proves nothing
    assert [run.order.progress.step for run in skip_now(3, as_is=True)[1]] == [TurnStep.RESTART]


def test_half_a_release_is_undone_once_per_start_if_the_rollout_is_gone():
    made = abandoned(HALF, "2.0")
    made.membership.view = View(record(), "server")
    settle(made)
    made.step_ended(0.0, made.running, StepOutcome.FAILED, "no space left")
    assert settle(made) == []
    again = abandoned(made.membership.disk.saved.turn_progress, "2.0")
    again.membership.view = View(record(), "server")
    (run,) = settle(again)
    assert (run.order.progress.step, run.order.progress.version) == (TurnStep.INSTALL, OLD)

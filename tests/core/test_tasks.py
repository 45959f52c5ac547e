"""Tasks: a rollout that installs nothing."""

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.rollout.commands import AbortRollout, ChangeRollout, StartTask, apply_command
from peerupgrade.core.rollout.members import pending_members, version_before
from peerupgrade.core.rollout.progress import rollout_states
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.core.test_turn import walker, work_of
from tests.support.values import replace

TASK = Rollout("3.9", V("1.0"), "ann", "", 1000, task="restart")
TURN = Turn("3.10", "a", V("1.0"), 2000, task="restart")
GIVEN = record(rollout=replace(TASK, turns=(TURN,)))
DONE = TurnProgress("3.10", V("1.0"), V("1.0"), TurnStep.UNDRAIN, TurnState.ENDED, task="restart")


def view(*members, **changes):
    return snapshot(record(level=HIGHEST_LEVEL, **changes), *members)


def refused(shown, asked):
    with pytest.raises(RefusedError) as error:
        apply_command(shown, asked)
    assert error.value.hint
    return error.value.rule


def test_a_task_begins_on_every_member_whatever_is_installed():
    shown = view(member("a"), member("b", "2.0"))
    begun = apply_command(shown, StartTask("restart", "ann", skip=("a",)))
    assert (begun.kind, begun.rollout.task, begun.rollout.skipped) == (
        "task restart",
        "restart",
        ("a",),
    )
    half = view(member("a", turn_progress=DONE), member("b", "2.0"), rollout=TASK)
    assert [one.id for one in pending_members(half)] == ["b"]


def test_a_task_goes_on_after_a_raise_that_its_member_has_joined_meanwhile():
    begun = replace(DONE, step=TurnStep.DRAIN, state=TurnState.RUNNING)
    given = replace(TASK, turns=(TURN,))
    raised = snapshot(record("2.0", rollout=given), member("a", "2.0", turn_progress=begun))
    assert rollout_decision(raised, 1_000_000, ("a",)) is None


@pytest.mark.parametrize(("task", "skipped"), [("patch", ("a",)), ("restart", ())])
def test_a_member_that_leaves_during_its_task_is_left_out(task, skipped):
    """It may not have run the task. But it can only return by starting again."""
    given = replace(TASK, task=task, turns=(replace(TURN, task=task),))
    ended = rollout_decision(view(member("b"), rollout=given), 1_000_000, ())
    assert (ended.kind, ended.record.rollout.skipped) == (DecisionKind.TURN_ENDED, skipped)
    begun = replace(DONE, step=TurnStep.DRAIN, state=TurnState.RUNNING, task=task)
    back = view(member("a", turn_progress=begun), member("b"), rollout=ended.record.rollout)
    assert rollout_states(back)["skipped"] == len(skipped)


def test_what_a_task_cannot_do_is_refused():
    shown = view(member("a"))
    assert refused(shown, StartTask("restart", "ann", strategy=Strategy(bake_ms=1))) == (
        "nothing_to_roll_back"
    )
    assert refused(shown, StartTask("restart", "ann", skip=("a",))) == "nothing_to_do"
    running = view(member("a"), rollout=TASK)
    assert refused(running, StartTask("restart", "ann")) == "rollout_under_way"
    assert refused(running, AbortRollout("ann", rollback=True)) == "nothing_to_roll_back"
    assert refused(running, ChangeRollout({"probation_ms": 1}, "ann")) == "nothing_to_roll_back"


def test_its_end_leaves_the_last_upgrade_as_it_was():
    step = rollout_decision(view(member("a", turn_progress=DONE), rollout=TASK), 1_000_000, ())
    assert (step.kind, step.inputs) == (DecisionKind.ROLLOUT_ENDED, "restart, done")
    assert (step.record.task_end.task, step.record.rollout_end) == ("restart", None)


def test_a_node_that_cannot_restart_its_program_waits_for_an_operator():
    progress = TurnProgress("3.10", V("1.0"), V("1.0"), TurnStep.LEAVE, task="restart")
    away = {"member_state": MembershipState.AWAY, "told": MembershipState.AWAY}
    upgrade = walker(PersistedState("t", record=GIVEN, turn_progress=progress), **away)
    waiting = work_of(upgrade.reconcile(0.0))
    assert (waiting.step, waiting.state) == (TurnStep.RESTART, TurnState.WAITING)
    upgrade.membership.disk.finish()
    assert upgrade.reconcile(0.0) == []
    restarted = walker(upgrade.membership.disk.saved, **away)
    assert work_of(restarted.reconcile(0.0)).step is TurnStep.VERIFY


def test_the_last_upgrade_can_still_be_rolled_back():
    upgraded = TurnProgress("2.5", V("1.0"), V("0.9"), TurnStep.UNDRAIN, TurnState.ENDED)
    upgrade = walker(PersistedState("t", record=GIVEN, turn_progress=upgraded), acknowledged=GIVEN)
    _, save = upgrade.reconcile(0.0)
    begun = save.state.turn_progress
    assert (begun.task, begun.version, begun.before) == ("restart", V("1.0"), V("0.9"))
    assert not begun.is_restoring
    ended = replace(begun, step=TurnStep.UNDRAIN, state=TurnState.ENDED)
    last = Rollout("2.4", V("1.0"), "ann", "", 1)
    assert version_before(last, member("a", turn_progress=ended)) == V("0.9")


@pytest.mark.parametrize(
    ("progress", "code", "words"),
    [
        ({"step": TurnStep.RESTART}, "step_runs", "a, task 'restart': restart running"),
        (
            {"step": TurnStep.RESTART, "state": TurnState.WAITING},
            "step_manual",
            "a is drained and waits for an operator: its program is to be restarted",
        ),
        ({"step": TurnStep.RETURN}, "unhealthy_after", "a has 1.0 installed, and waits"),
        ({}, "unhealthy_after", "a has run 'restart', and is unhealthy: refused"),
    ],
)
def test_reasons_name_only_what_can_be_done_about_a_task(progress, code, words):
    sick = Health(HealthState.UNHEALTHY, "refused")
    work = replace(DONE, **{"state": TurnState.RUNNING, **progress}) if progress else DONE
    turns = (TURN,) if progress else ()
    shown = view(
        member("a", turn_progress=work, health=sick),
        rollout=replace(TASK, turns=turns),
    )
    (found,) = [one for one in find_blockers(shown, 9_000) if one.subject == "a"]
    assert str(found.code) == code
    assert found.evidence.startswith(words)
    assert "--rollback" not in found.remedy
    assert "install" not in found.remedy


def test_a_task_does_not_hide_a_version_that_cannot_serve():
    """An operator has installed an older release while the node was drained for its restart."""
    waits = replace(DONE, step=TurnStep.RESTART, state=TurnState.WAITING)
    older = member("a", "0.9", turn_progress=waits, membership=MembershipState.STANDBY)
    found = find_blockers(view(older, member("b"), rollout=GIVEN.rollout), 1_000_000)
    assert "install 1.0 or newer on a" in " ".join(one.remedy for one in found)

"""Scenarios of rollouts with unhealthy programs and bake times, played with the real core."""

import pytest

from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.member import HealthState
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.rollout.commands import ChangeRollout, ResumeRollout, RetryNode, SkipNode
from tests.sim.explorer.manual_cluster import Move
from tests.simulated.rollouts import PROBING, Rollouts, comes, ill, started
from tests.simulated.scene import Scene, commits

# --- health ---------------------------------------------------------------------------------------


def probed(names="abc", **strategy):
    return Rollouts(names, Strategy(**strategy), probing=PROBING)


def test_a_rollout_with_probes_ends_and_leaves_the_store_idle():
    scene = probed()
    assert scene.ended()
    scene.cluster.take_journal()
    scene.cluster.live(10.0)
    assert [served.request for served in scene.cluster.take_journal().served] == []


def test_an_unhealthy_member_is_upgraded_once_it_is_healthy():
    scene = Scene(probing=PROBING)
    ill(scene, "b")
    scene.run(3.0)
    scene = started(scene)
    scene.run(5.0)
    assert (scene.rollout.turns, scene.rollout.pause) == ((), None)
    assert ("unhealthy_before", "b") in scene.awaited()
    ill(scene, "b", "")
    assert scene.ended()


def test_a_turn_ends_once_the_program_is_healthy():
    scene = probed()
    scene.come_to("b", TurnStep.VERIFY)
    ill(scene, "b")
    scene.run(3.0)
    assert (scene.turn_progress("b").step, scene.operates("b")) == (TurnStep.RETURN, "1.0")
    assert list(scene.slots) == ["b"]
    assert ("unhealthy_after", "b") in scene.awaited()
    scene.run(5.0)
    assert (scene.turn_progress("b").step, scene.turn_progress("b").state) == (
        TurnStep.RETURN,
        TurnState.FAILED,
    )
    assert ("step_failed", "b") in scene.awaited()
    ill(scene, "b", "")
    scene.steer(RetryNode("b", "ann"))
    assert scene.ended()


def worse(on_unhealthy, **strategy):
    """b has 2.0, and becomes unhealthy while c waits for the soak time."""
    scene = probed(on_unhealthy=on_unhealthy, soak_ms=4000, **strategy)
    comes(scene, lambda: scene.rollout.turn_ended_at_ms)
    ill(scene, "b")
    is_ill = lambda: scene.members["b"].health.state is HealthState.UNHEALTHY  # noqa: E731
    comes(scene, is_ill, but=["stepped"])
    return scene


def test_a_member_that_became_unhealthy_pauses_the_rollout():
    scene = worse(OnUnhealthy.PAUSE)
    scene.run(10.0)
    assert (scene.rollout.pause.by, scene.rollout.turns) == ("b", ())
    assert ("unhealthy_after", "b") in scene.awaited()
    ill(scene, "b", "")
    scene.run(2.0)
    scene.steer(ResumeRollout("ann"))
    assert scene.ended()


def test_a_member_that_became_unhealthy_rolls_back_alone():
    scene = worse(OnUnhealthy.NODE, failures=1)
    scene.come_to("b", TurnStep.VERIFY)
    ill(scene, "b", "")
    scene.run(40.0)
    assert scene.rollout is None, scene.awaited()
    versions = {name: str(one.installed) for name, one in scene.members.items()}
    assert versions == {"a": "2.0", "b": "1.0", "c": "2.0"}
    assert scene.record.rollout_end.skipped == ("b",)
    assert all(scene.operates(name) == "1.0" for name in "abc")


@pytest.mark.parametrize("how", [OnUnhealthy.NODE, OnUnhealthy.ALL])
def test_a_release_that_never_becomes_healthy_rolls_back(how):
    scene = probed(on_unhealthy=how)
    scene.come_to("b", TurnStep.VERIFY)
    ill(scene, "b")
    scene.happen(Move("stepped", "b"))
    comes(
        scene, lambda: scene.rollout.rolling_back or scene.rollout.rollback, but=[("stepped", "b")]
    )
    scene.come_to("b", TurnStep.VERIFY)
    ill(scene, "b", "")
    scene.run(20.0)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}
    assert (scene.acting, scene.slots) == ("1.0", {})
    pause = scene.rollout.pause.by if scene.rollout is not None else None
    assert pause == ("failures" if how is OnUnhealthy.NODE else None)


def test_one_unhealthy_member_rolls_back_all():
    scene = worse(OnUnhealthy.ALL)
    scene.come_to("b", TurnStep.VERIFY)
    ill(scene, "b", "")
    scene.run(20.0)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}
    end = scene.record.rollout_end
    assert (end.rollback, end.cause) == (1, "b was upgraded to 2.0, and is unhealthy: 503")
    assert (scene.acting, scene.rollout, scene.slots) == ("1.0", None, {})


# --- out of its turn, and drained -----------------------------------------------------------------


def left_ill(scene):
    """b has 2.0, is unhealthy and skipped; all others get 2.0."""
    scene.come_to("b", TurnStep.VERIFY)
    ill(scene, "b")
    comes(scene, lambda: scene.turn_progress("b").state is TurnState.FAILED)
    scene.steer(SkipNode("b", "ann"))
    scene.run(40.0)
    return scene


def test_a_skipped_member_is_undrained_once_healthy_even_after_the_rollout():
    scene = left_ill(probed())
    assert (scene.rollout, scene.slots) == (None, {})
    assert (scene.turn_progress("b").step, scene.turn_progress("b").state) == (
        TurnStep.RETURN,
        TurnState.DRAINED,
    )
    assert ("drained", "b") in scene.awaited()
    ill(scene, "b", "")
    order = scene.come_to("b", TurnStep.UNDRAIN)
    assert not order.check_only
    scene.run(1.0)
    assert scene.turn_progress("b").state is TurnState.ENDED
    assert scene.awaited() == []


def test_a_skipped_member_stays_drained_after_a_restart():
    scene = left_ill(probed())
    scene.cluster.kill("b")
    scene.start("b")
    scene.run(5.0)
    assert ("drained", "b") in scene.awaited()
    scene.cluster.kill("b")
    ill(scene, "b", "")
    scene.start("b")
    scene.run(5.0)
    assert scene.turn_progress("b").state is TurnState.ENDED


@pytest.mark.parametrize("again", [False, True])
def test_a_failed_undrain_spends_the_budget_until_it_succeeds(
    again,
):
    scene = Rollouts(strategy=Strategy(failures=1))
    scene.come_to("b", TurnStep.UNDRAIN)
    scene.cluster._own("b").step_ends = StepOutcome.FAILED
    scene.run(10.0)
    assert scene.rollout.failed == ("b",)
    assert (scene.turn_progress("b").step, scene.turn_progress("b").state) == (
        TurnStep.UNDRAIN,
        TurnState.DRAINED,
    )
    assert (scene.rollout.turns, scene.slots) == ((), {})  # c would be down, too
    assert ("drained", "b") in scene.awaited()
    scene.cluster._own("b").step_ends = StepOutcome.DONE
    scene.run(2.0)
    assert scene.turn_progress("b").state is TurnState.DRAINED  # its pause has grown
    if again:
        scene.cluster.kill("b")
        scene.start("b")
        scene.run(2.0)
        assert scene.turn_progress("b").state is TurnState.ENDED
    assert scene.ended()


# --- bake time ------------------------------------------------------------------------------------


def baking(bake_ms=6000, **strategy):
    """All members have the version, and the bake time runs."""
    scene = probed(bake_ms=bake_ms, **strategy)
    comes(scene, lambda: {str(one.installed) for one in scene.members.values()} == {"2.0"})
    scene.run(2.0)
    assert ("baking", "") in scene.awaited()
    assert (scene.acting, scene.rollout.turns) == ("1.0", ())
    return scene


def test_the_acting_version_rises_after_the_bake_time():
    scene = baking()
    scene.run(3.0)
    assert scene.acting == "1.0"
    scene.run(4.0)
    assert (scene.acting, scene.rollout) == ("2.0", None)


def test_an_operator_ends_the_bake_time():
    scene = baking(bake_ms=3_600_000)
    scene.steer(ChangeRollout({"bake_ms": 0}, "ann"))
    assert scene.ended()
    assert scene.acting == "2.0"


def test_a_version_that_fails_during_the_bake_time_rolls_back():
    scene = baking(on_unhealthy=OnUnhealthy.ALL)
    ill(scene, "c")
    comes(scene, lambda: scene.rollout.rollback, but=["stepped"])
    ill(scene, "c", "")
    scene.run(60.0)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}
    assert (scene.acting, scene.rollout) == ("1.0", None)
    assert scene.record.rollout_end.rollback


def test_a_pause_restarts_the_bake_time():
    scene = baking(on_unhealthy=OnUnhealthy.PAUSE)
    ill(scene, "c")
    comes(scene, lambda: scene.rollout.pause is not None)
    ill(scene, "c", "")
    scene.run(20.0)
    assert (scene.acting, scene.rollout.pause.by) == ("1.0", "c")
    scene.steer(ResumeRollout("ann"))
    scene.run(5.0)
    assert scene.acting == "1.0"
    assert ("baking", "") in scene.awaited()
    scene.run(3.0)
    assert scene.acting == "2.0"


def test_a_new_bake_time_withdraws_the_admission_floor():
    scene = Rollouts()
    scene.come_to("a", TurnStep.UNDRAIN)
    scene.run(1.0, without=commits("rollout ended"))
    assert str(scene.record.floor) == "2.0"
    scene.steer(ChangeRollout({"bake_ms": 5000}, "ann"))
    scene.run(3.0)
    assert (scene.acting, str(scene.record.floor)) == ("1.0", "1.0")
    scene.run(10.0)
    assert scene.acting == "2.0"

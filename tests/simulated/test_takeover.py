"""Giving up an upgrade whose release starts beside the one that serves (R43)."""

import pytest

from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.rollout.commands import AbortRollout, RetryNode, SkipNode
from tests.sim.explorer.manual_cluster import Move
from tests.simulated.rollouts import Rollouts

GIVING_UP = pytest.mark.parametrize(
    "command", [AbortRollout("ann"), SkipNode("b", "ann")], ids=["abort", "skip"]
)


def rejected():
    """Return a rollout that has paused, because 2.0 did not take over on "b"."""
    scene = Rollouts(takes_over=True)
    scene.cluster._own("b").rejects = "2.0"
    scene.run(3.0)
    assert ("step_failed", "b") in scene.awaited()
    assert on_disk(scene) == "2.0"
    return scene


def on_disk(scene):
    return str(scene.cluster.hosts["b"].installed)


def serves(scene):
    assert scene.operates("b") == "1.0"
    return str(scene.members["b"].installed)


@GIVING_UP
@pytest.mark.parametrize("restarts", [False, True], ids=["same agent", "restarted agent"])
def test_the_rejected_release_is_removed(command, restarts):
    scene = rejected()
    if restarts:
        scene.upgrade("b", None)
    scene.steer(command)
    scene.run(10.0)
    assert scene.rollout is None
    assert (serves(scene), on_disk(scene)) == ("1.0", "1.0")


@GIVING_UP
def test_a_release_that_is_still_starting_never_takes_over(command):
    scene = Rollouts(takes_over=True)
    scene.come_to("b", TurnStep.RESTART)
    scene.steer(command)
    scene.run(0.5, but=[("stepped", "b")])
    assert scene.cluster.hosts["b"].ordered.progress.step is TurnStep.INSTALL
    scene.run(10.0)
    assert (serves(scene), on_disk(scene)) == ("1.0", "1.0")


def test_a_release_that_has_taken_over_keeps_serving():
    scene = Rollouts(takes_over=True)
    scene.come_to("b", TurnStep.VERIFY)
    scene.steer(AbortRollout("ann"))
    scene.run(10.0)
    assert (serves(scene), on_disk(scene)) == ("2.0", "2.0")


def undo_fails():
    scene = rejected()
    scene.steer(AbortRollout("ann"))
    scene.come_to("b", TurnStep.INSTALL)
    scene.cluster._own("b").step_ends = StepOutcome.FAILED
    scene.happen(Move("stepped", "b"))
    scene.cluster._own("b").step_ends = StepOutcome.DONE
    scene.run(5.0)
    assert scene.rollout.pause.by == "b"
    assert ("step_failed", "b") in scene.awaited()
    return scene


def test_an_undo_that_fails_is_retried():
    scene = undo_fails()
    scene.steer(RetryNode("b", "ann"))
    scene.run(10.0)
    assert scene.rollout is None
    assert (serves(scene), on_disk(scene)) == ("1.0", "1.0")


def test_an_undo_that_fails_can_be_given_up():
    scene = undo_fails()
    scene.steer(SkipNode("b", "ann", as_is=True))
    scene.run(10.0)
    assert scene.rollout is None
    assert (serves(scene), on_disk(scene)) == ("1.0", "2.0")

"""A downgrade changes nothing before it is prepared, and can be given up (R45, R47)."""

import pytest

from peerupgrade.core.messages.requests import SetFreezes
from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.rollout.commands import AbortRollout, ResumeRollout
from peerupgrade.core.rollout.downgrade import StartDowngrade
from tests.lab.sim.rollouts import Rollouts, comes
from tests.lab.sim.scene import V


def at_two(**config):
    scene = Rollouts(strategy=None, installed="2.0", **config)
    scene.run(12.0)
    assert (scene.acting, scene.record.upgrade) == ("2.0", None)
    return scene


def mistyped(**config):
    """Return a cluster in which a downgrade to 1.9 has begun, which "c" cannot get."""
    scene = at_two(**config)
    scene.cluster._own("c").lacks = "1.9"
    scene.steer(StartDowngrade(V("1.9"), "ann"))
    return scene


def test_a_release_that_one_node_cannot_get_leaves_no_trace():
    scene = mistyped(prepares=True)
    scene.run(3.0)
    assert ("step_failed", "c") in scene.awaited()
    scene.steer(AbortRollout("ann"))
    scene.run(1.0)
    assert (scene.acting, scene.record.downgrades, scene.awaited()) == ("2.0", 0, [])
    scene.steer(StartDowngrade(V("1.0"), "ann"))
    assert scene.ended(version="1.0")
    assert (scene.acting, scene.awaited()) == ("1.0", [])


def test_a_node_that_is_down_must_prepare_too():
    scene = at_two(prepares=True)
    scene.cluster.kill("c")
    scene.steer(StartDowngrade(V("1.0"), "ann"))
    scene.run(5.0)
    assert scene.acting == "2.0"
    scene.start("c")
    assert scene.ended(version="1.0")


def test_without_a_prepare_step_the_right_downgrade_can_follow_the_wrong_one():
    scene = mistyped()
    comes(scene, lambda: scene.rollout is not None, but=["stepped"])
    scene.steer(AbortRollout("ann"))
    scene.run(3.0)
    assert (scene.acting, scene.rollout) == ("1.9", None)
    scene.steer(StartDowngrade(V("1.0"), "ann"))
    assert scene.ended(version="1.0")


def test_an_obstacle_that_appears_meanwhile_pauses_it():
    scene = at_two(prepares=True)
    scene.steer(StartDowngrade(V("1.0"), "ann"))
    scene.run(0.5, but=["stepped"])
    scene.in_place("c", "3.0")  # which does not support 1.0
    scene.run(3.0)
    assert "c supports 2.0 and newer" in scene.rollout.pause.reason
    assert scene.acting == "2.0"
    scene.in_place("c", "2.0")
    scene.run(1.0)
    scene.steer(ResumeRollout("ann"))
    assert scene.ended(version="1.0")


@pytest.mark.parametrize("frozen", [False, True], ids=["", "in a freeze"])
def test_the_cluster_returns_to_the_newer_version_if_a_program_refuses_the_older(frozen):
    scene = at_two(prepares=True)
    freezes = (Freeze("today", 0, 2**60, "bob", "holidays"),) if frozen else ()
    scene.operate(SetFreezes(scene.record.revision, freezes, "frozen", "bob", ""))
    scene.cluster._own("c").refuses = "1.0"
    scene.steer(StartDowngrade(V("1.0"), "ann"))
    scene.run(15.0)
    assert [scene.operates(name) for name in "abc"] == ["1.0", "1.0", "2.0"]
    assert [one for one in scene.awaited() if one[1]] == [("callback_failed", "c")]
    scene.steer(AbortRollout("ann"))
    scene.run(3.0)
    assert [scene.operates(name) for name in "abc"] == ["2.0"] * 3
    assert (scene.record.is_settled, scene.awaited()) == (True, [])

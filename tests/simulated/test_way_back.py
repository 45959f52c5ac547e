"""A downgrade changes nothing before it is prepared, and can be given up (R45, R47)."""

import pytest

from peerupgrade.core.messages.inputs import InstalledChanged
from peerupgrade.core.messages.requests import SetFreezes, SetRollout
from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.ways import Refusal
from peerupgrade.core.raising.downgrade import AGAIN_AFTERWARDS
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ResumeRollout,
    StartRollout,
    StartTask,
)
from peerupgrade.core.rollout.offers import carry_out, command_of
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.simulated.rollouts import Rollouts, comes
from tests.simulated.scene import V
from tests.support.values import replace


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


def stuck_in(situation):
    """Return a cluster that has come from 1.0 to 2.0, and in which something else is under way."""
    scene = Rollouts(restarts=True)
    paused = replace(scene.rollout, pause=Hold("ann", "looking", 1))
    assert scene.ended()
    if situation == "risen":  # the rollout has outlasted the rise of the acting version
        scene.operate(SetRollout(scene.record.revision, paused, "paused", "ann", ""))
    elif situation == "by hand":
        scene.cluster.install("b", V("3.0"), V("1.0"))
        scene.feed("b", InstalledChanged(V("3.0"), V("1.0")))
    elif situation == "restart":
        scene.steer(StartTask("restart", "ann", strategy=Strategy(canary=1)))
    else:
        scene.steer(StartRollout(V("3.0"), "ann", strategy=Strategy(canary=1)))
    scene.run(10.0)
    return scene


@pytest.mark.parametrize("situation", ["risen", "restart", "rollout", "by hand"])
def test_the_first_way_on_from_a_refusal_leads_to_the_version(situation):
    scene, asked = stuck_in(situation), StartDowngrade(V("1.0"), "ann")
    with pytest.raises(Refusal) as refused:
        carry_out(scene.snapshot, asked)
    first = refused.value.ways[0]
    for way in first, *first.then:
        if command := command_of(way, "ann"):
            scene.steer(command)
        else:
            scene.run(40.0)
        if way == AGAIN_AFTERWARDS:
            scene.steer(asked)
    assert scene.ended(version="1.0")

"""Scenarios of a probation: provisional behaviour begins, and ends in one of two ways.

The invariants judge every event: S27 if an older release operates beside provisional behaviour.
"""

import pytest

from peerupgrade.core.messages.inputs import DetailsChanged, PersistFailed, StepOutcome
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ChangeRollout,
    PauseRollout,
    ResumeRollout,
)
from tests.sim.explorer.manual_cluster import Move
from tests.simulated.rollouts import PROBING, Rollouts, comes, ill
from tests.simulated.scene import commits

WITHDRAWALS = {
    "pause": PauseRollout("ann", "errors"),
    "rollback": AbortRollout("ann", "errors", rollback=True),
    "hold": SetHold("ann", "errors"),
}


def provisional(scene, name):
    version = scene.node(name).membership.provisional
    return str(version) if version else None


def trying(names="abc", probation_ms=6000, **strategy):
    """All members have 2.0, and show its provisional behaviour."""
    scene = Rollouts(names, Strategy(probation_ms=probation_ms, **strategy), probing=PROBING)
    comes(scene, lambda: all(provisional(scene, name) == "2.0" for name in names))
    assert (scene.acting, str(scene.record.floor)) == ("1.0", "2.0")
    assert [scene.operates(name) for name in names] == ["1.0"] * len(names)
    return scene


def withdraw(scene, how):
    asked = WITHDRAWALS[how]
    if isinstance(asked, SetHold):
        scene.operate(asked)
    else:
        scene.steer(asked)


def kinds(scene):
    return [str(entry["kind"]) for entry in scene.cluster.store.state.history]


def test_the_acting_version_rises_when_the_probation_is_over():
    scene = trying()
    assert [one for one in scene.awaited() if one[0] != "rollout"] == [("probation", "")]
    scene.run(4.0)
    assert scene.acting == "1.0"
    assert scene.ended()
    assert [scene.operates(name) for name in "abc"] == ["2.0"] * 3
    assert [provisional(scene, name) for name in "abc"] == [None] * 3
    steps = kinds(scene)
    order = ("probation due", "floor", "probation", "probation passed", "raised", "rollout ended")
    assert sorted(order, key=steps.index) == [*order]


def test_a_member_that_joins_shows_the_same_behaviour():
    scene = trying(probation_ms=60_000)
    scene.start("d", "2.0")
    scene.run(1.0)
    assert provisional(scene, "d") == "2.0"


@pytest.mark.parametrize("how", WITHDRAWALS)
def test_operators_take_the_behaviour_back_everywhere(how):
    scene = trying()
    withdraw(scene, how)
    scene.run(1.0, but=["stepped"])
    assert [provisional(scene, name) for name in "abc"] == [None] * 3
    assert str(scene.record.floor) == "1.0"
    scene.run(60.0)
    assert scene.acting == "1.0"
    if how == "rollback":
        assert {str(one.installed) for one in scene.members.values()} == {"1.0"}
        return
    if how == "pause":
        scene.steer(ResumeRollout("ann"))
    else:
        scene.operate(ReleaseHold("ann"))
    comes(scene, lambda: provisional(scene, "a") == "2.0")
    assert scene.ended()


def test_a_regression_takes_it_back():
    scene = trying(on_unhealthy=OnUnhealthy.ALL)
    ill(scene, "c")
    comes(scene, lambda: scene.rollout.rollback, but=["stepped"])
    ill(scene, "c", "")
    scene.run(60.0)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}
    assert (scene.acting, scene.rollout) == ("1.0", None)


@pytest.mark.parametrize("late", ["drained", "saved", "received"])
def test_no_older_release_is_admitted_before_the_last_operation_has_ended(late):
    scene = trying()
    scene.slow(late)
    scene.steer(AbortRollout("ann", "errors", rollback=True))
    scene.run(8.0, but=[(late, "c")])
    assert str(scene.record.floor) == "2.0"
    assert {str(one.installed) for one in scene.members.values()} == {"2.0"}
    assert ("not_withdrawn", "c") in scene.awaited()
    scene.run(60.0)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}


def test_a_full_disk_does_not_confirm_what_has_not_ended():
    scene = trying()
    scene.slow("saved")
    scene.steer(PauseRollout("ann", "errors"))
    scene.run(1.0, but=[("saved", "c")])
    for request in (SetHold("ann", "errors"), ReleaseHold("ann")):
        scene.operate(request)
        scene.run(0.1, but=[("saved", "c")])
        scene.happen(Move("saved", "c"))  # and the next record waits to be saved
    assert scene.cluster.hosts["c"].disk.record.probation is None
    scene.cluster._own("c").saving = None
    scene.feed("c", PersistFailed("the disk is full"))
    scene.run(0.5, but=[("saved", "c")])
    assert provisional(scene, "c") == "2.0"
    assert str(scene.record.floor) == "2.0"


def test_a_sleeping_member_delays_the_return_of_the_older_release():
    scene = trying()
    scene.cluster.pause("c")
    scene.steer(AbortRollout("ann", "errors", rollback=True))
    scene.run(8.0)
    assert provisional(scene, "c") == "2.0"
    assert {str(one.installed) for one in scene.members.values()} == {"2.0"}
    scene.cluster.resume("c")
    scene.run(60.0)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}


def test_a_new_registration_of_a_running_node_confirms_nothing():
    scene = trying()
    scene.slow("drained")
    scene.steer(PauseRollout("ann", "errors"))
    scene.run(1.0, but=[("drained", "c")])
    scene.feed("c", DetailsChanged(address="127.0.0.1:9"))
    scene.run(2.0, but=[("drained", "c")])
    assert scene.members["c"].address == "127.0.0.1:9"
    assert str(scene.record.floor) == "2.0"
    scene.run(1.0)
    assert str(scene.record.floor) == "1.0"


def test_an_older_release_that_is_put_back_by_hand_ends_the_probation():
    scene = trying(probation_ms=20_000)
    scene.cluster.kill("b")
    scene.start("b", "1.0")
    scene.run(6.0, but=["stepped"])
    assert [provisional(scene, name) for name in "ac"] == [None] * 2
    assert str(scene.record.floor) == "1.0"
    assert [turn.node for turn in scene.rollout.turns] == ["b"]
    assert scene.ended()


def test_software_that_is_put_back_under_a_running_node_suspends_it_first():
    scene = trying(probation_ms=60_000)
    scene.in_place("b", "1.0")
    assert scene.operates("b") is None
    scene.run(1.0, but=["stepped"])
    assert provisional(scene, "a") is None


@pytest.mark.parametrize(
    "step",
    ["probation due", "floor", "probation", "probation passed", "raised"],
)
@pytest.mark.parametrize("lost", [False, True])
def test_the_next_master_continues_a_probation(step, lost):
    scene = Rollouts(strategy=Strategy(probation_ms=3000))
    comes(scene, lambda: scene.waits(commits(step)), without=commits(step))
    if lost:
        scene.let(commits(step))
    master = next(name for name in "abc" if scene.node(name).mastership.holding)
    scene.cluster.kill(master)
    scene.run(5.0)
    scene.start(master)
    assert scene.ended()
    assert "probation" in kinds(scene)


@pytest.mark.parametrize("withdrawn", [False, True])
def test_a_store_that_lost_the_probation_ends_it(withdrawn):
    scene = trying(probation_ms=60_000)
    scene.cluster.replicate()
    scene.cluster.cut_replica()
    if withdrawn:
        scene.steer(PauseRollout("ann", "errors"))
        scene.run(1.0)
        scene.start("d", "1.0")
        scene.run(1.0)
    scene.forget()
    scene.run(20.0)
    assert "verified" in kinds(scene)
    if not withdrawn:
        assert kinds(scene).count("probation") == 2
    scene.steer(ChangeRollout({"probation_ms": 0}, "ann"))


def test_an_operator_ends_the_probation_early():
    scene = trying(probation_ms=3_600_000)
    scene.steer(ChangeRollout({"probation_ms": 0}, "ann"))
    assert scene.ended()
    assert scene.acting == "2.0"


def test_before_steps_wait_for_the_end_of_the_probation():
    scene = Rollouts(strategy=Strategy(probation_ms=3000), before_versions=frozenset({V("2.0")}))
    comes(scene, lambda: provisional(scene, "a") == "2.0", but=["prepared"])
    scene.run(2.0, but=["prepared"])
    assert not any(host.preparing for host in scene.cluster.hosts.values())
    assert "before" not in kinds(scene)
    assert scene.ended()
    assert "before" in kinds(scene)


def test_a_failed_step_leaves_no_probation():
    scene = Rollouts(strategy=Strategy(probation_ms=3000))
    scene.cluster._own("b").step_ends = StepOutcome.FAILED
    scene.run(10.0)
    assert scene.rollout.pause is not None
    assert "probation" not in kinds(scene)

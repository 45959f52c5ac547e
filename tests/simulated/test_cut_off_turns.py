"""A host whose store is lost in its turn serves again, as its neighbours do (R83)."""

import pytest

from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.rollout.commands import AbortRollout, StartTask
from tests.sim.releases.host_quirks import Habit
from tests.sim.releases.programs import NEW, OLD, Flaw
from tests.sim.releases.script import OPERATOR
from tests.simulated.quirky_hosts import RecordingHosts, Story

STEPS = [step for step in TurnStep if step is not TurnStep.PREPARE]
EARLY = (TurnStep.DRAIN, TurnStep.LEAVE)
FOR_GOOD_S = 120.0


def cut_off(story, step, release=NEW, *, loses_power=False):
    machine = story.at(step, release)
    story.world.store.up = False
    if loses_power:
        story.crash(machine)
    story.wait(FOR_GOOD_S)
    return machine


@pytest.mark.parametrize("loses_power", [False, True])
@pytest.mark.parametrize("takes_over", [False, True])
@pytest.mark.parametrize("step", STEPS)
def test_it_serves_and_the_rollout_goes_on_later(step, takes_over, loses_power):
    story = Story(takes_over=takes_over)
    story.start()
    machine = cut_off(story, step, loses_power=loses_power)
    assert story.serving()[machine.name] == (OLD if step in EARLY else NEW)
    story.restart_store()
    assert story.ends_with(NEW)
    assert sorted(story.ran(TurnStep.INSTALL, NEW)[-2:]) == ["n0", "n1"]


@pytest.mark.parametrize("step", STEPS)
def test_so_it_does_after_a_power_cut_if_a_dead_member_keeps_the_store_unverified(step):
    story = Story()
    story.start()
    survivor = story.at(step)
    for machine in story.machines:
        story.world.kill(machine)
    story.restart_store()
    story.world.revive(survivor)
    story.wait(FOR_GOOD_S)
    assert list(story.serving()) == [survivor.name]


def test_a_short_outage_changes_nothing():
    story = Story()
    story.start()
    story.at(TurnStep.DRAIN)
    story.restart_store()
    assert story.ends_with(NEW)
    assert len(story.ran(TurnStep.DRAIN, NEW)) == 2


def test_a_node_with_a_lease_stays_down():
    story = Story(lease_s=30.0)
    story.start()
    machine = cut_off(story, TurnStep.INSTALL)
    assert machine.name not in story.serving()


@pytest.mark.parametrize("runs", [False, True])
@pytest.mark.parametrize("habits", [(), (Habit.EMPTIED_CACHE, Habit.LINKS)])
@pytest.mark.parametrize("flaw", [Flaw.EXITS_AT_ONCE, Flaw.FAILS_VERIFY, Flaw.NEVER_HEALTHY])
def test_a_failing_release_is_rolled_back_if_the_rollout_asks_for_that(flaw, habits, runs):
    story = Story(*habits, runs=runs)
    story.start(flaw=flaw, on_unhealthy=OnUnhealthy.ALL)
    machine = cut_off(story, TurnStep.INSTALL)
    assert story.serving()[machine.name] == OLD
    story.restart_store()
    assert story.ends_with(OLD)


def test_otherwise_it_waits_for_an_operator_as_it_would_with_a_store():
    story = Story()
    story.start(flaw=Flaw.FAILS_VERIFY)
    machine = cut_off(story, TurnStep.INSTALL)
    assert (machine.version, story.ran(TurnStep.UNDRAIN, NEW)) == (NEW, [])


@pytest.mark.parametrize("step", STEPS)
def test_a_host_serves_if_the_store_is_lost_on_the_way_back(step):
    story = Story()
    story.start(bake_ms=3_600_000)
    assert story.until(lambda: story.serve(NEW) and not story.record.rollout.turns)
    story.order(AbortRollout(OPERATOR, rollback=True))
    machine = cut_off(story, step, OLD)
    assert story.serving()[machine.name] == (NEW if step in EARLY else OLD)
    story.restart_store()
    assert story.ends_with(OLD)


def test_a_task_that_was_given_up_runs_later():
    story = Story()
    story.order(StartTask("restart", OPERATOR))
    cut_off(story, TurnStep.DRAIN, OLD)
    assert story.serve(OLD)
    story.restart_store()
    assert story.ends_with(OLD)
    assert sorted(story.ran(TurnStep.RESTART, OLD)) == ["n0", "n1"]


@pytest.mark.parametrize(("task", "serves"), [("restart", True), ("repair-disk", False)])
def test_a_step_with_an_unknown_result_keeps_it_down_only_in_a_task(task, serves, monkeypatch):
    monkeypatch.setattr(RecordingHosts, "_check", lambda *_: StepOutcome.UNKNOWN)
    story = Story()
    story.order(StartTask(task, OPERATOR))
    machine = cut_off(story, TurnStep.RESTART, OLD, loses_power=True)
    assert (machine.name in story.serving()) == serves


def test_a_node_that_may_have_missed_a_raise_does_not_serve_alone():
    story = Story()
    world = story.world
    world.execute(SetHold(OPERATOR, "until Monday"), OPERATOR)
    story.start()
    assert story.ends_with(NEW)
    story.order(StartTask("restart", OPERATOR))
    machine = story.at(TurnStep.DRAIN)
    world.release_hold()
    assert story.until(lambda: machine.membership.announcement.revision > 0)
    machine.link.bus_cut = True  # so that it leaves without having heard of the raise
    assert story.until(lambda: world.store.state.members[machine.name].membership == "away")
    machine.link.answers_cut = True
    story.wait(FOR_GOOD_S)
    assert story.record.data == world.versions[NEW]
    assert machine.name not in story.serving()


@pytest.mark.parametrize("policy", [OnUnhealthy.ALL, OnUnhealthy.NODE])
def test_a_host_that_has_gone_back_alone_does_not_get_the_failing_release_again(policy):
    story = Story()
    story.start(flaw=Flaw.NEVER_HEALTHY, on_unhealthy=policy)
    machine = cut_off(story, TurnStep.INSTALL)
    story.restart_store()
    story.wait(FOR_GOOD_S)
    assert story.ran(TurnStep.INSTALL, NEW) == [machine.name]
    assert story.serve(OLD)
    assert (story.record.rollout is None) == (policy is OnUnhealthy.ALL)

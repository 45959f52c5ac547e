"""A host that has missed a rollout installs the last good release by itself (R84)."""

from functools import partial
from itertools import pairwise

import pytest

from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.effects import RunTurnStep
from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.messages.requests import SetFreezes, SetHold
from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.rollout.commands import AbortRollout
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.releases.host_quirks import LATE, Habit
from tests.sim.releases.programs import FIXED, NEW, OLD, Flaw
from tests.sim.releases.script import OPERATOR
from tests.simulated.quirky_hosts import RecordingHosts, Story

PREPARE, INSTALL = TurnStep.PREPARE, TurnStep.INSTALL
LEAVE = Stop(leave=True)


def upgraded(*habits, **config):
    story = Story(*habits, **config)
    story.upgrade()
    return story


def catches_up(story, release):
    return story.until(lambda: story.serving().get(LATE) == release, 60.0)


def installed_on_late(story):
    return [release for _, name, step, release in story.steps if (name, step) == (LATE, INSTALL)]


def turn_off(monkeypatch):
    monkeypatch.setattr(RecordingHosts, "configured", lambda _, config: config)


@pytest.mark.parametrize("config", [{}, {"takes_over": True}, {"prepares": frozenset()}])
def test_it_installs_the_release_and_joins(config):
    story = upgraded(**config)
    story.add(LATE, OLD)
    assert catches_up(story, NEW)
    assert story.until(lambda: not story.why(), 10.0)


def test_without_the_setting_it_is_refused(monkeypatch):
    story = upgraded()
    turn_off(monkeypatch)
    late = story.add(LATE, OLD)
    assert not catches_up(story, NEW)
    assert late.membership.state is NodeState.REFUSED


def test_a_host_that_was_stopped_during_the_rollout_catches_up():
    story = Story()
    late = story.add(LATE, OLD)
    story.wait(5.0)
    story.world.stop_agent(late, LEAVE)
    story.upgrade()
    story.world.start(late)
    assert catches_up(story, NEW)


@pytest.mark.parametrize("is_aborted", [False, True])
def test_it_installs_no_canary_and_no_release_that_was_given_up(is_aborted):
    story = upgraded()
    story.start(FIXED, canary=1)
    assert story.until(lambda: story.record.rollout.pause)
    if is_aborted:
        story.order(AbortRollout(OPERATOR))
        story.wait(5.0)
    story.add(LATE, OLD)
    assert catches_up(story, NEW)
    assert installed_on_late(story) == [NEW]


def test_during_a_hold_it_gets_what_the_others_have():
    story = upgraded()
    story.world.execute(SetHold(OPERATOR, "until Monday"), OPERATOR)
    story.start(FIXED)
    assert story.ends_with(FIXED)
    story.add(LATE, OLD)
    assert catches_up(story, FIXED)


def test_during_a_downgrade_it_gets_the_older_release():
    story = upgraded(Habit.BUILDS)
    story.upgrade(FIXED)
    story.order(StartDowngrade(story.world.versions[NEW], OPERATOR))
    story.add(LATE, OLD)
    assert story.ends_with(NEW, 1000.0)
    assert installed_on_late(story) == [NEW]


def slow_down_the_drain_of_the_late_host(monkeypatch):
    perform = RecordingHosts.perform

    def perform_later(world, machine, effect):
        step = effect.order.progress.step if isinstance(effect, RunTurnStep) else None
        if (machine.name, step) == (LATE, TurnStep.DRAIN):
            world.act_later(machine, 10.0, partial(perform, world, machine, effect))
        else:
            perform(world, machine, effect)

    monkeypatch.setattr(RecordingHosts, "perform", perform_later)


@pytest.mark.parametrize("restarts_store", [False, True])
@pytest.mark.parametrize("wanted", [OLD, NEW], ids=["too old", "removed"])
def test_it_stays_out_of_service_if_its_release_is_asked_for_during_the_drain(
    wanted, restarts_store, monkeypatch
):
    story = Story(writes=False)
    slow_down_the_drain_of_the_late_host(monkeypatch)
    if wanted == OLD:
        story.upgrade()
    else:
        story.start(bake_ms=3_600_000)
        story.order(AbortRollout(OPERATOR, rollback=True))
        assert story.ends_with(OLD)
    late = story.add(LATE, wanted)
    assert story.at(TurnStep.DRAIN, NEW if wanted == OLD else OLD) is late
    if wanted == OLD:
        story.order(StartDowngrade(story.world.versions[OLD], OPERATOR))
    else:
        story.start()
    if restarts_store:
        story.restart_store()

    def has_served_or_installed():
        return late.membership.state is NodeState.OPERATING or bool(installed_on_late(story))

    assert story.until(has_served_or_installed)
    assert late.membership.state is not NodeState.OPERATING
    assert story.ends_with(wanted, 1000.0)


@pytest.mark.parametrize("has_risen", [False, True])
@pytest.mark.parametrize("stop", [LEAVE, Stop(leave=False)], ids=["leave", "stay"])
def test_it_never_undoes_an_installation_by_hand(stop, has_risen):
    story = Story()
    late = story.add(LATE, NEW)
    story.wait(5.0)
    if has_risen:
        story.upgrade()
    story.world.stop_agent(late, stop if has_risen else LEAVE)
    if not has_risen:
        story.upgrade()
    story.world.install_by_hand(late, "1.0")
    story.wait(60.0)
    assert installed_on_late(story) == []


def test_a_rollback_is_no_installation_by_hand():
    story = Story()
    late = story.add(LATE, NEW)
    story.wait(5.0)
    story.start(bake_ms=3_600_000)
    story.order(AbortRollout(OPERATOR, rollback=True))
    assert story.ends_with(OLD)
    story.world.stop_agent(late, LEAVE)
    story.upgrade()
    story.world.start(late)
    assert catches_up(story, NEW)


def test_it_waits_for_the_end_of_a_freeze():
    story = upgraded()
    now_ms = story.world.snapshot().now_ms
    freeze = Freeze("the holidays", now_ms, now_ms + 100_000, OPERATOR, "")
    story.world.execute(SetFreezes(story.record.revision, (freeze,), "", OPERATOR, ""), OPERATOR)
    story.add(LATE, OLD)
    assert not catches_up(story, NEW)
    ((code, subject), blocker), *_ = story.why().items()
    assert (code, subject, blocker.is_urgent) == ("catching_up", LATE, False)
    assert blocker.evidence.endswith("it waits for the end of the freeze the holidays")
    assert catches_up(story, NEW)


def without_source():
    story = upgraded(Habit.NEWEST_ONLY)
    story.world.published = FIXED
    late = story.add(LATE, OLD)
    story.wait(100.0)
    return story, late


def test_it_retries_after_growing_pauses_and_why_says_what_fails():
    story, _ = without_source()
    times = [at_s for at_s, name, step, _ in story.steps if (name, step) == (LATE, PREPARE)]
    assert [round(b - a, -1) for a, b in pairwise(times)] == [10, 10, 20, 40]
    (blocker,) = story.why().values()
    assert blocker.is_urgent
    assert "late catches up from 1.0 to 2.0; attempt 5: prepare failed" in blocker.evidence
    assert installed_on_late(story) == []
    story.world.published = NEW
    assert story.until(lambda: story.serving().get(LATE) == NEW)


def test_a_host_that_cannot_catch_up_gets_the_next_rollout():
    story, _ = without_source()
    story.start(FIXED)
    assert story.ends_with(FIXED)


def test_an_operator_may_install_the_release_meanwhile():
    story, late = without_source()
    story.world.install_by_hand(late, "2.0")
    assert catches_up(story, NEW)
    assert installed_on_late(story) == []


def test_a_host_that_is_removed_meanwhile_leaves():
    story, late = without_source()
    story.world.stop_agent(late, LEAVE)
    assert LATE not in story.world.store.state.members


def test_the_attempts_end_when_the_setting_is_turned_off(monkeypatch):
    story, late = without_source()
    turn_off(monkeypatch)
    story.world.restart(late)
    story.world.published = NEW
    assert not story.until(lambda: installed_on_late(story))
    assert late.membership.state is NodeState.REFUSED


def test_a_failed_installation_is_repeated():
    story = upgraded()
    story.world.programs.flaws[NEW] = Flaw.INSTALL_FAILS
    story.add(LATE, OLD)
    assert catches_up(story, NEW)
    assert installed_on_late(story) == [NEW, NEW]


def test_a_program_that_stays_unhealthy_is_not_installed_again():
    story = upgraded()
    story.world.programs.flaws[NEW] = Flaw.NEVER_HEALTHY
    late = story.add(LATE, OLD)
    assert not catches_up(story, NEW)
    assert installed_on_late(story) == [NEW]
    story.world.programs.flaws.clear()
    story.world.programs.launch(late)
    assert catches_up(story, NEW)


@pytest.mark.parametrize("step", [TurnStep.DRAIN, INSTALL, TurnStep.VERIFY, TurnStep.RETURN])
@pytest.mark.parametrize("fault", ["power cut", "store restart"])
def test_it_survives_a_fault_at_any_step(step, fault):
    story = upgraded()
    late = story.add(LATE, OLD)
    assert story.at(step) is late
    story.crash(late) if fault == "power cut" else story.restart_store()
    assert catches_up(story, NEW)


def stuck_at(step, monkeypatch, **config):
    """Return a cluster whose late host fails at a step, each time that it tries the new release."""
    story, run = upgraded(**config), RecordingHosts._run
    failing = (LATE, step, story.world.versions[NEW])

    def run_or_fail(world, machine, work):
        return (machine.name, work.step, work.version) != failing and run(world, machine, work)

    monkeypatch.setattr(RecordingHosts, "_run", run_or_fail)
    late = story.add(LATE, OLD)
    assert not catches_up(story, NEW)
    return story, late


@pytest.mark.parametrize("takes_over", [False, True])
@pytest.mark.parametrize("step", [TurnStep.DRAIN, INSTALL, TurnStep.RESTART, TurnStep.VERIFY])
@pytest.mark.parametrize("remedy", ["hotfix", "rollback", "by hand"])
def test_a_host_that_keeps_failing_gets_the_next_release(step, remedy, takes_over, monkeypatch):
    story, late = stuck_at(step, monkeypatch, takes_over=takes_over, writes=False)
    if remedy == "hotfix":
        story.start(FIXED)
        assert story.ends_with(FIXED)
    elif remedy == "rollback":
        story.order(StartDowngrade(story.world.versions[OLD], OPERATOR))
        assert story.ends_with(OLD)
    else:
        story.world.published = FIXED
        story.world.install_by_hand(late, "2.1")
        assert story.until(lambda: story.serving().get(LATE) == FIXED, 15.0)

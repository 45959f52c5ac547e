"""The way back ends with a service, whatever habits the hosts have (R76, R77, R82, S68)."""

from random import Random

import pytest

from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.rollout import failures, troubles
from peerupgrade.core.rollout.commands import AbortRollout, PauseRollout, ResumeRollout, SkipNode
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.core.rollout.turn_table import TRANSITIONS
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.releases.difficult_rollbacks import Awkward, Plot
from tests.sim.releases.host_quirks import LATE, Habit
from tests.sim.releases.programs import FIXED, NEW, OLD, Flaw
from tests.sim.releases.script import OPERATOR
from tests.simulated.quirky_hosts import Story

ALL, HOUR_MS = OnUnhealthy.ALL, 3_600_000
PREPARE, INSTALL = TurnStep.PREPARE, TurnStep.INSTALL
ROLL_BACK = AbortRollout(OPERATOR, rollback=True)
ONLY_COPY = (Habit.CLEARS_FOLDER, Habit.NEWEST_ONLY, Habit.LINKS)


@pytest.mark.parametrize("plot", Plot, ids=lambda plot: plot.name)
@pytest.mark.parametrize("seed", range(2))
def test_a_host_serves_in_the_end(plot, seed):
    Awkward(Random(seed), Coverage(), plot=plot).play()


def test_the_check_notices_an_outage(monkeypatch):
    monkeypatch.setattr(failures, "RESPONSES", failures.RESPONSES[2:])
    stories = (Awkward(Random(seed), Coverage(), plot=Plot.MIGRATION) for seed in range(20))
    with pytest.raises(ViolationError, match=r"S68: no host serves, although 2\.0 would work"):
        list(map(Awkward.play, stories))


def baking(*habits, **config):
    story = Story(*habits, **config)
    story.start(bake_ms=HOUR_MS, on_unhealthy=ALL)
    assert story.until(lambda: story.serve(NEW) and not story.record.rollout.turns, 1000.0)
    return story


# --- a release that the host has had (R76) --------------------------------------------------------


@pytest.mark.parametrize("takes_over", [False, True])
def test_a_host_with_a_version_probe_does_not_prepare_it(takes_over):
    story = baking(*ONLY_COPY, takes_over=takes_over, probed=True)
    story.order(ROLL_BACK)
    assert story.ends_with(OLD, 30.0)
    assert story.ran(PREPARE, OLD) == []
    assert story.record.rollout_end.unprepared == ("n0", "n1")


def test_nor_does_a_node_that_undoes_a_failed_takeover():
    story = Story(*ONLY_COPY, takes_over=True)
    story.start(flaw=Flaw.EXITS_AT_ONCE)
    assert story.until(lambda: story.record.rollout.pause)
    story.order(AbortRollout(OPERATOR))
    assert story.ends_with(OLD, 30.0)
    assert story.ran(PREPARE, OLD) == []


@pytest.mark.parametrize(
    ("habits", "runs"),
    [((), True), ((Habit.LINKS,), True), ((Habit.LINKS,), False)],
    ids=["the install step fails", "the program does not start", "only the probes fail"],
)
def test_it_is_prepared_once_if_it_does_not_come_up(habits, runs):
    story = baking(Habit.EMPTIED_CACHE, *habits, runs=runs, step_s=600.0, probed=True)
    story.order(ROLL_BACK)
    assert story.ends_with(OLD, 120.0)
    assert sorted(story.ran(PREPARE, OLD)) == ["n0", "n1"]
    assert story.record.rollout_end.unprepared == ()


def test_so_it_is_on_hosts_that_have_made_way_for_the_next():
    story = baking(Habit.EMPTIED_CACHE, Habit.LINKS, nodes=3)
    story.world.programs.broken_s[NEW] = story.world.agenda.now_s
    assert story.ends_with(OLD)
    assert sorted(story.ran(PREPARE, OLD)) == ["n0", "n1", "n2"]


def test_hosts_that_only_wait_for_the_last_one_keep_their_only_copy():
    story = Story(*ONLY_COPY, nodes=3)
    story.world.programs.later_s = 25.0
    story.start(flaw=Flaw.BREAKS_SHARED, bake_ms=HOUR_MS, on_unhealthy=ALL)
    assert story.until(lambda: story.serve(NEW))
    assert story.ends_with(OLD)
    assert story.ran(PREPARE, OLD) == []


def test_a_release_that_fails_twice_pauses_the_rollback():
    story = baking(probed=True)
    story.world.programs.broken_s[OLD] = story.world.agenda.now_s
    story.order(ROLL_BACK)
    story.wait(300.0)
    (first, second) = story.ran(INSTALL, OLD)
    assert first == second == story.record.rollout.pause.by
    assert list(story.serving().values()) == [NEW]


def test_a_broken_host_that_has_never_had_it_does_not_hold_up_the_others():
    story = baking(Habit.BUILDS)
    story.add(LATE, NEW)
    story.wait(10.0)
    story.world.programs.broken_s[NEW] = story.world.agenda.now_s
    assert story.until(lambda: story.serve(OLD, [LATE]), 60.0)
    assert story.ends_with(OLD)
    assert story.ran(PREPARE, OLD) == story.ran(INSTALL, OLD)[2:] == [LATE]


@pytest.mark.parametrize("is_broken", [False, True])
def test_after_a_complete_upgrade_only_a_broken_host_goes_back_unprepared(is_broken):
    story = Story()
    story.upgrade()
    if is_broken:
        story.world.programs.broken_s[NEW] = story.world.agenda.now_s
        story.wait(10.0)
    story.order(StartDowngrade(story.world.versions[OLD], OPERATOR))
    assert story.ends_with(OLD)
    assert len(story.ran(PREPARE, OLD)) == (0 if is_broken else 2)


@pytest.mark.parametrize("runs", [False, True])
def test_and_it_prepares_later_if_it_must(runs):
    story = Story(Habit.EMPTIED_CACHE, Habit.LINKS, runs=runs, step_s=600.0)
    story.upgrade()
    story.world.programs.broken_s[NEW] = story.world.agenda.now_s
    story.wait(10.0)
    story.order(StartDowngrade(story.world.versions[OLD], OPERATOR))
    assert story.ends_with(OLD)


def test_a_rollback_turns_a_node_around_that_undoes_its_way_to_a_rejected_release():
    story = Story(takes_over=True)
    story.start(flaw=Flaw.FAILS_VERIFY, on_unhealthy=ALL)
    assert story.until(lambda: story.record.rollout is None)
    story.world.allow_removed()
    story.add(LATE, NEW)
    story.wait(10.0)
    story.start(FIXED, Flaw.EXITS_AT_ONCE)
    assert story.until(lambda: story.record.rollout.pause)
    story.order(SkipNode(LATE, OPERATOR))
    assert story.until(lambda: story.record.rollout.pause)
    assert story.record.rollout.pause.reason.startswith("late: verify failed")
    story.order(ROLL_BACK)
    assert story.ends_with(OLD, 30.0)


def test_a_node_that_undoes_its_way_to_a_release_that_cannot_start_may_be_skipped():
    story = Story(takes_over=True)
    story.world.programs.flaws[NEW] = Flaw.EXITS_AT_ONCE
    story.add(LATE, NEW)
    story.wait(10.0)
    story.start(FIXED, Flaw.NONE)
    assert story.at(INSTALL, FIXED).name == LATE
    story.order(SkipNode(LATE, OPERATOR))
    assert story.until(lambda: story.record.rollout.pause)
    assert "let it return with 2.0" in story.why()["step_failed", LATE].remedy


@pytest.mark.parametrize("now", [False, True])
@pytest.mark.parametrize("takes_over", [False, True])
def test_a_node_that_is_skipped_between_its_attempts_starts_no_half_release(takes_over, now):
    story = Story(Habit.EMPTIED_CACHE, Habit.BUILDS, takes_over=takes_over, probed=True)
    story.start(bake_ms=3_600_000)
    assert story.until(lambda: story.serve(NEW) and not story.record.rollout.turns, 1000.0)
    story.order(ROLL_BACK)
    assert story.until(lambda: story.ran(PREPARE, OLD))
    (name,) = story.ran(PREPARE, OLD)
    story.order(SkipNode(name, OPERATOR, now=now))
    story.wait(400.0)
    assert name not in story.world.programs.partly_installed
    assert name in story.serving()


def test_the_check_notices_the_start_of_a_half_release():
    world = Story().world
    machine, *_ = world.machines.values()
    world.programs.partly_installed.add(machine.name)
    with pytest.raises(ViolationError, match="starts a partly installed release"):
        world.programs.launch(machine)


# --- the old release no longer works (R82) --------------------------------------------------------


def migrated(*habits, **config):
    story = Story(Habit.MIGRATES, *habits, nodes=3, **config)
    story.start(soak_ms=30_000, on_unhealthy=ALL)
    assert story.until(lambda: story.ran(INSTALL, OLD))
    return story, story.ran(INSTALL, OLD)[0]


@pytest.mark.parametrize("config", [{}, {"exits": True}, {"runs": False}, {"takes_over": True}])
def test_the_release_that_last_worked_is_restored_and_resume_leads_on(config):
    story, first = migrated(**config)
    assert story.until(lambda: story.serving() == {first: NEW})
    story.wait(120.0)
    assert story.serving() == {first: NEW}
    paused = story.why()["rollout_paused", ""]
    assert f"so {first} gets 2.0 again, which last worked there" in paused.evidence
    assert paused.remedy == "peerupgrade upgrade resume"
    story.order(ResumeRollout(OPERATOR))
    assert story.ends_with(NEW)


def test_failing_probes_do_not_prolong_the_outage_until_the_time_limit_of_the_step():
    story, first = migrated(step_s=600.0)
    assert story.until(lambda: story.serving() == {first: NEW}, 90.0)


def test_a_slow_start_is_waited_for_if_no_other_host_shows_that_the_release_fails():
    story = Story(Habit.MIGRATES, nodes=1, step_s=600.0)
    story.upgrade()
    story.order(StartDowngrade(story.world.versions[OLD], OPERATOR))
    story.wait(400.0)
    assert story.ran(INSTALL, NEW) == ["n0"]


def test_a_restart_of_the_restored_host_does_not_begin_the_rollback_again():
    story, first = migrated()
    assert story.until(lambda: story.serving() == {first: NEW})
    story.wait(10.0)
    installs = story.ran(INSTALL, OLD)
    story.world.kill(story.world.machines[first])
    story.wait(60.0)
    story.world.revive(story.world.machines[first])
    story.wait(60.0)
    assert (story.serving(), story.ran(INSTALL, OLD)) == ({first: NEW}, installs)


def test_it_is_not_restored_if_the_others_recover_meanwhile():
    story, first = migrated(exits=True)
    assert story.until(lambda: story.record.rollout.pause)
    story.wait(10.0)
    story.world.programs.broken_s.clear()
    story.world.habits = frozenset()
    for machine in story.machines:
        if machine.name != first:
            story.world.programs.launch(machine)
    story.wait(120.0)
    assert story.ran(INSTALL, NEW) == [first]


def test_nor_after_an_operator_has_paused():
    story, first = migrated()
    story.order(PauseRollout(OPERATOR, "restoring the database"))
    story.wait(240.0)
    assert story.ran(INSTALL, NEW) == [first]


@pytest.mark.parametrize("is_complete", [False, True], ids=["in the bake", "after the upgrade"])
def test_nor_while_an_operator_who_rolls_back_restores_the_database(is_complete):
    story = Story(nodes=2, step_s=600.0)
    story.start(bake_ms=0 if is_complete else HOUR_MS)
    assert story.until(lambda: story.serve(NEW))
    story.wait(30.0)
    story.order(StartDowngrade(story.world.versions[OLD], OPERATOR))
    story.at(INSTALL, OLD)
    story.world.programs.broken_s.update(dict.fromkeys((OLD, NEW), story.world.agenda.now_s))
    story.wait(200.0)
    story.world.programs.broken_s.clear()
    assert story.until(lambda: story.serve(OLD))
    assert len(story.ran(INSTALL, NEW)) == 2


@pytest.mark.parametrize("flaw", [Flaw.EXITS_AT_ONCE, Flaw.NEVER_HEALTHY, Flaw.HANGS_LATER])
def test_nor_if_it_had_failed_there(flaw):
    story = Story(nodes=1)
    story.start(flaw=flaw, bake_ms=HOUR_MS, on_unhealthy=ALL)
    story.at(INSTALL)
    story.world.programs.broken_s[OLD] = story.world.agenda.now_s
    story.wait(300.0)
    assert story.record.rollout.rollback
    assert story.ran(INSTALL, NEW) == ["n0"]


def test_after_an_ordered_rollback_only_the_operator_restores_it():
    story = Story(Habit.MIGRATES, nodes=1)
    story.upgrade()
    story.order(StartDowngrade(story.world.versions[OLD], OPERATOR))
    assert story.until(lambda: story.ran(INSTALL, OLD))
    assert not story.until(lambda: story.serve(NEW), 300.0)
    remedies = " ".join(blocker.remedy for blocker in story.why().values())
    assert "if the older release can no longer work: peerupgrade upgrade abort" in remedies
    story.order(AbortRollout(OPERATOR))
    story.start()
    assert story.ends_with(NEW, 60.0)


def test_the_release_that_last_worked_is_named_after_the_rollback_was_ended():
    story, first = migrated(step_s=600.0)
    story.at(TurnStep.RETURN, OLD)
    story.order(SkipNode(first, OPERATOR))
    assert story.until(lambda: story.record.rollout is None)
    assert "2.0 had not failed there" in story.why()["drained", first].evidence
    story.start()
    assert story.ends_with(NEW)


# --- a slow step (R77) ----------------------------------------------------------------------------


def stalling(**strategy):
    story = Story(Habit.STALLS, nodes=3)
    story.start(flaw=Flaw.STARTS_SLOWLY)
    assert story.ends_with(NEW)
    story.start(FIXED, **strategy)
    return story


def test_a_step_that_stalls_the_other_hosts_is_reported_but_pauses_nothing():
    story = stalling()
    story.at(INSTALL, FIXED)
    story.wait(30.0)
    assert any(blocker.is_outage for blocker in story.why().values())
    assert story.ends_with(FIXED)


def test_nor_does_it_if_upgraded_hosts_are_among_them():
    story = stalling()
    story.world.programs.stalled_until_s = 1.0  # as if the first step had stalled them already
    assert story.until(lambda: story.record.rollout.turns_done)
    story.world.programs.stalled_until_s = 0.0
    assert story.ends_with(FIXED)
    assert story.world.programs.stalled_until_s


def test_every_row_says_why():
    rows = [*failures.RESPONSES, *(row for rows in TRANSITIONS.values() for row in rows)]
    assert all(row.reason[0].isupper() and row.reason.endswith(".") for row in rows)
    assert {kind for row in failures.RESPONSES for kind in row.kinds} == set(troubles.Kind)

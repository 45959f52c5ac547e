"""Containers on a platform: the bake time as evidence, and the way back (R50, R58, R59, R61)."""

from itertools import count
from random import Random

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.messages.inputs import Stop
from tests.sim.advice.operator import Operator
from tests.sim.checks.checker import Checker
from tests.sim.machines.kernel import WorldConfig
from tests.sim.previous_release_check import PreviousReleaseCheck
from tests.sim.world import World


def current_blockers(world):
    state = Operator(world).state()
    return find_blockers(state, state.now_ms)


class Platform:
    """A cluster at 1.0 with one container, `old`. The simulator's checks watch it."""

    def __init__(self, bake_s=30.0, lease_s=5.0):
        self.previous_release, self.numbers = PreviousReleaseCheck(Checker()), count()
        config = WorldConfig(bootstrap_expect=1, writes=False, bake_s=bake_s, lease_s=lease_s)
        self.world = World(config, Random(1), self.previous_release.observe)
        self.old = self.start(0, 8.0)

    @property
    def record(self):
        return self.world.store.state.record

    @property
    def acting(self):
        return str(self.record.acting)

    @property
    def why(self):
        return "; ".join(blocker.evidence for blocker in current_blockers(self.world))

    def run(self, seconds):
        end_s = self.world.agenda.now_s + seconds
        while self.world.agenda.run_next(end_s):
            pass

    def start(self, release, seconds=1.0, *, observes=False):
        machine = self.world.add(f"c{next(self.numbers)}", release)
        machine.observes = observes
        self.world.start(machine)
        self.run(seconds)
        return machine

    def stop(self, machine, *, has_failed=False):
        self.world.feed(machine, Stop(leave=True, has_failed=has_failed))
        self.run(0.5)

    def deploy(self):
        new = self.start(1)
        self.stop(self.old)
        return new


@pytest.mark.parametrize(
    ("stable", "lease_s", "pause_s"),
    [(True, 5.0, 2.0), (True, 30.0, 2.0), (False, 5.0, 2.0), (False, 30.0, 2.0), (False, 5.0, 99)],
)
def test_a_release_that_keeps_crashing_does_not_pass(stable, lease_s, pause_s):
    platform = Platform(lease_s=lease_s)
    first = platform.deploy()
    if not stable:
        platform.world.kill(first)
    for _ in range(8):
        platform.world.kill(platform.start(1, 12.0))
        platform.run(pause_s)
    assert platform.acting == "1.0"
    assert "1.1 keeps crashing" in platform.why
    platform.start(1, 40.0 + 2 * lease_s)  # the hotfix
    assert platform.acting == "1.1"


@pytest.mark.parametrize(("has_failed", "acting"), [(False, "1.1"), (True, "1.0")])
def test_workers_that_leave_count_as_crashes_only_if_they_have_failed(has_failed, acting):
    platform = Platform()
    worker = platform.deploy()
    for _ in range(12):
        worker, previous = platform.start(1, 4.0), worker
        platform.stop(previous, has_failed=has_failed)
    assert platform.acting == acting


def test_losing_several_containers_at_once_does_not_delay_the_raise():
    platform = Platform()
    platform.deploy()
    lost = [platform.start(1) for _ in range(3)]
    platform.run(5.0)
    for machine in lost:
        platform.world.kill(machine)
    platform.run(24.0)
    assert platform.acting == "1.1"


def test_containers_that_are_frozen_again_and_again_pass():
    platform = Platform()
    platform.deploy()
    platform.world.pause(platform.start(1), 999.0)
    sleeper = platform.start(1)
    for _ in range(4):
        platform.world.pause(sleeper, 12.0)
        platform.run(14.0)
    assert platform.acting == "1.1"


def test_a_killed_container_is_forgotten_although_no_master_stays_for_a_lease():
    platform = Platform(bake_s=1.0, lease_s=15.0)
    worker = platform.start(1)
    platform.world.kill(platform.old)
    for _ in range(10):
        worker, previous = platform.start(1, 4.0), worker
        platform.stop(previous)
    assert platform.acting == "1.1"


def test_why_names_an_old_cron_job_after_it_has_ended():
    platform = Platform()
    platform.deploy()
    for _ in range(3):
        platform.run(5.0)
        platform.stop(platform.start(0, observes=True))
    assert "3 times so far" in platform.why
    assert "c4 joined with the older release 1.0" in platform.why
    assert current_blockers(platform.world)[0].is_urgent


def test_the_previous_release_returns_from_every_step_of_a_raise():
    platform = Platform(bake_s=1.0)
    platform.deploy()
    platform.run(10.0)
    steps = [store.state.history[-1]["kind"] for _, store in platform.previous_release.moments]
    assert steps == ["floor", "before", "raised", "settled"]
    platform.previous_release.check(platform.world.config, Random(1), len(steps))


def test_an_old_observer_withdraws_a_raise_that_nobody_else_can():
    platform = Platform(bake_s=3.0)
    master = platform.deploy()
    platform.world.kill(platform.start(1))
    platform.run(3.0)
    platform.world.kill(master)
    assert platform.record.is_raising
    assert str(platform.start(0, 10.0, observes=True).node.membership.operating) == "1.0"


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_service_that_scales_to_zero_bakes_only_while_it_runs(is_killed):
    platform = Platform()
    new = platform.deploy()
    platform.run(12.0)
    (platform.world.kill if is_killed else platform.stop)(new)
    platform.run(300.0)
    platform.start(1, 15.0)
    assert platform.acting == "1.0"
    platform.run(15.0)
    assert platform.acting == "1.1"

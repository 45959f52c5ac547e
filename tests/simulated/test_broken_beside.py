"""The way back from a release beside which the old one neither works nor starts (R64, R76)."""

from dataclasses import dataclass
from random import Random

import pytest

from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.rollout.commands import AbortRollout, RetryNode, StartRollout
from tests.sim.machines.kernel import WorldConfig
from tests.sim.releases.hosts import Hosts, Source
from tests.sim.releases.programs import NEW, OLD, Flaw, Programs
from tests.sim.releases.script import OPERATOR, PROBING, SUPERVISION, Script


@dataclass(slots=True)
class Links(Hosts):
    """Hosts whose install step moves a link, and whose programs exit if they cannot work."""

    restarts: int = 0

    def _run(self, machine, progress):
        if progress.step is TurnStep.INSTALL:
            machine.version = self.versions.index(progress.version)
            return True
        if progress.step is TurnStep.RESTART:
            self.restarts += 1
            has_it = not self._lacks(machine, progress)
            return has_it and Hosts._run(self, machine, progress) and self.programs.works(machine)
        return Hosts._run(self, machine, progress)


class Story(Script):
    """Three hosts with version probes, of which two have got 2.0 as canaries."""

    def __init__(self, seed):
        names = frozenset(("n0", "n1", "n2", "late"))
        config = WorldConfig(nodes=3, probing=PROBING, supervision=SUPERVISION, prepares=names)
        super().__init__(Links(config, Random(seed), lambda *_: None, probed=names))
        self.programs = self.world.programs = Programs(self.world, self._rng, {}, names)
        self._form()
        strategy = Strategy(canary=2, on_unhealthy=OnUnhealthy.ALL)
        self._order(StartRollout(self.world.versions[NEW], OPERATOR, "", strategy))
        self._wait(30.0)

    def spoil(self, flaw, *names):
        for name in names or self.world.machines:
            process = self.programs.process_on(self.world.machines[name])
            process.flaw = flaw if process.release == NEW else process.flaw

    def lose_source_and_add_host(self):
        self.world.source = Source.GONE
        late = self._add("late", NEW)
        self._wait(10.0)
        return late


@pytest.mark.parametrize("seed", range(3))
def test_a_node_whose_restart_fails_makes_way_for_the_one_that_causes_it(seed):
    story = Story(seed)
    story.spoil(Flaw.BREAKS_OLD)
    assert story._run_until(lambda: story._all_serve(OLD) and story._record.rollout is None)
    assert story.world.restarts <= 5


def test_the_only_working_host_is_not_taken_down_for_a_release_that_it_lacks():
    story = Story(0)
    late = story.lose_source_and_add_host()
    story.spoil(Flaw.BREAKS_OLD)
    story._wait(200.0)
    assert story.programs.serves(late)
    assert story._record.rollout.pause is not None
    assert story.world.restarts <= 9  # the failed host tries again, after growing pauses


@pytest.mark.parametrize("retries", [0, 2])
def test_a_retry_prepares_the_release_that_a_broken_host_went_back_without(retries):
    story = Story(0)
    late = story.lose_source_and_add_host()
    story._order(AbortRollout(OPERATOR, rollback=True))
    for _ in range(retries):
        story._wait(30.0)
        story._order(RetryNode("late", OPERATOR))
    story._wait(30.0)
    story.spoil(Flaw.NEVER_HEALTHY, "late")
    story._wait(60.0)
    assert late.version == OLD
    story.world.source = Source.UP
    story._order(RetryNode("late", OPERATOR))
    assert story._run_until(lambda: story._all_serve(OLD))

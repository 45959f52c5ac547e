"""Deploys a release without a rollout, as a tool such as Ansible does, and then stops.

This story expects nothing. It only leads to states from which the advice is followed.
"""

from __future__ import annotations

from random import Random

from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.rollout.commands import StartRollout
from tests.sim.checks.coverage import Coverage
from tests.sim.machines.kernel import WorldConfig
from tests.sim.releases.fleet import Fleet
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import NEW, Flaw, Programs
from tests.sim.releases.script import OPERATOR, PROBING, SUPERVISION

_FLAWS = (Flaw.NONE, Flaw.EXITS_AT_ONCE, Flaw.EXITS_LATER, Flaw.NEVER_HEALTHY, Flaw.FAILS_REQUESTS)


class ByHand(Fleet):
    """One generated story of a deploy by hand, perhaps after a rollout."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        nodes = rng.choice((2, 3, 4))
        config = WorldConfig(
            nodes=nodes, bootstrap_expect=nodes, probing=PROBING, supervision=SUPERVISION
        )
        super().__init__(Hosts(config, rng, lambda *_: None, tracing=tracing), coverage)
        self._release = rng.choice((NEW, NEW + 1))
        flaws = {self._release: rng.choice(_FLAWS)}
        self.world.programs = Programs(self.world, rng, flaws, self.world.machines, 2.0)

    def play(self) -> None:
        """Run the story."""
        world, rng = self.world, self._rng
        world.narrate(f"in another cluster, releases are deployed by hand: {world.programs.flaws}")
        self._form()
        if self._release > NEW:
            self._order(StartRollout(world.versions[NEW], OPERATOR))
            self._expect(lambda: self._acts_at(NEW), "the rollout does not end")
        if rng.random() < 0.2:
            world.execute(SetHold(OPERATOR, "until Monday"), OPERATOR)
        self._reinstall(self._machines[: rng.randint(1, len(self._machines))], self._release)
        if rng.random() < 0.3:
            world.kill(rng.choice(self._machines))
        self._wait(24.0)

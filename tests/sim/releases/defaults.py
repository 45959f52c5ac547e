"""Rolls out a bad release with default settings, and leaves the cluster alone (S94).

Theory of operation: the operator gives `upgrade start` without options, and nothing else. In the
end, every host must serve the old release. Then the bad release turns up again, on a host from a
stale image, and must neither run nor become the acting version.
"""

from __future__ import annotations

from random import Random

from peerupgrade.core.model.rollout import TurnProgress
from peerupgrade.core.model.rollout_options import DEFAULT_STRATEGY
from peerupgrade.core.rollout.commands import StartRollout
from peerupgrade.core.rollout.defaults import CHOSEN_BY_CLUSTER
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.machines.machine import Machine
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import NEW, OLD, Flaw, Programs
from tests.sim.releases.script import OPERATOR, Script, draw_agents

# A probe notices each of these within the soak time.
FLAWS = (
    *(Flaw.EXITS_AT_ONCE, Flaw.NEVER_HEALTHY, Flaw.FAILS_VERIFY, Flaw.INSTALL_FAILS),
    *(Flaw.EXITS_LATER, Flaw.HANGS_LATER),
)
_STALE = "stale"


class _VersionLast(Hosts):
    """Hosts whose install step notes the version only after it has copied the files."""

    def _install(self, machine: Machine, progress: TurnProgress) -> bool:
        before = machine.version
        is_done = super()._install(machine, progress)
        machine.version = machine.version if is_done else before
        return is_done


class Defaults(Script):
    """One generated story of a bad release that nobody watches."""

    def __init__(
        self, rng: Random, coverage: Coverage, *, tracing: bool = False, flaw: Flaw | None = None
    ) -> None:
        nodes = rng.choice((1, 2, 3))
        config = draw_agents(rng, nodes, runs=2, takes_over=1)
        hosts = rng.choice((Hosts, _VersionLast))
        super().__init__(hosts(config, rng, lambda *_: None, tracing=tracing))
        self._coverage = coverage
        self._flaw = flaw or rng.choice(FLAWS)
        self.world.programs = Programs(self.world, rng, {NEW: self._flaw}, self.world.machines, 2.0)

    def play(self) -> None:
        """Run the story; raise `ViolationError` if the bad release stays or returns."""
        world = self.world
        world.narrate(f"in another cluster, nobody watches a release that {self._flaw}")
        self._form()
        self._coverage.note("S94")
        start = StartRollout(
            world.versions[NEW], OPERATOR, strategy=DEFAULT_STRATEGY, unchosen=CHOSEN_BY_CLUSTER
        )
        self._order(start)
        if self._rng.random() < 0.3:
            self._wait(self._rng.uniform(0.0, 10.0))
            self._restart_store()
        self._expect(self._is_back, "the bad release does not go away by itself", "S94")
        self._wait(self._rng.uniform(0.0, 5.0))
        self._boot_stale_image()

    def _is_back(self) -> bool:
        is_whole = not self.world.programs.partly_installed
        return self._record.rollout is None and is_whole and self._all_serve(OLD)

    def _boot_stale_image(self) -> None:
        """Add a host with the removed release, or give that to every host behind its agent."""
        world = self.world
        if self._rng.random() < 0.5:
            self._add(_STALE, NEW)
        else:
            for machine in self._machines:
                world.install_by_hand(machine, world.config.versions[NEW])

        def has_ended() -> bool:
            running = filter(None, map(world.programs.process_on, self._machines))
            if any(process.release == NEW for process in running):
                require("S94: a host runs the release that was rolled back")
            if self._record.acting != world.versions[OLD]:
                require("S94: the version rises to the release that was rolled back")
            return self._is_back() and self._record.hold is None

        self._expect(has_ended, "a host with the removed release does not go back", "S94")

"""Keeps the operator's own record of a series of releases, and checks each step against it.

The ledger holds what the operator has ordered, and how each rollout has ended. It never asks the
core which release is good, because that answer is what is being checked.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.rollout import TurnStep
from tests.sim.checks.judging import require
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import Observed, StepBegins
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import OLD, Flaw


@dataclass(slots=True)
class Ledger:
    """The operator's record. Releases are indexes into the world's list of versions.

    Attributes:
        named: The release that the operator's latest command has named.
        done: The latest release whose rollout has succeeded, and that was not rejected afterwards.
        rejected: The releases that were aborted or rolled back, and were not named since.
        may_spread: Whether failing requests need not stop the present rollout.
    """

    named: int = OLD
    done: int = OLD
    rejected: set[int] = field(default_factory=set)
    budget: int = 1
    may_spread: bool = False
    _installed: dict[str, int] = field(default_factory=dict)  # by the present rollout
    _going_back: set[Machine] = field(default_factory=set)
    _failed_verify: set[tuple[str, int]] = field(default_factory=set)

    def name(self, release: int, budget: int) -> None:
        """Note a command that begins to install a release."""
        self.named, self.budget = release, budget
        self.rejected.discard(release)
        self._installed.clear()
        self._going_back.clear()

    def last_good(self, world: Hosts) -> int:
        """Return the release that the cluster acts at, or a newer one that is done."""
        assert world.acting is not None
        return max(self.done, world.versions.index(world.acting))

    def is_left_behind(self, world: Hosts, machine: Machine) -> bool:
        """True if a machine is older than the last good release, and has nothing to remove.

        If the operator has skipped such a machine, a rollback must not upgrade it after all.
        """
        return machine.version < self.last_good(world) and machine.name not in self._installed

    def observe(self, world: Kernel, event: Observed) -> None:
        """Check the invariants when a step begins."""
        if not isinstance(event, StepBegins):
            return
        assert isinstance(world, Hosts)
        machine, progress = event.machine, event.order.progress
        release, has = world.versions.index(progress.version), (machine.name, machine.version)
        running = world.programs.process_on(machine)
        # An abort leaves a node with the release that serves, so that must be on its disk (R43).
        keeps_running = progress.is_undoing and running is not None and running.release == release
        if progress.step is TurnStep.INSTALL and not keeps_running:
            self._check_install(world, machine, release, is_undoing=progress.is_undoing)
        if (
            progress.step is TurnStep.VERIFY
            and world.programs.flaw_on(machine) is Flaw.FAILS_VERIFY
        ):
            self._failed_verify.add(has)
        self._going_back.discard(machine)
        is_down = progress.step in (TurnStep.DRAIN, TurnStep.INSTALL, TurnStep.RESTART)
        if is_down and release == self.last_good(world):
            self._check_budget(world, machine, release)

    def check_failed_verify(self, world: Hosts) -> None:
        """Check that `why` names each node that has a release which failed its verify step."""
        seen = world.snapshot()
        named = {
            blocker.subject
            for blocker in find_blockers(seen, seen.now_ms)
            if "verify" in blocker.evidence
        }
        for name, machine in world.machines.items():
            if (name, machine.version) in self._failed_verify and name not in named:
                require(f"S57: {name} has failed its verify step, and nothing says so")

    def _check_install(
        self, world: Hosts, machine: Machine, release: int, *, is_undoing: bool
    ) -> None:
        installs = f"{machine.name} installs {world.versions[release]}"
        if release in self.rejected:
            require(f"S53: {installs}, which was rejected")
        # A skipped node replaces a partial install by its previous release, even an outdated one
        # (R66).
        if not is_undoing and release not in (self.named, self.last_good(world)):
            require(f"S53: {installs}, which is not the last good release")
        self._installed[machine.name] = release
        have = [name for name in world.machines if self._installed.get(name) == release]
        fails = world.programs.flaws.get(release) is Flaw.FAILS_REQUESTS
        if fails and not self.may_spread and len(have) > self.budget:
            require(f"S55: {installs}, whose requests fail, so that {have} have it")

    def _check_budget(self, world: Hosts, machine: Machine, release: int) -> None:
        """Check that a rollback restarts no more nodes at a time than the budget allows (S54)."""
        down = {machine.name}
        for other in self._going_back.intersection(world.machines.values()):
            process = world.programs.process_on(other)
            if process is None or process.release != release:
                down.add(other.name)
        self._going_back.add(machine)
        if len(down) > self.budget:
            require(f"S54: {sorted(down)} go back at the same time, beyond the budget")

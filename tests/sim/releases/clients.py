"""Checks a rollout from the side of its clients and of the pipeline that waits for it (S48-S50).

The facts come from the simulated programs, never from what members report or the core concludes.
"""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.raising.blockers import is_switch_pending
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import Observed, StepBegins, StoreServed
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import NEW, OLD, Flaw


@dataclass(slots=True)
class Clients:
    """Watches the programs during rollouts with a given budget.

    Attributes:
        notice_s: How long a failure may go unnoticed, because no probe or check has met it yet.
        has_wait_succeeded: Whether `upgrade start --wait` would have exited with 0 by now.
    """

    coverage: Coverage
    budget: int
    notice_s: float
    has_wait_succeeded: bool = False

    def observe(self, world: Kernel, event: Observed) -> None:
        """Check the invariants after an event of the simulation."""
        assert isinstance(world, Hosts)
        match event:
            case StepBegins(machine, order) if order.progress.step is TurnStep.DRAIN:
                self._check_drain(world, machine, order.progress.version == world.versions[OLD])
            case StoreServed(store, _, _, before) if before and (record := store.state.record):
                if store.verified_record and before.acting != record.acting == world.versions[NEW]:
                    self._check_raise(world)
                self._check_pipeline(world)
            case _:
                pass

    def _broken(self, world: Hosts, ago_s: float = 0.0) -> list[str]:
        """List the machines whose failure could have been noticed `ago_s` seconds ago."""
        return [
            name
            for name, machine in world.machines.items()
            if world.programs.broken_for_s(machine) > self.notice_s + ago_s
        ]

    def _check_drain(self, world: Hosts, machine: Machine, goes_back: bool) -> None:
        """Check that a working program is not drained while broken ones spend the budget (S48)."""
        programs, record = world.programs, machine.disk.record
        turn = record.rollout.turn_of(machine.name) if record and record.rollout else None
        if turn is None:
            return
        # The turn may have been given long ago, if the node or the store has been down since. Only
        # failures that the master could know at that time count.
        ago_s = (world.store.now_ms(world.agenda.now_s) - turn.at_ms) / 1000
        broken = self._broken(world, ago_s)
        if broken:
            self.coverage.note("S48")
        if programs.flaws[NEW] is Flaw.BREAKS_OLD:
            if machine.name in broken and turn.version == world.versions[NEW]:
                require(f"S49: {machine.name} gets the release that has broken it")
            # This program is what breaks the others, so stopping it is the repair.
            if goes_back:
                return
        gets_fix = machine.version == NEW and turn.version > world.versions[NEW]
        # The checks have ended with the abort, so the cluster can no longer tell on which nodes the
        # hidden flaw shows.
        if gets_fix and programs.flaws[NEW].is_hidden:
            return
        down = sorted(programs.drained.union(broken))
        # Only a recent turn is judged, because `drained` shows the present, not the master's view
        # at the time of its decision.
        if ago_s < self.notice_s and programs.serves(machine) and len(down) >= self.budget:
            require(f"S48: {machine.name} works and is drained, although {down} spend the budget")

    def _check_raise(self, world: Hosts) -> None:
        for name in self._broken(world):
            if world.machines[name].node is not None:
                require(f"S49: the version rises, although the release has failed on {name}")

    def _check_pipeline(self, world: Hosts) -> None:
        """Check the programs at the moment when `upgrade start --wait` would exit with 0 (S50)."""
        record = world.store.state.record
        ended = record.rollout_end if record is not None and record.rollout is None else None
        if (
            self.has_wait_succeeded
            or record is None
            or ended is None
            or ended.aborted
            or ended.rollback
        ):
            return
        seen = world.snapshot()
        # `--wait` asks the same function, whose answer the loop below compares with the programs.
        if is_switch_pending(seen, seen.now_ms):
            return
        self.has_wait_succeeded = True
        self.coverage.note("S50")
        for name, machine in world.machines.items():
            if name in ended.skipped or machine.node is None:
                continue
            process = world.programs.process_on(machine)
            if process and world.versions[process.release] != ended.version:
                require(f"S50: --wait exits with 0, and {name} does not run the release")
            has_switched = machine.node.membership.operating in (None, ended.version)
            if not (has_switched or record.hold or ended.skipped):
                require(f"S50: --wait exits with 0, and {name} has not switched")

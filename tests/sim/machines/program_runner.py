"""Simulates the programs that agents run, with their starts, crashes and restarts."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from random import Random

from peerupgrade.core.messages.inputs import ProgramChanged, ProgramState
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine

_EXIT_S = (0.0, 0.8)  # after the start of an unhealthy program
_RESTART_S = (0.1, 0.6)


@dataclass(slots=True)
class ProgramRunner:
    """Simulates the starts, crashes and restarts of the programs that agents run."""

    world: Kernel
    rng: Random

    def update(self, machine: Machine, *, runs: bool) -> None:
        """Start an agent's simulated program if `runs` is True, and otherwise stop it."""
        if self.world.config.supervision is None or machine.is_embedded:
            return
        if runs and not machine.program:
            self._start(machine)
        elif not runs and machine.program:
            machine.program = 0
            self.world.feed_later(machine, 0.0, ProgramChanged(ProgramState.STOPPED))

    def _start(self, machine: Machine) -> None:
        machine.starts += 1
        machine.program = machine.starts
        self.world.feed_later(machine, 0.0, ProgramChanged(ProgramState.STARTED))
        if self.world.why_unhealthy(machine):
            self.end(machine, self.rng.uniform(*_EXIT_S))

    def end(self, machine: Machine, after_s: float) -> None:
        """Make the program exit after a delay; its agent then restarts it."""
        self.world.if_alive_after(machine, after_s, partial(self._exit, machine, machine.program))

    def _exit(self, machine: Machine, program: int) -> None:
        if machine.program != program or not program:
            return
        exited = ProgramChanged(ProgramState.EXITED, "exited with status 1")
        self.world.feed_later(machine, 0.0, exited)
        again = partial(self._again, machine, program)
        self.world.if_alive_after(machine, self.rng.uniform(*_RESTART_S), again)

    def _again(self, machine: Machine, program: int) -> None:
        if machine.program == program:
            self._start(machine)

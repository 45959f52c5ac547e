"""The master job of the simulated programs, and the world's own account of who runs it (S60)."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial

from peerupgrade.base.backoff import Backoff
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages import effects, inputs
from peerupgrade.lab.sim.checks.judging import ViolationError
from peerupgrade.lab.sim.machines.kernel import Kernel
from peerupgrade.lab.sim.machines.machine import Machine

JOB, ENDING_S = "sweep", 0.4


@dataclass(slots=True)
class JobRunner:
    """Runs the job on the machines of one world.

    Attributes:
        running: The machines on which the job runs, or is still ending.
        ending_s: How long the job takes to end once it is cancelled.
        broken: The machines on which the job fails, each with the time that it needs for that.
        starts: How often a node has begun the job.
    """

    world: Kernel
    running: list[Machine] = field(default_factory=list)
    ending_s: float = ENDING_S
    broken: dict[Machine, float] = field(default_factory=dict)
    starts: int = 0
    _last_run: tuple[int, str] = (0, "")
    _uncancelled: dict[Machine, int] = field(default_factory=dict)  # the number of its start

    def begin(self, machine: Machine, epoch: int) -> None:
        """Begin the job, which must run nowhere else and get a higher epoch than before."""
        self.world.narrate(f"{machine.name} begins the job with epoch {epoch}")
        if others := self._accountable:
            raise ViolationError(f"S60: the job runs on {others[0].name} and on {machine.name}")
        run = (epoch, machine.name)
        if run != self._last_run and epoch <= self._last_run[0]:
            raise ViolationError(f"S60: the job's epoch goes from {self._last_run} to {run}")
        self._last_run, self.starts = run, self.starts + 1
        self.running.append(machine)
        self._uncancelled[machine] = self.starts
        self._watch(machine, self.starts, self.world.agenda.now_s, 1.0)

    def cancel(self, machine: Machine) -> None:
        """Let the job end after `ending_s`."""
        del self._uncancelled[machine]
        self.world.act_later(machine, self.ending_s, partial(self._end, machine))

    def forget(self, machine: Machine) -> None:
        """Note that the job has ended with its process."""
        self.running = [other for other in self.running if other is not machine]

    def check(self, machine: Machine, effect: effects.Effect) -> None:
        """Raise `ViolationError` if an effect takes a node out of service while its job runs."""
        if isinstance(effect, effects.Operate) and effect.version is None and machine.node:
            is_away = machine.node.membership.state is NodeState.AWAY
            ends_work = is_away or self.world.has_lease_lapsed(machine)
        else:
            ends_work = isinstance(effect, effects.RunTurnStep)
        if ends_work and machine in self._accountable:
            raise ViolationError(f"S60: the job still runs on {machine.name} at {effect}")

    @property
    def _accountable(self) -> list[Machine]:
        """The machines that run the job, and were not too recently frozen to have ended it."""
        thawed_s = self.world.agenda.now_s - self.ending_s - 0.01
        return [machine for machine in self.running if machine.paused_until_s < thawed_s]

    def _watch(self, machine: Machine, start: int, began_s: float, pause_s: float) -> None:
        """Look from time to time whether the run that begins at `began_s` has failed."""
        agenda = self.world.agenda

        def look() -> None:
            if self._uncancelled.get(machine) != start:
                return
            if machine not in self.broken:
                self._watch(machine, start, began_s, 1.0)
                return
            self._watch(machine, start, agenda.now_s + pause_s, Backoff(1.0, 30.0).after(pause_s))
            failed = inputs.MasterJobExited(JOB, "broken", agenda.now_s - began_s, pause_s)
            self.world.feed(machine, failed)

        wait_s = max(0.0, began_s - agenda.now_s) + self.broken.get(machine, 1.0)
        self.world.act_later(machine, wait_s, look)

    def _end(self, machine: Machine) -> None:
        self.world.narrate(f"{machine.name} has ended the job")
        self.running.remove(machine)
        self.world.feed(machine, inputs.MasterJobsEnded())

"""Runs the master jobs of the simulated programs, and checks that none runs twice (S60)."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial

from peerupgrade.base.backoff import Backoff
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages import effects, inputs
from tests.sim.checks.judging import ViolationError
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine

JOB, ENDING_S = "sweep", 0.4


@dataclass(slots=True, eq=False)
class Run:
    """One job on one machine, from its beginning until it has ended."""

    machine: Machine
    job: str
    epoch: int
    is_cancelled: bool = False


@dataclass(slots=True)
class JobRunner:
    """Runs the jobs on the machines of one world.

    Attributes:
        runs: The jobs that run, or are still ending.
        ending_s: How long a job takes to end once it is cancelled.
        broken: The machines on which `JOB` fails, each with the seconds that an attempt takes to
            fail.
        starts: How often a node has begun a job.
    """

    world: Kernel
    runs: list[Run] = field(default_factory=list)
    ending_s: float = ENDING_S
    broken: dict[Machine, float] = field(default_factory=dict)
    starts: int = 0
    _last_runs: dict[str, tuple[int, str]] = field(default_factory=dict)

    @property
    def running(self) -> list[Machine]:
        """The machines on which `JOB` runs, or is still ending."""
        return self.machines_of(JOB)

    def machines_of(self, job: str) -> list[Machine]:
        """Return the machines on which a job runs, or is still ending."""
        return [run.machine for run in self.runs if run.job == job]

    def begin(self, machine: Machine, job: str, epoch: int) -> None:
        """Begin a job, which must run nowhere else and get a higher epoch than before."""
        self.world.narrate(f"{machine.name} begins the job {job} with epoch {epoch}")
        if others := [run.machine for run in self._unexcused_runs if run.job == job]:
            raise ViolationError(f"S60: {job} runs on {others[0].name} and on {machine.name}")
        last, this = self._last_runs.get(job, (0, "")), (epoch, machine.name)
        # A node may begin a job again within its own epoch. Any other start needs a higher one.
        if this != last and epoch <= last[0]:
            raise ViolationError(f"S60: the epoch of {job} goes from {last} to {this}")
        self._last_runs[job], self.starts = this, self.starts + 1
        self.runs.append(run := Run(machine, job, epoch))
        if job == JOB:
            self._watch(run, self.world.agenda.now_s, 1.0)

    def cancel(self, machine: Machine, job: str) -> None:
        """Let a job end after `ending_s`."""
        (run,) = (run for run in self.runs if (run.machine, run.job) == (machine, job))
        run.is_cancelled = True
        self.world.act_later(machine, self.ending_s, partial(self._end, run))

    def forget(self, machine: Machine) -> None:
        """Note that a machine's jobs have ended with its process."""
        self.runs = [run for run in self.runs if run.machine is not machine]

    def check(self, machine: Machine, effect: effects.Effect) -> None:
        """Raise `ViolationError` if an effect takes a node out of service while a job runs."""
        if isinstance(effect, effects.Operate) and effect.version is None and machine.node:
            is_away = machine.node.membership.state is NodeState.AWAY
            ends_work = is_away or self.world.has_lease_lapsed(machine)
        else:
            ends_work = isinstance(effect, effects.RunTurnStep)
        if ends_work and any(run.machine is machine for run in self._unexcused_runs):
            raise ViolationError(f"S60: a job still runs on {machine.name} at {effect}")

    @property
    def _unexcused_runs(self) -> list[Run]:
        """The runs to which S60 applies.

        A frozen process cannot end its jobs, so its runs are exempt until it has had `ending_s` to
        do so.
        """
        resumed_by_s = self.world.agenda.now_s - self.ending_s - 0.01
        return [run for run in self.runs if run.machine.paused_until_s < resumed_by_s]

    def _watch(self, run: Run, began_s: float, pause_s: float) -> None:
        """Poll whether the attempt that begins at `began_s` has failed, and then report that.

        `pause_s` is the pause before the next attempt, which grows with each failure.
        """
        agenda, machine = self.world.agenda, run.machine

        def poll() -> None:
            if run.is_cancelled:
                return
            if machine not in self.broken:
                self._watch(run, began_s, 1.0)
                return
            self._watch(run, agenda.now_s + pause_s, Backoff(1.0, 30.0).after(pause_s))
            failed = inputs.MasterJobExited(run.job, "broken", agenda.now_s - began_s, pause_s)
            self.world.feed(machine, failed)

        wait_s = max(0.0, began_s - agenda.now_s) + self.broken.get(machine, 1.0)
        self.world.act_later(machine, wait_s, poll)

    def _end(self, run: Run) -> None:
        self.world.narrate(f"{run.machine.name} has ended the job {run.job}")
        self.runs.remove(run)
        self.world.feed(run.machine, inputs.MasterJobEnded(run.job))

"""A simulated world whose programs watch their peers and have a master job.

The world keeps its own account of who accepts connections and who runs the job, and checks the job
against that account at every start, drain and suspension (S60).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.model.member import ProcessReport
from peerupgrade.lab.sim.checks.judging import ViolationError
from peerupgrade.lab.sim.machines.machine import Machine
from peerupgrade.lab.sim.world import World

STARTUP_S, ENDING_S = 1.0, 0.4


@dataclass(slots=True)
class Service(World):
    """The machines of the service.

    Attributes:
        with_job: The machines whose program has the job.
        running: The machines on which the job runs, or is still ending.
        listening: The machines whose program accepts connections.
        ending_s: How long the job takes to end once it is cancelled.
    """

    quarantine_s: float = 5.0
    with_job: list[Machine] = field(default_factory=list)
    running: list[Machine] = field(default_factory=list)
    listening: set[Machine] = field(default_factory=set)
    ending_s: float = ENDING_S
    _last_run: tuple[int, str] = (0, "")

    def configured(self, config: NodeConfig) -> NodeConfig:
        """Give a starting node the quarantine of this world."""
        return replace(config, quarantine_s=self.quarantine_s)

    def start(self, machine: Machine) -> None:
        """Start a program, which asks for its peers in its startup."""
        World.start(self, machine)
        self.listen(machine, is_open=False)
        self.feed(machine, inputs.WatchPeers())
        self.act_later(machine, STARTUP_S, partial(self.listen, machine, is_open=True))

    def listen(self, machine: Machine, *, is_open: bool) -> None:
        """Open or close a program's port, and tell its node."""
        (self.listening.add if is_open else self.listening.discard)(machine)
        jobs = ("sweep",) if machine in self.with_job else ()
        self.feed(machine, inputs.ProcessSeen(ProcessReport(is_closed=not is_open, jobs=jobs)))

    def kill(self, machine: Machine) -> None:
        """End a process, and with it its port and its job."""
        World.kill(self, machine)
        self.listening.discard(machine)
        self.running = [other for other in self.running if other is not machine]

    def perform(self, machine: Machine, effect: effects.Effect) -> None:
        """Carry out an effect, including those that concern the job."""
        if isinstance(effect, effects.RunMasterJobs):
            self._begin_job(machine, effect.epoch)
        elif isinstance(effect, effects.StopMasterJobs):
            self.act_later(machine, self.ending_s, partial(self._end_job, machine))
        elif machine in self._accountable and self._ends_work(machine, effect):
            raise ViolationError(f"S60: the job still runs on {machine.name} at {effect}")
        else:
            World.perform(self, machine, effect)

    @property
    def _accountable(self) -> list[Machine]:
        """The machines that run the job, and were not too recently frozen to have ended it."""
        thawed_s = self.agenda.now_s - self.ending_s - 0.01
        return [machine for machine in self.running if machine.paused_until_s < thawed_s]

    def _ends_work(self, machine: Machine, effect: effects.Effect) -> bool:
        if isinstance(effect, effects.Operate) and effect.version is None and machine.node:
            return machine.node.membership.state is NodeState.AWAY or self.has_lease_lapsed(machine)
        return isinstance(effect, effects.RunTurnStep)

    def _begin_job(self, machine: Machine, epoch: int) -> None:
        self.narrate(f"{machine.name} begins the job with epoch {epoch}")
        if others := self._accountable:
            raise ViolationError(f"S60: the job runs on {others[0].name} and on {machine.name}")
        run = (epoch, machine.name)
        if run != self._last_run and epoch <= self._last_run[0]:
            raise ViolationError(f"S60: the job's epoch goes from {self._last_run} to {run}")
        self._last_run = run
        self.running.append(machine)

    def _end_job(self, machine: Machine) -> None:
        self.narrate(f"{machine.name} has ended the job")
        self.running.remove(machine)
        self.feed(machine, inputs.MasterJobsEnded())

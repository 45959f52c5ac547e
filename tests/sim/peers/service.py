"""A simulated world whose programs watch their peers and have a master job."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.model.member import ProcessReport
from tests.sim.job_runner import JOB
from tests.sim.machines.machine import Machine
from tests.sim.world import World

STARTUP_S = 1.0


@dataclass(slots=True)
class Service(World):
    """A world whose programs watch their peers.

    Attributes:
        with_job: The machines whose program has the master job.
        listening: The machines whose program accepts connections.
    """

    quarantine_s: float = 5.0
    with_job: list[Machine] = field(default_factory=list)
    listening: set[Machine] = field(default_factory=set)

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
        jobs = (JOB,) if machine in self.with_job else ()
        self.feed(machine, inputs.ProcessSeen(ProcessReport(is_closed=not is_open, jobs=jobs)))

    def kill(self, machine: Machine) -> None:
        """End a process, and with it its port."""
        World.kill(self, machine)
        self.listening.discard(machine)

    def perform(self, machine: Machine, effect: effects.Effect) -> None:
        """Carry out an effect, after checking that the job has ended if it must (S60)."""
        self.jobs.check(machine, effect)
        World.perform(self, machine, effect)

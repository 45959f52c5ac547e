"""Simulated programs, whose true state is known independently of what their nodes report."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from math import inf

from peerupgrade.core.messages.inputs import ProcessSeen, ProgramChanged, ProgramState
from peerupgrade.core.model.member import NOTHING_SEEN, ProcessReport
from tests.sim.checks.judging import require
from tests.sim.machines.machine import Machine
from tests.sim.machines.program_runner import ProgramRunner

OLD, NEW, FIXED = range(3)  # the releases of a scenario, of which only `NEW` has a flaw
_AT_ONCE_S = 0.05
_SLOW_START_S = 13.0  # longer than a rollout waits for an unhealthy program to recover
_RESTART_S = 0.5
_MOSTLY_FAILED = ProcessReport(failed=19, answered=20)


class Flaw(StrEnum):
    """What is wrong with a release. Each value completes "The release ..."."""

    NONE = "works"
    STARTS_SLOWLY = "starts slowly"
    PARTLY_INSTALLED = "is half installed when its machine reboots"
    INSTALL_FAILS = "fails once in the middle of its installation"
    EXITS_AT_ONCE = "exits at once"
    EXITS_LATER = "exits later"
    NEVER_HEALTHY = "never becomes healthy"
    HANGS_LATER = "hangs later"
    FAILS_VERIFY = "fails its verify step"
    FAILS_CHECKS = "answers with errors that only a check notices"
    BREAKS_OLD = "breaks the old nodes"
    RESTARTS_AGENT = "restarts its agent at the end of its installation"
    BREAKS_SHARED = "soon breaks a resource that all nodes share"
    FAILS_REQUESTS = "passes its probes and fails most requests"

    @property
    def is_harmless(self) -> bool:
        """True if the release works once it is completely installed and has started."""
        installer_flaws = (Flaw.PARTLY_INSTALLED, Flaw.INSTALL_FAILS, Flaw.RESTARTS_AGENT)
        return self in (Flaw.NONE, Flaw.STARTS_SLOWLY, *installer_flaws)

    @property
    def is_hidden(self) -> bool:
        """True if the program keeps running and passes its health probes."""
        return self in (Flaw.FAILS_VERIFY, Flaw.FAILS_CHECKS, Flaw.FAILS_REQUESTS)

    @property
    def harms_others(self) -> bool:
        """True if programs with another release fail as long as this one runs anywhere."""
        return self in (Flaw.BREAKS_OLD, Flaw.BREAKS_SHARED)


@dataclass(slots=True, eq=False)
class Process:
    """One start of a program.

    Attributes:
        crashed_s: When this release first crashed on this machine. From then on the program counts
            as broken, even between its crashes.
    """

    release: int
    flaw: Flaw
    started_s: float
    pid: int
    crashed_s: float = inf
    has_exited: bool = False
    report: ProcessReport = NOTHING_SEEN


@dataclass(slots=True)
class Programs(ProgramRunner):
    """Runs the programs of all machines, and knows which of them work.

    Attributes:
        flaws: The flaw of each release that has one.
        hosts: The machines on which the flaws show.
        later_s: How long the release works if it fails only later.
        partly_installed: The machines with an incomplete release on their disk.
        drained: The machines that the load balancer sends no requests.
        has_outage: Whether most requests fail for a reason outside of the programs.
    """

    flaws: dict[int, Flaw] = field(default_factory=dict)
    hosts: Collection[str] = ()
    later_s: float = 0.0
    partly_installed: set[str] = field(default_factory=set)
    drained: set[str] = field(default_factory=set)
    has_outage: bool = False
    _first_started_s: dict[int, float] = field(default_factory=dict)
    _processes: dict[str, Process] = field(default_factory=dict)

    def code_on(self, machine: Machine) -> int:
        """Return the release whose code a machine would start now."""
        return machine.version

    def flaw_on(self, machine: Machine) -> Flaw:
        """Return the flaw of the release on a machine's disk."""
        flaw = self.flaws.get(self.code_on(machine), Flaw.NONE)
        return flaw if machine.name in self.hosts else Flaw.NONE

    def process_on(self, machine: Machine) -> Process | None:
        """Return the machine's program; None if it was stopped, or has died with the machine."""
        process = self._processes.get(machine.name)
        return process if process is not None and process.pid == machine.pid else None

    def update(self, machine: Machine, *, runs: bool) -> None:
        """Start the program when its node operates, and stop it when the node leaves service."""
        if runs and self.process_on(machine) is None:
            self.launch(machine)
        elif not runs and not self.world.config.takes_over:
            self._processes.pop(machine.name, None)
            self._tell(machine, ProgramState.STOPPED)

    def launch(self, machine: Machine, crashed_s: float = inf) -> None:
        """Start the release on a machine's disk in place of the one that runs."""
        if machine.name in self.partly_installed:
            require(f"S63: {machine.name} starts a partly installed release")
        flaw, now_s = self.flaw_on(machine), self.world.agenda.now_s
        process = Process(self.code_on(machine), flaw, now_s, machine.pid, crashed_s)
        self._processes[machine.name] = process
        self._first_started_s.setdefault(process.release, now_s)
        self._tell(machine, ProgramState.STARTED)
        if flaw in (Flaw.EXITS_AT_ONCE, Flaw.EXITS_LATER):
            lives_s = _AT_ONCE_S if flaw is Flaw.EXITS_AT_ONCE else self.later_s
            self.world.agenda.after(lives_s, partial(self._crash, machine, process))

    def _crash(self, machine: Machine, process: Process) -> None:
        def restart() -> None:
            is_away = machine.node is not None and machine.node.membership.is_in_upgrade
            # In its node's turn, an agent starts no program before the restart step.
            is_too_early = is_away and machine.name in self.partly_installed
            if self.process_on(machine) is process and not is_too_early:
                self.launch(machine, process.crashed_s)

        if self.process_on(machine) is process:
            process.has_exited = True
            process.crashed_s = min(process.crashed_s, self.world.agenda.now_s)
            self._tell(machine, ProgramState.EXITED)
            if self.world.config.supervision is not None:
                self.world.agenda.after(_RESTART_S, restart)

    def _tell(self, machine: Machine, state: ProgramState) -> None:
        """Tell an agent that runs its program about the program's new state."""
        if self.world.config.supervision is not None:
            self.world.feed_later(machine, 0.0, ProgramChanged(state, "exited with status 1"))

    def count_requests(self, machine: Machine) -> None:
        """Tell the node when most requests begin or cease to fail, as a middleware does."""
        process = self.process_on(machine)
        if process is not None and machine.name not in self.drained:
            fails = self.has_outage or process.flaw is Flaw.FAILS_REQUESTS
            process.report = _MOSTLY_FAILED if fails else NOTHING_SEEN
        report = process.report if process is not None else NOTHING_SEEN
        if machine.node is not None and machine.node.membership.process != report:
            self.world.feed_later(machine, 0.0, ProcessSeen(report))

    def answers_probes(self, machine: Machine) -> bool:
        """True if the program passes a health probe, which does not notice every flaw."""
        process = self.process_on(machine)
        if process is None or process.has_exited:
            return False
        return process.flaw.is_hidden or process.flaw is Flaw.EXITS_LATER or self.works(machine)

    def works(self, machine: Machine) -> bool:
        """True if the program gives right answers."""
        return self.broken_for_s(machine) < 0

    def serves(self, machine: Machine) -> bool:
        """True if the program works and gets requests."""
        return machine.name not in self.drained and self.works(machine)

    def broken_for_s(self, machine: Machine) -> float:
        """Return for how long the program has not worked; a negative number if it works."""
        process = self.process_on(machine)
        since_s = machine.died_s if process is None else self._breaks_at_s(process)
        return self.world.agenda.now_s - since_s

    def _breaks_at_s(self, process: Process) -> float:
        """Return when a program stops working, by its own flaw or by another host's release."""
        at_s = self._breaks_itself_at_s(process)
        for other in filter(None, map(self.process_on, self.world.machines.values())):
            if other.flaw is Flaw.BREAKS_OLD and other.release > process.release:
                at_s = min(at_s, other.started_s)
            elif other.flaw is Flaw.BREAKS_SHARED:
                at_s = min(at_s, self._first_started_s[other.release] + self.later_s)
        return at_s

    def _breaks_itself_at_s(self, process: Process) -> float:
        match process.flaw:
            case Flaw.EXITS_AT_ONCE | Flaw.NEVER_HEALTHY | Flaw.FAILS_VERIFY | Flaw.FAILS_REQUESTS:
                return process.started_s
            case Flaw.HANGS_LATER | Flaw.FAILS_CHECKS:
                return process.started_s + self.later_s
            case Flaw.STARTS_SLOWLY if self.world.agenda.now_s < process.started_s + _SLOW_START_S:
                return process.started_s
            case _:
                return process.crashed_s

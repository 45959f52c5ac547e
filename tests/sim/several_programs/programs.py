"""A world whose machines run different programs, each with its own jobs, hooks and collection."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.model.hooks import HookState, Job
from peerupgrade.core.model.member import ProcessReport
from peerupgrade.core.model.record import EPOCHS_BEGIN_MS
from peerupgrade.core.model.versions import Version
from tests.sim.formats.programs import VERSIONS, FormatWorld, Release
from tests.sim.machines.hook_runner import announced, registered
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine

STARTUP_S = 1.0


@dataclass(frozen=True)
class Program:
    """One program in all its releases. Its hooks and its collection have its name.

    Attributes:
        jobs: The names of the jobs of each release, sorted.
        before, migrations: The versions for which it has such a hook.
        formats: The formats of its collection; empty if it has none.
    """

    name: str
    jobs: Sequence[tuple[str, ...]] = ((),) * len(VERSIONS)
    before: tuple[str, ...] = ()
    migrations: tuple[str, ...] = ()
    formats: tuple[str, ...] = ()

    def collections(self, release: Version | str) -> dict[str, tuple[str, ...]]:
        """Return the collection of a release with its formats, if it has one."""
        known = tuple(format_ for format_ in self.formats if format_ <= str(release))
        return {self.name: known} if known else {}

    def hooks(self, release: Version) -> list[HookState]:
        """Return the hooks of a release, oldest first within each phase."""
        return registered(self, release, self.name)


class ProgramWorld(FormatWorld):
    """A cluster whose machines are named after their programs, as in "web.2"."""

    def __init__(
        self,
        config: WorldConfig,
        rng: Random,
        programs: Sequence[Program],
        *,
        tracing: bool = False,
    ) -> None:
        together = [
            Release({k: v for program in programs for k, v in program.collections(version).items()})
            for version in VERSIONS
        ]
        super().__init__(config, rng, together, tracing=tracing)
        self.programs_by_name: Mapping[str, Program] = {
            program.name: program for program in programs
        }
        self.open: set[Machine] = set()  # between the startup and the shutdown
        self.store.skew_ms = EPOCHS_BEGIN_MS  # a clock that is roughly right

    def program_of(self, name: str) -> Program:
        """Return the program of the machine with this name."""
        return self.programs_by_name[name.partition(".")[0]]

    def jobs_of(self, machine: Machine) -> tuple[str, ...]:
        """Return the jobs of the release that is installed on a machine."""
        return self.program_of(machine.name).jobs[machine.version]

    def release_of(self, machine: Machine) -> Release:
        """Return the formats that a machine's process knows."""
        installed = machine.membership.config.installed
        return Release(self.program_of(machine.name).collections(installed))

    def hooks_of(self, machine: Machine, job: Job) -> list[HookState]:
        """Return the hooks that a machine's program has up to the version of a job."""
        return self.program_of(machine.name).hooks(job.upto)

    def configured(self, config: NodeConfig) -> NodeConfig:
        """Give a starting node the hooks and the collection of its program."""
        program, config = self.program_of(config.id), super().configured(config)
        own = {name: known for name, known in config.collections.items() if name == program.name}
        return replace(config, collections=own, steps=announced(program.hooks(config.installed)))

    def start(self, machine: Machine) -> None:
        """Start a program, whose jobs wait for its startup."""
        super().start(machine)
        self.listen(machine, is_open=False)
        self.act_later(machine, STARTUP_S, partial(self.listen, machine, is_open=True))

    def listen(self, machine: Machine, *, is_open: bool) -> None:
        """End a program's startup, or begin its shutdown."""
        (self.open.add if is_open else self.open.discard)(machine)
        report = ProcessReport(is_closed=not is_open, jobs=self.jobs_of(machine))
        self.feed(machine, inputs.ProcessSeen(report))

    def kill(self, machine: Machine) -> None:
        """End a process."""
        super().kill(machine)
        self.open.discard(machine)

    def perform(self, machine: Machine, effect: effects.Effect) -> None:
        """Carry out an effect, after checking that the jobs have ended if they must (S60)."""
        self.jobs.check(machine, effect)
        super().perform(machine, effect)

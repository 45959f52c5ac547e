"""Hosts whose steps and programs are awkward, although the guide allows all that they do."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from math import inf

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from tests.sim.checks.judging import require
from tests.sim.machines.hook_runner import announced, registered
from tests.sim.machines.machine import Machine
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import FIXED, NEW, OLD, Flaw, Process, Programs

BUILD_S = 180.0
LATE = "late"  # the host that boots from an old image
_STALL_S = 40.0  # longer than a rollout waits for old nodes that fail during a turn
_EXITS_S = 0.3


class Habit(StrEnum):
    """Something awkward about a cluster."""

    CLEARS_FOLDER = "the prepare step clears its folder first"
    BUILDS = "the prepare step takes minutes"
    NEWEST_ONLY = "the source keeps only the newest build"
    EMPTIED_CACHE = "the download cache is emptied"
    LINKS = "the install step moves a link, even to a folder that is not there"
    STALLS = "the first install step stalls the other hosts"
    HOSTS_STORE = "the store runs on one of the hosts"
    MIGRATES = "the new release migrates at its start, so that the old one never works again"
    NEEDS_BEFORE = "the new release passes its probe only after before_command"


@dataclass(slots=True)
class AwkwardPrograms(Programs):
    """Programs that also fail because of their surroundings, such as missing files.

    Attributes:
        broken_s: For each release that no longer works anywhere, since when that is so.
        stalled_until_s: Until when an install step keeps all programs from answering.
    """

    broken_s: dict[int, float] = field(default_factory=dict)
    stalled_until_s: float = 0.0

    @property
    def _hosts(self) -> AwkwardHosts:
        assert isinstance(self.world, AwkwardHosts)
        return self.world

    def flaw_on(self, machine: Machine) -> Flaw:
        """Return the flaw of a machine's release, which cannot start if its files are missing.

        With `exits`, neither can a release that a migration has broken.
        """
        is_missing = (machine.name, machine.version) not in self._hosts.downloads
        is_missing &= machine.name in self._hosts.config.prepares
        is_outdated = machine.version in self.broken_s and Habit.MIGRATES in self._hosts.habits
        is_outdated &= self._hosts.exits
        return Flaw.EXITS_AT_ONCE if is_missing or is_outdated else Programs.flaw_on(self, machine)

    def launch(self, machine: Machine, crashed_s: float = inf) -> None:
        """Start a program, and forget its earlier crashes if its files have arrived since."""
        Programs.launch(self, machine, crashed_s if self.flaw_on(machine) != Flaw.NONE else inf)
        migrates = Habit.MIGRATES in self._hosts.habits and self.flaw_on(machine) is Flaw.NONE
        if migrates and machine.version == NEW:
            self.broken_s.setdefault(OLD, self.world.agenda.now_s)
        for other in self.world.machines.values():
            process = self.process_on(other)
            if process is not None and not process.has_exited and self._exits(process):
                self.world.agenda.after(_EXITS_S, partial(self._end_if_broken, other, process))

    def _exits(self, process: Process) -> bool:
        """True if a program ends when its database is broken, instead of failing its probes."""
        return self._hosts.exits and self._breaks_at_s(process) <= self.world.agenda.now_s

    def _end_if_broken(self, machine: Machine, process: Process) -> None:
        if not process.has_exited and self._exits(process):
            self._crash(machine, process)

    def answers_probes(self, machine: Machine) -> bool:
        """True if the program passes a probe. None does while an install step stalls the hosts."""
        is_stalled = self.world.agenda.now_s < self.stalled_until_s
        return not is_stalled and Programs.answers_probes(self, machine)

    def _breaks_at_s(self, process: Process) -> float:
        hosts = self._hosts
        hooks = hosts.store.state.steps.values()
        needs_columns = Habit.NEEDS_BEFORE in hosts.habits and process.release == NEW
        if needs_columns and not any(hook.finished for hook in hooks):
            return process.started_s
        at_s = Programs._breaks_at_s(self, process)  # noqa: SLF001 - `super` fails with slots
        return min(at_s, self.broken_s.get(process.release, inf))


@dataclass(slots=True)
class AwkwardHosts(Hosts):
    """A world of hosts with habits.

    Attributes:
        published: The newest release that has been built.
        exits: Whether a program that does not work exits, so that its agent starts it again.
    """

    programs: AwkwardPrograms = field(init=False)
    habits: frozenset[Habit] = frozenset()
    published: int = OLD
    exits: bool = False

    def configured(self, config: NodeConfig) -> NodeConfig:
        """Let the agents catch up, and give them a `before_command` if the release needs one."""
        config = replace(Hosts.configured(self, config), catches_up=True)
        if Habit.NEEDS_BEFORE not in self.habits:
            return config
        before = announced(registered(self.config, config.installed))[HookPhase.BEFORE]
        return replace(config, steps={HookPhase.BEFORE: before})

    def is_bad(self, release: int) -> bool:
        """True if a release has a flaw, was broken by the story, or has not been built yet."""
        is_lost = release in self.programs.broken_s or release > self.published
        return is_lost or Hosts.is_bad(self, release)

    def can_download(self, release: int) -> bool:
        """True if the source has a release."""
        return release == self.published or Habit.NEWEST_ONLY not in self.habits

    def perform(self, machine: Machine, effect: effects.Effect) -> None:
        """Run the steps with their habits."""
        if not isinstance(effect, effects.RunTurnStep):
            Hosts.perform(self, machine, effect)
            return
        order, release = effect.order, self.versions.index(effect.order.progress.version)
        stalls = Habit.STALLS in self.habits and not self.programs.stalled_until_s
        if order.progress.step is TurnStep.PREPARE:
            self._prepare(machine, order, release)
        elif order.progress.step is TurnStep.INSTALL and stalls and release == FIXED:
            self.programs.stalled_until_s = self.agenda.now_s + _STALL_S
            self.act_later(machine, _STALL_S, partial(Hosts.perform, self, machine, effect))
        else:
            Hosts.perform(self, machine, effect)

    def _prepare(self, machine: Machine, order: effects.TurnStepOrder, release: int) -> None:
        if Habit.CLEARS_FOLDER in self.habits:
            running = self.programs.process_on(machine)
            if running and running.release == release and self.programs.serves(machine):
                require(f"S68: {machine.name} prepares away the release that it serves with")
            self.downloads.discard((machine.name, release))
        self._preparing[machine.name] = order
        fails = not self.can_download(release)
        took_s = BUILD_S if Habit.BUILDS in self.habits and not fails else 0.3
        self.act_later(machine, took_s, partial(self._end_download, machine, order, fails=fails))

    def _install(self, machine: Machine, progress: TurnProgress) -> bool:
        self.tried.add((machine.name, self.versions.index(progress.version)))
        running = self.programs.process_on(machine)
        if Habit.EMPTIED_CACHE in self.habits and progress.version == self.versions[NEW]:
            # A cleanup follows each installation. It spares the files of a running program.
            is_spared = running is not None and Habit.LINKS in self.habits
            self.downloads -= set() if is_spared else {(machine.name, OLD)}
        if Habit.LINKS not in self.habits:
            return Hosts._install(self, machine, progress)  # noqa: SLF001 - as above
        machine.version = self.versions.index(progress.version)
        return True

    def stop_agent(self, machine: Machine, stop: inputs.Stop) -> None:
        """Stop an agent gracefully, or kill it if that takes long."""
        self.feed(machine, stop)
        self.run_for(5.0, lambda: machine.node is None)
        self.kill(machine)

"""A simulated cluster of agents whose steps, probes and checks act on the simulated programs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.checks import Sample
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.interruptions import Ending, was_install_completed
from tests.sim.checks.judging import require
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import StepBegins
from tests.sim.releases.programs import OLD, Flaw, Programs
from tests.sim.world import World

CONTAINER = "container"  # the name of the only ephemeral node
_LEASE_S = 6.0
_STEP_S = (0.05, 0.6)
_REBOOT_S = 2.0


class Source(StrEnum):
    """The state of the server that releases are downloaded from."""

    UP = "is up"
    SLOW = "is slow"
    GONE = "is gone"
    HANGS = "hangs"

    @property
    def is_lost(self) -> bool:
        """True if every download fails."""
        return self in (Source.GONE, Source.HANGS)


DOWNLOAD_S = {Source.SLOW: 35.0, Source.HANGS: 600.0}  # the default time limit of a step


@dataclass(slots=True)
class Hosts(World):
    """A world in which each machine has an agent and a program behind a load balancer.

    Attributes:
        downloads: The releases that machines with a prepare step have on their disks.
        tried: The releases that machines have had installed.
        probed: The machines that have a version probe.
    """

    programs: Programs = field(init=False)
    source: Source = Source.UP
    downloads: set[tuple[str, int]] = field(default_factory=set)
    tried: set[tuple[str, int]] = field(default_factory=set)
    probed: frozenset[str] = frozenset()
    _preparing: dict[str, effects.TurnStepOrder] = field(default_factory=dict)
    _has_broken_install: bool = False
    _endings: dict[tuple[str, str, int], list[Ending]] = field(default_factory=dict)

    def lowest_supported(self, version: int) -> Version:
        """Return the first version, so that a fixed release can skip the bad one."""
        return self.versions[min(version, OLD)]

    def configured(self, config: NodeConfig) -> NodeConfig:
        """Give some agents a version probe, and make the node in a container ephemeral."""
        config = replace(config, asks_version=config.id in self.probed)
        is_container = config.id == CONTAINER
        return replace(config, ephemeral=True, lease_s=_LEASE_S) if is_container else config

    def why_unhealthy(self, machine: Machine) -> str:
        """Return the error of a health probe; "" if it succeeds."""
        return "" if machine.is_embedded or self.programs.answers_probes(machine) else "no answer"

    def end_faults(self) -> None:
        """Also end the outage that makes requests fail. A lost source stays lost until `repair`."""
        World.end_faults(self)
        self.programs.has_outage = False

    def works(self, machine: Machine) -> bool:
        """True if a machine's program gives right answers. An embedded node is its own program."""
        return World.works(self, machine) if machine.is_embedded else self.programs.works(machine)

    def serves(self, machine: Machine) -> bool:
        """True if a machine's program works, and the load balancer sends it requests."""
        return World.serves(self, machine) if machine.is_embedded else self.programs.serves(machine)

    def may_serve(self, machine: Machine) -> bool:
        """True if a machine serves, or seems to because no probe notices its flaw."""
        is_hidden = self.programs.flaw_on(machine).is_hidden and not self.why_unhealthy(machine)
        return self.serves(machine) or (is_hidden and machine.name not in self.programs.drained)

    def is_bad(self, release: int) -> bool:
        """True if a release fails everywhere. A flaw on only one of several hosts is the host's."""
        is_everywhere = len(self.programs.hosts) > 1 or len(self.machines) == 1
        return is_everywhere and not self.programs.flaws.get(release, Flaw.NONE).is_harmless

    def is_repairable(self, machines: Sequence[Machine]) -> bool:
        """True if an operator can repair the fault, as with a lost source of releases.

        Nobody can repair a bad release, or the damage that it does to other hosts.
        """
        if self.source.is_lost:
            return True
        flaws = map(self.programs.flaw_on, self.machines.values())
        if any(flaw.harms_others for flaw in flaws) and not all(map(self.works, machines)):
            return False
        return World.is_repairable(self, machines)

    def has_on_disk(self, machine: Machine, release: int) -> bool:
        """True if a machine's install step would find this release without a prepare step."""
        return (machine.name, release) in self.downloads

    def repair(self, machines: Sequence[Machine]) -> None:
        """Bring the source back, and remove the flaws that show on one machine only."""
        self.source, programs = Source.UP, self.programs
        for machine in machines:
            if not (self.is_bad(machine.version) or programs.flaw_on(machine).is_harmless):
                programs.hosts = ()
                if programs.process_on(machine) is not None:
                    programs.launch(machine)

    def install_by_hand(self, machine: Machine, version: str) -> None:
        """Install a release completely, which also repairs a partial install."""
        self.programs.partly_installed.discard(machine.name)
        self.downloads.add((machine.name, self.config.versions.index(version)))
        self.tried.add((machine.name, self.config.versions.index(version)))
        World.install_by_hand(self, machine, version)

    def perform(self, machine: Machine, effect: effects.Effect) -> None:
        """Run steps and checks against the programs, and everything else as in any world."""
        match effect:
            case effects.RunTurnStep(order) if order.progress.step is TurnStep.PREPARE:
                self._preparing[machine.name] = order
                end = partial(self._end_download, machine, order, fails=self.source.is_lost)
                self.act_later(machine, DOWNLOAD_S.get(self.source, 0.3), end)
            case effects.StopTurnStep(note) if stopped := self._preparing.pop(machine.name, None):
                ended = inputs.TurnStepEnded(stopped, StepOutcome.FAILED, note)
                self.feed_later(machine, 0.0, ended)
            case effects.RunTurnStep(order):
                if not order.check_only:
                    self._begin_step(machine, order)
                end = partial(self._end_step, machine, order)
                self.act_later(machine, self.rng.uniform(*_STEP_S), end)
            case effects.RunProbes():
                self.programs.count_requests(machine)
                World.perform(self, machine, effect)
            case effects.MeasureChecks():
                # A program that has yet to start after a reboot has given no wrong answer.
                runs = self.programs.process_on(machine) is not None
                errors = Sample(float(runs and not self.programs.works(machine)))
                samples = {check.name: errors for check in self.config.checks}
                self.feed_later(machine, 0.0, inputs.ChecksMeasured(effect.call, samples))
            case _:
                World.perform(self, machine, effect)

    def _end_download(self, machine: Machine, order: effects.TurnStepOrder, *, fails: bool) -> None:
        if self._preparing.get(machine.name) is order:
            del self._preparing[machine.name]
            if not fails:
                self._fetched(machine, self.versions.index(order.progress.version))
            outcome = StepOutcome.FAILED if fails else StepOutcome.DONE
            self.feed(machine, inputs.TurnStepEnded(order, outcome))

    def _fetched(self, machine: Machine, release: int) -> None:
        self.downloads.add((machine.name, release))

    def _lacks(self, machine: Machine, progress: TurnProgress) -> bool:
        """True if a machine has a prepare step, and its disk lacks the release of this turn."""
        wanted = (machine.name, self.versions.index(progress.version))
        return machine.name in self.config.prepares and wanted not in self.downloads

    def _begin_step(self, machine: Machine, order: effects.TurnStepOrder) -> None:
        # A node that has had the release is excused: it cannot know that the files are gone before
        # it tries to install them (R76).
        wanted = (machine.name, self.versions.index(order.progress.version))
        is_lost = self._lacks(machine, order.progress) and wanted not in self.tried
        if order.progress.step is TurnStep.DRAIN and is_lost and self.programs.serves(machine):
            require(f"S63: {machine.name} works, and is drained for a release that it lacks")
        self.observe(self, StepBegins(machine, order))
        if order.progress.step is TurnStep.INSTALL:
            endings = self._endings_of(machine, order.progress)
            if Ending.OWN in endings:
                require(f"S49: {machine.name} repeats an installation that restarted its agent")
            # The run counts as a crash unless `_install` records another ending.
            endings.append(Ending.CRASH)

    def _endings_of(self, machine: Machine, progress: TurnProgress) -> list[Ending]:
        """Return how each run of this installation has ended, as the machine's disk has it."""
        return self._endings.setdefault((machine.name, progress.turn, progress.attempt), [])

    def _reboot(self, machine: Machine) -> None:
        self.kill(machine)
        self.agenda.after(_REBOOT_S, partial(self.revive, machine))

    def _end_step(self, machine: Machine, order: effects.TurnStepOrder) -> None:
        if order.check_only:
            outcome = self._check(machine, order.progress)
        else:
            outcome = StepOutcome.DONE if self._run(machine, order.progress) else StepOutcome.FAILED
        if self._reports_disk(machine):
            self.reload(machine)
        self.feed(machine, inputs.TurnStepEnded(order, outcome))

    def _reports_disk(self, machine: Machine) -> bool:
        """True unless an agent reads another version from its running program after a step."""
        process = self.programs.process_on(machine)
        return process is None or process.release == machine.version

    def _check(self, machine: Machine, progress: TurnProgress) -> StepOutcome:
        """Answer a node that asks after an interruption whether its step was done."""
        if progress.step is not TurnStep.INSTALL:
            return StepOutcome.NOT_DONE
        installed, endings = self.versions[machine.version], self._endings_of(machine, progress)
        return StepOutcome.of(was_install_completed(progress, installed, endings))

    def _run(self, machine: Machine, progress: TurnProgress) -> bool:
        """Carry out a step, and return whether it has succeeded."""
        programs = self.programs
        match progress.step:
            case TurnStep.DRAIN:
                programs.drained.add(machine.name)
            case TurnStep.UNDRAIN:
                programs.drained.discard(machine.name)
            case TurnStep.INSTALL:
                return self._install(machine, progress)
            case TurnStep.RESTART:
                return self._restart(machine)
            case TurnStep.VERIFY:
                return programs.flaw_on(machine) is not Flaw.FAILS_VERIFY
            case _:
                pass
        return True

    def _install(self, machine: Machine, progress: TurnProgress) -> bool:
        """Install in two parts, of which the first changes the version, as `git checkout` does."""
        machine.version = self.versions.index(progress.version)
        flaw = self.programs.flaw_on(machine)
        if self._lacks(machine, progress):
            self.programs.partly_installed.add(machine.name)
            return False
        # The flaws of an installer show only once in a story, so that a retry succeeds.
        if self._has_broken_install or flaw not in (Flaw.PARTLY_INSTALLED, Flaw.INSTALL_FAILS):
            self.programs.partly_installed.discard(machine.name)
            if flaw is Flaw.RESTARTS_AGENT:
                self._endings_of(machine, progress)[-1] = Ending.OWN
                self._reboot(machine)
            return True
        self._has_broken_install = True
        self.programs.partly_installed.add(machine.name)
        if flaw is Flaw.PARTLY_INSTALLED:
            self._reboot(machine)
        return False

    def _restart(self, machine: Machine) -> bool:
        flaw = self.programs.flaw_on(machine)
        if self.config.supervision is not None and flaw is Flaw.EXITS_AT_ONCE:
            return False
        if self.config.takes_over and flaw is Flaw.NEVER_HEALTHY:
            return False
        self.programs.launch(machine)
        return True

"""Hosts on which the installed version says nothing about the code that serves.

Theory of operation: a release passes through three places. The prepare step fetches it into one
staging folder. The install step copies that folder over the live one, and writes down the version
that it was given. The restart step loads the live folder, unless it is a reload that loads nothing.
Every step succeeds in any case, so only a version probe can notice the wrong code.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from math import inf

from peerupgrade.core.messages import effects
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from tests.sim.advice.operator import Operator
from tests.sim.checks.evidence_check import check_claims, check_rollback
from tests.sim.machines.machine import Machine
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import OLD, Programs

_RECENT_S = 4.0  # for that long after a failed probe, a node may take its program for down


@dataclass(slots=True)
class StagedPrograms(Programs):
    """Programs that start the code in the live folder, whichever version was written down.

    Attributes:
        live: The release in each machine's live folder.
        ignores_reloads: Whether a running program keeps its code until its machine reboots.
    """

    live: dict[str, int] = field(default_factory=dict)
    ignores_reloads: bool = False

    def code_on(self, machine: Machine) -> int:
        """Return the release in a machine's live folder."""
        return self.live.get(machine.name, OLD)

    def update(self, machine: Machine, *, runs: bool) -> None:
        """Start or stop the program. One that is only ever reloaded never stops."""
        Programs.update(self, machine, runs=runs or self.ignores_reloads)


@dataclass(slots=True)
class StagingHosts(Hosts):
    """A world of hosts with one staging folder each.

    Attributes:
        staged: The release in each machine's staging folder.
        excused: The machines that were allowed to go back without their prepare step, because
            their program was down or had never been replaced, or an operator said so. So is one
            whose prepare step has failed when it could not serve anyway (R76).
    """

    programs: StagedPrograms = field(init=False)
    staged: dict[str, int] = field(default_factory=dict)
    excused: set[str] = field(default_factory=set)
    _failed_s: dict[str, float] = field(default_factory=dict)
    _going_back: set[str] = field(default_factory=set)
    _replaced: set[str] = field(default_factory=set)
    _failed_verify: set[str] = field(default_factory=set)

    def serving_code(self, machine: Machine) -> int | None:
        """Return the release whose code really runs on a machine; None if none does."""
        process = self.programs.process_on(machine)
        return None if process is None or process.has_exited else process.release

    def check_evidence(self) -> None:
        """Compare the claims of a cluster at rest with its code; raise `ViolationError`."""
        snapshot, machines = self.snapshot(), self.machines.values()
        codes = {machine.name: self.serving_code(machine) for machine in machines}
        serving = {name: self.versions[code] for name, code in codes.items() if code is not None}
        operator = Operator(self)
        check_claims(snapshot, operator.assessment(operator.why()), serving)
        record = snapshot.record
        if record is not None and record.rollout is None and record.rollout_end is not None:
            # The live folder counts here, and not the process: no prepare step fixes a reload.
            live = self.programs.code_on
            wrong = [
                machine.name for machine in machines if machine.version == OLD != live(machine)
            ]
            check_rollback(record.rollout_end, wrong, self.excused, self.probed)

    def why_unhealthy(self, machine: Machine) -> str:
        """Return the error of a health probe, or else that of the version probe."""
        if error := Hosts.why_unhealthy(self, machine):
            self._failed_s[machine.name] = self.agenda.now_s
            return error
        is_wrong = machine.name in self.probed and self.serving_code(machine) != machine.version
        return "the program runs another release" if is_wrong else ""

    def has_on_disk(self, machine: Machine, release: int) -> bool:
        """True if the install step would find this release in the staging folder."""
        return self.staged.get(machine.name, OLD) == release

    def repair(self, machines: Sequence[Machine]) -> None:
        """Also restart a program whose reload has loaded nothing, once a probe has shown that."""
        Hosts.repair(self, machines)
        for machine in machines:
            if self.programs.ignores_reloads and self.why_unhealthy(machine):
                self.programs.launch(machine)

    def _fetched(self, machine: Machine, release: int) -> None:
        self.staged[machine.name] = release

    def _end_download(self, machine: Machine, order: effects.TurnStepOrder, *, fails: bool) -> None:
        if fails and machine.name in self._failed_verify:
            self.excused.add(machine.name)
        Hosts._end_download(self, machine, order, fails=fails)  # noqa: SLF001 - as below

    def _run(self, machine: Machine, progress: TurnProgress) -> bool:
        has_succeeded = Hosts._run(self, machine, progress)  # noqa: SLF001 - as below
        if progress.step is TurnStep.VERIFY and not has_succeeded:
            self._failed_verify.add(machine.name)
        return has_succeeded

    def _reports_disk(self, machine: Machine) -> bool:
        return True

    def _begin_step(self, machine: Machine, order: effects.TurnStepOrder) -> None:
        # Only the first step of the rollback is judged, because its later steps stop the program.
        name, progress = machine.name, order.progress
        if progress.version == self.versions[OLD] and name not in self._going_back:
            self._going_back.add(name)
            has_failed = self.agenda.now_s < self._failed_s.get(name, -inf) + _RECENT_S
            is_down = has_failed or not self.programs.answers_probes(machine)
            if name not in self._replaced or is_down:
                self.excused.add(name)
        Hosts._begin_step(self, machine, order)  # noqa: SLF001 - `super` fails with slots

    def _lacks(self, machine: Machine, progress: TurnProgress) -> bool:
        return False

    def _install(self, machine: Machine, progress: TurnProgress) -> bool:
        self.programs.live[machine.name] = self.staged.get(machine.name, OLD)
        machine.version = self.versions.index(progress.version)
        return True

    def _restart(self, machine: Machine) -> bool:
        if self.programs.ignores_reloads:
            return True
        has_started = Hosts._restart(self, machine)  # noqa: SLF001 - as above
        if has_started:
            self._replaced.add(machine.name)
        return has_started

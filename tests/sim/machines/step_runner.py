"""Simulates the steps of a node's upgrade, such as drain, install and restart, on each machine.

A step fails when an injected fault makes it fail. An embedded node notices a new release only after
its restart, whereas an agent reads the installed version while it runs. After an interruption, the
check whether a step was done sometimes has no result. A faulty installation can leave any version,
or one that cannot be read, but the installation of a rollback always works. A release that starts
beside the serving one counts as running only once it has taken over the clients, which an unhealthy
release never does.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from random import Random

from peerupgrade.core.messages.effects import RunTurnStep, TurnStepOrder
from peerupgrade.core.messages.inputs import StepOutcome, TurnStepEnded
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import StepBegins, StepRan

_STEP_S = (0.0, 0.6)
_RESTART_S = 0.3
_READS_VERSION = (TurnStep.INSTALL, TurnStep.RESTART)


@dataclass(slots=True)
class StepRunner:
    """Simulates the steps of node upgrades, such as drain and install, on all machines.

    Attributes:
        ran: The steps that were done, each as its machine, turn, step and attempt.
        running: The step that each machine runs now.
        unknown: The probability that the check of an interrupted step has no result.
    """

    world: Kernel
    rng: Random
    ran: set[tuple[str, str, TurnStep, int]] = field(default_factory=set)
    running: dict[str, RunTurnStep] = field(default_factory=dict)
    unknown: float = 0.2

    def begin(self, machine: Machine, effect: RunTurnStep) -> None:
        """Begin an upgrade step on a simulated machine, and schedule its end."""
        if not effect.order.check_only:
            self.world.observe(self.world, StepBegins(machine, effect.order))
        self.running[machine.place] = effect
        end = partial(self._end, machine, effect)
        self.world.act_later(machine, self.rng.uniform(*_STEP_S), end)

    def stop(self, machine: Machine) -> None:
        """Cancel a machine's running upgrade step without effect, and report it as failed."""
        effect = self.running.pop(machine.place, None)
        if effect is not None:
            stopped = TurnStepEnded(effect.order, StepOutcome.FAILED, "an operator stopped it")
            self.world.feed_result(machine, effect, stopped)

    def _end(self, machine: Machine, effect: RunTurnStep) -> None:
        order = effect.order
        if self.running.get(machine.place) is not effect:
            return  # it was stopped, and another step may run by now
        del self.running[machine.place]
        if order.check_only:
            outcome = self._check(machine, order)
        elif machine.step_fails > 0:
            machine.step_fails -= 1
            outcome = StepOutcome.FAILED
        elif self._is_rejected(machine, order.progress):
            outcome = StepOutcome.FAILED
        else:
            self._do(machine, order)
            corrupt_release = machine.is_corrupt and order.progress.step in _READS_VERSION
            outcome = StepOutcome.FAILED if corrupt_release else StepOutcome.DONE
        # The restart step of an embedded node has ended its process, so nobody awaits the result.
        if machine.node is not None:
            self.world.feed_result(machine, effect, TurnStepEnded(order, outcome))

    def _is_rejected(self, machine: Machine, work: TurnProgress) -> bool:
        """True if this upgrade step must fail, because the new release that it starts is unhealthy.

        This applies only to an agent that starts the new release while the old release still
        serves.
        """
        if work.step is not TurnStep.RESTART or not _takes_over(machine) or work.is_undoing:
            return False
        return not work.stops_first and bool(self.world.why_unhealthy(machine))

    def _do(self, machine: Machine, order: TurnStepOrder) -> None:
        """Let a step take effect on its machine."""
        world, work = self.world, order.progress
        self.ran.add(_key(machine, order))
        world.observe(world, StepRan(machine, order))
        if work.step is TurnStep.INSTALL:
            self._install(machine, work)
            if not machine.is_embedded and not machine.is_corrupt and not _takes_over(machine):
                world.reload(machine)
        elif work.step is TurnStep.RESTART and _takes_over(machine) and not machine.is_corrupt:
            world.reload(machine)
        elif work.step is TurnStep.RESTART and machine.is_embedded:
            world.kill(machine)
            world.agenda.after(_RESTART_S, partial(world.revive, machine))

    def _install(self, machine: Machine, work: TurnProgress) -> None:
        """Install a release, or go wrong as `Machine.install_offset` says."""
        newest = len(self.world.versions) - 1
        version = self.world.versions.index(work.version)
        offset, machine.corrupt_release = machine.install_offset, None
        if work.is_restoring or work.is_undoing:
            machine.version = version
            return
        machine.install_offset = None
        if offset == 0 and not machine.is_embedded:
            machine.corrupt_release = machine.version
        elif offset:
            machine.version = min(newest, max(0, version + offset))
        else:
            machine.version = max(machine.version, version)

    def _check(self, machine: Machine, order: TurnStepOrder) -> StepOutcome:
        """Answer a node that asks after an interruption whether its step was done."""
        if order.progress.step is TurnStep.VERIFY:
            return StepOutcome.NOT_DONE
        if machine.is_corrupt and order.progress.step in _READS_VERSION:
            return StepOutcome.FAILED
        if order.progress.step is not TurnStep.INSTALL and self.rng.random() < self.unknown:
            return StepOutcome.UNKNOWN
        return StepOutcome.DONE if _key(machine, order) in self.ran else StepOutcome.NOT_DONE


def _takes_over(machine: Machine) -> bool:
    return machine.node is not None and machine.node.config.takes_over and machine.installs


def _key(machine: Machine, order: TurnStepOrder) -> tuple[str, str, TurnStep, int]:
    return (machine.place, order.progress.turn, order.progress.step, order.progress.attempt)

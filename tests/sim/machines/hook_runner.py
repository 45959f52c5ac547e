"""Simulates hooks: functions, such as migrations, that the master runs once for the cluster.

A hook runs before or after the acting version rises. It works in units, and saves its progress
after each, so that another machine can continue from there. It fails when an injected fault makes
it fail, or when the store refuses to save its progress. A simulated hook deliberately keeps running
after its master was replaced or has cancelled it. That tests that the store refuses its progress
then.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Protocol

from msgspec.structs import replace

from peerupgrade.core.data.migrations import may_run
from peerupgrade.core.messages.effects import RunHooks
from peerupgrade.core.messages.inputs import HooksDone, HooksFailed
from peerupgrade.core.messages.replies import Done, Reply, SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot, SaveHook
from peerupgrade.core.model.hook_names import announced_names
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.machines.network import Network

NAME = "fill"
_UNITS = 3
_UNIT_S = (0.0, 0.3)


class HasHooks(Protocol):
    """A description of a program, with the versions for which it has hooks."""

    @property
    def before(self) -> tuple[str, ...]:
        """The versions with a `before` hook."""

    @property
    def migrations(self) -> tuple[str, ...]:
        """The versions with a migration."""


def registered(config: HasHooks, release: Version, name: str = NAME) -> list[HookState]:
    """Return the hooks of a simulated release, oldest first within each phase."""
    phases = {HookPhase.BEFORE: config.before, HookPhase.MIGRATION: config.migrations}
    return [
        HookState(phase, version, name)
        for phase, texts in phases.items()
        for version in sorted(map(parse_version, texts))
        if version <= release
    ]


def announced(hooks: list[HookState]) -> dict[str, frozenset[Version]]:
    """Return the versions and the names of a program's hooks as its node announces them."""
    versions: dict[str, frozenset[Version]] = {
        phase: frozenset(hook.version for hook in hooks if hook.phase == phase)
        for phase in HookPhase
    }
    return versions | announced_names(hooks)


@dataclass(slots=True)
class HookRun:
    """One run of the hooks that the master on a machine has asked for."""

    world: Kernel
    network: Network
    rng: Random
    machine: Machine
    effect: RunHooks
    hooks: list[HookState]

    def begin(self) -> None:
        """Run the hooks that a master asks for, from the progress that the store has saved."""
        self.network.request(
            self.machine, ReadSnapshot(all_hooks=bool(self.effect.job.only)), self._loaded
        )

    def _loaded(self, reply: Reply) -> None:
        if not isinstance(reply, SnapshotRead):
            self._fail("the store does not answer")
            return
        job, known = self.effect.job, reply.snapshot.steps
        todo = []
        for fresh in (hook for hook in self.hooks if hook.phase == job.phase):
            state = known.get(fresh.key, fresh)
            if may_run(reply.snapshot.record, job, fresh) and not state.finished:
                todo.append(state)
        self._next(todo)

    def _next(self, todo: list[HookState]) -> None:
        if not todo:
            result = HooksDone(self.effect.job, self.effect.epoch)
            self.world.feed_result_later(self.machine, 0.0, self.effect, result)
        elif self.machine.hook_fails > 0:
            self.machine.hook_fails -= 1
            self._fail("the step failed")
        else:
            took_s = self.rng.uniform(*_UNIT_S) + self.machine.callback_hangs_s
            self.world.act_later(self.machine, took_s, partial(self._save, todo))

    def _save(self, todo: list[HookState]) -> None:
        (state, *rest), effect = todo, self.effect
        done, number = state.done + 1, state.number + 1
        finished = done >= _UNITS
        request = SaveHook(
            effect.token,
            effect.epoch,
            effect.job.phase,
            state.version,
            state.name,
            str(done),
            done,
            _UNITS,
            number,
            finished=finished,
        )
        then = rest if finished else [replace(state, done=done, number=number), *rest]

        def answered(reply: Reply) -> None:
            if isinstance(reply, Done):
                self._next(then)
            else:
                self._fail(f"not saved: {type(reply).__name__.lower()}")

        self.network.request(self.machine, request, answered)

    def _fail(self, why: str) -> None:
        result = HooksFailed(self.effect.job, self.effect.epoch, why)
        self.world.feed_result_later(self.machine, 0.0, self.effect, result)

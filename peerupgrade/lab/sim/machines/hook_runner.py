"""Simulates hooks: functions, such as migrations, that the master runs once for the cluster.

A hook runs before or after the acting version rises. It works in units, and saves its progress
after each, so that another machine can continue from there. It fails when an injected fault makes
it fail, or when the store refuses to save its progress. A simulated hook deliberately keeps running
after its master was replaced or has cancelled it. That tests that the store refuses its progress
then.

Another machine can continue from the last saved unit. A hook fails when a fault makes it fail, or
when the store refuses its save. A hook that is no longer wanted continues all the same: the store
must refuse its saves, and the checker notices if it does not.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from random import Random

from msgspec.structs import replace

from peerupgrade.core.messages.effects import RunHooks
from peerupgrade.core.messages.inputs import HooksDone, HooksFailed
from peerupgrade.core.messages.replies import Done, Reply, SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot, SaveHook
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.lab.sim.machines.kernel import Kernel, WorldConfig
from peerupgrade.lab.sim.machines.machine import Machine
from peerupgrade.lab.sim.machines.network import Network

NAME = "fill"
_UNITS = 3
_UNIT_S = (0.0, 0.3)


def registered(config: WorldConfig, release: Version) -> dict[str, frozenset[Version]]:
    """Return, by phase, the versions up to a simulated release for which it has hooks."""
    every = {HookPhase.BEFORE: config.before, HookPhase.MIGRATION: config.migrations}
    return {
        phase: frozenset(version for version in map(parse_version, texts) if version <= release)
        for phase, texts in every.items()
    }


@dataclass(frozen=True, slots=True)
class _Run:
    machine: Machine
    effect: RunHooks


@dataclass(slots=True)
class HookRunner:
    """Simulates the hooks, such as migrations, that a master runs once for the cluster."""

    world: Kernel
    network: Network
    rng: Random

    def begin(self, machine: Machine, effect: RunHooks) -> None:
        """Run the hooks that a master asks for, from the progress that the store has saved."""
        run = _Run(machine, effect)
        self.network.request(machine, ReadSnapshot(), partial(self._loaded, run))

    def _loaded(self, run: _Run, reply: Reply) -> None:
        if not isinstance(reply, SnapshotRead):
            self._fail(run, "the store does not answer")
            return
        job, known = run.effect.job, reply.snapshot.steps
        todo = []
        for version in sorted(registered(self.world.config, job.upto)[job.phase]):
            fresh = HookState(job.phase, version, NAME)
            state = known.get(fresh.key, fresh)
            if job.covers(job.phase, version) and not state.finished:
                todo.append(state)
        self._next(run, todo)

    def _next(self, run: _Run, todo: list[HookState]) -> None:
        if not todo:
            result = HooksDone(run.effect.job, run.effect.epoch)
            self.world.feed_result_later(run.machine, 0.0, run.effect, result)
        elif run.machine.hook_fails > 0:
            run.machine.hook_fails -= 1
            self._fail(run, "the step failed")
        else:
            took_s = self.rng.uniform(*_UNIT_S) + run.machine.callback_hangs_s
            self.world.act_later(run.machine, took_s, partial(self._save, run, todo))

    def _save(self, run: _Run, todo: list[HookState]) -> None:
        (state, *rest), effect = todo, run.effect
        done, number = state.done + 1, state.number + 1
        finished = done >= _UNITS
        request = SaveHook(
            effect.token,
            effect.epoch,
            effect.job.phase,
            state.version,
            NAME,
            str(done),
            done,
            _UNITS,
            number,
            finished=finished,
        )
        then = rest if finished else [replace(state, done=done, number=number), *rest]

        def answered(reply: Reply) -> None:
            if isinstance(reply, Done):
                self._next(run, then)
            else:
                self._fail(run, f"not saved: {type(reply).__name__.lower()}")

        self.network.request(run.machine, request, answered)

    def _fail(self, run: _Run, why: str) -> None:
        result = HooksFailed(run.effect.job, run.effect.epoch, why)
        self.world.feed_result_later(run.machine, 0.0, run.effect, result)

"""The base of the stories in which an operator gives commands and waits for their outcome."""

from __future__ import annotations

from collections.abc import Callable, Collection
from copy import copy
from random import Random
from typing import Any

from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.model.checks import Check
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.rollout.commands import OperatorCommand
from tests.sim.checks.judging import require
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import OLD

PROBING = Probing(interval_s=1.0, wait_s=20.0)
SUPERVISION = Supervision(healthy_after_s=1.0, wait_s=20.0)
CHECK = Check(name="errors", at_most=0.1, samples=2, interval_s=1.0)
OPERATOR = "operator"
_TIMEOUT_S = 240.0


def draw_agents(rng: Random, nodes: int, runs: int, takes_over: int, **more: Any) -> WorldConfig:
    """Draw the settings of a cluster of agents.

    The odds are `runs` to 1 that the agents run their programs. If they do, the odds are
    `takes_over` to 1 that they start a new release beside the serving one.
    """
    supervision = rng.choice([None, *[SUPERVISION] * runs])
    return WorldConfig(
        nodes=nodes,
        bootstrap_expect=nodes,
        probing=PROBING,
        supervision=supervision,
        takes_over=supervision is not None and rng.choice([False, *[True] * takes_over]),
        **more,
    )


def draw_probed(rng: Random, names: frozenset[str]) -> frozenset[str]:
    """Give all or none of the hosts a version probe, without changing a kept seed's other draws."""
    return names if copy(rng).random() < 0.5 else frozenset()


class Script:
    """The base of a story that is written as a sequence of commands and expectations."""

    def __init__(self, world: Hosts) -> None:
        self.world, self._rng = world, world.rng

    @property
    def _machines(self) -> list[Machine]:
        return list(self.world.machines.values())

    @property
    def _record(self) -> ClusterRecord:
        assert self.world.store.state.record is not None
        return self.world.store.state.record

    def _form(self) -> None:
        for name in (f"n{index}" for index in range(self.world.config.nodes)):
            self._add(name, OLD)
        self._expect(lambda: self._all_serve(OLD), "the cluster does not form")
        self._wait(3.0)

    def _add(self, name: str, release: int) -> Machine:
        self.world.machines[name] = machine = Machine(name, release, False, name)
        self.world.downloads.add((name, release))
        self.world.tried.add((name, release))
        self.world.start(machine)
        return machine

    def _crash(self, machine: Machine) -> None:
        self.world.kill(machine)
        self._wait(2.0)
        self.world.revive(machine)

    def _rolls_back(self) -> bool:
        return self._record.rollout is not None and self._record.rollout.rollback

    def _restart_store(self) -> None:
        self.world.store.up = False
        self._wait(4.0)
        self.world.store.restart()
        self.world.network.resubscribe(*self._machines)

    def _has_ended_or_paused(self) -> bool:
        return self._record.rollout is None or self._record.rollout.pause is not None

    def _all_serve(self, release: int, skipped: Collection[str] = ()) -> bool:
        programs = self.world.programs
        machines = [machine for machine in self._machines if machine.name not in skipped]
        return all(map(programs.serves, machines)) and all(
            process is not None and process.release == release
            for process in map(programs.process_on, machines)
        )

    def _order(self, command: OperatorCommand) -> None:
        """Repeat a command until it is accepted, or raise `ViolationError`."""
        self._expect(lambda: self.world.command(command), f"{type(command).__name__} is refused")

    def _expect(
        self,
        reached: Callable[[], bool],
        problem: str,
        invariant: str = "S49",
        limit_s: float = _TIMEOUT_S,
    ) -> None:
        """Run until `reached()`, or raise `problem` as a violation of `invariant`."""
        require(None if self._run_until(reached, limit_s) else f"{invariant}: {problem}")

    def _wait(self, duration_s: float) -> None:
        self._run_until(lambda: False, duration_s)

    def _run_until(self, reached: Callable[[], bool], limit_s: float = _TIMEOUT_S) -> bool:
        return self.world.run_for(limit_s, reached)

"""Upgrades hosts whose restart step may load no new code, with default settings (S95).

Theory of operation: the programs have services of their own, so they outlive their agents. Some of
them ignore their restart step, and none has a version probe. The release has a migration, and
arrives by a rollout or by hand. Nobody helps until the cluster has come to rest. Then the operator
restarts the programs or rolls back, and neither may wait for evidence that is no longer needed.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.known_starts import KnownStarts
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import ProcessReport
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.commands import ResumeRollout, StartRollout, StartTask
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.machines.machine import Machine
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import NEW, OLD, Process, Programs
from tests.sim.releases.script import OPERATOR, Script, draw_agents

_PORT = 8000
_REST_S = 45.0


@dataclass(slots=True)
class Services(Programs):
    """Programs that run until somebody restarts them, whatever happens to their agents."""

    def process_on(self, machine: Machine) -> Process | None:
        """Return the program that was last started on a machine."""
        return self._processes.get(machine.name)

    def update(self, machine: Machine, *, runs: bool) -> None:
        """Start a program that has never run."""
        Programs.update(self, machine, runs=True)

    def count_requests(self, machine: Machine) -> None:
        """Do nothing, because an agent sees no requests."""


@dataclass(slots=True)
class ReloadingHosts(Hosts):
    """A world of agents with a restart step and a `migration_command`.

    Attributes:
        deaf: The machines whose restart step loads no new code.
        has_ports: Whether the agents probe a port, and not only with a command.
    """

    deaf: set[str] = field(default_factory=set)
    has_ports: bool = True
    _starts: dict[str, KnownStarts] = field(default_factory=dict)

    def configured(self, config: NodeConfig) -> NodeConfig:
        """Give the agents a `migration_command`."""
        steps = {HookPhase.MIGRATION.command: frozenset[Version]()}
        return replace(Hosts.configured(self, config), steps=steps)

    def with_old_code(self) -> list[Machine]:
        """List the machines on which the old release serves."""
        running = ((one, self.programs.process_on(one)) for one in self.machines.values())
        return [machine for machine, process in running if process and process.release == OLD]

    def feed(self, machine: Machine, event: inputs.Input) -> None:
        """Let an agent look at its program before it joins."""
        if isinstance(event, inputs.Start) and machine.node is not None:
            machine.node.membership.process = self._look(machine)
        Hosts.feed(self, machine, event)

    def perform(self, machine: Machine, effect: effects.Effect) -> None:
        """Look at the program with each probe, and check which code a migration runs beside."""
        if isinstance(effect, effects.RunProbes):
            self.feed_later(machine, 0.0, inputs.ProcessSeen(self._look(machine)))
        if isinstance(effect, effects.RunHooks) and effect.job.phase is HookPhase.MIGRATION:
            for old in self.with_old_code():
                require(f"S95: the migration runs while the old code serves on {old.name}")
        Hosts.perform(self, machine, effect)

    def _look(self, machine: Machine) -> ProcessReport:
        process, installed = self.programs.process_on(machine), self.versions[machine.version].text
        sockets = {str(process.started_s)} if process else set()
        known = self._starts.get(machine.name, KnownStarts(installed))
        known = known.after_seeing({_PORT: sockets} if self.has_ports else {}, installed)
        self._starts[machine.name] = known
        return ProcessReport(last_start=known.report(restarts=True))

    def _reports_disk(self, machine: Machine) -> bool:
        return True

    def _restart(self, machine: Machine) -> bool:
        if machine.name not in self.deaf:
            self.programs.launch(machine)
        return True


class Reloads(Script):
    """One generated story of hosts that may go on serving their old code."""

    world: ReloadingHosts

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        names = [f"n{index}" for index in range(rng.choice((1, 2, 3)))]
        config = draw_agents(rng, len(names), runs=0, takes_over=0)
        world = ReloadingHosts(config, rng, lambda *_: None, tracing=tracing)
        world.deaf = set(rng.sample(names, rng.randint(1, len(names))))
        world.has_ports = rng.random() < 0.75
        world.programs = Services(world, rng)
        super().__init__(world)
        self._coverage = coverage

    def play(self) -> None:
        """Run the story; raise `ViolationError` if clients see what must not happen."""
        world, rng = self.world, self._rng
        world.narrate(f"in another cluster, a restart loads nothing on {sorted(world.deaf)}")
        self._form()
        self._coverage.note("S95")
        if rng.random() < 0.3:
            self._deploy_by_hand()
        else:
            self._roll_out()
        if not all(map(world.programs.serves, self._machines)):
            require("S95: a host that lacks evidence does not serve")
        if world.has_ports and rng.random() < 0.5:
            self._restart_programs()
        else:
            self._order(StartDowngrade(world.versions[OLD], OPERATOR))
            self._expect(self._is_back, "a rollback waits for evidence", "S95")

    def _deploy_by_hand(self) -> None:
        for machine in self._machines:
            machine.version = NEW
            if machine.name not in self.world.deaf:
                self.world.programs.launch(machine)
            self._rng.choice((self.world.reload, self._crash))(machine)
        self._suffer_mishap()
        self._order(StartTask("restart", OPERATOR))
        self._expect(lambda: not self._record.rollout, "a restart waits for evidence", "S95")

    def _roll_out(self) -> None:
        world = self.world
        strategy = Strategy(on_unhealthy=OnUnhealthy.ALL)
        self._order(StartRollout(world.versions[NEW], OPERATOR, "", strategy))
        self._suffer_mishap()
        self._expect(self._has_ended_or_paused, "the rollout neither ends nor pauses", "S95")
        reached = [one for one in world.with_old_code() if one.version == NEW]
        if self._record.rollout is None or self._rolls_back() or len(reached) > 1:
            require("S95: the rollout has not paused at the first host that lacks evidence")

    def _suffer_mishap(self) -> None:
        self._wait(self._rng.uniform(0.0, 20.0))
        match self._rng.choice(("agent", "store", "")):
            case "agent":
                self._crash(self._rng.choice(self._machines))
            case "store":
                self._restart_store()
            case _:
                pass
        self._wait(_REST_S)

    def _restart_programs(self) -> None:
        world = self.world
        world.deaf.clear()
        for machine in world.with_old_code():
            world.programs.launch(machine)
        if self._record.rollout is not None:
            self._order(ResumeRollout(OPERATOR))
        has_risen = lambda: self._record.acting == world.versions[NEW]  # noqa: E731
        self._expect(has_risen, "the version does not rise after real restarts", "S95")
        self._wait(3.0)

    def _is_back(self) -> bool:
        has_old_release = all(machine.version == OLD for machine in self._machines)
        return self._record.rollout is None and has_old_release and self._all_serve(OLD)

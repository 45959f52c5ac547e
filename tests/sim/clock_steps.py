"""Sets the store's clock an hour wrong, and perhaps right again (S80, S81).

Theory of operation: the story knows the true time, which the cluster does not. In its first part,
the clock steps while hosts die and restart, and everything must be back within the times that the
settings give. In the second part it steps during an upgrade with a waiting time. That upgrade must
end in time, too, but the version must not rise before the waiting time has truly passed.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from functools import partial
from random import Random

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.serving import serving_behaviour
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.inputs import ProcessSeen, Stop
from peerupgrade.core.messages.requests import Exclude
from peerupgrade.core.model.member import ProcessReport
from peerupgrade.core.model.record import EPOCHS_BEGIN_MS
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.rollout.commands import StartRollout
from tests.sim.checks.checker import Checker
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.job_runner import JOB
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.releases.hosts import CONTAINER, Hosts
from tests.sim.releases.programs import NEW, OLD, Programs
from tests.sim.releases.script import OPERATOR, Script

HOUR_MS = 3_600_000
# The true time. It lies a day after the beginning of the epochs (R75), so that a clock which is an
# hour behind does not fall before that beginning.
_TRUE_TIME_MS = EPOCHS_BEGIN_MS + 24 * HOUR_MS
_LEASE_S, _RESTART_S = 6.0, 2.0
# Enough time for a lock, a quarantine and a lease to end, with the pauses between attempts.
_RECOVERY_S = 20.0
# An idle master reads the store, and so notices a step, only this often.
_NOTICED_S = 15.0
_WAIT_MS = 15_000  # longer than the grace that a new master gives a bake time
# The kinds of waiting time, each with the options of the rollout that asks for it.
_WAITS = {
    "bake_s": Strategy(),  # a setting of the nodes, which needs no rollout
    "bake_ms": Strategy(bake_ms=_WAIT_MS),
    "probation_ms": Strategy(probation_ms=_WAIT_MS),
    "soak_ms": Strategy(soak_ms=_WAIT_MS),
}


@dataclass(slots=True)
class _BakeTimeHosts(Hosts):
    """A world whose nodes may ask for a bake time."""

    bake_ms: int = 0

    def configured(self, config: NodeConfig) -> NodeConfig:
        """Add the bake time."""
        return replace(Hosts.configured(self, config), bake_ms=self.bake_ms)


class ClockSteps(Script):
    """One generated story, in which no operator helps with the clock."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        config = WorldConfig(
            nodes=rng.randint(2, 3),
            bootstrap_expect=1,
            lock_servers=rng.choice((1, 1, 1, 3)),
            lease_s=rng.choice((0.0, _LEASE_S)),
            anonymous=rng.choice((False, False, False, True)),
            before=(),
            migrations=(),
            writes=False,
        )
        self._coverage, self._wait_kind = coverage, rng.choice(list(_WAITS))
        world = _BakeTimeHosts(config, rng, Checker(coverage=coverage).observe, tracing=tracing)
        world.bake_ms = _WAIT_MS if self._wait_kind == "bake_s" else 0
        world.programs, world.store.skew_ms = Programs(world, rng), _TRUE_TIME_MS
        super().__init__(world)

    def play(self) -> None:
        """Raise `ViolationError` if a wait is too long, or too short."""
        rng = self._rng
        self.world.narrate("in another cluster, the store's clock is set")
        self._form()
        if rng.random() < 0.3:
            self._add(CONTAINER, OLD)
            self._wait(1.0)
        self._set_clock(rng.choice((-HOUR_MS, HOUR_MS)), boots=rng.random() < 0.7)
        self._wait(rng.choice((0.5, 3.0, 8.0)))
        self._inject_faults()
        if rng.random() < 0.8:
            self._wait(rng.choice((0.0, 2.0, 8.0)))
            self._set_clock(0, boots=rng.random() < 0.2)
            self._inject_faults()
        if rng.random() < 0.3:
            self._restart_store()
        self._check_recovery()
        self._upgrade()

    def _add(self, name: str, release: int) -> Machine:
        is_embedded = name == CONTAINER or self._wait_kind == "bake_s" or self._rng.random() < 0.5
        self.world.machines[name] = machine = Machine(name, release, is_embedded, name)
        self._start(machine)
        return machine

    def _start(self, machine: Machine) -> None:
        self.world.start(machine)
        if machine.is_embedded:
            self.world.feed(machine, ProcessSeen(ProcessReport(jobs=(JOB,))))

    def _all_serve(self, release: int, skipped: Collection[str] = ()) -> bool:
        return all(self._serves(machine) and machine.version == release for machine in self._living)

    @property
    def _living(self) -> list[Machine]:
        return [machine for machine in self._machines if machine.node is not None]

    def _serves(self, machine: Machine) -> bool:
        world = self.world
        if not machine.is_embedded:
            return world.programs.serves(machine)
        return serving_behaviour(machine.membership, world.clock_s(machine)) is not None

    # --- faults -----------------------------------------------------------------------------------

    def _set_clock(self, error_ms: int, *, boots: bool = False) -> None:
        """Step the clock, or boot the store's host with it. The nodes may boot at the same time."""
        world = self.world
        world.narrate(f"the store's clock is off by {error_ms // 1000} s")
        rebooted = self._living if boots and self._rng.random() < 0.3 else []
        for machine in rebooted:
            world.kill(machine)
        if boots:
            self._restart_store()
        world.store.skew_ms = _TRUE_TIME_MS + error_ms
        for machine in rebooted:
            self._start(machine)

    def _inject_faults(self) -> None:
        """Let a random host die, reboot, restart or be replaced, or do nothing."""
        world, machine = self.world, self._rng.choice(self._living)
        fault = self._rng.choice(("none", "dies", "reboots", "restarts", "is replaced"))
        if fault == "dies" and len(self._living) == len(self._machines):
            world.kill(machine)
        elif fault == "restarts" and machine.membership.operating is not None:
            world.feed(machine, Stop(leave=True, is_expected_back=True))
            self._expect(lambda: machine.node is None, f"{machine.name} does not stop", "S80")
            if machine.name == CONTAINER:  # an ephemeral node keeps nothing on a disk
                machine.disk, machine.disk_lost = PersistedState(), True
            self._start(machine)
        elif fault == "is replaced" and machine.name == CONTAINER:
            self._replace(machine)
        elif fault in ("reboots", "is replaced"):
            world.kill(machine)
            self._start(machine)

    def _replace(self, container: Machine) -> None:
        """Start new containers under the same name, until the old lease ends and frees it."""
        for _ in range(round(_RECOVERY_S / _RESTART_S)):
            self.world.kill(container)
            container.disk, container.disk_lost = PersistedState(), True
            self._start(container)
            if self._run_until(lambda: container.membership.registered, _RESTART_S):
                return
        require("S80: the name of a dead container stays taken")

    # --- checks -----------------------------------------------------------------------------------

    def _check_recovery(self) -> None:
        """Expect a master, serving hosts and a running job, and then the removal of dead hosts."""
        world, expect = self.world, partial(self._expect, invariant="S80", limit_s=_RECOVERY_S)
        self._coverage.note("S80")
        self._wait(world.config.ttl_s)
        expect(
            lambda: any(machine.node.master.epoch for machine in self._living if machine.node),
            "no master",
        )
        expect(lambda: self._all_serve(OLD), "a living host does not serve")
        if any(machine.is_embedded for machine in self._living):
            expect(lambda: bool(world.jobs.running), "no node runs the job")
        for dead in [machine for machine in self._machines if machine.node is None]:
            problem = f"{dead.name} is dead, and stays a member"
            expect(partial(self._is_gone, dead), problem, limit_s=_NOTICED_S + _RECOVERY_S)
            del world.machines[dead.name]
        expect(lambda: world.store.verified_record is not None, "the store stays unverified")

    def _is_gone(self, dead: Machine) -> bool:
        """True once a dead host is neither a member nor expected back.

        Without a lease, that takes an operator, so this method also sends the exclusion.
        """
        state = self.world.store.state
        member = state.members.get(dead.name)
        is_expected = any(node.id == dead.name for node in state.stopped)
        if is_expected or (member is not None and not member.lease_ms):
            incarnation = member.incarnation if member is not None else 0
            self.world.execute(Exclude(dead.name, OPERATOR, "dead", True, incarnation), OPERATOR)
        return member is None and not is_expected

    def _upgrade(self) -> None:
        """Step the clock during a waiting time, which must end neither late nor early."""
        world, rng = self.world, self._rng
        self._wait(rng.choice((0.0, 2.0)))
        waits = self._begin_upgrade()
        self._expect(self._has_begun_to_wait, "the upgrade does not get on", "S80", 2 * _RECOVERY_S)
        began_s = world.agenda.now_s
        self._wait(rng.uniform(0.0, 0.8) * _WAIT_MS / 1000)
        error_ms = world.store.skew_ms - _TRUE_TIME_MS
        self._set_clock(0 if error_ms else rng.choice((-HOUR_MS, HOUR_MS)))
        # A soak time is waited once for each machine.
        limit_s = _NOTICED_S + _RECOVERY_S + len(self._machines) * _WAIT_MS / 1000
        has_risen = self._run_until(lambda: world.acting == world.versions[NEW], limit_s)
        require(None if has_risen else f"S80: {self._wait_kind} does not end")
        self._coverage.note("S81")
        waited_s = world.agenda.now_s - began_s
        # The wait may have begun a moment before the story noticed it, hence the tolerance.
        if waits and waited_s < _WAIT_MS / 1000 - 1.0:
            require(f"S81: {self._wait_kind} has ended after {waited_s:.1f} s")

    def _begin_upgrade(self) -> bool:
        """Upgrade the embedded nodes by hand, and the agents by a rollout.

        Return whether the upgrade must wait. A soak time lies between two turns, so it needs two
        agents.
        """
        world = self.world
        agents = [machine for machine in self._machines if not machine.is_embedded]
        if self._wait_kind != "bake_s":
            strategy = _WAITS[self._wait_kind]
            self._order(StartRollout(world.versions[NEW], OPERATOR, "", strategy))
        for machine in self._machines:
            if machine.is_embedded:
                world.kill(machine)
                machine.version = NEW
                self._start(machine)
        return self._wait_kind != "soak_ms" or len(agents) > 1

    def _has_begun_to_wait(self) -> bool:
        if self._wait_kind != "soak_ms":
            return self._all_serve(NEW)
        rollout = self.world.rollout
        return rollout is None or rollout.turn_ended_at_ms > 0

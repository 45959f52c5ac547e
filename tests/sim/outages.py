"""Checks that programs serve while a host stays dead and no operator comes (S62).

Theory of operation: the other stories repair the cluster before they judge it, so they cannot see a
program that stays down until the repair. Here a host dies for good, and temporary faults hit the
others. After each fault, every living host must serve, unless the guide lists a reason for it to
wait. To find out whether the store is what keeps a program down, a copy of its machine is started
in a second world whose store is down. The embedded nodes also have a master job, which must run as
long as one of them serves (S61).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from peerupgrade.core.membership.serving import serving_behaviour
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.inputs import ProcessSeen, SetAway, Stop
from peerupgrade.core.model.member import ProcessReport
from peerupgrade.core.model.record import EPOCHS_BEGIN_MS
from peerupgrade.core.model.rules import Rule
from tests.sim.checks.checker import Checker
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.job_runner import JOB
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import WritesLost
from tests.sim.releases.hosts import CONTAINER, Hosts
from tests.sim.releases.programs import NEW, OLD, Programs
from tests.sim.releases.script import Script

_SOON_S = 12.0  # two pauses between attempts, the default quarantine, and some time to spare


class Outages(Script):
    """One generated story, with agents and embedded nodes that have default settings."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        config = WorldConfig(
            nodes=rng.randint(2, 4),
            bootstrap_expect=1,
            lock_servers=rng.choice((1, 1, 1, 3)),
            with_replica=rng.choice((False, False, True)),
            anonymous=rng.choice((False, False, False, True)),
            gossip_s=rng.choice((0.0, 0.0, 0.0, 1.0)),
            before=(),
            migrations=(),
            writes=False,
        )
        super().__init__(Hosts(config, rng, Checker(coverage=coverage).observe, tracing=tracing))
        self.world.programs, self._coverage = Programs(self.world, rng), coverage
        self.world.store.skew_ms = EPOCHS_BEGIN_MS  # a clock that is roughly right
        # Each machine's disk as it was when the machine last started or served.
        self._disks: dict[Machine, PersistedState] = {}
        # The machines that were stopped gracefully, as long as the store has not lost those stops.
        self._restarted: set[Machine] = set()

    def play(self) -> None:
        """Raise `ViolationError` if a program stays down, or a rule about versions is broken."""
        world, rng = self.world, self._rng
        world.narrate("in another cluster, faults strike and no operator comes")
        self._form()
        upgraded = self._machines[: rng.choice((0, 0, 1, world.config.nodes))]
        self._upgrade_and_die(upgraded, rng.choice(self._machines))
        store_faults = (partial(self._outage, []), self._cut_power, self._reboot_everything)
        host_faults = (self._reboot, self._restart, self._restart, self._join)
        for fault in (rng.choice(store_faults), *rng.choices(store_faults + host_faults * 2, k=3)):
            serving = list(filter(self._serves, self._machines))
            self._disks.update((machine, machine.disk) for machine in serving)
            fault()
            self._wait(_SOON_S)
            self._check()
            self._check_job()

    def _add(self, name: str, release: int) -> Machine:
        is_embedded = name == CONTAINER or self._rng.random() < 0.5
        self.world.machines[name] = machine = Machine(name, release, is_embedded, name)
        self._start(machine)
        return machine

    def _start(self, machine: Machine) -> None:
        self._disks[machine] = machine.disk
        self.world.start(machine)
        if machine.is_embedded:
            self.world.feed(machine, ProcessSeen(ProcessReport(jobs=(JOB,))))

    @property
    def _living(self) -> list[Machine]:
        return [machine for machine in self._machines if machine.node is not None]

    # --- faults -----------------------------------------------------------------------------------

    def _upgrade_and_die(self, upgraded: list[Machine], victim: Machine) -> None:
        """Let a host die for good, perhaps in the middle of a raise that the replica misses."""
        world = self.world
        for machine in upgraded:
            world.store.replicate()
            world.kill(machine)
            machine.version = NEW
            self._start(machine)
            self._wait(self._rng.choice((0.02, 0.04, 1.0)))
        if not upgraded or self._rng.random() < 0.3:
            world.store.replicate()
        world.kill(victim)
        for server in world.locks if self._rng.random() < 0.3 else ():
            server.up = False  # for good, too, so that there is no master
        self._wait(2.0)

    def _outage(self, machines: list[Machine], *, may_lose: bool = True) -> None:
        """Take the store down, and bring it and some machines back in any order."""
        world, store = self.world, self.world.store
        store.up = False
        returns: list[Callable[[], None]] = [partial(self._start, machine) for machine in machines]
        how = self._rng.choice(("restart", "restart", "lose", "wipe")) if may_lose else "restart"
        returns.append(partial(self._store_returns, how))
        for action in self._rng.sample(returns, len(returns)):
            self._wait(self._rng.choice((0.1, 2.0, 8.0)))
            action()
        world.network.resubscribe(*self._machines)

    def _store_returns(self, how: str) -> None:
        world, store = self.world, self.world.store
        world.narrate(f"the store returns: {how}")
        if how == "wipe":
            store.wipe()
        (store.lose if how == "lose" else store.restart)()
        if how != "restart":
            world.observe(world, WritesLost())
            self._restarted.clear()
        world.network.resubscribe(*self._machines)

    def _cut_power(self) -> None:
        living = self._living
        for machine in living:
            self.world.kill(machine)
        self._outage(living)

    def _reboot_everything(self) -> None:
        living = self._living
        for machine in living:
            self._stop(machine)
        self._outage(living, may_lose=self._rng.random() < 0.3)

    def _reboot(self) -> None:
        for machine in self._rng.sample(self._living, 1):
            self.world.kill(machine)
            self._wait(2.0)
            self._start(machine)

    def _restart(self) -> None:
        for machine in self._rng.sample(self._living, 1):
            self._stop(machine)
            self._start(machine)

    def _stop(self, machine: Machine) -> None:
        self._restarted.discard(machine)
        if machine.node is not None and machine.membership.operating is not None:
            self._restarted.add(machine)
        self.world.feed(machine, SetAway(True))  # as a real node does, for its last requests
        self._wait(self._rng.choice((0.0, 0.1)))
        # By default, an embedded node leaves, and an agent with a program stays a member.
        self.world.feed(machine, Stop(machine.is_embedded, is_expected_back=machine.is_embedded))
        self._expect(lambda: machine.node is None, f"{machine.name} does not stop", "S62")

    def _join(self) -> None:
        is_container = CONTAINER not in self.world.machines and self._rng.random() < 0.3
        name = CONTAINER if is_container else f"n{len(self._machines)}"
        self._add(name, self._rng.choice((OLD, self._rng.choice(self._living).version)))

    # --- the clients' side ------------------------------------------------------------------------

    def _serves(self, machine: Machine, world: Hosts | None = None) -> bool:
        world = world or self.world
        if machine.node is None or not machine.is_embedded:
            return world.programs.serves(machine)
        return serving_behaviour(machine.membership, world.clock_s(machine)) is not None

    def _serves_without_store(self, machine: Machine) -> bool:
        """True if a copy of the machine serves in a world whose store is down."""
        trial = Hosts(self.world.config, Random(0), lambda *_: None)
        trial.programs, trial.store.up = Programs(trial, trial.rng), False
        name, disk = machine.name, self._disks[machine]
        trial.machines[name] = twin = Machine(name, machine.version, machine.is_embedded, disk=disk)
        trial.start(twin)
        trial.run_for(_SOON_S)
        return self._serves(twin, trial)

    def _check(self) -> None:
        serving = [machine for machine in self._living if self._serves(machine)]
        dead = [machine for machine in self._machines if machine.node is None]
        if self.world.store.verified_record is None:
            self._coverage.note("S62")
        for machine in self._living:
            if machine in serving or self._is_rightly_refused(machine):
                continue
            down = f"S62: {machine.name} stays down, although"
            if self._serves_without_store(machine):
                require(f"{down} it would serve if the store were down, too")
            if any(other.version == machine.version for other in serving):
                require(f"{down} another host serves with its release")
            # A dead member with a newer release may be the only one to know of a raise (R74).
            if machine in self._restarted and all(
                other.version <= machine.version for other in dead
            ):
                require(f"{down} it has only been restarted")

    def _check_job(self) -> None:
        nodes = [machine.node for machine in self._living if machine.is_embedded and machine.node]
        members = [node.membership for node in nodes if node.membership.registered]
        # Without its lock servers, the cluster has no master, and so cannot run the job.
        if any(membership.operating for membership in members) and all(
            server.up for server in self.world.locks
        ):
            self._coverage.note("S61")
            if not self.world.jobs.running:
                require("S61: no node runs the job, although one could")

    def _is_rightly_refused(self, machine: Machine) -> bool:
        """True if the store has another cluster, or one for which the release is too old.

        A verified store withdraws an unfinished raise for such a node (R59), so the acting version
        is the limit. An unverified store may have lost the end of that raise, so the floor is the
        limit.
        """
        oldest = self._record.acting if self.world.store.verified_record else self._record.floor
        is_too_old = oldest is not None and self.world.versions[machine.version] < oldest
        return is_too_old or machine.membership.rule == Rule.OTHER_GENERATION

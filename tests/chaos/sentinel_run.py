"""`scripts/chaos --sentinels`: upgrades and a master job, while the network splits.

The store is the one that the guide recommends, and the nodes have the default times. One fault
follows the other, and lasts until the job runs again or should have. So a job that waits for the
end of a partition, or for a dead member, is noticed.
"""

import asyncio
from contextlib import AsyncExitStack, suppress
from functools import partial
from random import Random

from peerupgrade import Settings
from tests.chaos.faults import Faults
from tests.chaos.jobs import recovery_s
from tests.chaos.journal import now_s
from tests.chaos.network import Network
from tests.chaos.nodes import WorkerPlace
from tests.chaos.operators import History, Operator
from tests.chaos.plan import SENTINEL_FAULTS, Plan
from tests.chaos.report import COUNTED
from tests.chaos.run import CLUSTER, Run
from tests.chaos.sentinel_servers import SentinelServers

_DEFAULTS = Settings(name="any", installed="1.0")
_LEASES_S = (0.0, 0.0, 0.0, _DEFAULTS.quarantine_s, _DEFAULTS.quarantine_s)
_SETTINGS = {
    "cluster": CLUSTER,
    "bootstrap_expect": len(_LEASES_S),
    "lock_ttl_s": _DEFAULTS.lock_ttl_s,
    "quarantine_s": _DEFAULTS.quarantine_s,
    "guard_max_s": 0.5,
    "on_stop": "stay",
    "gossip_between_machines": True,
}
_OVERDUE_S = recovery_s(_DEFAULTS.lock_ttl_s, _DEFAULTS.quarantine_s) + 3.0
_LOOK_AGAIN_S = 0.05


class SentinelRun(Run):
    """A run with Sentinels. Creating it moves this process into a network of its own."""

    settings = _SETTINGS
    crash_points = ()
    counted = COUNTED
    all_kinds_within_s = 480.0
    upgrade_within_s = 150.0
    spares_nodes = True

    def __init__(self, directory, seed):
        super().__init__(directory, seed)
        self._plan = Plan(seed, SENTINEL_FAULTS, copies=(1, 1))
        self._network = Network()

    async def _set_up(self, stack):
        servers = SentinelServers(self.directory, self._network)
        self._servers = await stack.enter_async_context(servers)
        self._operator = Operator(servers.url, CLUSTER, self._journal)
        stack.push_async_callback(self._operator.aclose)
        await stack.enter_async_context(self._operator.link.access.sentinels.following())
        self._history = History(CLUSTER, self._journal)
        self._places = []
        for number, lease_s in enumerate(_LEASES_S, start=1):
            place = _Place(number, self.directory, servers, **_SETTINGS, lease_s=lease_s)
            place.host = self._network.add_machine()
            self._places.append(await stack.enter_async_context(place))
        self._faults = _Faults(
            self._network, servers, self._places, self._operator, self._history, self._journal
        )

    async def _storm(self):
        """Inject one fault after the other until cancelled; the last one comes to its end."""
        while True:
            fault = self._plan.fault()
            injecting = asyncio.create_task(self._faults.inject(fault))
            try:
                await asyncio.shield(injecting)
            finally:
                await injecting
            await asyncio.sleep(fault.gap_s)


class _Place(WorkerPlace):
    """A worker on a machine of its own, its `host`."""

    @property
    def machine(self):
        return self.host.path

    async def _connect(self):
        """It needs no proxies."""

    def _urls(self):
        return {"store": self.servers.url}


class _Faults(Faults):
    def __init__(self, network, *args):
        super().__init__(*args)
        self._network = network
        self._table = {
            "primary cut off with the master": partial(self._split, primary=True, master=True),
            "primary cut off without the master": partial(self._split, primary=True, master=False),
            "replica cut off with the master": partial(self._split, primary=False, master=True),
            "planned failover": self._plan_failover,
            "primary killed": self._kill_primary,
            "store restarted beside a dead member": self._restart_beside_dead_member,
            "store flushed": self._flush,
            "master killed": self._kill_master,
            "master frozen": self._freeze_master,
        }

    async def inject(self, fault):
        await self._until_job(self._places)
        await self._history.read(self._servers.store)
        await super().inject(fault)
        await self._servers.until_whole()

    async def _until_job(self, places):
        """Return the one of these places that runs the job; any of them if the job is overdue."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_OVERDUE_S):
                while not (found := [place for place in places if place.runs_job]):
                    await asyncio.sleep(_LOOK_AGAIN_S)
                return found[0]
        return places[0]

    async def _master(self, stack):
        """Return the place of the master, which no upgrade restarts until the stack is closed."""
        place = await self._until_job(self._places)
        await stack.enter_async_context(place.changing)
        return place

    async def _outlast_pause(self, fault, afflicted):
        """Wait until another node has begun the job, and a little longer."""
        await asyncio.sleep(1.0)  # the job of the last master may still tick
        await self._until_job([place for place in self._places if place not in afflicted])
        await asyncio.sleep(fault.for_s)

    async def _split(self, fault, *, primary, master):
        """Cut off one machine of the store, a node with a lease and a node without one.

        Two nodes without a lease remain, so one of them serves while the other is upgraded. Without
        such a node, none could join the unverified store (R74).
        """
        servers, began_s, old = self._servers, now_s(), self._servers.store
        async with AsyncExitStack() as stack:
            leader = await self._master(stack)
            others = [place for place in self._places if place is not leader]
            first = leader if master else self._place(fault, others)
            unlike = [place for place in others if place.has_lease != first.has_lease]
            far = [first, Random(fault.target).choice(unlike)]
            server = old if primary else next(s for s in servers.servers if s is not old)
            self._note(fault, " ".join(place.name for place in far))
            for place in far:
                await stack.enter_async_context(self._unreachable(place.name))
            with self._network.split([server.machine, *(place.host for place in far)]):
                if primary:
                    with self._outage(forgets=True):
                        await servers.until_writable(other_than=old)
                    forgotten = await self._members(old) - await self._members(servers.store)
                    self._lost(fault, began_s, forgotten)
                await self._outlast_pause(fault, far)
                await self._history.read(old)
        if primary:
            await servers.until_whole()
            self._lost(fault, began_s, [])  # until now, the old primary could answer reads

    async def _plan_failover(self, fault):
        """No line says that writes were lost, so every acknowledged one must be found."""
        old = self._servers.store
        self._note(fault, "store")
        with self._outage(forgets=True):
            await self._servers.fail_over()
            await self._servers.until_writable(other_than=old)
        await self._history.read(old)

    async def _kill_primary(self, fault):
        old, began_s = self._servers.store, now_s()
        self._note(fault, "store")
        with self._outage(forgets=True):
            old.kill()
            await self._servers.until_writable(other_than=old)
        self._lost(fault, began_s, [])
        await self._outlast_pause(fault, [])
        old.start()

    async def _restart_beside_dead_member(self, fault):
        """The member has no lease, so the store stays unverified for as long as it is dead."""
        leader = await self._until_job(self._places)
        place = self._place(fault, [p for p in self._places if not p.has_lease and p is not leader])
        async with place.changing:
            # The store would not wait for a member that has stopped in order.
            await self._operator.until_serving(place.name, place.installed.version)
            self._note(fault, place.name)
            await place.kill()
            with self._outage(forgets=True):
                for server in self._servers.servers:
                    server.kill()
                await asyncio.sleep(fault.for_s)
                for server in self._servers.servers:
                    server.start()
                await self._servers.until_writable()
            await asyncio.sleep(_DEFAULTS.lock_ttl_s)
            await self._outlast_pause(fault, [place])
            await place.start()

    async def _kill_master(self, fault):
        async with AsyncExitStack() as stack:
            place = await self._master(stack)
            self._note(fault, place.name)
            await place.kill()
            await self._outlast_pause(fault, [place])
            await place.start()

    async def _freeze_master(self, fault):
        async with AsyncExitStack() as stack:
            place = await self._master(stack)
            self._note(fault, place.name)
            async with self._unreachable(place.name):
                place.running.pause()
                await self._outlast_pause(fault, [place])
                place.running.resume()

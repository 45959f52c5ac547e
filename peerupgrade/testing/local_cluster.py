"""A cluster in one process: real nodes on a store in memory, without gossip."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random
from typing import Any, TypeAlias

from peerupgrade.adapters.memory import (
    MemoryBus,
    MemoryCluster,
    MemoryDisk,
    MemoryLockServer,
    Server,
)
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.core.messages.requests import ReleaseHold
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.errors import ConfigError, RefusedError
from peerupgrade.runtime.driving.disk_writer import DirectWriter
from peerupgrade.runtime.driving.driver import Ports
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.settings import Settings
from peerupgrade.testing.memory import MemoryConnection
from peerupgrade.testing.programs import running
from peerupgrade.testing.slow_writes import SlowWriteStore
from peerupgrade.testing.standstill import PATIENCE_S, Standstill
from peerupgrade.testing.virtual_time import VirtualTimeLoop

# The program of one release: it registers callbacks and collections on a node that has not started.
Release: TypeAlias = Callable[[Node], Any]

_OPERATOR = "test"
_POLL_S = 0.1
_NEWS_S = 0.05
_EPOCH_MS = 1_700_000_000_000  # the store's clock when a cluster begins


class Cluster:
    """A cluster of real nodes in one process, for tests. The fixture `cluster` provides one.

    Args:
        seed: The seed of all random choices that the nodes make.
        store: The store to use. Default: a new one in memory.

    Attributes:
        nodes: The running nodes, by name.
        programs: The program of each running node, by the node's name. It is the object that the
            `release` argument of `start` has returned.
        disks: The disk of each node that has ever run, by the node's name.
        store: The store, which can be restarted, wiped and switched off.
        patience_s: If a test waits in virtual time for something that cannot happen, it fails after
            this many real seconds. None lets it wait forever.
    """

    def __init__(self, seed: int = 0, store: Server | None = None) -> None:
        self.nodes: dict[str, Node] = {}
        self.programs: dict[str, Any] = {}
        self.store: Any = store or MemoryCluster(store_clock_ms)
        self._rng = Random(seed)
        self.disks: dict[str, MemoryDisk] = {}
        self._connections: dict[str, MemoryConnection] = {}
        self._exits: dict[str, AsyncExitStack] = {}
        self._run_by_program: set[str] = set()
        self._started: dict[str, tuple[Release | None, dict[str, Any]]] = {}
        self.patience_s: float | None = PATIENCE_S
        in_memory = self.store if isinstance(self.store, MemoryCluster) else None
        self._standstill = in_memory and Standstill(in_memory, self.nodes)

    # --- nodes ------------------------------------------------------------------------------------

    async def start(
        self, name: str, installed: str = "", release: Release | None = None, **settings: Any
    ) -> Node:
        """Start a node, and wait until the cluster has admitted it and it may serve.

        Args:
            name: The name of the node. A node that has run before continues with its disk.
            installed: The installed version. If the setting `changes` lists named changes in place
                of version numbers, "" means the last of them.
            release: A function or class that gets the node before it starts, and returns your
                program. It may be an async function, or a context manager that ends with the node.
                It may also start the node, as an application with `add_node` does.
            settings: Further settings of the node.

        Raises:
            ConfigError: A node of this name runs already.
            RefusedError: The cluster does not admit the node.
        """
        if name in self.nodes:
            raise ConfigError(f"node {name!r} runs already", hint="stop or crash it first")
        given: dict[str, Any] = {
            "quarantine_s": 0,
            "on_stop": "leave" if settings.get("ephemeral") or settings.get("observer") else "stay",
            "conversion_pace": "full",
            "lock_ttl_s": 30,  # fewer heartbeats, so an hour passes quickly
            **settings,
        }
        node = Node(Settings(name=name, installed=installed, **given), connect=self.connect)
        async with AsyncExitStack() as stack:
            program = await stack.enter_async_context(running(release, node)) if release else None
            if node.is_running:
                self._run_by_program.add(name)
            else:
                self._run_by_program.discard(name)
                await node.start()
            self._exits[name] = stack.pop_all()
        self.nodes[name], self.programs[name] = node, program
        self._started[name] = (release, settings)
        self._connections[name] = self._connections[node.settings.name]  # it may be generated
        await node.wait_operating()
        await self._let_peers_hear()
        return node

    async def _let_peers_hear(self) -> None:
        """Give the news of a start or stop time to arrive, if the nodes may call each other.

        Other tests go on at once, so that they can meet a raise that is still under way.
        """
        if any(
            node.settings.labels or internals_of(node).connected.core.peer_list
            for node in self.nodes.values()
        ):
            await self.advance(seconds=_NEWS_S)

    async def install(self, name: str, version: str, release: Release | None = None) -> Node:
        """Replace the software of a node: stop it, and start it with another version.

        Args:
            name: The name of a running node.
            version: The version to install.
            release: The program of that version. Default: the same program as before.
        """
        await self.stop(name)
        before, settings = self._started[name]
        return await self.start(name, version, release or before, **settings)

    async def stop(self, name: str, *, leave: bool = False) -> None:
        """Stop a node gracefully. It stays a member of the cluster unless `leave` is true."""
        self.programs.pop(name)
        try:
            await self.nodes[name].announce_shutdown()
            if leave and name in self._run_by_program:  # its program would let it stay
                await self.nodes[name].stop(leave=True)
            await self._exits.pop(name, AsyncExitStack()).aclose()
        finally:
            await self.nodes.pop(name).stop(leave=leave)
        await self._let_peers_hear()

    async def crash(self, name: str) -> None:
        """Kill a node, so that it cannot tell the cluster. Its disk remains."""
        self.programs.pop(name)
        await self.nodes.pop(name).kill()
        await self._exits.pop(name, AsyncExitStack()).aclose()

    async def stop_all(self) -> None:
        """End all nodes."""
        for name in list(self.nodes):
            await self.crash(name)

    # --- operators --------------------------------------------------------------------------------

    async def downgrade(self, version: str) -> None:
        """Lower the acting version to `version`, and wait until all nodes have confirmed it.

        This is what `peerupgrade downgrade start` does. The installed software stays as it is. The
        acting version does not rise again until you call `release_hold`.

        Raises:
            RefusedError: The downgrade is not allowed; the message lists the obstacles.
        """
        (node, *_) = self.nodes.values()
        request = RequestDowngrade(node.scheme.parse(version), _OPERATOR)
        await node.operations.run_command(request)
        record = self.store.state.record
        while record.downgrade is not None or not record.is_settled:
            await self.advance(seconds=_POLL_S)
            record = self.store.state.record
        if record.acting != request.version:
            raise RefusedError(f"the master has refused the downgrade to {version}")

    async def release_hold(self) -> None:
        """End all holds, such as that of a downgrade, so that the acting version may rise."""
        (node, *_) = self.nodes.values()
        for hold in holds_of(self.store.state.record):
            await node.operations.submit(ReleaseHold(_OPERATOR, owner=hold.by))

    # --- the world around them --------------------------------------------------------------------

    def cut_off(self, *names: str) -> None:
        """Cut nodes off from the store."""
        for name in names:
            self._connections[name].cut()

    def reconnect(self, *names: str) -> None:
        """Restore the connection to the store for nodes that were cut off."""
        for name in names:
            self._connections[name].mend()

    async def advance(self, *, hours: float = 0, minutes: float = 0, seconds: float = 0) -> None:
        """Let time pass. In virtual time, this takes almost no real time."""
        await asyncio.sleep(hours * 3600 + minutes * 60 + seconds)

    @asynccontextmanager
    async def connect(
        self, settings: Settings, _read_store: Callable[[], str] | None = None
    ) -> AsyncIterator[tuple[Ports, Sequence[RedisLink]]]:
        """Open the in-memory store, disk and clock of this test cluster for a node.

        If your program creates its node itself, pass this method to that node:
        `Node(settings, connect=cluster.connect)`.
        """
        loop = asyncio.get_running_loop()
        if isinstance(loop, VirtualTimeLoop) and self._standstill is not None:
            loop.watch(self._check_standstill)
        connection = self._connections[settings.name] = MemoryConnection(self.store)
        yield (
            Ports(
                store=SlowWriteStore(connection),
                locks=[MemoryLockServer(connection, 0)],
                bus=MemoryBus(connection),
                disk=self.disks.setdefault(settings.name, MemoryDisk()),
                clock=_LoopClock(),
                writer=DirectWriter(),
                rng=Random(self._rng.random()),
            ),
            (),
        )

    def _check_standstill(self) -> None:
        loop = asyncio.get_running_loop()
        if self._standstill and self.patience_s is not None and isinstance(loop, VirtualTimeLoop):
            self._standstill.check(loop, self.patience_s)


def store_clock_ms() -> int:
    """Return the event loop's time as Unix milliseconds, for the clock of the in-memory store."""
    return _EPOCH_MS + round(asyncio.get_running_loop().time() * 1000)


class _LoopClock:
    """A node's clock that reads the time of the event loop, which may be virtual."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()  # other threads read the clock, too

    def now_s(self) -> float:
        return self._loop.time()

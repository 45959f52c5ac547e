"""A node without a cluster, for tests and laptops. Other nodes never load this module.

Theory of operation: tests use a node before its start, after its stop, and from many threads and
event loops. So gates, guards and collections do not depend on a lifetime here. The `Standalone`
object answers them, and lives as long as the node.

A start is still a real one, so that callbacks run as in production. Each lifetime forms a new
cluster of one member in a store of its own in memory, which has nothing to wait for and no release
to refuse.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager
from contextvars import copy_context
from typing import Any, TypeVar

from msgspec.structs import replace

from peerupgrade.adapters.clock import BoottimeClock, unix_ms
from peerupgrade.adapters.memory import MemoryCluster, MemoryDisk
from peerupgrade.adapters.memory_store import execute
from peerupgrade.adapters.memory_store.state import KnownWriter, StoreState
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.threads import ThreadPerCall, result_of, unpatched
from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.inputs import InstalledChanged
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import DataRequest, Origin
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.core.peers.peer import Peer
from peerupgrade.runtime.driving.disk_writer import DirectWriter
from peerupgrade.runtime.driving.driver import Ports
from peerupgrade.runtime.life.mode import NodeProcess
from peerupgrade.runtime.program.gate_state import GateState
from peerupgrade.runtime.resources.connections import Connect
from peerupgrade.settings import DECLARED, VERSION, Settings

_T = TypeVar("_T")

_WRITER = Origin("standalone", incarnation=1, generation="standalone", raised_revision=0)


class Standalone:
    """The `Mode` of a standalone node, which has its versions and its collections.

    Attributes:
        pinned: The version that a test has chosen in place of the installed one, if any.
    """

    has_cluster = False

    def __init__(self, installed: Version, lowest: Version) -> None:
        self.connect: Connect = _open_ports
        self.installed, self.lowest = installed, lowest
        self.pinned: Version | None = None
        # Like a partition, this store has no members, but is told who may write.
        writers = {_WRITER.id: KnownWriter(_WRITER.incarnation, as_of=(0, 0))}
        self._documents = StoreState(ClusterRecord(generation=_WRITER.generation), writers=writers)
        self._lock = unpatched("_thread", "allocate_lock")()
        logging.getLogger("peerupgrade").warning(
            "This node is standalone: it joins no cluster, all its gates are open, and its"
            " collections are in memory. Never use the setting standalone in production."
        )

    def effective_settings(self, given: Settings) -> Settings:
        """Return the given settings, without those that concern a cluster."""
        versions = [name for name, declared in DECLARED.items() if declared.group == VERSION]
        kept = ("cluster", "zone", "labels", "stop_timeout_s", *versions)
        values = {name: getattr(given, name) for name in kept}
        name = given.name or _WRITER.id
        return Settings(name=name, standalone=True, listen="", gossip="", quarantine_s=0, **values)

    async def prepare_to_join(self, steps: Iterable[Callable[[], Awaitable[None]]]) -> None:
        """Leave the steps out, because the node joins nothing."""

    def new_children(self) -> None:
        """Return no link, because a forked process answers from its own copy of this object."""

    def after_fork(self) -> None:
        """Replace the lock of the collections, which a fork may have copied while it was held."""
        self._lock = unpatched("_thread", "allocate_lock")()

    @property
    def version(self) -> Version:
        """The version by which gates answer, and in whose format records are written."""
        return self.installed if self.pinned is None else self.pinned

    def gate_state(self, _published: GateState) -> GateState:
        """Return the gate state of a node that always serves."""
        now = Behaviour(self.version)
        return GateState(is_running=True, reason="", acting=str(now.version), last=now, serving=now)

    def status(self, process: NodeProcess, name: str) -> NodeStatus:
        """Return the status of a node that serves, at the version that a test has chosen."""
        if not process.has_started:
            return self._status_without_start(name)
        status, pinned = process.status(), self.pinned
        return status if pinned is None else replace(status, acting=pinned, operating=pinned)

    def _status_without_start(self, name: str) -> NodeStatus:
        return NodeStatus(
            name=name,
            state=NodeState.OPERATING,
            reason="",
            rule="",
            installed=self.installed,
            lowest=self.lowest,
            operating=self.version,
            acting=self.version,
            incarnation=0,
            epoch=0,
            record=None,
            store_failure="",
            quorum_lost=False,
            failure="",
            step_failure="",
            since_heartbeat_s=None,
            suspended_s=0.0,
            store_unreachable_s=0.0,
            quorum_lost_s=0.0,
        )

    async def peers(self, _process: NodeProcess) -> tuple[Peer, ...]:
        """Return no peers."""
        return ()

    def must_wait(self, process: NodeProcess, version: Version | None = None) -> bool:
        """Return True if a start has callbacks to run, or the version is not installed."""
        return process.has_started or (version is not None and version > self.installed)

    def installed_changed(self, change: InstalledChanged) -> None:
        """Let gates answer by the new version."""
        self.installed, self.lowest = change.installed, change.lowest

    async def call(self, _process: NodeProcess, request: DataRequest) -> Reply:
        """Read or write a collection in memory, in any thread."""
        await asyncio.sleep(0)  # as with a server, a loop that polls lets other tasks run
        with self._lock:
            return execute(self._documents, request, unix_ms(), identity="")[0]

    def writer(self, _process: NodeProcess) -> tuple[Origin, Version]:
        """Return the only writer, which may always write."""
        return _WRITER, self.version

    def run_sync(self, process: NodeProcess, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine in the node's event loop, or in a new thread if it has none."""
        if process.has_started:
            return process.connected().inside_sync(work)
        context = copy_context()  # the thread leaves the caller's own event loop as it is
        return result_of(ThreadPerCall(1).submit(lambda: context.run(asyncio.run, work)))


@asynccontextmanager
async def _open_ports(*_unused: object) -> AsyncIterator[tuple[Ports, Sequence[RedisLink]]]:
    """Open the ports of a lifetime, all of which are new and in memory."""
    memory = MemoryCluster()
    ports = Ports(
        store=memory.store(),
        locks=[memory.lock_server(0)],
        bus=memory.bus(),
        disk=MemoryDisk(),
        clock=BoottimeClock(),
        writer=DirectWriter(),
        is_new_cluster=True,
    )
    yield ports, ()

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
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import asynccontextmanager
from contextvars import copy_context
from typing import Any, TypeVar

from peerupgrade.adapters.clock import BoottimeClock, unix_ms
from peerupgrade.adapters.memory import MemoryCluster, MemoryDisk
from peerupgrade.adapters.memory_store import execute
from peerupgrade.adapters.memory_store.state import KnownWriter, StoreState
from peerupgrade.adapters.redis.connect import RedisLink
from peerupgrade.adapters.threads import ThreadPerCall, result_of, unpatched
from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import DataRequest, Origin
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.runtime.driving.disk_writer import DirectWriter
from peerupgrade.runtime.driving.driver import Ports
from peerupgrade.runtime.program.gate_state import GateState
from peerupgrade.settings import DECLARED, VERSION, Settings

_T = TypeVar("_T")

_WRITER = Origin("standalone", incarnation=1, generation="standalone", raised_revision=0)


class Standalone:
    """The versions and the collections of a standalone node.

    Attributes:
        pinned: The version that a test has chosen in place of the installed one, if any.
    """

    def __init__(self, installed: Version, lowest: Version) -> None:
        self.installed, self.lowest = installed, lowest
        self.pinned: Version | None = None
        # Like a partition, this store has no members, but is told who may write.
        writers = {_WRITER.id: KnownWriter(_WRITER.incarnation, as_of=(0, 0))}
        self._documents = StoreState(ClusterRecord(generation=_WRITER.generation), writers=writers)
        self.renew_lock()

    def renew_lock(self) -> None:
        """Replace the lock of the collections, which a fork may have copied while it was held."""
        self._lock = unpatched("_thread", "allocate_lock")()

    @property
    def version(self) -> Version:
        """The version by which gates answer, and in whose format records are written."""
        return self.installed if self.pinned is None else self.pinned

    def gate_state(self) -> GateState:
        """Return the gate state of a node that always serves."""
        now = Behaviour(self.version)
        return GateState(is_running=True, reason="", acting=str(now.version), last=now, serving=now)

    def writer(self) -> tuple[Origin, Version]:
        """Return what `Access.current_writer` describes."""
        return _WRITER, self.version

    def execute(self, request: DataRequest) -> Reply:
        """Read or write a collection, in any thread."""
        with self._lock:
            return execute(self._documents, request, unix_ms(), identity="")[0]

    def status(self, name: str) -> NodeStatus:
        """Return the status of the node while it has no lifetime."""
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

    @staticmethod
    def run_sync(work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine in a new thread, which leaves the caller's own event loop as it is."""
        context = copy_context()
        return result_of(ThreadPerCall(1).submit(lambda: context.run(asyncio.run, work)))

    @staticmethod
    def effective_settings(given: Settings) -> Settings:
        """Return the given settings, without those that concern a cluster."""
        versions = [name for name, declared in DECLARED.items() if declared.group == VERSION]
        kept = ("cluster", "zone", "labels", "stop_timeout_s", *versions)
        values = {name: getattr(given, name) for name in kept}
        name = given.name or _WRITER.id
        return Settings(name=name, standalone=True, listen="", gossip="", quarantine_s=0, **values)

    @staticmethod
    @asynccontextmanager
    async def connect(*_unused: object) -> AsyncIterator[tuple[Ports, Sequence[RedisLink]]]:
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

"""Wraps the connections and the disk of a node, to record the time of each event in a raise.

The recorded time of such an event is called a mark.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from peerupgrade.adapters.ports import Bus, Disk, Store
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    FloorAcknowledged,
    MemberChanged,
    RecordChanged,
)
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.replies import Admitted, Attached, Claimed, Done, Failed, Reply
from peerupgrade.core.messages.requests import Admit, Attach, Commit, Report, Request
from peerupgrade.core.model.versions import Version
from peerupgrade.loadtest.store import is_in_memory
from peerupgrade.runtime.driving.disk_writer import DirectWriter
from peerupgrade.runtime.driving.driver import Ports
from peerupgrade.runtime.resources.connections import open_ports
from peerupgrade.settings import Settings


class NodeTimes:
    """The times of events on one node of a load test, on the monotonic clock.

    Attributes:
        marks: The time of each event in a switch to a new version, such as "received" or
            "confirmed", by version and event name.
        claimed_s: When the node last became master.
        admitted_s: When the node was last admitted.
        lacks_replicas: Whether the store's replicas have failed to confirm its last decision.
        calls: The number of requests to the store, by kind.
    """

    def __init__(self) -> None:
        self.marks: defaultdict[str, dict[str, float]] = defaultdict(dict)
        self.claimed_s = 0.0
        self.admitted_s = 0.0
        self.lacks_replicas = False
        self.calls: Counter[str] = Counter()

    def mark(self, version: Version | str | None, what: str) -> None:
        """Record the time of an event in the switch to a version, unless it is already recorded."""
        self.marks[str(version)].setdefault(what, time.monotonic())


class StoreFilter:
    """A base for wrappers of a node's store connection, which add the method `call`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.history, self.refusal, self.aclose = store.history, store.refusal, store.aclose
        self.read_notes, self.write_notes = store.read_notes, store.write_notes

    def send_to_master(self, message: FloorAcknowledged) -> None:
        """Pass an acknowledgement on."""
        self._store.send_to_master(message)


class NotedStore(StoreFilter):
    """A wrapper for a node's store connection that records the times of important requests."""

    def __init__(self, store: Store, notes: NodeTimes) -> None:
        super().__init__(store)
        self._notes = notes
        self._installed: Version | None = None

    def send_to_master(self, message: FloorAcknowledged) -> None:
        """Record the time of an acknowledgement, and pass it on."""
        self._notes.mark(self._installed, "acknowledged")
        self._store.send_to_master(message)

    async def call(self, request: Request) -> Reply:
        """Count a request, and time admissions, elections, decisions and confirmations."""
        notes = self._notes
        notes.calls[type(request).__name__] += 1
        # After an outage, `Attach` replaces an admission or a report.
        if isinstance(request, Admit | Attach):
            member = request.member if isinstance(request, Attach) else request
            self._installed = member.installed
            notes.mark(member.installed, "asked")
        elif isinstance(request, Commit):
            notes.mark(request.record.floor, f"asks for {request.kind}")
        installed, reply = self._installed, await self._store.call(request)
        if isinstance(reply, Admitted | Attached):
            notes.mark(installed, "admitted")
            notes.admitted_s = time.monotonic()
        match request, reply:
            case Attach(member=member), Attached():
                notes.mark(member.operating, "confirmed")
            case Report(operating=operating), Done():
                notes.mark(operating, "confirmed")
            case Commit(record=record, kind=kind), Done(durable=durable):
                notes.mark(record.floor, f"committed {kind}")
                notes.lacks_replicas = not durable
            case _, Claimed():
                notes.claimed_s = time.monotonic()
            case _:
                pass
        return reply


class BusFilter:
    """A wrapper that lets a node receive only the broadcasts for which `passes` is true."""

    def __init__(self, bus: Bus, passes: Callable[[Broadcast], bool]) -> None:
        self._bus, self._passes = bus, passes

    @property
    def failure(self) -> Failed | None:
        """The current failure of the wrapped subscription to broadcasts, or None."""
        return self._bus.failure

    @property
    def failing_s(self) -> float:
        """The seconds for which the wrapped subscription to broadcasts has been failing."""
        return self._bus.failing_s

    async def listen(self, receive: Callable[[Broadcast], None], *, members: bool) -> None:
        """Subscribe to the store's broadcasts."""
        await self._bus.listen(lambda m: receive(m) if self._passes(m) else None, members=members)


def _note_arrival(notes: NodeTimes, message: Broadcast) -> bool:
    if isinstance(message, RecordChanged):
        record = message.record
        notes.mark(record.acting, "settled" if record.is_settled else "received")
    elif isinstance(message, MemberChanged) and message.member is not None:
        notes.mark(message.member.installed, f"saw {message.id}")
    return True


class NotedDisk:
    """A wrapper for a node's disk that records when each acting version was saved."""

    def __init__(self, disk: Disk, notes: NodeTimes) -> None:
        self._disk, self._notes = disk, notes
        self.load = disk.load

    def save(self, state: PersistedState) -> None:
        """Save the node's state, and record when its acting version was first saved."""
        self._disk.save(state)
        if state.record is not None:
            self._notes.mark(state.record.acting, "persisted")


NOTES: defaultdict[str, NodeTimes] = defaultdict(NodeTimes)  # by the name of the node


@asynccontextmanager
async def noted(settings: Settings) -> AsyncIterator[tuple[Ports, list[RedisLink]]]:
    """Open a node's connections and disk, wrapped so that they record event times in `NOTES`."""
    async with open_ports(settings) as (ports, links):
        notes = NOTES[settings.name]
        store, disk = NotedStore(ports.store, notes), NotedDisk(ports.disk, notes)
        # A node normally saves its state in a thread. With hundreds of nodes in one process, those
        # threads would wait for each other, and a write to memory is quick enough without one.
        shares = is_in_memory(Path(settings.state_dir))
        writer = DirectWriter() if shares else ports.writer
        bus = BusFilter(ports.bus, partial(_note_arrival, notes))
        yield replace(ports, store=store, bus=bus, disk=disk, writer=writer), links

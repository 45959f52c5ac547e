"""Conversion of shared data on this node.

Theory of operation: converting data and deciding that all is converted are separate tasks. Any
operating node that has the conversion functions (the codec) of a collection may convert it. It
requests a batch of documents from the store, converts it, and returns the result with its
next request. Like any write, these requests are refused if the node's membership or acting version
is outdated (R8). They are also refused until all members have confirmed the acting version (R13).
The store gives the batches of a collection to one node at a time. If that node stops, the next one
continues from the last checkpoint.

The master decides from the store's counters and from a scan (`completion`), for which it needs no
codec. So an agent without a program can be master, although it converts nothing.

A node goes through its collections one after the other, and starts again after a pause, until the
master has declared all data converted.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from peerupgrade.core.data.pace import Pace
from peerupgrade.core.data.progress import format_version, target_format
from peerupgrade.core.messages.effects import CallStore, ConvertDocuments, Effect, Requester, Timer
from peerupgrade.core.messages.inputs import ObservedLatency
from peerupgrade.core.messages.replies import Batch, Reply
from peerupgrade.core.messages.requests import Conversion, Convert, Origin
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.partitions import part_name, partition_of, split_part_name
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Version

_CHECK_S = 0.5


@dataclass(slots=True)
class Converter:
    """Converts shared data in batches, with the `formats` known for each collection."""

    timers: Timers
    formats: Mapping[str, tuple[Version, ...]]
    pace: Pace = field(default_factory=Pace)
    _origin: Origin | None = None
    _scheme: str = ""  # the cluster's version scheme, for the formats of documents
    _oldest: Version | None = None  # the data version: every member can read its formats
    _acting_order: tuple[int, str] = (0, "")
    _targets: tuple[tuple[str, str], ...] = ()
    _queue: list[tuple[str, str]] = field(default_factory=list)
    _calls: int = 0
    _batch: Batch | None = None
    _not_before_s: float = 0.0

    def is_due(self, record: ClusterRecord | None) -> bool:
        """True if the program knows collections, and `record` says that a conversion is running."""
        return bool(self.formats) and record is not None and record.is_converting

    def reconcile(
        self, now: float, due: Origin | None, record: ClusterRecord | None
    ) -> list[Effect]:
        """Start or stop converting shared data.

        `due` identifies this node's registration and the acting version to convert for. It is None
        if the node should not convert now. `record` is the cluster record on the node's disk.
        """
        if due == self._origin:
            return []
        self._origin, self._batch, self._queue = due, None, []
        self._calls += 1  # ignore the reply to a pending request
        self.timers.cancel(Timer.CONVERT)
        if due is None or record is None or record.acting is None:
            return []
        self._scheme, self._oldest = record.scheme, record.data
        self._acting_order = record.acting_order
        candidates = (
            (name, target_format(self.formats[name], record.acting)) for name in self.formats
        )
        targets = sorted((name, target) for name, target in candidates if target)
        self._targets = tuple(targets)
        if not record.data_layout.is_own_store:
            # Every node begins elsewhere, so that they convert several partitions at the same time.
            first = partition_of(due.id, record.partitions)
            order = (*range(first, record.partitions), *range(first))
            self._targets = tuple(
                (part_name(name, partition), target)
                for partition in order
                for name, target in targets
            )
        return self.resume(now)

    def resume(self, now: float) -> list[Effect]:
        """Continue converting shared data after a pause."""
        if self._origin is None:
            return []
        if self._batch is not None:
            return self._convert(self._batch)
        self._queue = self._queue or list(self._targets)
        return self._request_batch()

    def replied(self, now: float, call: int, reply: Reply) -> list[Effect]:
        """Pass the latest request's batch to the program, or else go on to the next collection."""
        if call != self._calls or self._origin is None:
            return []
        if not isinstance(reply, Batch):
            return self._next_collection(now)
        name, _ = self._queue[0]
        known = self.formats[split_part_name(name)[0]]
        stored = {format_version(self._scheme, document.format) for _, document in reply.documents}
        if any(format_ not in known and not self._is_forgotten(format_) for format_ in stored):
            # Some documents are newer than this program, so it leaves the collection to others.
            self._targets = tuple(target for target in self._targets if target[0] != name)
            return self._next_collection(now)
        if not reply.documents:
            return self._request_batch(reply)
        self._batch = reply
        if now < self._not_before_s:
            return [self.timers.set(Timer.CONVERT, self._not_before_s)]
        return self._convert(reply)

    def _is_forgotten(self, format_: Version | None) -> bool:
        """True for a format so old that all its documents should have been converted already.

        Such a format is older than the data version, the oldest version whose formats shared data
        is supposed to have. The format can reappear only if a server has lost writes. The node
        still tries to convert such a document, although no member is required to support the
        format. If that fails, the document is set aside, and an operator is told.
        """
        return format_ is not None and self._oldest is not None and format_ < self._oldest

    def converted(
        self,
        now: float,
        call: int,
        done: tuple[Conversion, ...],
        took_s: float,
        latency: ObservedLatency,
    ) -> list[Effect]:
        """Send a converted batch of documents to the store, and request the next one.

        `done` has one result for each document, and `call` identifies the batch; an outdated batch
        is ignored. The time that converting took and the `latency` of the program's own requests to
        the store determine the pause before the next batch.
        """
        batch = self._batch
        if call != self._calls or self._origin is None or batch is None:
            return []
        self._not_before_s = now + self.pace.pause_s(len(done), took_s, latency)
        self._batch = None
        return self._request_batch(batch, done)

    def _next_collection(self, now: float) -> list[Effect]:
        """Go on to convert the next collection; after the last one, check again later."""
        self._queue = self._queue[1:]
        if self._queue:
            return self._request_batch()
        return [self.timers.set(Timer.CONVERT, now + _CHECK_S)]

    def _convert(self, batch: Batch) -> list[Effect]:
        name, target = self._queue[0]
        collection, _ = split_part_name(name)
        lossy = batch.accepted.fields_at(self._acting_order)
        return [ConvertDocuments(collection, target, batch.documents, self._calls, lossy)]

    def _request_batch(
        self, batch: Batch | None = None, done: tuple[Conversion, ...] = ()
    ) -> list[Effect]:
        assert self._origin is not None
        if not self._queue:
            return []
        name, target = self._queue[0]
        at, then = (batch.start, batch.end) if batch is not None else ("", "")
        count = self.pace.batch_documents
        self._calls += 1
        request = Convert(self._origin, name, target, at, then, done, count)
        if batch is not None:
            request = replace(request, accepted=batch.accepted)
        return [CallStore(Requester.CONVERSION, request, self._calls)]

"""Checks that shared data stays readable, is converted once and in time, and loses no write.

The checks look at the documents themselves, not at the store's counters. The invariants are S6, S9
and S11 in the guide's rules.md.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from peerupgrade.adapters.memory_store.state import DELETED
from peerupgrade.core.messages.replies import Batch, NoBatch, Reply, Stale, Written
from peerupgrade.core.messages.requests import Convert, Put, Request, Resolve, StoredDocument, Write
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from tests.sim import invariants
from tests.sim.machines.application import COLLECTION
from tests.sim.machines.observed import Reading
from tests.sim.redis_servers import SimStore


def changes_documents(request: Request) -> bool:
    """True if a request can change shared data."""
    return isinstance(request, Write | Convert | Resolve)


@dataclass(slots=True)
class DocumentCheck:
    """Checks that shared documents stay readable, are converted once, and lose no write.

    Each simulated write carries a unique number, by which it is recognized later.

    Attributes:
        written: For each key, the numbers of all writes since the store last lost writes; None
            stands for a deletion.
        losses: How often writes were lost.
        checked: For each key, the document that was checked last. Documents are immutable, so each
            is checked once.
        disputed: Whether nodes may disagree on which servers hold the data, because a member has
            restored an older assignment after the store lost writes. Reads are not checked
            meanwhile.
        foreign: Formats that nodes need not be able to read. They arise if the store is wiped, a
            new cluster writes documents, and members then restore the earlier cluster with its
            older acting version.
    """

    written: dict[str, list[int | None]] = field(default_factory=dict)
    losses: int = 0
    checked: dict[str, StoredDocument] = field(default_factory=dict)
    disputed: bool = False
    foreign: set[Version] = field(default_factory=set)

    def observe(self, stores: Sequence[SimStore], request: Request, reply: Reply) -> str | None:
        """Take note of a request about shared data, remembering the values of a successful write.

        Return the id of the invariant that the request has put to the test, or None. That is "S9"
        (no document is left in an old format) for a write that was refused as outdated, and "S11"
        (each document is converted once) for a batch of converted documents.
        """
        match request, reply:
            case Write(changes=changes), Written():
                for change in changes:
                    key = change.key
                    number = _number(_documents(stores)[key]) if isinstance(change, Put) else None
                    self.written.setdefault(key, [None]).append(number)
                return None
            case Write(), Stale():
                # If accepted, this write would have left an old format behind the conversion.
                return "S9"
            case Convert(results=done), Batch() | NoBatch() if done:
                return "S11"
            case _:
                return None

    def writes_lost(self, stores: Sequence[SimStore]) -> None:
        """After the store has lost writes, expect only the documents that it still has."""
        self.written = {key: [_number(document)] for key, document in _documents(stores).items()}
        self.checked.clear()
        self.losses += 1

    def read(self, reading: Reading) -> str | None:
        """Check that a read returns the newest write, or one made during the read (S28).

        Call this twice with the same `reading`. At the start of the read, it notes the writes so
        far and returns None. At the end, it returns the violation as text, or None.
        """
        written = self.written.setdefault(reading.key, [None])
        if reading.began is None:
            reading.began = (self.losses, len(written))
            return None
        losses, number = reading.began
        # If writes were lost during the read, or the layout is disputed, any value is possible.
        if losses != self.losses or self.disputed:
            return None
        return invariants.newest_is_read(reading.key, reading.found, written[number - 1 :])

    def formats(self, stores: Sequence[SimStore]) -> set[Version]:
        """Return the versions whose formats the shared documents on these servers have."""
        return {parse_version(document.format) for document in _documents(stores).values()}

    def problems(
        self,
        stores: Sequence[SimStore],
        data: Version | None,
        operating: Sequence[invariants.OperatingNode],
        *,
        is_durable: bool,
    ) -> Iterator[str | None]:
        """Check all shared documents, and yield a violation or None for each check.

        Args:
            stores: The servers with shared data.
            data: The version to whose format the cluster claims to have converted all shared data.
                No document may have an older format.
            operating: The nodes that must be able to read the documents.
            is_durable: Whether to check the formats of the documents. Pass False once a server
                without a replica has lost writes, because old formats can then unavoidably return.
        """
        documents = _documents(stores)
        formats = self.formats(stores)
        self.foreign &= formats
        if is_durable:
            yield invariants.no_older_document(data, formats)
            yield invariants.documents_readable(formats - self.foreign, operating)
        for key in self.written.keys() - documents.keys():
            yield invariants.no_write_lost(key, None, self.written[key][-1])
        for key, document in documents.items():
            if self.checked.get(key) is document:
                continue
            self.checked[key] = document
            _, *had = document.payload.decode().split()
            yield invariants.converted_once(
                key, list(map(parse_version, had)), parse_version(document.format)
            )
            yield invariants.no_write_lost(
                key, _number(document), self.written.get(key, [None])[-1]
            )


def _documents(stores: Sequence[SimStore]) -> Mapping[str, StoredDocument]:
    collections = [store.state.collections.get(COLLECTION) for store in stores]
    # The servers of the newer layout come last, so their documents and deletions win.
    known = {
        key: document
        for collection in collections
        if collection
        for key, document in collection.documents.items()
    }
    return {key: document for key, document in known.items() if document is not DELETED}


def _number(document: StoredDocument) -> int:
    """Return the unique number of the write that has produced a document."""
    return int(document.payload.split()[0])

"""Finds out whether all shared data has been converted.

Theory of operation: no message reports the progress of a conversion, so the master polls it. Once
the counters show no older document, it has each collection scanned from start to end, without a
restart of the server in between. The master then raises the data version, which promises that no
older data is left. It first waits until the replicas have confirmed everything that was written
until the end of the scans (R18).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from peerupgrade.core.data.progress import conversion_progress
from peerupgrade.core.messages.replies import Audited
from peerupgrade.core.messages.requests import Audit, ReadSnapshot
from peerupgrade.core.model.snapshot import Snapshot

POLL_S = 0.25
_AUDIT_DOCUMENTS = 1000

# The revision of a raise or a retry, and the server processes of the store and of all partitions.
_Scope: TypeAlias = tuple[int, str, tuple[str, ...]]
_NO_SCOPE: _Scope = (0, "", ())


@dataclass(slots=True)
class ConversionWatch:
    """The master's notes on which collections of shared data were found fully converted.

    After the acting version rises, nodes convert the data to the new formats. The master reads the
    store's counters, and scans each collection, to prove that no older document is left.
    """

    _read_after: int = 0  # the raise that had settled when the counters were read
    _scope: _Scope = _NO_SCOPE  # the raise and the servers for which the scans are valid
    _scanned: frozenset[str] = frozenset()
    _confirming: _Scope | None = None  # what the pending commit proves once it is durable
    _confirmed: _Scope = _NO_SCOPE

    def snapshot_read(self, snapshot: Snapshot) -> None:
        """Note whether a snapshot of the store was read after all members had switched versions.

        Only then can its counters of documents prove that none is left in an older format.
        """
        record = snapshot.record
        settled = record is not None and record.is_settled and not snapshot.missing_partitions
        self._read_after = _scope_of(snapshot)[0] if settled else 0

    def collection_audited(self, collection: str, result: Audited) -> None:
        """Note the result of an `Audit`. Only a complete scan without older documents counts."""
        if result.ended and not result.older:
            self._scanned |= {collection}

    def commit_begins(self, snapshot: Snapshot, *, proves_data: bool) -> None:
        """Note that the master is about to write a decision to the store.

        `proves_data` says that the write has a second purpose. Once the store's replicas confirm
        it, they must also have all converted documents, because those were written earlier.
        """
        self._confirming = _scope_of(snapshot) if proves_data else None  # mutant: R18b

    def commit_is_durable(self) -> None:
        """Note that the replicas have confirmed the last write, which may complete the proof."""
        if self._confirming is not None:
            self._confirmed = self._confirming

    def has_current_counters(self, snapshot: Snapshot) -> bool:
        """True if the snapshot's counters of documents were read after all members had switched."""
        return self._read_after == _scope_of(snapshot)[0]

    def scanned_collections(self, snapshot: Snapshot) -> frozenset[str]:
        """Return the collections that a complete scan has found to be fully converted.

        Scans from before the latest change of the acting version, or of the data's servers, do not
        count.
        """
        return self._scanned if self._scope == _scope_of(snapshot) else frozenset()

    def is_durable(self, snapshot: Snapshot) -> bool:
        """True if the store's replicas have confirmed all converted documents.

        The master first scans each collection to prove that no document has an older format. It
        then makes a write of its own. Replicas that confirm this write also have all earlier
        conversions.
        """
        return self._confirmed == _scope_of(snapshot)

    def next_request(
        self, snapshot: Snapshot, now_ms: int, epoch: int, token: str
    ) -> ReadSnapshot | Audit | None:
        """Return the master's next request to check that all shared data is converted.

        The request either reads the store's counters of documents, or scans a collection for
        documents in older formats. None means that no collection is ready for a scan, so the master
        should poll again later. A request to scan carries this master's number (`epoch`) and the
        `token` of its lock.
        """
        if not self.has_current_counters(snapshot):
            return ReadSnapshot()
        if self._scope != _scope_of(snapshot):
            self._scope, self._scanned = _scope_of(snapshot), frozenset()
        for collection in conversion_progress(snapshot, now_ms):
            if not collection.target or collection.left or collection.view.parked:
                continue
            for part in collection.parts:
                if part not in self._scanned:
                    return Audit(token, epoch, part, collection.target, _AUDIT_DOCUMENTS)
        return None


def is_data_pending(snapshot: Snapshot) -> bool:
    """True if all members have switched, but shared data may still have other formats.

    The result is false while the store may have lost writes, and while the data is being divided
    into another number of partitions.
    """
    record = snapshot.record
    if record is None or not snapshot.verified:
        return False
    return record.is_conversion_due and record.repartition is None


def _scope_of(snapshot: Snapshot) -> _Scope:
    record = snapshot.record
    revision = max(record.raised_revision, record.retried_revision) if record is not None else 0
    return (revision, snapshot.identity, snapshot.partitions)

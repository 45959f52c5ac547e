"""Changes of the number of partitions of the shared data, while programs use it (R39).

Theory of operation: a change has four phases, each begun by one write of the master. A "layout" is
one division of the data into partitions.

1. It is *announced*. Once every serving member has acknowledged that, all nodes look for a document
   in the new layout first, and then in the old one.
2. Writes are *closed*: the record has an odd `layout`, and no store accepts writes under another
   number than its own. The next phase waits until all partitions of the old layout know that, and
   their replicas have all earlier writes. That takes a moment, in which writes wait.
3. Documents are *moved*. Writes go to the new layout only. The old one never changes again, so each
   document can be copied at any time: the new partition ignores a copy if it knows the key. Once a
   copy is durable, the old document is removed.
4. The old layout is empty, and the change *ends*.

The change cannot be rolled back after the second phase, so a store that has lost one of the later
phases repeats it, with the same numbers. Layouts have different keys, so nothing of an earlier
change is in the way. Conversions wait for the end, because they could miss documents that are being
moved.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.messages.requests import SetRepartition
from peerupgrade.core.model import advised
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.partitions import PARTITIONS_MAX
from peerupgrade.core.model.record import ClusterRecord, Repartition
from peerupgrade.core.model.rules import Rule, rule_text
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.ways import ASK_WHY, Refusal, fix, run, wait
from peerupgrade.errors import ConfigError


class ChangePartitions(Struct, frozen=True):
    """An operator's command to spread the shared data over another number of partitions."""

    partitions: int
    by: str
    reason: str = ""


def change_partitions(snapshot: Snapshot, command: ChangePartitions) -> SetRepartition:
    """Return the request to the store that announces another number of partitions.

    The master then moves the data to the new partitions.

    Raises:
        ConfigError: The number is not between 1 and `PARTITIONS_MAX`.
        RefusedError: The cluster has this number or skipped documents, or another change is in
            progress.
    """
    record, to = snapshot.record, command.partitions
    if not 1 <= to <= PARTITIONS_MAX:
        raise ConfigError(f"{to} partitions are not possible", hint=f"use 1 to {PARTITIONS_MAX}")
    if record is None or record.acting is None:
        raise Refusal(rule_text(Rule.FORMING), Rule.FORMING, ASK_WHY)
    if record.repartition is not None:
        raise Refusal(
            f"records are already being moved to {record.repartition.to} partitions",
            Rule.REPARTITION_UNDER_WAY,
            wait("wait for its end; peerupgrade data show shows the progress"),
        )
    if record.downgrade is not None:
        raise Refusal(
            f"a downgrade to {record.downgrade.version} is in progress",
            Rule.DOWNGRADE_UNDER_WAY,
            wait("wait a moment for the master's decision"),
        )
    if to == record.partitions:
        raise Refusal(
            f"the shared data already has {to} partitions",
            Rule.SAME_PARTITIONS,
            fix("give another number"),
        )
    # Only documents in use are moved, and nobody would find the skipped ones afterwards.
    for name, view in sorted(snapshot.whole_collections.items()):
        if view.skipped:
            raise Refusal(
                f"{name} has {counted(view.skipped, 'skipped record')}, which cannot be moved",
                Rule.SKIPPED_RECORDS,
                run(advised.RetryData(name, skipped=True)).to("bring them back"),
                run(advised.DeleteData(name, skipped=True)).to("delete them"),
            )
    change = Repartition(
        before=record.partitions,
        to=to,
        by=command.by,
        reason=command.reason,
        at_ms=snapshot.now_ms,
        revision=record.revision + 1,
    )
    kind = f"{HistoryKind.REPARTITION} {to}"
    return SetRepartition(record.revision, change, kind, command.by, command.reason)


def may_close_writes(record: ClusterRecord) -> bool:
    """True if writes may be stopped to redistribute shared data: no version change is running."""
    return record.is_settled and not record.is_raising and record.downgrade is None


def close_writes(record: ClusterRecord) -> ClusterRecord:
    """Return the cluster record changed to stop writes, before shared data is redistributed."""
    return replace(record, layout=record.layout + 1)


def open_layout(record: ClusterRecord) -> ClusterRecord:
    """Return the cluster record changed to allow writes of shared data to its new partitions."""
    assert record.repartition is not None
    return replace(record, layout=record.layout + 1, partitions=record.repartition.to)

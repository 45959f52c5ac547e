"""When the cluster moves to the next protocol level."""

from __future__ import annotations

from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.raising.outdated_peers import outdated_peers
from peerupgrade.core.raising.undisturbed import bake_ms


def next_level(snapshot: Snapshot) -> int | None:
    """Return the next level of the protocol between nodes, if it can be used now; or None.

    Every member's release of peerupgrade must speak that level (R36). The level rises by one at a
    time, and only while no upgrade is in progress. Before it rises again, every member must have
    the previous level on disk, so the levels in use never differ by more than one.
    """
    record = snapshot.record
    if record is None or not _is_idle(record) or outdated_peers(snapshot):
        return None
    # A laggard still uses the previous level, and would be two levels behind after this step.
    if not speaks_higher_level(snapshot, record) or level_laggards(snapshot):  # mutant: R36c
        return None
    is_baked = record.level_bake is not None and record.level_bake.is_over
    # An older peerupgrade can never join afterwards, so the level waits for the bake time (R50).
    if bake_ms(snapshot) and not is_baked:  # mutant: R50 level
        return None
    return record.level + 1


def level_laggards(snapshot: Snapshot) -> list[str]:
    """List the members yet to confirm the protocol level, if all of them speak a higher one."""
    record = snapshot.record
    if record is None or not speaks_higher_level(snapshot, record):
        return []
    return [
        member.id
        for member in snapshot.members.values()
        if member.acknowledged_revision < record.level_revision
    ]


def speaks_higher_level(snapshot: Snapshot, record: ClusterRecord) -> bool:
    """True if the peerupgrade of every member speaks a higher level than the cluster uses."""
    highest = min((member.highest_level for member in snapshot.members.values()), default=0)
    return highest > record.level


def _is_idle(record: ClusterRecord) -> bool:
    is_changing = record.upgrade or record.rollout or record.downgrade
    return record.is_settled and record.data == record.acting and not is_changing

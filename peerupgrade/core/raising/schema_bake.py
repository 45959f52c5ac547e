"""How long to wait before a column is dropped, if no raise marks the moment (R67).

Theory of operation: each member announces which contractions it has for each database. While a
member waits to run a contraction, and all members have the same contractions, the master keeps an
entry with the beginning of their bake time in the cluster record. So the bake time survives
restarts of workers, and changes of master.

Unlike the bake time of a raise, this one must not keep running while nobody watches the release. In
the deploy that adds peerupgrade, the previous release has no node, so a rollback leaves no trace
except that the cluster is empty.
So the master renews the entry a few times in each bake time, and an entry that was not
renewed is void.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from peerupgrade.core.data.workers import unattended_queues
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import SchemaBake
from peerupgrade.core.model.service import is_unhealthy
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot
from peerupgrade.core.raising.undisturbed import bake_ms, due_beginning

_PREFIX = "database "
_VALID_MS_MIN = 5_000  # an entry must survive an election, however short the bake time is
_RENEWALS = 3  # how often an entry is renewed within the time for which it is valid


def announcement(database: str, fingerprint: str) -> str:
    """Return the key of `Member.steps` by which a member says which contractions it has.

    The store keeps the keys of that field as they are, and readers ignore unknown ones.
    """
    return f"{_PREFIX}{database} {fingerprint}"


def rivals(snapshot: Snapshot, schema: str) -> frozenset[str]:
    """Return the members whose contractions for the same database differ from `schema`."""
    database = schema.rpartition(" ")[0]
    return frozenset(
        name
        for announced, names in groups.grouped(snapshot, _schemas).items()
        if any(other != schema and other.rpartition(" ")[0] == database for other in announced)
        for name in names
    )


def announced_schemas(snapshot: Snapshot) -> frozenset[str]:
    """Return the announcements of all members."""
    return frozenset[str]().union(*groups.grouped(snapshot, _schemas))


def awaited_schemas(snapshot: Snapshot) -> frozenset[str]:
    """Return the announcements of the members that wait for a contraction."""
    return frozenset[str]().union(*groups.grouped(snapshot, _awaited))


def valid_bakes(snapshot: FormedSnapshot, now_ms: int) -> Mapping[str, SchemaBake]:
    """Return the stored entries that still count, by their announcements."""
    bakes, oldest_ms = snapshot.record.schema_bakes, now_ms - _valid_ms(snapshot)
    # If nobody has renewed an entry, the cluster may have been empty because of a rollback.
    watched = [bake for bake in bakes if bake.renewed_at_ms > oldest_ms]  # mutant: R67 unwatched
    # An entry is also void if the store was verified after its renewal, because the store may have
    # lost a member.
    verified_ms = snapshot.record.verification
    watched = [bake for bake in watched if not bake.renewed_at_ms < verified_ms <= now_ms]
    # A member with other contractions may be the previous release, which has returned.
    # mutant: R67 rollback
    return {bake.schema: bake for bake in watched if not rivals(snapshot, bake.schema)}


def due_schema_bakes(snapshot: FormedSnapshot, now_ms: int) -> tuple[SchemaBake, ...]:
    """Return the entries that the cluster record should have now."""
    # Any unhealthy program cancels these bake times, even if its health is not required for a
    # raise.
    if groups.names_where(snapshot, is_unhealthy):
        return ()
    stored, due = valid_bakes(snapshot, now_ms), []
    awaited = awaited_schemas(snapshot) if bake_ms(snapshot) else frozenset()
    for schema in sorted(stored.keys() | {one for one in awaited if not rivals(snapshot, one)}):
        bake = stored.get(schema)
        began_ms, acting = bake.began_at_ms if bake else None, snapshot.record.acting
        was_ended = bake is not None and bake.ended_at_ms > 0
        found = due_beginning(snapshot, acting, began_ms, now_ms, was_ended=was_ended)
        if found.since_ms is None:
            continue
        if bake is None or found.since_ms != began_ms:
            due.append(SchemaBake(schema, now_ms, now_ms, setback=found.setback))
        elif schema in awaited and now_ms >= _renewal_ms(snapshot, bake):
            # The time stands still while due jobs have no worker, as that of a raise does (R99).
            idle_ms = now_ms - bake.renewed_at_ms if unattended_queues(snapshot) else 0
            due.append(replace(bake, began_at_ms=bake.began_at_ms + idle_ms, renewed_at_ms=now_ms))
        else:
            due.append(bake)
    return tuple(due)


def schema_deadlines_ms(snapshot: FormedSnapshot) -> Iterator[int]:
    """Yield the times at which the master renews or removes an entry."""
    for bake in snapshot.record.schema_bakes:
        yield _renewal_ms(snapshot, bake)
        yield bake.renewed_at_ms + _valid_ms(snapshot)


def _valid_ms(snapshot: Snapshot) -> int:
    return max(bake_ms(snapshot) // 2, _VALID_MS_MIN)


def _renewal_ms(snapshot: Snapshot, bake: SchemaBake) -> int:
    return bake.renewed_at_ms + _valid_ms(snapshot) // _RENEWALS


def _schemas(member: Member) -> frozenset[str]:
    return frozenset(key for key in member.steps if key.startswith(_PREFIX))


def _awaited(member: Member) -> frozenset[str] | None:
    return _schemas(member) if member.awaits_contraction else None

"""Which part of the time that has passed counts for a bake time (R99).

Theory of operation: a bake time is stored as its beginning, so it would run on by itself. But some
time says nothing about the release, and the master moves the beginning by that much:

    no member runs                The time stands still, as when a service has scaled to zero.
    due jobs have no worker       It stands still. The new workers may crash before they join.
    a downgrade holds the version No time counts, and none from before. The faulty release may be
                                  replaced by a correction with the same version.

The first two only stop the time, and do not start it over. Otherwise a service, or a pool of
workers, that often scales to zero would never finish an upgrade.

Nobody is there to note when the last member has gone. So the master notes from time to time that
the release still runs, and its successor discards the time since that note. A new master writes its
notes after 1, 2 and 4 seconds and so on, so that at least half of even a short life counts.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from peerupgrade.core.data.workers import unattended_queues
from peerupgrade.core.model import groups
from peerupgrade.core.model.holders import holds_of, is_of_abort, is_of_downgrade
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import Bake, BakeWatch, ClusterRecord
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.raising.undisturbed import bake_ms

_NOTES = 10  # in each bake time, once a master has been in office for a while
_PAUSE_MS_MIN = 1000  # between two notes
_ELECTION_MS = 10_000  # a note that is later than this shows that no member could be elected


def is_held_by_downgrade(record: ClusterRecord) -> bool:
    """True while the hold lasts that a downgrade has set."""
    last = record.rollout_end
    # In a cluster without nodes, a rollback sets the hold of an abort instead.
    was_rollback = last is not None and last.kind is RolloutKind.DOWNGRADE
    return any(
        is_of_downgrade(hold) or (was_rollback and is_of_abort(hold)) for hold in holds_of(record)
    )


def is_stopped(record: ClusterRecord) -> bool:
    """True if the master has stopped the bake time, so that it must not end."""
    return record.bake_watch is not None and record.bake_watch.is_stopped


def due_watch(snapshot: Snapshot, now_ms: int, since_ms: int) -> ClusterRecord | None:
    """Return the record with a new note about the running bake time; None if none is due.

    `since_ms` is when this master first read the store.
    """
    record = snapshot.record
    if record is None or (bake := _running(record)) is None:
        return None
    # The time of the faulty release must not vouch for its correction.
    if is_held_by_downgrade(record):  # mutant: R99 downgrade
        held = BakeWatch(0, is_stopped=True)
        return None if record.bake_watch == held else replace(record, bake_watch=held)
    # Without this, the gate would open although the new workers have never run.
    must_stop = bool(unattended_queues(snapshot))  # mutant: R99 workers
    if must_stop and is_stopped(record):
        return None
    noted_ms = _noted_ms(record, bake)
    resumed_ms = now_ms if is_stopped(record) else _resumed_ms(snapshot, noted_ms, since_ms)
    # A start that seems to lie in the future is ignored, because the store's clock may have jumped
    # back. It would otherwise move the bake time in every decision.
    resumed_ms = resumed_ms if resumed_ms <= now_ms else 0
    moved = _without(snapshot, bake, noted_ms, resumed_ms)  # mutant: R99
    is_due = any(at_ms <= now_ms for at_ms in watch_deadlines_ms(snapshot, since_ms))
    has_changed = moved != bake or must_stop != is_stopped(record)
    if not (is_due or has_changed or _are_most_new(snapshot, noted_ms, now_ms)):
        return None
    return replace(record, bake=moved, bake_watch=BakeWatch(now_ms, must_stop))


def watch_deadlines_ms(snapshot: Snapshot, since_ms: int) -> Iterator[int]:
    """Yield when the master must next note that the release still runs."""
    record = snapshot.record
    if record is None or (bake := _running(record)) is None or is_stopped(record):
        return
    noted_ms = _noted_ms(record, bake)
    pause_ms = min(max(noted_ms - since_ms, _PAUSE_MS_MIN), _pause_ms_max(snapshot))
    # Once a note shows that the whole time has run, no gap can take anything from it.
    for began_ms in _beginnings_ms(bake):
        if noted_ms < (ends_ms := began_ms + bake_ms(snapshot)):
            yield min(noted_ms + pause_ms, ends_ms)


def expected_bake(snapshot: Snapshot) -> Bake | None:
    """Return the record's bake time. One that stands still is moved, as if it went on now."""
    record = snapshot.record
    if record is None:
        return None
    bake = _running(record)
    if bake is None or (_has_running_member(snapshot) and not is_stopped(record)):
        return record.bake
    return _without(snapshot, bake, _noted_ms(record, bake), snapshot.now_ms)


def _running(record: ClusterRecord) -> Bake | None:
    bake = record.bake
    return bake if bake is not None and _beginnings_ms(bake) else None


def _beginnings_ms(bake: Bake) -> list[int]:
    """Return the beginning for each version whose time is not over."""
    return [began_ms for _, began_ms in (bake.later if bake.is_over else bake.starts)]


def _noted_ms(record: ClusterRecord, bake: Bake) -> int:
    """Return until when the time is known to count. The note may be from an earlier bake time."""
    return max(record.bake_watch.at_ms if record.bake_watch else 0, _beginnings_ms(bake)[0])


def _resumed_ms(snapshot: Snapshot, noted_ms: int, since_ms: int) -> int:
    """Return since when the release is known to have run without a gap."""
    oldest_ms = min(_joined_ms(snapshot), default=0)
    # A container that was killed or frozen stays a member, but it cannot be elected.
    was_vacant = since_ms > noted_ms + _pause_ms_max(snapshot) + _ELECTION_MS
    return max(oldest_ms, since_ms if was_vacant else 0)


def _are_most_new(snapshot: Snapshot, noted_ms: int, now_ms: int) -> bool:
    """True if a deploy is about to replace the last member that has seen the latest note.

    Without another note, that deploy would look like a gap.
    """
    joined_ms = _joined_ms(snapshot)
    new = sum(noted_ms < at_ms <= now_ms for at_ms in joined_ms)
    return new > 0 and 2 * new >= len(joined_ms)


def _without(snapshot: Snapshot, bake: Bake, from_ms: int, until_ms: int) -> Bake:
    """Return the bake time, moved so that the time from `from_ms` to `until_ms` does not count."""
    length_ms = bake_ms(snapshot) or bake.ends_at_ms - bake.began_at_ms  # members may all be gone

    def moved(began_ms: int) -> int:
        has_run = from_ms >= began_ms + length_ms
        return began_ms if has_run else began_ms + max(0, until_ms - max(from_ms, began_ms))

    by_ms = 0 if bake.is_over else moved(bake.began_at_ms) - bake.began_at_ms
    return replace(
        bake,
        began_at_ms=bake.began_at_ms + by_ms,
        ends_at_ms=bake.ends_at_ms + by_ms,
        later=tuple((version, moved(at_ms)) for version, at_ms in bake.later),
    )


def _pause_ms_max(snapshot: Snapshot) -> int:
    return max(bake_ms(snapshot) // _NOTES, _PAUSE_MS_MIN)


def _joined_ms(snapshot: Snapshot) -> list[int]:
    """Return the distinct times at which the members that run the release have joined."""
    return list(groups.grouped(snapshot, _joined_at_ms))


def _has_running_member(snapshot: Snapshot) -> bool:
    return bool(groups.names_where(snapshot, _runs, snapshot.now_ms))


def _runs(now_ms: int, member: Member) -> bool:
    return not (member.observes or member.has_lease_ended(now_ms))


def _joined_at_ms(member: Member) -> int | None:
    return None if member.observes else member.joined_at_ms

"""The bake time: the acting version rises only after all members have had the release for a while.

Theory of operation: until the acting version rises, a platform can bring the previous release back
without asking anybody. Members ask for that time with `bake_s`, a rollout with `--bake`, and the
longest time applies (R50). The state of the bake time is in the cluster record, so it survives a
change of master, and the replacement of all members. The bake time

    begins       for each version, when every member has it and all programs are healthy
    is void      when an older release joins, or the store may have lost a member
    stands still while no member runs, or jobs have no worker; `bake_clock` has that rule
    starts over  when the release is disturbed; `undisturbed` has that rule
    is over      after its time, once the release has done some `work`; or by an operator's command

Members that join or leave with the same or a newer release do not affect the bake time. Otherwise a
service that is scaled or deployed every few minutes would never finish an upgrade.

A rollout stays open during the bake time, so that it can still roll back. Its `--bake` time is
stored in the rollout; see `rollout.timing`.

A silent node with an older release keeps the bake time from beginning until it is excluded. So the
acting version rises no sooner than one bake time after that exclusion.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter

from msgspec.structs import replace

from peerupgrade.core.data.workers import unattended_queues, unattended_text
from peerupgrade.core.model import groups
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import (
    Member,
)
from peerupgrade.core.model.notes import older_joined_text
from peerupgrade.core.model.record import Bake, ClusterRecord, FormedRecord, LevelBake
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.bake_clock import (
    expected_bake,
    is_held_by_downgrade,
    is_stopped,
    watch_deadlines_ms,
)
from peerupgrade.core.raising.undisturbed import (
    bake_ms,
    due_beginning,
    failing_requests,
    unhealthy_programs,
    unready_members,
)
from peerupgrade.core.raising.work import awaited_work, unready_names
from peerupgrade.core.reasons.cluster_reasons import (
    bake_after_hold,
    bake_time,
    no_worker,
    requests_fail,
    work_awaited,
)
from peerupgrade.core.reasons.codes import Blocker

# If the platform has rolled back during an outage of the store, the older release needs a moment to
# join once the store is back.
GRACE_MS = 10_000
# The cluster record tracks the bake time of at most this many later versions.
_WAITING_MAX = 32
_highest_level = attrgetter("highest_level")


def due_bake(snapshot: FormedSnapshot, now_ms: int, since_ms: int) -> tuple[Bake | None, str]:
    """Return the bake time that the cluster record should have now, and why it starts over.

    The reason is "" unless a running time is lost. `now_ms` is the time on the store's clock, and
    `since_ms` is when this master first read the store.
    """
    record, target = snapshot.record, baked_version(snapshot)
    bake, duration_ms = record.bake, bake_ms(snapshot)
    if bake is not None and bake.version <= record.acting:
        return None, ""  # the version has risen without this bake time, as after a restore
    if target is None and record.is_raising and bake is not None and duration_ms:
        # An older release has joined during the raise. A bake time that is not over makes the
        # master withdraw the raise, even if that release leaves again before the floor has fallen.
        return (Bake(bake.version, now_ms, now_ms + duration_ms) if bake.is_over else bake), ""
    if target is None:
        return None, _older_release_setback(snapshot) if bake is not None else ""
    if record.is_raising and (bake is None or unhealthy_programs(snapshot)):
        return bake, ""  # an unhealthy program blocks the raise by itself (R33)
    # Normally an older version keeps baking when a newer one arrives, and the cluster rises in
    # steps. Where that would skip something, the bake time starts over for the newest version.
    # mutant: R50 commands
    if bake is None or (bake.version != target and not _can_rise_in_steps(snapshot)):
        bake, due = None, due_beginning(snapshot, target, None, now_ms)
    else:
        due = due_beginning(
            snapshot, bake.version, bake.began_at_ms, now_ms, was_ended=bake.was_ended
        )
    if bake is None or due.since_ms != bake.began_at_ms:
        if due.since_ms is None and not record.is_raising:
            return None, due.setback
        if due.since_ms is None and record.bake is not None and not record.bake.is_over:
            return record.bake, ""
        # If a raise has begun, this fresh bake time makes the master withdraw it.
        return Bake(target, now_ms, now_ms + duration_ms), due.setback
    is_ready = not unready_members(snapshot)
    # A version that was rolled back on some member must not keep the time that it has collected.
    bake = _limited_to(bake, target)  # mutant: R50 rollback
    if is_ready and bake.starts[-1][0] < target and len(bake.later) < _WAITING_MAX:
        # The newer version gets a start time of its own, because it has not run for as long.
        bake = replace(bake, later=(*bake.later, (target, now_ms)))  # mutant: R50 each
    running = _running_bake(bake, duration_ms)
    if running and not is_stopped(record) and now_ms >= _passes_at_ms(snapshot, running, since_ms):
        # Time alone proves nothing about a release that gets no requests, or is not ready (R69).
        is_proven = not awaited_work(snapshot, running.version)  # mutant: R69 silence
        if is_proven:
            return replace(running, is_over=True), ""
    return (bake if bake.is_over else running), ""


def _limited_to(bake: Bake, target: Version) -> Bake:
    """Return the bake time without the versions above `target`, which some member now lacks."""
    starts: dict[Version, int] = {}
    for version, began_at_ms in bake.starts:
        starts.setdefault(min(version, target), began_at_ms)
    (version, _), *later = starts.items()
    return replace(bake, version=version, later=tuple(later))


def _running_bake(bake: Bake, duration_ms: int) -> Bake | None:
    """Return the bake time of the oldest version for which it is not over yet; or None."""
    starts = bake.later if bake.is_over else bake.starts
    if not starts:
        return None
    version, began_at_ms = starts[0]
    return Bake(version, began_at_ms, began_at_ms + duration_ms, later=starts[1:])


def _can_rise_in_steps(snapshot: FormedSnapshot) -> bool:
    """True if the acting version may rise to a version that is older than all installed ones.

    The hook commands of an agent belong to its installed version, so such a raise would skip them.
    """
    return not groups.names_where(snapshot, _has_commands)


def _has_commands(member: Member) -> bool:
    return any(phase.command in member.steps for phase in HookPhase)


def _older_release_setback(snapshot: FormedSnapshot) -> str:
    """Say which members lack the version that was being baked; "" if there are none."""
    for version, names in groups.by_installed(snapshot):
        if version <= snapshot.record.acting:
            return older_joined_text(groups.join_members(snapshot, names), version.text)
    return ""


def bake_after_raise(snapshot: Snapshot, record: FormedRecord) -> Bake | None:
    """Return the bake time that goes on once the acting version has risen to the floor."""
    bake = record.bake
    if bake is None or bake.version > record.floor:
        return bake
    later = tuple(start for start in bake.later if start[0] > record.floor)
    return _running_bake(replace(bake, is_over=True, later=later), bake_ms(snapshot))


def proven_version(record: ClusterRecord, lowest: Version) -> Version:
    """Return the version that a raise may reach, given `lowest`, the oldest installed one."""
    bake = record.bake
    if bake is None or not bake.is_over:
        return lowest
    # A finished bake time vouches only for its own version, and not for one installed since.
    return min(lowest, bake.version)  # mutant: R50 version


def is_baked(snapshot: Snapshot) -> bool:
    """True unless the next version is still waiting for the bake time that members ask for."""
    record, target = snapshot.record, baked_version(snapshot)
    if record is None or target is None or record.floor == target:
        return True
    return record.bake is not None and record.bake.is_over and record.bake.version >= target


def due_level_bake(snapshot: FormedSnapshot, now_ms: int) -> LevelBake | None:
    """Return the bake time that the next protocol level should have now; None if it has none."""
    record, level = snapshot.record, baked_level(snapshot)
    if level is None:
        return None
    bake = record.level_bake if record.level_bake and record.level_bake.level == level else None
    began_ms, is_over = (bake.began_at_ms, bake.is_over) if bake else (None, False)
    began_ms = due_beginning(snapshot, record.acting, began_ms, now_ms, was_ended=is_over).since_ms
    if began_ms is None:
        return None
    return LevelBake(level, began_ms, is_over or now_ms >= began_ms + bake_ms(snapshot))


def baked_level(snapshot: FormedSnapshot) -> int | None:
    """Return the protocol level that needs a bake time now; or None."""
    level = min(groups.grouped(snapshot, _highest_level)) if bake_ms(snapshot) else 0
    return level if level > snapshot.record.level else None


def bake_deadlines_ms(snapshot: Snapshot, record: ClusterRecord, since_ms: int) -> Iterator[int]:
    """Yield the times at which the master may declare a bake time over, or notes that it runs."""
    yield from watch_deadlines_ms(snapshot, since_ms)
    running = _running_bake(record.bake, bake_ms(snapshot)) if record.bake is not None else None
    if running is not None:
        yield _passes_at_ms(snapshot, running, since_ms)
    if record.level_bake is not None:
        yield record.level_bake.began_at_ms + bake_ms(snapshot)


def _passes_at_ms(snapshot: Snapshot, bake: Bake, since_ms: int) -> int:
    """Return the earliest time at which the master may declare a bake time over.

    A new master waits a few seconds even if the time is up, because a node with an older release
    may be about to join. Its successors do not wait again, for each may be replaced just as soon.
    """
    # `bake_due_ms` is when the first master took office after the end of the bake time. Counting
    # from there keeps a series of short-lived masters from delaying the raise forever.
    if snapshot.bake_due_ms >= bake.ends_at_ms:  # mutant: R50 masters
        since_ms = min(since_ms, snapshot.bake_due_ms)
    return max(bake.ends_at_ms, since_ms + min(GRACE_MS, bake.ends_at_ms - bake.began_at_ms))


def bake_blockers(snapshot: Snapshot, now_ms: int) -> Iterator[Blocker]:
    """Yield a blocker if the next version's bake time has not passed yet."""
    record, target = snapshot.record, baked_version(snapshot)
    if record is None or target is None or record.is_raising:
        return
    bake = expected_bake(snapshot)
    if bake is not None and not bake.is_over and is_held_by_downgrade(record):
        yield bake_after_hold(bake)
    elif bake is not None and not bake.is_over and (queues := unattended_queues(snapshot)):
        yield no_worker(record, bake.version, unattended_text(queues))
    elif bake is None and (failing := failing_requests(snapshot)):
        yield requests_fail(record, target, failing)
    elif bake is not None and not bake.is_over and (work := awaited_work(snapshot, bake.version)):
        yield work_awaited(bake, work, now_ms, is_unready=bool(unready_names(snapshot)))
    elif bake is None or not bake.is_over:
        yield bake_time(record, target if bake is None else bake.version, bake, now_ms)


def baked_version(snapshot: Snapshot) -> Version | None:
    """Return the newest version that needs a bake time now.

    The result is None unless every member has a release above the acting version, and some member
    asks for a bake time.
    """
    record, installed = snapshot.record, groups.by_installed(snapshot)
    if record is None or record.acting is None or not installed:
        return None
    lowest = installed[0][0]
    return lowest if lowest > record.acting and bake_ms(snapshot) else None

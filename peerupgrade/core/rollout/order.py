"""Which members are upgraded next."""

from __future__ import annotations

from collections.abc import Collection

from peerupgrade.core.model.member import Member, is_healthy
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.snapshot import Snapshot, is_below_acting, is_down, once_for_each
from peerupgrade.core.rollout.budget import down_and_budget, has_too_many_failures
from peerupgrade.core.rollout.members import (
    failed_after_upgrade,
    is_last,
    is_rolling_back,
    is_unhealthy,
    pending_members,
    target_version,
)
from peerupgrade.core.rollout.preparation import is_available, unprepared_members
from peerupgrade.core.rollout.timing import may_begin_at_ms, recovers_until_ms, soaks_until_ms

_TOGETHER_MAX = 50  # nodes that are taken down by one commit, which every node receives


def next_members(
    snapshot: Snapshot, now_ms: int, unreachable: Collection[str] = ()
) -> list[Member]:
    """Return the members to take down now, in order; none if the budget is used up.

    Args:
        snapshot: of the store.
        now_ms: the store's clock.
        unreachable: members that gossip cannot reach. They count as down, whatever the store knows.
    """
    candidates = _candidates(snapshot, now_ms, frozenset(unreachable))
    record = snapshot.record
    if not candidates or record is None or record.rollout is None:
        return []
    first, one_zone = candidates[0], record.rollout.strategy.one_zone
    known, budget = down_and_budget(snapshot, first, unreachable)
    if len(known) >= budget:  # mutant: R29v
        return []
    found, down = [first], {*known, first.id}
    for member in () if _is_alone(record, first) else candidates[1:]:
        if one_zone and member.zone != first.zone:
            continue
        counts_down = down - {member.id} if is_below_acting(record, member) else down
        if (
            len(found) == _TOGETHER_MAX
            or len(counts_down) >= budget
            or _is_alone(record, member)
            or _budget_kind(record, member) != _budget_kind(record, first)
        ):
            break
        found.append(member)
        down.add(member.id)
    return found


def _budget_kind(record: ClusterRecord, member: Member) -> tuple[bool, bool, bool]:
    """Return what `down_and_budget` distinguishes."""
    assert record.rollout is not None
    rolls_back = is_rolling_back(record.rollout, member)
    return rolls_back, is_unhealthy(member), is_below_acting(record, member)


def _is_alone(record: ClusterRecord, member: Member) -> bool:
    """True for members that wait until all other node upgrades have ended."""
    return member.id == record.master or is_last(member)


def next_candidate(
    snapshot: Snapshot, now_ms: int, unreachable: Collection[str] = ()
) -> Member | None:
    """Return the next member, regardless of the budget; arguments as for `next_members`."""
    return next(iter(_candidates(snapshot, now_ms, frozenset(unreachable))), None)


@once_for_each
def _candidates(snapshot: Snapshot, now_ms: int, unreachable: frozenset[str]) -> list[Member]:
    """Return the members that can be taken down, regardless of the budget, in order.

    The master and members labelled last wait until all other node upgrades have ended.

    A member whose program does not recover comes first: it is down anyway, and the new version may
    be what repairs it. While its health is only unclear, it is not upgraded. This does not apply to
    rollbacks, nor to members below the acting version, which need the upgrade to operate at all.
    """
    record = snapshot.record
    if record is None or record.rollout is None or record.rollout.aborted:
        return []
    assert record.floor is not None
    rollout, floor, pending = record.rollout, record.floor, pending_members(snapshot)
    upgrades_allowed = _may_upgrade_now(snapshot, now_ms) and not any(  # mutant: S25
        is_available(record, member, unreachable) for member in unprepared_members(rollout, pending)
    )
    up = [  # mutant: R37 turn
        member
        for member in pending
        if is_available(record, member, unreachable)
        and target_version(rollout, member) >= floor  # R37: else a probation is being withdrawn
        and _fits_zone(snapshot, rollout, member)
        and (
            _may_roll_back(rollout, member)
            or (upgrades_allowed and _can_be_upgraded(record, member, now_ms))
        )
    ]
    up.sort(key=lambda member: not (is_rolling_back(rollout, member) or _is_first(member)))
    return [] if up and rollout.turns and _is_alone(record, up[0]) else up  # mutant: turn last


def _is_first(member: Member) -> bool:
    """True if the member is down anyway, unless its label says that it must wait."""
    return is_unhealthy(member) and not is_last(member)


def _can_be_upgraded(record: ClusterRecord, member: Member, now_ms: int) -> bool:
    """True if the program is healthy or does not recover, or the member is on standby."""
    does_not_recover = is_unhealthy(member) and now_ms >= recovers_until_ms(member)
    # mutant: health before
    return is_healthy(member.health) or does_not_recover or is_below_acting(record, member)


def _may_upgrade_now(snapshot: Snapshot, now_ms: int) -> bool:
    """True unless a pause, time or unhealthy node delays upgrades; rollbacks do not wait.

    A rollout that only prepares upgrades nobody.
    """
    record = snapshot.record
    assert record is not None
    assert record.rollout is not None
    rollout = record.rollout
    if rollout.prepare_only or rollout.pause is not None or has_too_many_failures(rollout):
        return False
    if rollout.downgrade and record.downgraded_from is not None:  # mutant: R41
        return False  # R41: an older release could not return to service yet
    # mutant: turn soak, turn unhealthy
    waits = now_ms < soaks_until_ms(snapshot) or bool(failed_after_upgrade(snapshot))
    return not waits and now_ms >= may_begin_at_ms(record, rollout, now_ms)


def _may_roll_back(rollout: Rollout, member: Member) -> bool:
    """True unless paused; a pause does not delay the rollback of an unhealthy member."""
    return member.id in rollout.rolling_back_set or (rollout.rollback and rollout.pause is None)


def _fits_zone(snapshot: Snapshot, rollout: Rollout, member: Member) -> bool:
    if not rollout.strategy.one_zone:  # mutant: turn zone
        return True
    down = (snapshot.members.get(turn.node) for turn in rollout.turns)
    return all(other is None or other.zone == member.zone for other in down)


def should_hand_over(snapshot: Snapshot, now_ms: int, unreachable: Collection[str] = ()) -> bool:
    """True if the master itself is next and another member can take over mastership."""
    record, members = snapshot.record, next_members(snapshot, now_ms, unreachable)
    if record is None or not members or not snapshot.verified:  # mutant: turn handover
        return False
    return members[0].id == record.master and any(
        other.id not in unreachable and not is_down(record, other)
        for other in snapshot.members.values()
        if other.id != record.master
    )

"""Chooses which members a rollout upgrades next.

Theory of operation: the choice has three parts. `_most_urgent_first` sorts the pending members,
with repairs at the front. `_candidates` drops those that one of the `turn_waits` holds back, for
example because their health is unclear. `next_members` then takes as many from the front as the
budget allows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, takewhile

from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness, Verdict
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord, RolloutRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.service import (
    fails_requests,
    is_broken,
    is_in_doubt,
    is_unconfirmed,
)
from peerupgrade.core.model.snapshot import (
    RolloutSnapshot,
    Snapshot,
    has_rollout,
    needs_release,
    once_for_each,
)
from peerupgrade.core.raising.outdated_peers import outdated_peers
from peerupgrade.core.rollout.budget import (
    blocking_turns,
    down_and_budget,
    members_down_in_store,
    slot_budget,
)
from peerupgrade.core.rollout.bystanders import next_repairs
from peerupgrade.core.rollout.holdups import member_waits, work_waits
from peerupgrade.core.rollout.members import (
    awaiting_repair,
    goes_back,
    is_last,
    is_rolling_back,
    needs_second_turn,
    pending_members,
    pending_names,
    running_turns,
    target_version,
)
from peerupgrade.core.rollout.preparation import is_available, may_lack_release
from peerupgrade.core.rollout.timing import (
    settles_at_ms,
)
from peerupgrade.core.rollout.waits import Wait, present_gap, timed_waits


def next_members(
    snapshot: Snapshot, now_ms: int, liveness: Liveness = ALL_ALIVE
) -> Sequence[Member]:
    """Return the members that the rollout should take down now, in order.

    The result is empty if as many members are down as the rollout allows. Unreachable members
    count as down even if the store lists them as serving.
    """
    return _next_members(snapshot, now_ms, liveness)


@once_for_each
def _next_members(snapshot: Snapshot, now_ms: int, liveness: Liveness) -> list[Member]:
    candidates = _candidates(snapshot, now_ms, liveness)
    first = next(candidates, None)
    if first is None or not has_rollout(snapshot):
        return []
    record = snapshot.record
    known, budget = down_and_budget(snapshot, first, liveness)
    # The store checks the budget, too, but it does not know which members are unreachable.
    if len(known) >= budget:  # mutant: R29v
        return []
    batch, down = [first], {*known, first.id}
    for member in () if _goes_alone(record, first) else companions(record, first, candidates):
        if len(down) >= budget or _budget_kind(record, member) != _budget_kind(record, first):
            break
        batch.append(member)
        down.add(member.id)
    return batch


def interchangeable_members(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> list[Member]:
    """Return the member that would get a slot now, and the others that could take its place.

    These are the candidates to which the budget and the label `upgrade=last` apply in the same way.
    The result is empty if no member would get a slot.
    """
    record = snapshot.record
    for first in next_members(snapshot, now_ms, liveness)[:1]:
        down = members_down_in_store(snapshot) | {first.id}
        if len(down) <= slot_budget(snapshot, first, liveness):
            kind = _budget_kind(record, first), is_last(first)
            others = _candidates(snapshot, now_ms, liveness)
            return [one for one in others if (_budget_kind(record, one), is_last(one)) == kind]
    return []


def companions(record: RolloutRecord, first: Member, waiting: Iterable[Member]) -> Iterator[Member]:
    """Yield the members of `waiting` that a rollout may take down in one batch with `first`.

    If the rollout goes zone by zone, they are those of the same zone. The sequence ends before a
    member that must be upgraded alone. The caller applies the budget.
    """
    rollout = record.rollout
    zone = batch_zone(rollout, first)
    in_zone = (member for member in waiting if batch_zone(rollout, member) == zone)
    return takewhile(lambda member: not _goes_alone(record, member), in_zone)


def batch_zone(rollout: Rollout, member: Member) -> str:
    """Return what members must share to be down together: their zone with `one_zone`, or ""."""
    # A budget may only be safe within one zone, as when each zone holds one copy of the data.
    return member.zone if rollout.strategy.one_zone else ""  # mutant: turn zone


def _budget_kind(record: RolloutRecord, member: Member) -> tuple[bool, bool, bool, bool]:
    """Return the facts about a member that decide how the limit on down members applies.

    They are whether the member is being rolled back, whether its program is broken or fails its
    requests, and whether its release is older than the acting version. Members are taken down in
    one batch only if these facts are the same for them.
    """
    rolls_back = is_rolling_back(record.rollout, member)
    fails = goes_back(record.rollout, member) and fails_requests(member)
    return rolls_back, is_broken(member), fails, needs_release(record, member)


def _goes_alone(record: ClusterRecord, member: Member) -> bool:
    """True if a member must be upgraded alone: it is master, or has the label `upgrade=last`."""
    return member.id == record.master or is_last(member)


def next_candidate(
    snapshot: Snapshot, now_ms: int, liveness: Liveness = ALL_ALIVE
) -> Member | None:
    """Return the next member that is known to be alive, ignoring the budget; or None."""
    return next(_candidates(snapshot, now_ms, liveness), None)


def turn_waits(snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness) -> list[Wait]:
    """Return all that keeps turns from beginning now, in the order in which `why` tells it."""
    waits = list(work_waits(snapshot, now_ms, liveness))
    if snapshot.record.rollout.phase is RolloutPhase.ABORTED:
        return waits
    of_members = list(member_waits(snapshot, now_ms, liveness))
    if pending_names(snapshot):
        order = _most_urgent_first(snapshot, liveness, upgrades_allowed=True)
        following = next(_not_held_back(snapshot, order, of_members, now_ms, liveness), None)
        planned = timed_waits(present_gap(snapshot, now_ms, following))
        waits += [wait for wait in planned if now_ms < wait.until_ms]
    return waits + of_members


def _candidates(snapshot: Snapshot, now_ms: int, liveness: Liveness) -> Iterator[Member]:
    """Yield the members that a rollout could take down next, ignoring how many are down already.

    They come in the order of their upgrades. A member whose program stays unhealthy comes first,
    because the new version may repair it. The master and members with the label `upgrade=last` wait
    until all other node upgrades have ended.
    """
    if not has_rollout(snapshot) or snapshot.record.rollout.phase is RolloutPhase.ABORTED:
        return
    record, waits = snapshot.record, turn_waits(snapshot, now_ms, liveness)
    is_allowed = _takes_nodes_down(record) and all(wait.nodes is not None for wait in waits)
    order = _most_urgent_first(snapshot, liveness, upgrades_allowed=is_allowed)
    up = _not_held_back(snapshot, order, waits, now_ms, liveness)
    first = next(up, None)
    if first is None:
        return
    # `_next_members` only keeps these members out of a batch. They must also wait for the turns
    # that are running already.
    # mutant: turn last
    if _goes_alone(record, first) and blocking_turns(snapshot, first, liveness):
        return
    if not _would_overtake(snapshot, first, liveness):
        yield first
        yield from up


def _not_held_back(
    snapshot: RolloutSnapshot,
    members: Iterable[Member],
    waits: Iterable[Wait],
    now_ms: int,
    liveness: Liveness,
) -> Iterator[Member]:
    """Yield the members that no wait names, and that can get their release now.

    The further conditions here have no blocker of their own. `why` shows their causes: another
    turn, a preparation, or a blocker of the acting version. Any other condition needs a `Wait`.
    """
    record = snapshot.record
    rollout, held = record.rollout, frozenset[str]().union(*(one.nodes or () for one in waits))
    # While data is converted back, only the newer release can do that work (R89). So no turn may
    # install an older release yet, but a turn may install a fix of the newer one.
    floor = max(record.floor, record.converting_back_from or record.floor)  # mutant: R89 turn
    # Beside an outdated peerupgrade, nodes only go back (R36). A dead member cannot interfere.
    peers = (liveness.of(member.id) for member in outdated_peers(snapshot))
    # mutant: R36 turn
    only_back = any(verdict not in (Verdict.DOWN, Verdict.STOPPED) for verdict in peers)
    return (  # mutant: R37 turn
        member
        for member in members
        if member.id not in held
        and (not only_back or goes_back(rollout, member))
        and _is_in_open_zone(snapshot, member, liveness)
        and _has_target_release(record, member)
        and not _may_yet_recover(snapshot, member, now_ms, liveness)
        # A release below the floor would not be admitted. After a withdrawn probation, the floor
        # stays up until every node has turned the new behaviour off (R37).
        and target_version(record, rollout, member) >= floor
    )


def _has_target_release(record: RolloutRecord, member: Member) -> bool:
    """True unless the member is to be rolled back to a release that it may not be able to get."""
    # Taking such a member down could leave it without any release that works.
    return not may_lack_release(record, member)  # mutant: R76


def _may_yet_recover(
    snapshot: RolloutSnapshot, member: Member, now_ms: int, liveness: Liveness
) -> bool:
    """True if it is too early for a second turn, whose prepare step could delete the release.

    The member may have failed only because other nodes still had the bad release.
    """
    rollout = snapshot.record.rollout
    if not needs_second_turn(rollout, member):
        return False
    # So it is given time until the other turns have ended, and programs have had a chance to
    # recover.
    # mutant: R76 recover
    return bool(running_turns(snapshot, liveness)) or now_ms < settles_at_ms(rollout)


def _is_in_open_zone(snapshot: RolloutSnapshot, member: Member, liveness: Liveness) -> bool:
    """True unless the rollout goes zone by zone, and a member of another zone has its turn."""
    if not snapshot.record.rollout.strategy.one_zone:
        return True
    in_turn = map(snapshot.members.get, blocking_turns(snapshot, member, liveness))
    return all(other is None or other.zone == member.zone for other in in_turn)


def _would_overtake(snapshot: RolloutSnapshot, member: Member, liveness: Liveness) -> bool:
    """True if a member is labelled `upgrade=last`, and an available one still waits before it."""
    record = snapshot.record
    if not is_last(member) or is_rolling_back(record.rollout, member):
        return False
    earlier = takewhile(lambda other: not is_last(other), pending_members(snapshot))
    return any(is_available(record, other, liveness) for other in earlier)


def _most_urgent_first(
    snapshot: RolloutSnapshot, liveness: Liveness, *, upgrades_allowed: bool
) -> Iterator[Member]:
    """Yield the waiting members that may be upgraded or rolled back now, the most urgent first.

    Broken members come first in both directions (R64). If `upgrades_allowed` is false, as during a
    pause, only the members that are rolled back by themselves are yielded.
    """
    rollout = snapshot.record.rollout
    if rollout.phase is RolloutPhase.ROLLING_BACK and rollout.pause is None:
        # In the normal order, the rollback could stop the only working copy, and leave the broken
        # one for last.
        # mutant: R64 back
        ranks = [groups.names_where(snapshot, test) for test in (is_broken, is_in_doubt)]
        # A node that has just failed with the good release counts as broken, too. It must not get
        # turn after turn while other nodes still wait for their first.
        ranks.insert(0, next_repairs(snapshot, liveness))  # mutant: R64 loop
        # A member that is too old to operate uses up the budget until it has had its turn.
        ranks.append(
            groups.names_where(snapshot, needs_release, groups.record_without_turns(snapshot))
        )
        return _by_rank(snapshot, awaiting_repair(snapshot), *ranks, pending_names(snapshot))
    if not upgrades_allowed:
        return _by_rank(snapshot, rollout.rolling_back_set)
    broken = groups.names_where(snapshot, goes_first)
    repairs = awaiting_repair(snapshot) - groups.names_where(snapshot, is_last)
    return _by_rank(snapshot, repairs, rollout.rolling_back_set | broken, pending_names(snapshot))


def _by_rank(snapshot: Snapshot, *ranks: frozenset[str]) -> Iterator[Member]:
    """Yield the pending members of the first set, then those of the second, and so on.

    Each member is yielded once. Within a set, the rollout's normal order applies.
    """
    left = pending_names(snapshot)
    for rank in filter(None, ranks):
        names = rank & left
        members = (member for member in pending_members(snapshot) if member.id in names)
        yield from islice(members, len(names))
        left -= names


def goes_first(member: Member) -> bool:
    """True if a member goes first because its program fails anyway, unless it is labelled last."""
    return (is_broken(member) or fails_requests(member)) and not is_last(member)


def _takes_nodes_down(record: RolloutRecord) -> bool:
    """True if a rollout of this kind and in this phase may take further nodes down.

    The result is false if the rollout only gets a release ready, was aborted, or is being rolled
    back. It is also false for a downgrade until all members have confirmed the lower acting
    version.
    """
    match record.rollout.phase:
        case RolloutPhase.PREPARING | RolloutPhase.ROLLING_BACK | RolloutPhase.ABORTED:
            return False
        case RolloutPhase.RUNNING | RolloutPhase.PROBATION:
            pass
    match record.rollout.kind:
        case RolloutKind.PREPARATION:
            return False
        case RolloutKind.DOWNGRADE:
            # An older release cannot return to service before all have confirmed its version (R41).
            return record.downgraded_from is None  # mutant: R41
        case RolloutKind.UPGRADE | RolloutKind.RESTART | RolloutKind.TASK:
            return True


def should_hand_over(snapshot: Snapshot, now_ms: int, liveness: Liveness = ALL_ALIVE) -> bool:
    """True if the master is next to be upgraded, and another member can take over its role.

    Without the handover, the master would take down the very node that has to watch the turn.
    """
    record, members = snapshot.record, next_members(snapshot, now_ms, liveness)
    # No turn is given while the store is unverified, so there is no need to hand over then.
    if record is None or not members or not snapshot.verified:  # mutant: turn handover
        return False
    return members[0].id == record.master and any(
        liveness.is_alive(other.id) and not is_unconfirmed(record, other)
        for other in snapshot.members.values()
        if other.id != record.master
    )

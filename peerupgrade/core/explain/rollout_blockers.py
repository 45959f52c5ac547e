"""Reasons why a rollout has not finished.

Theory of operation: the reasons are derived with the same functions as the rollout's decisions, so
the two always agree.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import filterfalse

from peerupgrade.core.liveness.conditions import condition_of
from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member, MembershipState, is_healthy
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.notes import is_warm_up_note
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.service import (
    has_failed_verify,
    has_operated,
    is_drained,
    is_unconfirmed,
    serves_nobody,
)
from peerupgrade.core.model.snapshot import (
    FormedSnapshot,
    RolloutSnapshot,
    Snapshot,
    has_rollout,
    is_below_acting,
)
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import Act
from peerupgrade.core.raising.bake_clock import expected_bake
from peerupgrade.core.raising.probation import probation_ends_at_ms
from peerupgrade.core.raising.undisturbed import blamed_members, failing_requests
from peerupgrade.core.raising.work import unready_names
from peerupgrade.core.reasons import cluster_reasons as cluster
from peerupgrade.core.reasons import rollout_reasons as reasons
from peerupgrade.core.reasons.cluster_reasons import requests_fail, work_awaited
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.member_reasons import expected_back
from peerupgrade.core.rollout.budget import (
    down_and_budget,
    has_too_many_failures,
    rollout_budget,
    slot_budget,
    unconfirmed_members,
)
from peerupgrade.core.rollout.bystanders import failed_bystanders, outage_at_ms, turn_steps
from peerupgrade.core.rollout.ending import nodes_to_return
from peerupgrade.core.rollout.members import (
    failed_after_upgrade,
    goes_back,
    is_last,
    members_not_back,
    names_in_doubt,
    names_in_maintenance,
    names_in_turn,
    nodes_left,
    parse_id,
    pending_names,
    upgraded_names,
)
from peerupgrade.core.rollout.order import next_candidate, should_hand_over
from peerupgrade.core.rollout.preparation import (
    failed_preparations,
    has_had,
    unprepared_names,
    waits_for_release,
)
from peerupgrade.core.rollout.stages import stage_ends_at_ms
from peerupgrade.core.rollout.timing import (
    may_begin_at_ms,
    running_bake,
    soaks_until_ms,
    work_awaited_by_rollout,
)
from peerupgrade.core.rollout.turns import (
    drain_waits,
    is_lost_in_restart,
    is_stopped,
    turn_progress,
)

_BEGINS_WITHIN_MS = 10_000  # after that time, a member that has not begun may need help
_SLOT_IDLE_MS = 60_000  # after that time, the slot of a node that is up may be forgotten
_HANDOVER_MS = 60_000  # many elections, with the default lease
_SILENT_MS = 900_000  # longer than the default time limit of a step


def rollout_blockers(
    snapshot: RolloutSnapshot,
    record: ClusterRecord,
    rollout: Rollout,
    now_ms: int,
    liveness: Liveness,
) -> Iterator[Blocker]:
    """Yield every reason why the rollout has not finished."""
    pending = pending_names(snapshot)
    left = nodes_left(snapshot)
    turns = list(_turns(snapshot, now_ms, liveness))
    yield reasons.under_way(rollout, left, has_stopped=any(turn.is_outage for turn in turns))
    yield from turns
    yield from _preparing(snapshot, rollout, now_ms)
    if not left:
        yield from (expected_back(node, now_ms) for node in nodes_to_return(snapshot, now_ms))
    yield from _paused(snapshot, rollout, liveness)
    if rollout.phase is not RolloutPhase.ABORTED:
        if pending:
            yield from _waiting(snapshot, record, rollout, now_ms)
        yield from _down(snapshot, rollout, liveness)
        # A member that is drained has a reason of its own.
        yield from map(reasons.not_back, filterfalse(is_drained, members_not_back(snapshot)))
        if rollout.phase.is_careful:
            ill = _unhealthy(snapshot, rollout, liveness)
            yield from (_with_outage(snapshot, one, now_ms, liveness) for one in ill)
        yield from _unreachable_after(snapshot, rollout, liveness)
        bake = None if left else running_bake(snapshot)
        if bake is not None and (failing := failing_requests(snapshot, rollout.skipped_set)):
            yield requests_fail(record, rollout.version, failing)
        elif bake is not None and bake != expected_bake(snapshot):  # else `bake_time` explains it
            if now_ms < bake.ends_at_ms:
                yield reasons.baking(rollout, bake.ends_at_ms, now_ms)
            elif work := work_awaited_by_rollout(snapshot):
                yield work_awaited(bake, work, now_ms, is_unready=bool(unready_names(snapshot)))
        until_ms = probation_ends_at_ms(record)
        if record.probation is not None and until_ms:
            yield reasons.on_probation(record.probation, until_ms, now_ms)
    has_room = len(rollout.turns) < rollout_budget(snapshot)  # else the turns are the reason
    following = next_candidate(snapshot, now_ms, liveness) if has_room else None
    spent = list(_no_slot(snapshot, rollout, following, now_ms, liveness)) if following else []
    yield from spent or _in_maintenance(snapshot, now_ms)
    if following is not None and should_hand_over(snapshot, now_ms, liveness):
        yield _handover(snapshot, rollout, following.id, now_ms)


def _turns(snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness) -> Iterator[Blocker]:
    rollout = snapshot.record.rollout
    for turn in rollout.turns:
        member = snapshot.members.get(turn.node)
        progress = turn_progress(member, turn)
        responds = member is not None and _responds(member, liveness)
        if member is None or progress is None:
            asked_now = now_ms < turn.at_ms + _BEGINS_WITHIN_MS
            yield reasons.turn_not_begun(turn, responds=responds and asked_now)
        elif is_lost_in_restart(member, turn, liveness) and member.id not in rollout.skipped_set:
            yield reasons.not_restarted(member, progress, rollout)
        else:
            stopped = is_stopped(progress, turn)
            step = reasons.turn_step(turn, member, progress, stopped=stopped, responds=responds)
            step = _with_waiver(step, rollout, member)
            if step.in_progress and _holds_up_rollback(snapshot, member, liveness):
                step = reasons.died_in_turn(step, member)
            # A member that is not alive has a reason of its own.
            is_explained = drain_waits(progress) or not liveness.is_alive(turn.node)
            yield step if is_explained else _with_silence(step, turn.node, now_ms)


def _holds_up_rollback(snapshot: RolloutSnapshot, member: Member, liveness: Liveness) -> bool:
    """True if a member is dead in its turn, while others keep the release that is being removed.

    Its machine may only be rebooting. An upgrade can wait for that, but a rollback is urgent.
    """
    rollout = snapshot.record.rollout
    is_dead = liveness.of(member.id) in (Verdict.DOWN, Verdict.STOPPED)
    has_room = len(rollout.turns) < rollout_budget(snapshot)
    is_stalled = is_dead and rollout.takes_all_back and not has_room
    return is_stalled and bool(pending_names(snapshot) - names_in_turn(snapshot))


def _in_maintenance(snapshot: RolloutSnapshot, now_ms: int) -> Iterator[Blocker]:
    """Yield a blocker for each member that the rollout passes over because of an operator's slot.

    It needs an operator only once the rollout has nothing else to do.
    """
    rollout = snapshot.record.rollout
    held = names_in_maintenance(snapshot) & pending_names(snapshot)
    if not held or rollout.phase is RolloutPhase.ABORTED or rollout.kind is RolloutKind.PREPARATION:
        return
    others = map(snapshot.members.__getitem__, pending_names(snapshot) - held)
    is_stalled = not rollout.turns and all(map(is_last, others))
    for name in sort_naturally(held):
        slot = snapshot.slots[name]
        is_up = not condition_of(snapshot.record, snapshot.members[name]).counts_as_down
        if is_stalled and is_up and now_ms >= slot.at_ms + _SLOT_IDLE_MS:
            yield reasons.slot_not_returned(slot, is_member=True)
        else:
            yield reasons.in_maintenance(slot)


def _handover(snapshot: Snapshot, rollout: Rollout, master: str, now_ms: int) -> Blocker:
    """Return the blocker for a master that must hand over its role before it is upgraded.

    The blocker may look older than it is. Its age can include a pause or another wait of the
    rollout, because the store does not record when those ended.
    """
    since_ms = max(rollout.started_at_ms, rollout.turn_ended_at_ms, soaks_until_ms(snapshot))
    return reasons.handover(master, since_ms, is_overdue=now_ms >= since_ms + _HANDOVER_MS)


def _responds(member: Member, liveness: Liveness) -> bool:
    """True if the member is alive, and the store or gossip would notice if it were not."""
    return bool(member.check_in_ms or member.gossip) and liveness.is_alive(member.id)


def _with_silence(step: Blocker, name: str, now_ms: int) -> Blocker:
    """Mark the blocker of a step as overdue if its node has long been silent, and may be dead."""
    is_silent = 0 < step.since_ms <= now_ms - _SILENT_MS and step.in_progress
    return reasons.silent(step, name) if is_silent else step


def _with_waiver(step: Blocker, rollout: Rollout, member: Member) -> Blocker:
    """Offer to go back without the prepare step if that has failed for a release from before."""
    last = member.preparation
    is_possible = last and has_had(member, last.version) and waits_for_release(rollout, member)
    return reasons.or_unprepared(step) if is_possible else step


def _preparing(snapshot: RolloutSnapshot, rollout: Rollout, now_ms: int) -> Iterator[Blocker]:
    failed = failed_preparations(snapshot, rollout)
    for turn in failed:
        member = snapshot.members[turn.node]
        progress = turn_progress(member, turn)
        assert progress is not None
        step = reasons.turn_step(turn, member, progress, stopped=True, responds=True)
        yield _with_waiver(step, rollout, member)
    oldest_first = sorted(rollout.preparing, key=lambda turn: turn.at_ms)
    names = [turn.node for turn in oldest_first if turn not in failed]
    if names:
        blocker = reasons.preparing(rollout, names, len(unprepared_names(snapshot)))
        yield _with_silence(blocker, names[0], now_ms)


def drained_blockers(snapshot: Snapshot) -> list[Blocker]:
    """Return a blocker for each member that is still drained after its upgrade.

    A member that has returned without passing its verify step gets one, too. Both can outlast the
    rollout. A member below the acting version gets none, because no repair of its program would let
    it serve, and another blocker says which release it needs.
    """
    acting = snapshot.record.acting if snapshot.record is not None else None
    drained = groups.names_where(snapshot, is_drained) - names_in_turn(snapshot)
    not_back = {member.id for member in members_not_back(snapshot)}
    unverified = groups.names_where(snapshot, has_failed_verify) - names_in_turn(snapshot)
    return [
        reasons.drained(member, in_rollback=member.id in not_back)
        for member in groups.by_name(snapshot, drained)
        if member.id in not_back or acting is None or member.installed >= acting
    ] + [
        reasons.verify_failed(member, in_rollout=has_rollout(snapshot))
        for member in groups.by_name(snapshot, unverified)
    ]


def _paused(snapshot: RolloutSnapshot, rollout: Rollout, liveness: Liveness) -> Iterator[Blocker]:
    pause = rollout.pause
    if pause is None or rollout.turn_of(pause.by) or rollout.preparation_of(pause.by):
        return
    if pause.by in {member.id for member in _failing_after_upgrade(snapshot, rollout, liveness)}:
        return
    if rollout.phase.goes_forward and pause.by in failed_bystanders(snapshot):
        return
    if has_too_many_failures(rollout):
        yield reasons.paused_by_failures(pause, rollout)
        return
    member = snapshot.members.get(pause.by)
    if member and member.turn_progress and member.turn_progress.undo_began is not None:
        yield reasons.paused_by_takeover(pause, member, rollout)
        return
    if member and _was_upgraded_again(rollout, member):
        yield reasons.paused_by_outage(pause, member)
        return
    recovered = (
        pause.by in upgraded_names(snapshot) | pending_names(snapshot)
        and is_healthy(snapshot.members[pause.by].health)
        and pause.by not in liveness.unreachable
    )
    yield reasons.paused(pause, recovered=recovered)


def _was_upgraded_again(rollout: Rollout, member: Member) -> bool:
    """True if a downgrade has failed on this member, and has given it its newer release again."""
    work = member.turn_progress
    if rollout.kind is not RolloutKind.DOWNGRADE or work is None:
        return False
    return parse_id(work.turn) > parse_id(rollout.id) and work.version > rollout.version


def _waiting(
    snapshot: Snapshot, record: ClusterRecord, rollout: Rollout, now_ms: int
) -> Iterator[Blocker]:
    soak_ms, begins_ms = soaks_until_ms(snapshot), may_begin_at_ms(record, rollout, now_ms)
    if now_ms < soak_ms:
        yield reasons.soaking(rollout, soak_ms, now_ms)
    stage_ms = stage_ends_at_ms(snapshot)
    if now_ms < stage_ms and rollout.pause is None:
        yield reasons.in_stage(rollout, len(upgraded_names(snapshot)), stage_ms, now_ms)
    freeze = record.freeze_at(now_ms) if rollout.kind.obeys_freezes else None
    if now_ms < begins_ms and freeze is not None:
        yield cluster.frozen(freeze)
    elif now_ms < begins_ms:
        yield reasons.window_closed(rollout, begins_ms, now_ms)


def _down(snapshot: FormedSnapshot, rollout: Rollout, liveness: Liveness) -> Iterator[Blocker]:
    record = snapshot.record
    missed = unconfirmed_members(snapshot).union(liveness.unreachable) & pending_names(snapshot)
    for member in groups.by_name(snapshot, missed):
        # A member that is switching serves. If its switch fails or lasts, that is its reason.
        is_down = is_unconfirmed(record, member) and not has_operated(member)
        if is_down and not is_below_acting(record, member):
            yield reasons.member_down(member, "is down", goes_back=goes_back(rollout, member))
        elif member.id in liveness.unreachable:
            yield reasons.member_down(
                member, "is unreachable", goes_back=goes_back(rollout, member)
            )


def _unhealthy(
    snapshot: RolloutSnapshot, rollout: Rollout, liveness: Liveness
) -> Iterator[Blocker]:
    """Yield a blocker for each failing member, which says whether it was upgraded."""
    disturbed = blamed_members(snapshot)
    for member in groups.by_name(snapshot, disturbed.keys() - names_in_doubt(snapshot)):
        if member.id in upgraded_names(snapshot):
            why = f"{member.id} {rollout.result_text(member.installed)}, and {disturbed[member.id]}"
            yield reasons.disturbed_after(member, why, rollout)
        elif member.id in failed_bystanders(snapshot):
            yield reasons.unhealthy_beside(member, rollout, disturbed)
    for member in groups.by_name(snapshot, names_in_doubt(snapshot)):
        if rollout.turn_of(member.id) is None:
            assert member.health is not None
            if member.id in upgraded_names(snapshot):
                blocker = reasons.unhealthy_after(member, member.health, rollout)
            elif member.id in failed_bystanders(snapshot):
                blocker = reasons.unhealthy_beside(member, rollout, disturbed)
            else:
                has_slot = member.id in names_in_maintenance(snapshot)
                blocker = reasons.unhealthy_before(
                    member,
                    member.health,
                    is_last=is_last(member),
                    has_slot=has_slot,
                    is_pending=member.id in pending_names(snapshot),
                )
                if rollout.takes_all_back and blocker.ways[0].act == Act.WAIT:
                    blocker = blocker.without(Act.SKIP)  # its turn is what repairs it
            has_paused = rollout.pause is not None and rollout.pause.by == member.id
            is_sampling = member.health.awaits_samples or is_healthy(member.health)
            is_warming_up = is_warm_up_note(member.health.note)
            is_normal = (is_sampling or is_warming_up) and _responds(member, liveness)
            yield reasons.sampling(blocker) if is_normal and not has_paused else blocker


def _with_outage(
    snapshot: RolloutSnapshot, failing: Blocker, now_ms: int, liveness: Liveness
) -> Blocker:
    """Return a member's blocker, marked as an outage if it fails while a turn does not end."""
    rollout, member = snapshot.record.rollout, snapshot.members[failing.subject]
    if failing.code is reasons.unhealthy_before.code or rollout.pause is not None:
        return failing
    is_due = serves_nobody(member) and now_ms >= outage_at_ms(rollout, member)
    is_outage = is_due and rollout.kind.can_be_rolled_back and turn_steps(snapshot, liveness)
    return reasons.unhealthy_in_turn(failing, rollout) if is_outage else failing


def _failing_after_upgrade(
    snapshot: Snapshot, rollout: Rollout, liveness: Liveness
) -> list[Member]:
    """Return the upgraded members that are unhealthy or unreachable, so a resume cannot help."""
    troubled = names_in_doubt(snapshot).union(liveness.unreachable, blamed_members(snapshot))
    if not rollout.phase.goes_forward or not troubled:
        return []
    return groups.by_name(snapshot, troubled & upgraded_names(snapshot))


def _unreachable_after(
    snapshot: RolloutSnapshot, rollout: Rollout, liveness: Liveness
) -> Iterator[Blocker]:
    """Yield a blocker if an upgraded member has paused the rollout by being unreachable."""
    pause = rollout.pause
    why_failed = {
        member.id: why for member, why in failed_after_upgrade(snapshot, liveness.unreachable)
    }
    for member in _failing_after_upgrade(snapshot, rollout, liveness):
        is_explained = member.id in blamed_members(snapshot) or not is_healthy(member.health)
        # A single failed probe puts a member in doubt, but is no failure yet.
        is_unreachable = member.id in why_failed and not is_explained
        if pause is not None and member.id == pause.by and is_unreachable:
            yield reasons.unreachable_after(member, why_failed[member.id], rollout)


def _no_slot(
    snapshot: RolloutSnapshot,
    rollout: Rollout,
    member: Member,
    now_ms: int,
    liveness: Liveness,
) -> Iterator[Blocker]:
    """Yield a blocker if a rollout cannot take `member` down because too many others are down.

    The rollout's budget (R29) is checked twice: against the members that the master counts as down,
    and against those that the store counts. Nothing is yielded if running upgrades and unhealthy
    programs alone reach the limit, because they have blockers of their own, except in a rollback.
    """
    record = snapshot.record
    down, budget = down_and_budget(snapshot, member)
    if len(down) >= budget and rollout.phase.is_careful:
        return
    known_down = {
        name: condition_of(record, snapshot.members[name]).value
        for name in unconfirmed_members(snapshot)
    }
    known_down |= {slot.id: f"has a slot of {slot.holder}" for slot in snapshot.slots.values()}
    down, budget = down_and_budget(snapshot, member, liveness)
    if len(down) >= budget:
        states = dict.fromkeys(liveness.unreachable, "is unreachable") | known_down
        why = {name: states.get(name, "counts as down") for name in down}
    else:
        why = {name: state for name, state in known_down.items() if name != member.id}
        mine, budget = snapshot.slots.get(member.id), rollout_budget(snapshot)
        if mine is None and len(why) < slot_budget(snapshot, member, liveness):
            return
        why |= dict.fromkeys(down - {*why, member.id}, "counts as down")
        if mine is not None and mine.rollout_id == rollout.id:
            return
    idle = [  # slots of tools, for nodes that are up or have left
        slot
        for name in sort_naturally(why.keys() - liveness.unreachable)
        if (slot := snapshot.slots.get(name)) is not None
        and not slot.rollout_id
        and not (name in snapshot.members and is_unconfirmed(record, snapshot.members[name]))
    ]
    stopped = names_in_doubt(snapshot)
    overdue = [
        held for held in idle if now_ms >= held.at_ms + _SLOT_IDLE_MS and held.id not in stopped
    ]
    if overdue and not any(slot.rollout_id for slot in snapshot.slots.values()):
        for slot in overdue:
            yield reasons.slot_not_returned(slot, is_member=slot.id in snapshot.members)
    else:
        slots = [slot.id for slot in idle if slot.id in snapshot.members]
        since_ms = _down_since_ms(snapshot, why)
        unseen = groups.names_where(snapshot, _has_stayed_on_standby, record.acting)
        dead = sort_naturally(why.keys() & (liveness.names(Verdict.DOWN, Verdict.STOPPED) | unseen))
        yield reasons.budget_spent(member, budget, why, slots, since_ms, dead)


def _has_stayed_on_standby(acting: Version, member: Member) -> bool:
    """True if a member would serve if it ran. Without check-ins, nothing else shows its end."""
    fits = member.lowest <= acting <= member.installed
    return fits and member.membership is MembershipState.STANDBY and not member.check_in_ms


def _down_since_ms(snapshot: FormedSnapshot, names: Collection[str]) -> int:
    """Return when the last of these members went down; 0 if the store does not know."""
    slots = [slot.at_ms for slot in snapshot.slots.values() if slot.id in names]
    down = (snapshot.members[name] for name in unconfirmed_members(snapshot).intersection(names))
    return max([*slots, *(member.changed_at_ms for member in down)], default=0)

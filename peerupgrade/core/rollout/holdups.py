"""The waits of a rollout that no planned time ends, such as a pause or a member that is down.

Theory of operation: a rule that holds a turn back must return the `Wait` for it, and so has to say
how `why` describes it. A rule runs for every decision of the master, so it only looks at sets of
names. The functions that make its blockers follow it, and run only for an operator.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import filterfalse

from peerupgrade.core.liveness.conditions import condition_of
from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member, is_healthy
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.notes import is_warm_up_note
from peerupgrade.core.model.record import RolloutRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.service import (
    has_operated,
    is_drained,
    is_unconfirmed,
    is_unhealthy,
    serves_nobody,
)
from peerupgrade.core.model.snapshot import (
    RolloutSnapshot,
    Snapshot,
    is_below_acting,
    needs_release,
)
from peerupgrade.core.model.ways import Act
from peerupgrade.core.raising.undisturbed import blamed_members
from peerupgrade.core.reasons import rollout_reasons as reasons
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.evidence_reasons import release_unproven
from peerupgrade.core.rollout.budget import (
    has_too_many_failures,
    rollout_budget,
)
from peerupgrade.core.rollout.bystanders import failed_bystanders, outage_at_ms, turn_steps
from peerupgrade.core.rollout.members import (
    failed_after_upgrade,
    goes_back,
    has_rejected_release,
    is_downgrade_in_outage,
    is_last,
    is_rolling_back,
    members_not_back,
    names_in_doubt,
    names_in_maintenance,
    names_in_turn,
    pending_names,
    upgraded_names,
)
from peerupgrade.core.rollout.preparation import (
    due_to_prepare,
    failed_preparations,
    has_had,
    unavailable_names,
    unprepared_names,
    waits_for_release,
)
from peerupgrade.core.rollout.timing import (
    recovers_until_ms,
)
from peerupgrade.core.rollout.turns import (
    drain_waits,
    is_lost_in_restart,
    is_stopped,
    turn_progress,
)
from peerupgrade.core.rollout.unproven_hosts import unproven_hosts
from peerupgrade.core.rollout.waits import Wait

SLOT_IDLE_MS = 60_000  # after that time, the slot of a node that is up may be forgotten
_BEGINS_WITHIN_MS = 10_000  # after that time, a member that has not begun may need help
_SILENT_MS = 900_000  # longer than the default time limit of a step
_NOBODY = frozenset[str]()


def work_waits(snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness) -> Iterator[Wait]:
    """Yield the waits for the rollout's own turns and preparations, and for its pause."""
    rollout = snapshot.record.rollout
    if rollout.turns:
        # An embedded node whose release crashes at its start cannot report a failure. Its silence
        # has to stop the rollout, or the release would spread to the next nodes.
        stops_all = has_lost_node(snapshot, liveness)  # mutant: R77 silent
        describe = partial(_turns, snapshot, now_ms, liveness)
        yield Wait(describe, nodes=None if stops_all else _NOBODY)
    # No member is taken down before all have prepared, so that a release which one of them cannot
    # get costs no service.
    if due_to_prepare(snapshot, liveness):  # mutant: S25
        yield Wait(partial(_preparing, snapshot, rollout, now_ms))
    if rollout.pause is not None or has_too_many_failures(rollout):
        yield Wait(partial(_paused, snapshot, rollout, liveness))


def member_waits(snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness) -> Iterator[Wait]:
    """Yield the waits for members that are down, unhealthy or in maintenance."""
    rollout, absent = snapshot.record.rollout, unavailable_names(snapshot, liveness)
    if absent or members_not_back(snapshot):
        yield Wait(partial(_down, snapshot, absent, liveness), nodes=absent)
    if rollout.phase.is_careful and _troubled_names(snapshot, liveness):
        describe = partial(_failing, snapshot, now_ms, liveness)
        yield Wait(describe, nodes=_held_by_health(snapshot, now_ms))
    # What has left the old code running on one host would do the same on all others (R101).
    if unproven := unproven_hosts(snapshot):  # mutant: R101 turn
        yield Wait(lambda: (release_unproven(member, rollout) for member in unproven))
    # The store would refuse the slot of a member in maintenance. Choosing that member would stall
    # the rollout, although others could go.
    held = names_in_maintenance(snapshot) & pending_names(snapshot)
    if held and rollout.kind is not RolloutKind.PREPARATION:
        yield Wait(partial(_in_maintenance, snapshot, held, now_ms), nodes=held)


# --- turns, preparations and pauses ---------------------------------------------------------------


def has_lost_node(snapshot: RolloutSnapshot, liveness: Liveness) -> bool:
    """True if an embedded node has not come back from its restart, and was not skipped."""
    rollout = snapshot.record.rollout
    silent = filter(None, map(rollout.turn_of, liveness.verdicts.keys() - rollout.skipped_set))
    return any(
        is_lost_in_restart(snapshot.members.get(turn.node), turn, liveness) for turn in silent
    )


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


def _paused(snapshot: RolloutSnapshot, rollout: Rollout, liveness: Liveness) -> Iterator[Blocker]:
    pause = rollout.pause
    if (
        pause is None
        or rollout.turn_of(pause.faulty_node)
        or rollout.preparation_of(pause.faulty_node)
    ):
        return
    if pause.faulty_node in {
        member.id
        for member in _failing_after_upgrade(snapshot, rollout, liveness) + unproven_hosts(snapshot)
    }:
        return
    if rollout.phase.goes_forward and pause.faulty_node in failed_bystanders(snapshot):
        return
    if has_too_many_failures(rollout):
        yield reasons.paused_by_failures(pause, rollout)
        return
    member = snapshot.members.get(pause.faulty_node)
    if member and member.turn_progress and member.turn_progress.undo_began is not None:
        yield reasons.paused_by_takeover(pause, member, rollout)
        return
    recovered = (
        pause.faulty_node in upgraded_names(snapshot) | pending_names(snapshot)
        and is_healthy(snapshot.members[pause.faulty_node].health)
        and pause.faulty_node not in liveness.unreachable
    )
    yield reasons.paused(pause, recovered=recovered)


# --- members that are down or in maintenance ------------------------------------------------------


def _down(
    snapshot: RolloutSnapshot, absent: frozenset[str], liveness: Liveness
) -> Iterator[Blocker]:
    record = snapshot.record
    for member in groups.by_name(snapshot, absent):
        # A member that is switching serves. If its switch fails or lasts, that is its reason.
        is_down = is_unconfirmed(record, member) and not has_operated(member)
        is_down = is_down and not is_below_acting(record, member)
        if is_down or member.id in liveness.unreachable:
            state = "is down" if is_down else "is unreachable"
            yield reasons.member_down(member, state, goes_back=goes_back(record.rollout, member))
    # A member that is drained has a reason of its own.
    yield from map(reasons.not_back, filterfalse(is_drained, members_not_back(snapshot)))


def _in_maintenance(
    snapshot: RolloutSnapshot, held: frozenset[str], now_ms: int
) -> Iterator[Blocker]:
    """Yield a blocker for each slot, which is overdue once the rollout has nothing else to do."""
    others = map(snapshot.members.__getitem__, pending_names(snapshot) - held)
    is_stalled = not snapshot.record.rollout.turns and all(map(is_last, others))
    for name in sort_naturally(held):
        slot = snapshot.slots[name]
        is_up = not condition_of(snapshot.record, snapshot.members[name]).counts_as_down
        if is_stalled and is_up and now_ms >= slot.at_ms + SLOT_IDLE_MS:
            yield reasons.slot_not_returned(slot, is_member=True)
        else:
            yield reasons.in_maintenance(slot)


# --- health ---------------------------------------------------------------------------------------


def _troubled_names(snapshot: Snapshot, liveness: Liveness) -> frozenset[str]:
    return names_in_doubt(snapshot).union(liveness.unreachable, blamed_members(snapshot))


def _held_by_health(snapshot: RolloutSnapshot, now_ms: int) -> frozenset[str] | None:
    """Return the members that must wait because some program is not healthy; None for all."""
    record = snapshot.record
    # An upgraded member that fails stops further turns at once, even before the failure has lasted
    # long enough to pause the rollout.
    # mutant: turn unhealthy
    has_failed = bool(failed_after_upgrade(snapshot)) and not is_downgrade_in_outage(snapshot)
    if has_failed or failed_bystanders(snapshot):
        return None
    doubtful = map(snapshot.members.__getitem__, names_in_doubt(snapshot) & pending_names(snapshot))
    return frozenset(one.id for one in doubtful if not _goes_despite_doubt(record, one, now_ms))


def _goes_despite_doubt(record: RolloutRecord, member: Member, now_ms: int) -> bool:
    """True if a member whose health is in doubt may have its turn.

    It may if it is rolled back, or has been unhealthy for so long that waiting is pointless. So may
    a member that cannot serve because its release is below the acting version, and one with a
    rejected release, which nobody expects to recover.
    """
    if is_rolling_back(record.rollout, member) or has_rejected_release(record, member):
        return True
    does_not_recover = is_unhealthy(member) and now_ms >= recovers_until_ms(member)
    # The program may still recover. If it were upgraded now, a failure that it had before would be
    # blamed on the new release.
    return does_not_recover or needs_release(record, member)  # mutant: health before


def _failing(snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness) -> Iterator[Blocker]:
    rollout = snapshot.record.rollout
    for blocker in _unhealthy(snapshot, rollout, liveness):
        yield _with_outage(snapshot, blocker, now_ms, liveness)
    yield from _unreachable_after(snapshot, rollout, liveness)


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
            has_paused = rollout.pause is not None and rollout.pause.faulty_node == member.id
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
    troubled = _troubled_names(snapshot, liveness)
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
        if pause is not None and member.id == pause.faulty_node and is_unreachable:
            yield reasons.unreachable_after(member, why_failed[member.id], rollout)

"""Requests about membership: admission, reports, leaving and exclusion."""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.adapters.memory_store.set_back import pull_back_member, pull_back_notes
from peerupgrade.adapters.memory_store.state import Transaction, snapshot
from peerupgrade.core.admission import decide_admission, violated_level_rule
from peerupgrade.core.messages.broadcasts import MemberExcluded
from peerupgrade.core.messages.replies import (
    Admitted,
    CheckInsRead,
    Conflict,
    Done,
    NotMember,
    Refused,
    Reply,
    SeedsFound,
    Unverified,
)
from peerupgrade.core.messages.requests import (
    Admit,
    Exclude,
    FindSeeds,
    Init,
    Leave,
    ReadCheckIns,
    Report,
)
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.member import (
    Crash,
    Member,
    MembershipState,
    StoppedNode,
    Tombstone,
    is_healthy,
)
from peerupgrade.core.model.record import ClusterRecord, has_formed
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import are_compatible
from peerupgrade.core.model.snapshot import REFUSAL_MS, RefusedRelease
from peerupgrade.core.model.versions import same_text
from peerupgrade.core.reverts import reverted_version, without_reverted

TOMBSTONE_MS = 30 * 24 * 3600 * 1000  # longer than any lease or outage
# A node whose lease has ended gives up its incarnation by itself, and containers die often.
_BY_LEASE_MS = 3600 * 1000
_SEEDS = 6  # some may be unreachable


def read_check_ins(tx: Transaction, request: ReadCheckIns) -> Reply:
    """Return when each of some members last checked in."""
    members = tx.state.members
    times = {name: members[name].checked_in_at_ms for name in request.ids if name in members}
    return CheckInsRead(tx.now_ms, times, tx.view)


def seeds(tx: Transaction, request: FindSeeds) -> Reply:
    """Return a few other members' gossip addresses, except those copied from another cluster."""
    since_ms = tx.state.unverified_since_ms
    members = [member for member in tx.state.members.values() if member.gossips_here(since_ms)]
    at = request.draw % len(members) if members else 0
    drawn = (members[at:] + members[:at])[:_SEEDS]
    others = (member for member in drawn if member.id != request.id)
    return SeedsFound(tuple(other.gossip for other in others if other.gossips_in(request.network)))


def init(tx: Transaction, request: Init) -> Reply:
    """Create the cluster's initial state in the store, unless the store already has one.

    A cluster that has no acting version yet is created again if the store's server process has
    changed. The reply has the cluster's state in either case.
    """
    state, record = tx.state, tx.state.record
    # A cluster that has not formed yet has nothing to lose, so it starts over on a new server.
    unformed = record is not None and record.acting is None and record.identity != tx.identity
    if record is None or unformed:
        created = ClusterRecord(
            generation=request.generation,
            revision=1,
            bootstrap_expect=request.bootstrap_expect,
            created_at_ms=tx.now_ms,
            hold=record.hold if record is not None else None,
            hold_list=record.hold_list if record is not None else None,
            identity=tx.identity,
            scheme=request.scheme,
            partitions=request.partitions,
        )
        # The store may have been wiped: nodes with persisted state attach in the quarantine.
        tx.remove_all_members()
        state.members_revision += 1
        if record is not None:
            state.incarnations = tx.skip_forgotten_numbers(state.incarnations, record)
        state.master_token = ""
        state.unverified_identity = tx.identity
        until_ms = tx.now_ms + request.quarantine_ms
        tx.put_quarantine(until_ms, until_ms)
        tx.write(created, HistoryKind.CREATED, "")
    return tx.view


def admit(tx: Transaction, request: Admit) -> Reply:
    """Admit a node as a member if its versions fit the cluster, and return the cluster's state.

    The check and the registration are one transaction, so the acting version cannot rise between
    them (R4).
    """
    pull_back_notes(tx)
    pull_back_member(tx, request.id)
    state, record = tx.state, tx.state.record
    # A store that may have lost a raise could admit a release that is too old (R16).
    # mutant: R16c
    if record is None or not (record.identity == tx.identity or _joins_unverified(tx, request)):
        return Unverified(tx.view)
    if request.generation not in ("", record.generation):
        return Refused(Rule.OTHER_GENERATION, tx.view)
    holder = state.members.get(request.id)
    known = holder if holder and holder.token in (request.token, *request.earlier_tokens) else None
    reverted = None
    # Nodes that order versions differently would disagree about which is the lowest (R35).
    if not are_compatible(request.scheme, record.scheme):  # mutant: R35
        seen = snapshot(state, tx.now_ms, tx.identity)
        reverted = reverted_version(
            seen, request.scheme, node_id=request.id, observes=request.observes
        )
        if reverted is None or not has_formed(record):
            return _refuse_release(tx, request, Rule.OTHER_SCHEME, known)
        record = without_reverted(record, request.scheme)
    level_rule = violated_level_rule(record.level, request.lowest_level, request.highest_level)
    if level_rule:
        return _refuse_release(tx, request, level_rule)
    # Two nodes with one name would count as one member, so a raise could pass one of them.
    # mutant: name
    if holder is not None and known is None and not tx.has_freed_name(holder):
        return Refused(Rule.NAME_TAKEN, tx.view, other=holder)
    if known is not None and known.token == request.token and request.number <= known.number:
        return Conflict(tx.view)
    tombstone = state.excluded.get(request.id)
    if tombstone is not None and tombstone.token == request.token:
        return Refused(Rule.EXCLUDED, tx.view, tombstone=tombstone)
    entry = decide_admission(
        record,
        request.installed,
        request.lowest,
        is_member=known is not None,
        lacks_format=request.lacks_format,
    )
    is_too_old = entry.rule == Rule.INSTALLED_BELOW_ACTING and _never_operated(request, known)
    # A node that can install the newer release by itself needs to be a member for that (R84).
    if entry.rule == Rule.INSTALLED_BELOW_ACTING and request.catches_up:  # mutant: R84
        entry = replace(entry, membership=MembershipState.STANDBY)
        is_too_old = False
    if entry.membership is None or is_too_old:
        return _refuse_release(tx, request, entry.rule, known)
    if reverted is not None:
        tx.forget_versions(reverted)
        revision = record.revision + 1
        record = replace(record, revision=revision, floor_revision=revision)
        tx.write(record, HistoryKind.FORGOTTEN, request.id, str(reverted))
    tx.keep_scheme(request.scheme)
    member = _admitted_member(tx, request, known, entry.membership)
    return _register(tx, holder, member, entry.rule)


def _joins_unverified(tx: Transaction, request: Admit) -> bool:
    """True if a node that has attached asks to serve before the verification ends, and fits (R74).

    A node that does not fit is not refused, because the store may have lost a downgrade.
    """
    record, known = tx.state.record, tx.state.members.get(request.id)
    if record is None or known is None or known.token != request.token:
        return False
    entry = decide_admission(record, request.installed, request.lowest, is_member=True)
    fits = not (entry.rule or request.lacks_format) and are_compatible(
        request.scheme, record.scheme
    )
    return fits and request.verification == tx.view.verification != 0


def _never_operated(request: Admit, known: Member | None) -> bool:
    """True for a new node that was on standby until the store could judge its release."""
    is_standby = known is not None and known.membership is MembershipState.STANDBY
    return is_standby and not request.generation


def _refuse_release(
    tx: Transaction, request: Admit, rule: str, known: Member | None = None
) -> Reply:
    """Refuse a node for its release, and leave a note for `why`, since it becomes no member."""
    if _never_operated(request, known):
        tx.remove_member(request.id)
    last, installed, times = tx.state.refused_release, str(request.installed), 1
    if last is not None and last.installed == installed and tx.now_ms < last.at_ms + REFUSAL_MS:
        times += last.times
    declared = {name: formats for name, formats in request.collections.items() if formats}
    noted = declared if rule == Rule.FORMAT_MISSING else {}
    tx.state.refused_release = RefusedRelease(request.id, installed, rule, times, tx.now_ms, noted)
    return Refused(rule, tx.view)


def _register(tx: Transaction, holder: Member | None, member: Member, rule: str) -> Reply:
    """Store an admitted member in the place of `holder`, which had its name before."""
    state, refused = tx.state, tx.state.refused_release
    is_over = refused and (refused.installed == str(member.installed) or refused.id == member.id)
    if is_over and not rule:
        state.refused_release = None
    state.excluded.pop(member.id, None)  # a later incarnation has taken the name
    if member.has_woken:  # it was only frozen or cut off
        state.crashes = tuple(crash for crash in state.crashes if crash.id != member.id)
    elif holder is not None and holder.token != member.token:
        tx.note_crash(holder)
    tx.forget_stopped(member.id)
    tx.replace_member(holder, member)
    acknowledged = member.acknowledged_revision
    return Admitted(member.incarnation, member.membership, rule, acknowledged, tx.view)


def _admitted_member(
    tx: Transaction, request: Admit, known: Member | None, member_state: MembershipState
) -> Member:
    state = tx.state
    assert state.record is not None
    again = known is not None and known.token == request.token
    if again and known is not None:
        incarnation = known.incarnation
    else:
        state.incarnations = tx.next_number(max(state.incarnations, request.incarnation))
        incarnation = state.incarnations
    serves_on = again and known and known.membership is member_state is MembershipState.SERVING
    kept = known if serves_on else None
    acknowledged_revision = state.record.revision
    # A node that keeps operating may still show the behaviour of an aborted probation, so its new
    # registration must not acknowledge the current record.
    if again and known is not None and known.operating is not None:  # mutant: R37 again
        acknowledged_revision = known.acknowledged_revision  # R37: it goes on as before
    # A raise may be faster than the next report, so a new release must not inherit this (R33).
    health = request.health or (kept.health if kept else None)
    return Member(
        **request.profile_fields(),
        id=request.id,
        incarnation=incarnation,
        token=request.token,
        installed=request.installed,
        lowest=request.lowest,
        membership=member_state,
        acknowledged_revision=acknowledged_revision,
        operating=kept.operating if kept else None,
        operating_revision=kept.operating_revision if kept else 0,
        failure=kept.failure if kept else "",
        turn_progress=known.turn_progress if known else None,
        health=health,
        preparation=kept.preparation if kept else None,
        number=request.number,
        verification=tx.view.verification,
        lease_ms=request.lease_ms,
        check_in_ms=request.check_in_ms,
        lease_until_ms=tx.now_ms + request.lease_ms if request.lease_ms else 0,
        steps=request.steps,
        listed=request.listed,
        process=request.process,
        is_upgraded_in_place=request.is_upgraded_in_place or _has_had_older(tx, request),
        has_woken=known.has_woken
        if again and known
        else request.ephemeral and request.incarnation > 0,
        joined_at_ms=known.joined_at_ms if again and known else tx.now_ms,
        changed_at_ms=tx.now_ms,
        health_since_ms=tx.health_since_ms(kept, health) if kept else tx.now_ms,
    )


def _has_had_older(tx: Transaction, request: Admit) -> bool:
    """True if the store knows that a node's name has had an older release (R70)."""
    record = tx.state.record
    # Otherwise an upgraded node that has lost its disk would look like a new node, and the raise
    # would not wait for the stopped ones.
    before = tx.state.members.get(request.id) or tx.stopped_node(request.id)  # mutant: R70 name
    if before is None or not has_formed(record):
        return False
    return before.is_upgraded_in_place or record.acting <= before.installed < request.installed


def report(tx: Transaction, request: Report) -> Reply:
    """Store what a member reports about itself, such as its versions, and renew its lease."""
    record = tx.state.record
    if record is None or record.identity != tx.identity:
        return Unverified(tx.view)
    if request.generation != record.generation:
        return Refused(Rule.OTHER_GENERATION, tx.view)
    known = tx.state.members.get(request.id)
    # A late report of a dead process must not count for its successor (R9).
    if known is None or known.incarnation != request.incarnation:  # mutant: R9
        return NotMember(tx.view, tx.state.excluded.get(request.id))
    if request.number <= known.number:  # it arrives late; mutant: late
        return Conflict(tx.view)
    # The installed version is always stored, or a node that was reset would still count as
    # upgraded. Whether the member may serve with that version is decided separately (R31).
    member = replace(  # mutant: R31r, R31s
        known,
        number=request.number,
        installed=request.installed,
        lowest=request.lowest,
        membership=_reported_membership(known, request),
        acknowledged_revision=request.acknowledged_revision,
        operating=request.operating,
        operating_revision=request.operating_revision,
        delays_ms=request.delays_ms,
        process=request.process,
        failure=request.failure,
        turn_progress=request.turn_progress,
        health=request.health,
        preparation=request.preparation,
        health_since_ms=tx.health_since_ms(known, request.health),
        lease_until_ms=tx.now_ms + known.lease_ms if known.lease_ms else 0,
        checked_in_at_ms=tx.now_ms if known.check_in_ms else known.checked_in_at_ms,
    )
    if _is_unchanged(member, known):
        tx.state.members[request.id] = member  # the master reads these times when it needs them
    else:
        tx.put_member(replace(member, changed_at_ms=tx.now_ms))
    return Done(tx.view, now_ms=tx.now_ms)


def _reported_membership(known: Member, request: Report) -> MembershipState:
    """Return the reported membership, or standby if a serving member's versions changed (R31)."""
    same = (request.installed, request.lowest) == (known.installed, known.lowest)
    stands_by = request.membership is MembershipState.SERVING and not same
    return MembershipState.STANDBY if stands_by else request.membership


def _is_unchanged(member: Member, known: Member) -> bool:
    """True if a report has changed only a member's sequence number, lease and check-in."""
    if not same_text(member.installed, known.installed):
        return False
    return member == replace(
        known,
        lease_until_ms=member.lease_until_ms,
        checked_in_at_ms=member.checked_in_at_ms,
        number=member.number,
    )


def leave(tx: Transaction, request: Leave) -> Reply:
    """Remove a member at its own request (see `Leave`), and note if it is expected back."""
    record = tx.state.record
    if record is None or request.generation != record.generation:
        return Unverified(tx.view)
    known = tx.state.members.get(request.id)
    if known is None or known.incarnation != request.incarnation:
        return NotMember(tx.view)
    if request.has_failed:
        tx.note_crash(known)
        if not (known.ephemeral and is_healthy(known.health)):  # a job may end with an error
            tx.state.failed_member = Crash(
                known.id, known.installed, known.joined_at_ms, tx.now_ms, tx.now_ms
            )
    facts = (known.is_upgraded_in_place, request.was_serving, request.is_expected_back)
    is_noted = request.is_expected_back or (request.was_serving and record.identity != tx.identity)
    stopped = StoppedNode(known.id, known.installed, tx.now_ms, *facts) if is_noted else None
    earlier = tx.stopped_node(known.id)  # it is still there if the node has not been admitted since
    # The note that the node has served lets it join an unverified store, and must survive a second
    # restart (R74).
    if earlier and earlier.was_serving and not request.was_serving:  # mutant: R74 twice
        stopped = replace(earlier, is_expected_back=earlier.is_expected_back and is_noted)
    if request.linger_ms:
        lingering = replace(
            known,
            membership=MembershipState.STANDBY,
            operating=None,
            lease_ms=request.linger_ms,
            lease_until_ms=tx.now_ms + request.linger_ms,
            changed_at_ms=tx.now_ms,
        )
        tx.put_member(lingering)
    else:
        tx.remove_member(request.id, stopped)
    tx.forget_stopped(request.id, stopped)
    why, is_routine = f"installed {known.installed}", known.ephemeral or request.linger_ms > 0
    tx.add_history(HistoryKind.LEFT, request.id, why, record, is_routine=is_routine)
    return Done(tx.view)


def exclude(tx: Transaction, request: Exclude) -> Reply:
    """Exclude a member if its lease has ended, or the request confirms that it has stopped."""
    state, record = tx.state, tx.state.record
    if record is None:
        return Unverified(tx.view)
    # Members first get time to restore the store (R16).
    if record.identity != tx.identity and tx.is_quarantined:
        return Unverified(tx.view)
    untrusted = tx.untrusted_reply(request) if request.token else None
    if untrusted is not None:
        return untrusted
    known = state.members.get(request.id)
    why = f"{request.id}: {request.reason}"
    if known is None and not request.token and tx.stopped_node(request.id):
        tx.remove_member(request.id)  # it has left already, but this tells the master
        tx.forget_stopped(request.id)
        tx.add_history(HistoryKind.EXCLUDED, request.by, why, record)
        return Done(tx.view)
    if known is None:
        return NotMember(tx.view, state.excluded.get(request.id))
    if known.incarnation != request.incarnation:  # R2: it came back meanwhile; mutant: R2b
        return Conflict(tx.view)
    rule = "" if request.confirm_stopped else _exclusion_rule(tx, known, request)
    if rule:
        return Refused(rule, tx.view, other=known)
    tx.remove_member(request.id)
    tx.forget_stopped(request.id)
    if request.token:
        tx.note_crash(known)
    for old in list(state.excluded.values()):
        if tx.now_ms - old.at_ms > (_BY_LEASE_MS if old.by_lease else TOMBSTONE_MS):
            del state.excluded[old.id]
    state.excluded[request.id] = Tombstone(
        request.id,
        known.incarnation,
        known.token,
        request.by,
        request.reason,
        tx.now_ms,
        by_lease=bool(request.token),
    )
    tx.broadcasts.append(MemberExcluded(request.id, known.incarnation))
    is_routine = known.ephemeral and bool(request.token)
    if record.data_layout.is_own_store:
        tx.add_history(HistoryKind.EXCLUDED, request.by, why, record, is_routine=is_routine)
    else:  # a newer record makes the master update all partitions (R38)
        last = (record.era, state.members_revision)
        changed = replace(record, revision=record.revision + 1, exclusion=last)
        tx.write(changed, HistoryKind.EXCLUDED, request.by, why, is_routine=is_routine)
    return Done(tx.view)


def _exclusion_rule(tx: Transaction, known: Member, request: Exclude) -> str:
    """Return the rule that forbids excluding a member that may still run, or "".

    That is safe only once its lease has ended, and so never without a lease.
    """
    if known.lease_ms == 0:
        return Rule.MAY_BE_ALIVE
    # The member has renewed its lease since the master decided, so it may still be serving.
    if request.token and known.lease_until_ms != request.lease_until_ms:  # mutant: R2e
        return Rule.LEASE_RUNS
    # Until its lease ends, the member may serve at a version that a raise would leave (R7).
    if tx.now_ms < known.lease_until_ms:  # mutant: R7
        return Rule.LEASE_RUNS
    return ""

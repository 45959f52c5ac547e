"""What keeps the acting version from rising or being confirmed, and an upgrade from finishing.

Theory of operation: the master decides by the same blockers that operators are shown. The acting
version does not rise while `raise_blockers` returns anything. It counts as confirmed ("settled")
when `settle_blockers` is empty, and the store is trusted again when `verify_blockers` is empty. So
`why` always agrees with what the master does.

The master asks only whether there is any blocker (`is_raise_blocked`, `has_settled`). In a cluster
with a thousand members, listing all of them would take most of the master's time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from operator import attrgetter

from peerupgrade.core.data.hook_runners import members_with_hooks
from peerupgrade.core.data.migrations import owed_notes, runners
from peerupgrade.core.data.progress import (
    conversion_progress,
    due_hooks,
    format_version,
    has_both_kinds,
    hook_progress,
)
from peerupgrade.core.liveness.verdicts import stopped_names
from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.names import join_names
from peerupgrade.core.model.notes import SwitchObstacle
from peerupgrade.core.model.record import ClusterRecord, FormedRecord, has_formed
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.service import holds_acting_version, is_in_doubt
from peerupgrade.core.model.snapshot import (
    FormedSnapshot,
    Snapshot,
    is_below_acting,
    is_formed,
    members_by_name,
    once_for_each,
)
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.anonymous_wait import witnesses_heard_at_ms
from peerupgrade.core.raising.bake import bake_blockers, proven_version
from peerupgrade.core.raising.expected_back import awaited_nodes
from peerupgrade.core.raising.format_blockers import (
    codec_blockers,
    converter_blockers,
    later_release_blockers,
    lockout_blockers,
    needs_all_counters,
)
from peerupgrade.core.raising.hearsay import unproven_before_raise
from peerupgrade.core.raising.migration_blockers import note_blockers, open_blockers, unready_hooks
from peerupgrade.core.raising.outdated_peers import outdated_peers
from peerupgrade.core.raising.probation import withdrawal_blockers
from peerupgrade.core.raising.startups import startups_before_raise
from peerupgrade.core.raising.undisturbed import blamed_members
from peerupgrade.core.reasons import cluster_reasons as cluster
from peerupgrade.core.reasons import data_reasons as data
from peerupgrade.core.reasons import member_reasons as members
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.evidence_reasons import release_unproven
from peerupgrade.core.reasons.migration_reasons import awaits_vanished
from peerupgrade.core.reasons.rollout_reasons import not_judged, raise_held, still_disturbed

_FAILS_WITHIN_MS = 10_000  # a migration that is simply broken has failed by then
JOINS_MS = 3000  # a node whose release is in use has joined an unverified store by then (R74)


def lowest_installed(snapshot: Snapshot) -> Version | None:
    """Return the lowest installed version of all members, whether reachable or not."""
    installed = groups.by_installed(snapshot)
    return installed[0][0] if installed else None


def highest_installed(snapshot: Snapshot) -> Version | None:
    """Return the newest version that any member has installed, which an upgrade leads to."""
    installed = groups.by_installed(snapshot)
    return installed[-1][0] if installed else None


def has_raise_ahead(snapshot: Snapshot) -> bool:
    """True if every member's installed version is newer than the acting version."""
    record, lowest = snapshot.record, lowest_installed(snapshot)
    return record is not None and bool(record.acting and lowest and lowest > record.acting)


def may_have_raise_ahead(snapshot: FormedSnapshot) -> bool:
    """True if every member has a newer version than the acting one, or may return with one.

    The last report of a member that is away for its turn can be older than its installation.
    """
    return all(
        member.installed > snapshot.record.acting or _is_away_for_turn(member)
        for member in snapshot.members.values()
    )


def raise_blockers(
    snapshot: Snapshot, now_ms: int, excused: AbstractSet[str] = frozenset()
) -> list[Blocker]:
    """Return everything that keeps the acting version from rising.

    An empty list does not mean that the acting version will rise, because the members may have no
    newer release. Members in `excused` are not reported for being out of service.
    """
    away = groups.by_membership(snapshot).get(MembershipState.AWAY, frozenset())
    shown = groups.by_name(snapshot, blocking_names(snapshot) - (away & excused))
    return list(_raise_blockers(snapshot, now_ms, shown))


@once_for_each
def _blocking_members(snapshot: Snapshot) -> Sequence[Member]:
    """List the members that keep the acting version from rising, sorted by name."""
    return groups.by_name(snapshot, blocking_names(snapshot))


def blocking_names(snapshot: Snapshot) -> frozenset[str]:
    """Name the members that block a raise, including those yet to confirm the acting version."""
    if not is_formed(snapshot):
        return frozenset()
    record = groups.record_without_turns(snapshot)
    return groups.names_where(snapshot, _is_blocking, record, raise_target(snapshot, record))


def _is_blocking(record: FormedRecord, target: Version | None, member: Member) -> bool:
    return (
        member.membership is MembershipState.AWAY
        or must_acknowledge(record, member)
        or must_confirm(record, member)
        or _has_unhealthy_program(member)
        or _needs_newer_target(member, record, target)
    )


def raise_target(snapshot: Snapshot, record: ClusterRecord) -> Version | None:
    """Return the announced version, or else the lowest installed one; None without members."""
    if record.is_raising:
        return record.floor
    lowest = lowest_installed(snapshot)
    if lowest is None:
        return None
    if record.downgraded_from is None:
        return proven_version(record, lowest)
    # After a downgrade, some members may still operate at the former version, so go no further.
    return min(lowest, record.downgraded_from)


def is_switch_refused(snapshot: Snapshot) -> bool:
    """True if a member fails to switch in a downgrade that the master can still undo (R47)."""
    record = snapshot.record
    return record is not None and any(
        _refuses_downgrade(snapshot, record, member) for member in _blocking_members(snapshot)
    )


def _refuses_downgrade(snapshot: Snapshot, record: ClusterRecord, member: Member) -> bool:
    """True if the member's program failed to switch in a downgrade that can still be undone.

    The cluster then does not wait for this member to confirm the lower version. Instead, the acting
    version may return to what it was before the downgrade. That is safe, because every serving
    member must support both versions until all have confirmed (R13).
    """
    came_from = record.downgraded_from
    if came_from is None or not must_confirm(record, member):
        return False
    return _has_failed_to_switch(member) and raise_target(snapshot, record) == came_from


def _has_failed_to_switch(member: Member) -> bool:
    return member.obstacle is SwitchObstacle.FAILED_CALLBACK


def is_switch_pending(snapshot: Snapshot, now_ms: int) -> bool:
    """True if members have yet to confirm the acting version, or it is expected to rise soon.

    It is expected to rise if all members have a newer release, and neither an operator's hold, a
    freeze nor a rollout delays that. While the store may have lost writes, nobody can tell, so the
    result is true as well.
    """
    record = snapshot.record
    if record is None or record.acting is None:
        return False
    if not snapshot.verified or record.is_raising or not record.is_settled:
        return True
    # Outdated entries can hide that all members have the new release. `--wait` would then return
    # before the nodes have switched.
    is_ahead = has_raise_ahead(snapshot) or _has_forgotten_upgrade(snapshot, record)
    return is_ahead and not any(raise_holds(record, now_ms))


def _has_forgotten_upgrade(snapshot: Snapshot, record: ClusterRecord) -> bool:
    """True if the store still shows a member in its turn, although the rollout is done.

    The store has then lost that member's reports. It is verified without waiting for members that
    are away, so their entries can stay outdated for longer.
    """
    ended = record.rollout_end
    if ended is None or record.rollout is not None or not ended.phase.goes_forward:
        return False
    outdated = groups.names_where(snapshot, _is_outdated, record.acting)
    return not outdated.issubset(ended.skipped)


def _is_outdated(acting: Version | None, member: Member) -> bool:
    """True if a member is away for its turn, or has reported back and has yet to switch."""
    if _is_away_for_turn(member):
        return True
    if member.membership is MembershipState.AWAY or member.operating is None or acting is None:
        return False
    return member.operating < acting <= member.installed


def _is_away_for_turn(member: Member) -> bool:
    return member.turn_progress is not None and member.turn_progress.is_out_of_service


def is_migration_in_doubt(snapshot: Snapshot, now_ms: int) -> bool:
    """True if a due migration has failed and not succeeded since, or it is too early to tell.

    A migration may take days, so one that has run for a while without an error is not in doubt.
    Documents that could not be converted count as a failure.
    """
    record = snapshot.record
    if record is None or record.job is None or record.job.phase is not HookPhase.MIGRATION:
        return False
    begun = [hook.state for hook in hook_progress(snapshot, now_ms)]
    has_failed = any(hook.has_failed or hook.failure for hook in begun if not hook.finished)
    if has_failed or any(view.parked for view in snapshot.collections.values()):
        return True
    if record.is_job_paused or record.job_awaits or not due_hooks(snapshot):
        return False
    return now_ms < min((hook.started_at_ms for hook in begun), default=now_ms) + _FAILS_WITHIN_MS


def is_raise_blocked(snapshot: Snapshot, now_ms: int) -> bool:
    """True if something keeps the acting version from rising, such as an absent member."""
    record, candidates = snapshot.record, snapshot.members.values()
    if record is None or record.downgraded_from is None:
        return any(_raise_blockers(snapshot, now_ms, candidates))
    # A member whose program refuses the downgrade must not block the return from it (R47).
    # mutant: R47
    refusing = {member.id for member in candidates if _refuses_downgrade(snapshot, record, member)}
    return any(
        blocker.code is not members.callback_failed.code or blocker.subject not in refusing
        for blocker in _raise_blockers(snapshot, now_ms, candidates)
    )


def are_hooks_blocked(snapshot: Snapshot, now_ms: int) -> bool:
    """True if something holds the `before` hooks, and the higher floor that must precede them.

    Everything that blocks the raise counts, except for failing probes that may be waiting for those
    hooks (R46).
    """
    waiting = awaiting_hooks(snapshot)
    if not waiting:
        return is_raise_blocked(snapshot, now_ms)
    excused = (members.program_unhealthy.code, release_unproven.code)  # it may not listen yet
    return any(
        blocker.code not in excused or blocker.subject not in waiting
        for blocker in _raise_blockers(snapshot, now_ms, snapshot.members.values())
    )


def awaiting_hooks(snapshot: Snapshot) -> frozenset[str]:
    """Name the members whose failing probes do not block the `before` hooks.

    Such probes may be waiting for the work of a hook. During a rollout nobody is excused, because
    the rollout judges its release by those very probes, and may be about to roll it back. The same
    goes for the return from a downgrade, which leads to a version whose hooks have already run.
    """
    record = snapshot.record
    if record is None or record.rollout is not None or record.downgraded_from is not None:
        return frozenset()
    return groups.names_where(snapshot, _awaits_hooks)


def _awaits_hooks(member: Member) -> bool:
    return member.health is not None and member.health.awaits_hooks


def _raise_blockers(
    snapshot: Snapshot, now_ms: int, candidates: Collection[Member]
) -> Iterator[Blocker]:
    """Yield what blocks a raise; `candidates` must include every member that may be a cause."""
    if not is_formed(snapshot):
        yield from forming_blockers(snapshot, now_ms)
        return
    record = snapshot.record
    if not snapshot.verified:
        yield from verify_blockers(snapshot, now_ms)
        return
    yield from _settle_blockers(snapshot, candidates)
    # After the raise, it would be too late to roll back a node that fails its checks (R46).
    yield from _unfinished_upgrades(snapshot, record)  # mutant: R46
    # A back conversion that cannot finish must not block the very raise that aborts it (R89).
    if not _aborts_back_conversion(snapshot, record):  # mutant: R89 abort
        yield from _data_blockers(snapshot, record, now_ms)
    yield from raise_holds(record, now_ms)
    # Such a member may ignore what makes a raise safe (R36).
    yield from _peer_blockers(snapshot)  # mutant: R36 raise
    # The return from a downgrade needs no bake time, because the cluster has run that version.
    if record.downgraded_from is None:
        # Any other raise waits, so that the platform can still bring the old release back (R50).
        yield from bake_blockers(snapshot, now_ms)  # mutant: R50
    for node in awaited_nodes(snapshot, now_ms):
        yield members.expected_back(node, now_ms)
    # An anonymous store may have forgotten a member, which needs time to show its receipts (R63).
    if record.is_raising and now_ms < witnesses_heard_at_ms(snapshot):  # mutant: R63
        yield cluster.anonymous_store(record, witnesses_heard_at_ms(snapshot) - now_ms)
    target = raise_target(snapshot, record)
    if MembershipState.SERVING not in map(attrgetter("membership"), snapshot.members.values()):
        is_newer = any(crash.installed > record.acting for crash in snapshot.crashes)
        yield cluster.no_serving_member(record, snapshot.crashes if is_newer else ())
    else:
        # After the raise, there may be documents that no member can convert (R88).
        yield from _format_blockers(snapshot, target)  # mutant: R88
        yield from unready_hooks(snapshot, target)
    for member in candidates:
        yield from _member_blockers(member, record, target)
    # A raise would commit the cluster to a release that crashes, or has never started (R33).
    yield from _program_blockers(candidates)  # mutant: R33
    # The old code may still serve on such a member, and the raise would break it (R101).
    for member in unproven_before_raise(snapshot):  # mutant: R101
        yield release_unproven(member, record.rollout)
    # A startup that needed only the hooks can still fail, and the old release must be able to
    # return then (R68).
    yield from _unfinished_startups(snapshot)  # mutant: R68 hooks


def _peer_blockers(snapshot: Snapshot) -> list[Blocker]:
    master = snapshot.record.master if snapshot.record is not None else ""
    return [members.outdated_peerupgrade(member, master) for member in outdated_peers(snapshot)]


def _aborts_back_conversion(snapshot: Snapshot, record: ClusterRecord) -> bool:
    """True if the next raise aborts a back conversion, by returning to the former version (R89)."""
    # A lost migration blocks even this raise.
    origin = None if record.open_notes else record.converting_back_from
    target = origin and raise_target(snapshot, record)
    # A release below `origin` could not read the documents that are not converted back yet.
    return origin is not None and target is not None and target >= origin  # mutant: R89 between


def _format_blockers(snapshot: FormedSnapshot, target: Version | None) -> list[Blocker]:
    """Return why a raise to `target` would, or might, leave documents unreadable (R88)."""
    record = snapshot.record
    if target is None or target <= record.acting:
        return []
    uncounted = repartition_blockers(snapshot) if record.is_moving else partition_blockers(snapshot)
    # A partition that was not counted may hold the very documents that no member can read.
    if uncounted and needs_all_counters(snapshot):  # mutant: R88 partition
        return uncounted
    return lockout_blockers(snapshot, target)


def _unfinished_startups(snapshot: FormedSnapshot) -> Iterator[Blocker]:
    for member in startups_before_raise(snapshot):
        saved_ms = (hook.saved_at_ms for hook in snapshot.steps.values())
        yield members.still_starting(max([snapshot.record.floor_at_ms, *saved_ms]), member)


def raise_holds(record: ClusterRecord, now_ms: int) -> Iterator[Blocker]:
    """Yield a blocker for each order that keeps the acting version from rising.

    That is an operator's hold, a freeze, or a rollout. For any of these, the master also withdraws
    a raise that has already begun.
    """
    for hold in holds_of(record):
        if not hold.has_expired(now_ms):
            yield cluster.hold(hold)
    freeze = record.freeze_at(now_ms)
    # A freeze stops every raise, except for the return from a downgrade that a program has refused.
    # That return only undoes a change.
    if freeze is not None and record.downgraded_from is None:  # mutant: S26 raise
        yield cluster.frozen(freeze)
    # A raise during a rollback, for example, would lock out the release that is being restored.
    if record.rollout_holds_raise:  # mutant: turn back
        yield raise_held(record)


def _unfinished_upgrades(snapshot: Snapshot, record: ClusterRecord) -> Iterator[Blocker]:
    """Yield a blocker for each serving node whose upgrade has not ended yet (R46).

    The node's checks, such as error rates, begin only after its upgrade. Once the acting version
    has risen, it would be too late to roll the node back. A member that does not serve yet is left
    out, because its release may need the higher acting version in order to serve.

    An upgraded node whose health is in doubt is a blocker, too, because the rollout has yet to
    decide whether it rolls back. That includes a node that an aborted rollout has upgraded.
    """
    rollout = record.rollout
    if rollout is None or rollout.kind.keeps_versions:
        return
    for turn in rollout.turns:
        member = snapshot.members.get(turn.node)
        if member is not None and member.membership is MembershipState.SERVING:
            yield not_judged(turn)
    # Failing requests and crashes are about to stop the rollout, and the raise must not come first.
    for name, seen in blamed_members(snapshot).items():  # mutant: R69 raise
        yield still_disturbed(snapshot.members[name], seen)
    target = lowest_installed(snapshot) if has_raise_ahead(snapshot) else None
    for member in groups.members_where(snapshot, is_in_doubt):
        progress, serves = member.turn_progress, member.membership is MembershipState.SERVING
        is_upgraded = progress is not None and progress.version in (rollout.version, target)
        is_skipped_or_in_turn = member.id in rollout.skipped_set or rollout.turn_of(member.id)
        # The rollout may yet roll this node back, so the raise waits. A node in its turn, and one
        # whose program is known to be unhealthy, get their blockers elsewhere.
        # mutant: R46 doubt
        if serves and is_upgraded and not (is_skipped_or_in_turn or _has_unhealthy_program(member)):
            yield members.program_unhealthy(member)


def _member_blockers(member: Member, record: FormedRecord, target: Version | None) -> list[Blocker]:
    blockers = []
    # A member that is away may return with an older release, and a raise would lock it out (R26).
    if member.membership is MembershipState.AWAY:  # mutant: R26
        blockers.append(members.away(member, record.acting))
    elif must_acknowledge(record, member):
        blockers.append(members.unresponsive(record, member))
    if target is not None and _needs_newer_target(member, record, target):
        blockers.append(members.lowest_supported(member, target))
    return blockers


def _needs_newer_target(member: Member, record: FormedRecord, target: Version | None) -> bool:
    """True if a serving member does not support the version to which the cluster would rise."""
    is_beyond = target is not None and member.lowest.key > target.key > record.acting.key
    return is_beyond and member.membership is MembershipState.SERVING


def must_acknowledge(record: ClusterRecord, member: Member) -> bool:
    """True if this member has yet to acknowledge that the acting version will rise (R19)."""
    # Without its answer, the others could switch while this member keeps the old behaviour.
    return member.acknowledged_revision < record.floor_revision and record.is_raising  # mutant: R19


def program_blockers(snapshot: Snapshot) -> list[Blocker]:
    """Return a blocker for each serving member whose program `holds_acting_version` (R33)."""
    return list(_program_blockers(_blocking_members(snapshot)))


def _program_blockers(candidates: Iterable[Member]) -> Iterator[Blocker]:
    return map(members.program_unhealthy, filter(_has_unhealthy_program, candidates))


def _has_unhealthy_program(member: Member) -> bool:
    return holds_acting_version(member) and member.membership is MembershipState.SERVING


def settle_blockers(snapshot: Snapshot) -> list[Blocker]:
    """Return a blocker for each serving member that has not confirmed the acting version (R13)."""
    return list(_settle_blockers(snapshot, _blocking_members(snapshot)))


def has_settled(snapshot: Snapshot) -> bool:
    """True once every serving member has confirmed the acting version."""
    return not any(_settle_blockers(snapshot, snapshot.members.values()))


def unconfirmed_names(snapshot: Snapshot) -> frozenset[str]:
    """Return the names of the serving members that have not confirmed the acting version."""
    return groups.names_where(snapshot, must_confirm, groups.record_without_turns(snapshot))


def _settle_blockers(snapshot: Snapshot, candidates: Iterable[Member]) -> Iterator[Blocker]:
    record = snapshot.record
    if record is None or record.acting is None:
        return
    for member in candidates:
        if not must_confirm(record, member):
            continue
        reason = members.not_confirmed(record, member)
        if member.obstacle is SwitchObstacle.RUNNING_OPERATION:
            reason = members.still_running(record, member, reason.since_ms)
        elif _has_failed_to_switch(member):
            reason = members.callback_failed(
                member.id, record.acting, member.failure, reason.since_ms
            )
        yield reason


def must_confirm(record: ClusterRecord, member: Member) -> bool:
    """True if this member serves, so the cluster waits for it to confirm its switch (R13)."""
    # Revisions are compared, and not versions, because a downgrade can bring a version back.
    if member.operating_revision >= record.raised_revision:  # mutant: R13
        return False
    if member.membership is not MembershipState.SERVING:
        return False  # it receives the acting version when it is admitted again
    # After lost writes, a member may be unable to operate until the data has been converted again.
    # The conversion begins only once the cluster has settled, so each would wait for the other.
    # mutant: R13w
    waits_for_conversion = (
        member.operating is None and record.data is not None and member.lowest > record.data
    )
    return not waits_for_conversion


def _data_blockers(snapshot: FormedSnapshot, record: ClusterRecord, now_ms: int) -> list[Blocker]:
    """Return the conversions and lost migrations that must end before the next raise."""
    # The next version may build on a lost migration, so an operator must decide on it first (R85).
    if record.open_notes:  # mutant: R85 raise
        is_due = record.is_conversion_due
        left = conversion_blockers(snapshot, now_ms, snapshot.collections.keys()) if is_due else []
        return open_blockers(snapshot, record) + left
    if not record.is_conversion_due and record.converting_back_from is None:
        return []
    pending = [data.data_version_pending(record)]
    # Only the master knows which final scans are over. The scans take only a moment, while other
    # work may take days, so they are reported only if nothing else is left.
    others = conversion_blockers(snapshot, now_ms, snapshot.collections.keys())
    if others or hook_blockers(snapshot, now_ms):
        return others or pending
    return conversion_blockers(snapshot, now_ms) or pending


def conversion_blockers(
    snapshot: FormedSnapshot, now_ms: int, audited: AbstractSet[str] = frozenset()
) -> list[Blocker]:
    """Return what keeps the data version from rising.

    `snapshot` was read after all members had confirmed the acting version, so its counts of older
    documents can only fall. `audited` has the parts in which a complete scan has found none.
    """
    record = snapshot.record
    if record.repartition is not None:
        return repartition_blockers(snapshot)
    # A partition that does not answer may still have older documents (R38).
    blockers = partition_blockers(snapshot)  # mutant: R38 missing
    for collection in conversion_progress(snapshot, now_ms):
        if not collection.target:
            blockers += codec_blockers(snapshot, collection)
            continue
        if collection.left:
            # If no member can convert these documents, "wait for the conversion" would be bad
            # advice.
            stuck = converter_blockers(snapshot, collection)
            blockers += stuck or [data.records_left(collection, record)]
        # The counters show no older document, but only a complete scan counts as proof.
        elif not collection.view.parked and not audited >= set(collection.parts):  # mutant: R28d
            blockers.append(data.scan_pending(collection, record))
        blockers += data.parked(collection)
    return blockers


def repartition_blockers(snapshot: Snapshot) -> list[Blocker]:
    """Return what delays the redistribution of shared data over other partitions (R39)."""
    record = snapshot.record
    change = record.repartition if record is not None else None
    if record is None or change is None:
        return []
    if record.is_moving:
        return [data.being_moved(change, snapshot.unmoved)]
    # A partition that does not answer may still accept writes, which the move would miss.
    missing = partition_blockers(snapshot)  # mutant: R39 closed
    # A member that does not know the new layout would not find the documents that have moved.
    return missing + [  # mutant: R39 informed
        members.not_informed(change, member)
        for member in members_by_name(snapshot)
        if member.membership is MembershipState.SERVING
        and member.acknowledged_revision < change.revision
        and not record.is_closed  # once writes are closed, all have acknowledged it
    ]


def hook_blockers(snapshot: Snapshot, now_ms: int) -> list[Blocker]:
    """Return a blocker for each due hook that has not succeeded yet."""
    record, begun = snapshot.record, hook_progress(snapshot, now_ms)
    if record is None or record.job is None or record.open_notes:
        return []
    wanted = due_hooks(snapshot)
    if wanted and record.job_awaits and not record.is_job_paused:
        return [awaits_vanished(note, now_ms) for note in record.job_awaits]
    capable = members_with_hooks(snapshot)
    blockers = [
        data.hook_pending(hook, record, capable) for hook in begun if not hook.state.finished
    ]
    owed = [note for note in owed_notes(snapshot) if note.migration.hook.key not in snapshot.steps]
    absent = [note for note in owed if not runners(snapshot, note.migration)]
    blockers += note_blockers(snapshot, record, absent)
    named = {hook.state.version for hook in begun} | {note.migration.version for note in absent}
    blockers += [
        data.hooks_not_begun(record.job.phase, version, record, capable)
        for version in sorted(wanted - named)
    ]
    if has_both_kinds(snapshot, record.job):
        blockers = data.hooks_of_both_kinds(blockers, record.job.phase)
    return data.hooks_paused(blockers, record) if record.is_job_paused else blockers


def forming_blockers(snapshot: Snapshot, now_ms: int) -> list[Blocker]:
    """Return what prevents a new cluster from choosing its first acting version."""
    record = snapshot.record
    if record is None:
        return [cluster.no_record()]
    if len(snapshot.members) < record.bootstrap_expect:
        return [cluster.forming(record, len(snapshot.members))]
    if now_ms < snapshot.quarantine_ends_ms:
        return [cluster.empty_store(record, _quarantine_left_s(snapshot, now_ms))]
    formats, blockers = stored_formats(snapshot), partition_blockers(snapshot)
    for member in members_by_name(snapshot) if formats else []:
        if member.lowest > formats[0]:
            blockers.append(data.too_old(member.id, member.lowest, formats[0]))
        # The cluster would form at a version that cannot read the newest of these documents.
        if member.installed < formats[-1]:  # mutant: R38 formed
            blockers.append(data.too_new(member.id, member.installed, formats[-1]))
    return blockers


def partition_blockers(snapshot: Snapshot) -> list[Blocker]:
    """Return a blocker for each range of partitions of shared data that could not be read."""
    ranges: list[list[int]] = []
    for partition in snapshot.missing_partitions:
        if ranges and ranges[-1][1] == partition - 1:
            ranges[-1][1] = partition
        else:
            ranges.append([partition, partition])
    count = len(snapshot.partitions)
    return [data.partitions_missing(first, last, count) for first, last in ranges]


def stored_formats(snapshot: Snapshot) -> list[Version]:
    """Return the formats of all documents of shared data, the oldest first.

    Even a new cluster can have documents, because partitions on other servers keep theirs when the
    cluster's own store has lost everything.
    """
    scheme = snapshot.record.scheme if snapshot.record is not None else ""
    formats = {format_ for view in snapshot.collections.values() for format_ in view.counts}
    return sorted(filter(None, (format_version(scheme, name) for name in formats)))


def verify_blockers(snapshot: Snapshot, now_ms: int) -> list[Blocker]:
    """Return what keeps a store that may have lost writes from being trusted again (R16).

    The store waits for the end of its quarantine. It also waits for each serving member to attach,
    which means to send the state on its disk, unless the member's lease has ended.
    """
    if snapshot.record is None or snapshot.verified:
        return []
    blockers = []
    if now_ms < snapshot.quarantine_ends_ms:
        blockers.append(cluster.store_unverified(snapshot, _quarantine_left_s(snapshot, now_ms)))
    # The record keeps the store's former identity until the first node has noticed the change.
    since_ms = now_ms if snapshot.record.identity else snapshot.unverified_since_ms
    waiting = [
        member.id
        for member in members_by_name(snapshot)
        if _is_refused_while_unverified(snapshot, member)
    ]
    for member in members_by_name(snapshot):
        # A member that does not serve is not awaited, because it needs a new admission anyway.
        serves = member.membership is MembershipState.SERVING
        attached = member.verification == snapshot.quarantine_until_ms
        # This member may be the only one that knows of a raise which the store has lost.
        if serves and not attached and not member.has_lease_ended(now_ms):  # mutant: R16b
            blockers.append(members.not_attached(member, since_ms, waiting))
    return blockers


def _is_refused_while_unverified(snapshot: Snapshot, member: Member) -> bool:
    """True if a node is still on standby after the time in which it could have joined (R74)."""
    is_attached = member.verification == snapshot.quarantine_until_ms
    since_ms = max(member.joined_at_ms, snapshot.quarantine_ends_ms)
    has_waited = is_attached and member.changed_at_ms > since_ms + JOINS_MS
    return has_waited and member.membership is MembershipState.STANDBY and not member.lease_ms


def _quarantine_left_s(snapshot: Snapshot, now_ms: int) -> int:
    return max(0, -(-(snapshot.quarantine_ends_ms - now_ms) // 1000))


def version_blockers(snapshot: Snapshot, expected: AbstractSet[str] = frozenset()) -> list[Blocker]:
    """Return a blocker for each member whose release keeps the upgrade from completing.

    The members in `expected` are allowed to have an older version than others, for example because
    a rollout is about to upgrade them.
    """
    record, highest = snapshot.record, highest_installed(snapshot)
    if not has_formed(record) or highest is None:
        return []
    installed, blockers = groups.by_installed(snapshot), []
    older = frozenset[str]().union(*(names for version, names in installed if version < highest))
    older, last = older - expected, record.rollout_end
    # If a rollback has missed only stopped members, nothing is left to do on the others.
    if installed[-1][1] <= stopped_names(snapshot) and is_rejected_release(record, highest):
        older = frozenset()
    was_downgrade = last is not None and last.kind is RolloutKind.DOWNGRADE
    missed = f"{highest} is on {join_names(installed[-1][1])}" if was_downgrade and older else ""
    standby = groups.by_membership(snapshot).get(MembershipState.STANDBY, frozenset())
    for member in groups.by_name(snapshot, older | standby):
        if is_below_acting(record, member):
            blockers.append(members.below_acting(record, member))
        elif member.id in older:
            since_ms = record.upgrade.started_at_ms if record.upgrade else 0
            since_ms = since_ms or member.changed_at_ms
            went_back = was_downgrade and last is not None and member.installed == last.version
            blocker = members.older_version(member, highest, since_ms, went_back=went_back)
            blockers.append(blocker.noting(missed, missed) if went_back else blocker)
        oldest = min(record.acting, record.data)
        if member.membership is MembershipState.STANDBY and member.lowest > oldest:
            blockers.append(members.too_new(record, member))
    return blockers


def _back_conversion_blockers(snapshot: FormedSnapshot, now_ms: int) -> list[Blocker]:
    """Return what a back conversion waits for.

    The hold and the members with the older release are not reported, because they are intended.
    """
    record, found = snapshot.record, _data_blockers(snapshot, snapshot.record, now_ms)
    found = [data.converting_back(blocker, record) for blocker in found]
    others = hook_blockers(snapshot, now_ms) + settle_blockers(snapshot)
    return _peer_blockers(snapshot) + found + others


def all_blockers(
    snapshot: Snapshot,
    now_ms: int,
    expected: AbstractSet[str] = frozenset(),
    excused: AbstractSet[str] = frozenset(),
) -> list[Blocker]:
    """Return everything that keeps an upgrade from finishing, except a rollout's own reasons.

    The list is empty if nothing is unfinished. Members in `expected` are not reported for having an
    older version, and members in `excused` are not reported for being out of service.
    """
    if not is_formed(snapshot) or not snapshot.verified:
        return raise_blockers(snapshot, now_ms)
    record = snapshot.record
    if record.converting_back_from is not None and record.is_settled and not record.is_raising:
        return _back_conversion_blockers(snapshot, now_ms)
    # Nobody must be advised to spread a release that cannot read the stored documents.
    unfit = later_release_blockers(snapshot, raise_target(snapshot, record))
    versions = unfit + version_blockers(snapshot, snapshot.members.keys() if unfit else expected)
    is_changing = record.upgrade is not None or record.is_raising or not record.is_settled
    differ = lowest_installed(snapshot) != highest_installed(snapshot)
    unfinished = versions or differ or is_changing
    hooks = hook_blockers(snapshot, now_ms)
    # While a conversion is due, its own blockers include those of the partitions.
    if record.is_settled and record.data == record.acting:
        hooks += repartition_blockers(snapshot) or partition_blockers(snapshot)
    if not unfinished and not holds_of(record):
        # A member that joined after the raise had settled may not have confirmed yet.
        others = settle_blockers(snapshot) + program_blockers(snapshot) + _peer_blockers(snapshot)
        return hooks + _data_blockers(snapshot, record, now_ms) + others
    raising = raise_blockers(snapshot, now_ms, excused)
    hooks = [blocker for blocker in hooks if blocker not in raising]
    return versions + raising + withdrawal_blockers(snapshot) + hooks

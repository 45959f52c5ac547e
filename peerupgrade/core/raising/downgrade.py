"""Lowering the acting version: what it requires, and how it is done.

Theory of operation: the acting version never falls by accident. A downgrade is requested by an
operator and committed separately. It is safe only if nothing is left of the newer version that the
older one could not handle: no document in a newer format, no completed migration or other run-once
function of the newer version, and no member that does not support the older one. So it starts from
a cluster whose members have all confirmed the acting version, and in which nothing else is in
progress. It takes two commits, that is, writes of the master to the store:

    formats enforced  no newer document exists, and none can be written from now on
    downgraded        acting := target; every member switches and confirms (R13). Until then,
                      every serving node must support the previous acting version

The replicas confirm the first commit before the second one. Otherwise a failover could restore a
newer document that had been deleted. The newer software is still installed, and the master would
raise the acting version again immediately. So the second commit also sets a hold, an order that the
version must not rise. Alternatively, that commit begins the rollout of the older version, which
keeps the version from rising for as long as it lasts.

If the newer release has failed and runs nowhere, nobody can finish its upgrade. The downgrade then
does not wait for the end of the upgrade. Nor do `before` hooks forbid the downgrade, because the
older release could also have returned right after those hooks (R61). Newer documents and migrations
still forbid it. The same rules apply if the version rose for a startup that has not succeeded,
whatever else runs (R68).

Nor is a later release in the way while it waits for its bake time, because no raise has begun.

An operator can have newer documents converted back instead; see `back_conversion`. A wait for older
jobs is no obstacle, even if it has not ended; see `core/data/backlog_waits.py`.

Operators, plans and the master all use the same list of `obstacles`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.data.backlog_waits import (
    changing_versions,
    waits_only_for_jobs,
    without_backlog_waits,
)
from peerupgrade.core.data.migrations import owed_notes
from peerupgrade.core.data.progress import due_hooks, format_version, has_command
from peerupgrade.core.data.readers import stored_documents
from peerupgrade.core.messages.requests import SetDowngrade
from peerupgrade.core.model import advised
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.holders import with_own_hold
from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.names import names_in_prose, natural_key
from peerupgrade.core.model.notes import downgrade_note
from peerupgrade.core.model.record import ClusterRecord, Downgrade, FormedRecord, has_formed
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.rules import Rule, rule_text
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import (
    ASK_WHY,
    Refusal,
    exclude,
    fix,
    install,
    run,
    wait,
)
from peerupgrade.core.raising.abort_hold import abort_hold
from peerupgrade.core.raising.back_conversion import (
    conversion_obstacles,
    is_left_over,
    newer_documents,
)
from peerupgrade.core.raising.blockers import highest_installed, settle_blockers, verify_blockers
from peerupgrade.core.raising.obstacles import Obstacle, fix_instead
from peerupgrade.core.raising.startups import is_paused_for_startup
from peerupgrade.core.raising.undisturbed import bake_ms
from peerupgrade.core.reasons.rollout_reasons import must_wait, wait_for_conversion
from peerupgrade.core.refusals import unverified_error

AGAIN_AFTERWARDS = wait("repeat this command once that has ended")
_CONVERT_BACK = fix("add --convert-back")
# Waiting does not remove these obstacles.
_PERMANENT_RULES = (Rule.HOOK_HAS_RUN, Rule.NEWER_DOCUMENTS)


def unverified_obstacle(snapshot: Snapshot) -> Obstacle:
    """Return why no command works yet. Waiting does not help if a dead member is the cause."""
    error, now_ms = unverified_error(), snapshot.now_ms
    missing = [one.subject for one in verify_blockers(snapshot, now_ms)]
    if snapshot.is_change_unnoticed or now_ms < snapshot.quarantine_ends_ms or not missing:
        return Obstacle(Rule.UNVERIFIED, error.message, error.ways)
    evidence = f"{error.message}; it waits for {names_in_prose(missing)}"
    bring_back = fix(
        "make sure that {nodes} can reach the store, and start {them} if need be", *missing
    )
    return Obstacle(Rule.UNVERIFIED, evidence, (bring_back, exclude(*missing)))


def obstacles(
    snapshot: Snapshot, target: Version, *, converts_back: bool = False
) -> list[Obstacle]:
    """Return everything that forbids lowering the acting version to `target`."""
    if not is_formed(snapshot):
        return [Obstacle(Rule.FORMING, rule_text(Rule.FORMING), (ASK_WHY,))]
    record = snapshot.record
    if not snapshot.verified:
        return [unverified_obstacle(snapshot)]
    # A second downgrade would overwrite the version from which the documents are being converted.
    if record.converting_back_from is not None:  # mutant: R89 twice
        evidence = f"shared data is being converted back to {record.acting}"
        evidence, way = wait_for_conversion(snapshot, evidence)
        return [Obstacle(Rule.DOWNGRADE_UNDER_WAY, evidence, (way,))]
    if target >= record.acting:
        evidence = f"the cluster acts at {record.acting}, which is not newer than {target}"
        return [
            Obstacle(Rule.NOT_LOWER, evidence, (fix(f"use a version older than {record.acting}"),))
        ]
    # If nobody operates, nobody can finish the upgrade, so the downgrade must not wait for it
    # (R61).
    has_no_operating_member = _has_no_operating_member(snapshot)  # mutant: R61
    has_failed = has_no_operating_member or is_paused_for_startup(record)
    may_abort_upgrade = has_failed or _is_only_waiting_left(snapshot, converts_back=converts_back)
    return [
        *_activity_obstacles(
            snapshot,
            record,
            has_no_operating_member=has_no_operating_member,
            may_abort_upgrade=may_abort_upgrade,
        ),
        *_member_obstacles(snapshot, target, has_no_operating_member=has_no_operating_member),
        *(conversion_obstacles if converts_back else _document_obstacles)(snapshot, target),
        *_hook_obstacles(snapshot, target, has_failed=has_failed),
        *_forgotten_migration_obstacles(snapshot),
    ]


def _is_only_waiting_left(snapshot: FormedSnapshot, *, converts_back: bool) -> bool:
    """True if the upgrade waits only for older jobs or the conversion, which may never succeed."""
    record = snapshot.record
    has_newer = (highest_installed(snapshot) or record.acting) > record.acting
    # The migration of a stopped program has left a trace if it has begun, unless writes were lost.
    may_have_begun = record.may_have_lost_hooks and owed_notes(snapshot)
    if (has_newer and not _awaits_bake_time(snapshot)) or record.is_raising or may_have_begun:
        return False
    return waits_only_for_jobs(snapshot) if due_hooks(snapshot) else converts_back


def _awaits_bake_time(snapshot: Snapshot) -> bool:
    """True if a newer release is being deployed or baked, and so has not changed anything yet.

    An active change may do harm in every request, so its kill switch cannot wait for that release.
    """
    record, newest = snapshot.record, highest_installed(snapshot)
    if not has_formed(record) or newest is None or record.is_raising:
        return False
    return newest > record.acting and bake_ms(snapshot) > 0


def _has_no_operating_member(snapshot: FormedSnapshot) -> bool:
    """True if no member but an observer can be operating, and no other change is half done."""
    record = snapshot.record
    if record.downgraded_from is not None or record.probation is not None:
        return False
    return not any(
        member.membership is MembershipState.SERVING
        and not (member.observes or member.has_lease_ended(snapshot.now_ms))
        for member in snapshot.members.values()
    )


def _activity_obstacles(
    snapshot: Snapshot,
    record: ClusterRecord,
    *,
    has_no_operating_member: bool,
    may_abort_upgrade: bool,
) -> Iterator[Obstacle]:
    if record.rollout is not None and not _is_requested_by_rollout(record):
        yield Obstacle(Rule.ROLLOUT_UNDER_WAY, *must_wait(snapshot, record.rollout))
    is_upgrading = record.upgrade is not None and not (
        _follows_aborted_downgrade(record) or _awaits_bake_time(snapshot)
    )
    is_unfinished = is_upgrading or record.is_raising or record.data != record.acting
    if is_unfinished and not may_abort_upgrade:
        above = [
            member.id for member in snapshot.members.values() if member.installed != record.acting
        ]
        others = f", and another version is installed on {names_in_prose(above)}" if above else ""
        undo = (
            run(advised.RollBack(record.acting)).to("undo it").before(AGAIN_AFTERWARDS),
            install(record.acting, *above),
        )
        yield Obstacle(
            Rule.UPGRADE_UNDER_WAY,
            f"an upgrade is in progress: the cluster acts at {record.acting}{others}",
            (*(undo if above else ()), wait("wait until it is complete (peerupgrade why)")),
        )
    if record.repartition is not None:
        yield Obstacle(
            Rule.REPARTITION_UNDER_WAY,
            f"records are being moved to {record.repartition.to} partitions",
            (wait("wait for its end; peerupgrade data show shows the progress"),),
        )
    waiting = settle_blockers(snapshot)
    if (waiting or not record.is_settled) and not has_no_operating_member:
        evidence = "; ".join(blocker.evidence for blocker in waiting)
        yield Obstacle(
            Rule.NOT_SETTLED,
            evidence or f"the cluster has not settled at {record.acting}",
            waiting[0].ways if waiting else (wait("wait a moment, until the master records it"),),
        )


def _is_requested_by_rollout(record: ClusterRecord) -> bool:
    """True if a rollout, whose members have prepared the older release, asked for the downgrade."""
    is_preparing = record.rollout is not None and record.rollout.phase is RolloutPhase.PREPARING
    return is_preparing and record.downgrade is not None


def _follows_aborted_downgrade(record: ClusterRecord) -> bool:
    """True if members have newer releases only because a downgrade was left unfinished.

    Such a cluster looks as if an upgrade were in progress, which would normally forbid a downgrade.
    In this case another downgrade must stay possible.
    """
    last = record.rollout_end
    return last is not None and last.kind is RolloutKind.DOWNGRADE and last.version == record.acting


def _member_obstacles(
    snapshot: Snapshot, target: Version, *, has_no_operating_member: bool
) -> Iterator[Obstacle]:
    for member in sorted(snapshot.members.values(), key=lambda member: natural_key(member.id)):
        if has_no_operating_member and member.has_lease_ended(snapshot.now_ms):
            continue  # no master is left to exclude it, and it needs a new admission to serve
        if member.lowest > target:
            yield Obstacle(
                Rule.LOWEST_ABOVE_TARGET,
                f"{member.id} supports {member.lowest} and newer, not {target}",
                (fix(f"install a version on {{nodes}} that supports {target}", member.id),),
            )
        # A host that is catching up serves nobody. It waits for this very downgrade to learn which
        # release it must install.
        if member.installed < target and not member.catches_up:
            yield Obstacle(
                Rule.INSTALLED_BELOW_TARGET,
                f"{member.id} has {member.installed}, which is older than {target}",
                (install(target, member.id, words=f"install {target} or newer on {{nodes}}"),),
            )


def _document_obstacles(snapshot: FormedSnapshot, target: Version) -> Iterator[Obstacle]:
    """Yield an obstacle for each group of documents that the release `target` cannot read."""
    record, ways = snapshot.record, [fix_instead(snapshot.record.acting)]
    newer = [one for one in newer_documents(snapshot, target) if not is_left_over(record, one)]
    # Suggest --convert-back only if no permanent obstacle would remain with that option.
    with_conversion = obstacles(snapshot, target, converts_back=True) if newer else []
    if not any(obstacle.rule in _PERMANENT_RULES for obstacle in with_conversion):
        ways.append(_CONVERT_BACK)
    for stored in newer:
        yield Obstacle(
            Rule.NEWER_DOCUMENTS,
            f"{counted(stored.count, 'record')} of {stored.collection!r}"
            f" {'is' if stored.count == 1 else 'are'} in the format of {stored.format}, which"
            f" {target} cannot read",
            tuple(ways),
        )


def _hook_obstacles(
    snapshot: FormedSnapshot, target: Version, *, has_failed: bool
) -> Iterator[Obstacle]:
    """Yield an obstacle for each version whose hooks rule out a downgrade to `target`.

    Hooks cannot be undone. A hook matters if its version is above `target` and not above the acting
    version. It counts as run if the store says so. It also counts if a member has merely registered
    it, because reaching its version has made it due. With `has_failed`, the newer release has
    failed, and its `before` hooks are ignored (R61).
    """
    hooks = {
        (one.phase, one.version) for one in without_backlog_waits(snapshot) if one.forbids_downgrade
    }
    record = snapshot.record
    hooks |= {(HookPhase.MIGRATION, note.migration.version) for note in record.open_notes}
    # The store has every migration that has begun since the raise, unless it has lost writes.
    is_store_complete = has_failed and record.data <= target and not record.may_have_lost_hooks
    for member in () if is_store_complete else snapshot.members.values():
        hooks |= {
            (str(phase), version)
            for phase in HookPhase
            if not has_command(member, phase)
            for version in changing_versions(member, phase)
        }
    commands = {(hook.phase, hook.version) for hook in snapshot.steps.values() if hook.is_command}
    for phase, version in sorted(hooks, key=lambda hook: (hook[1], hook[0])):
        if target < version <= record.acting and not (has_failed and phase == HookPhase.BEFORE):
            evidence = f"the {phase} hooks for {version} have run, and cannot be undone"
            if (phase, version) in commands:
                evidence += " (not every attempt is known to have said that a rollback is safe)"
            elif phase == HookPhase.MIGRATION:
                evidence += " (one that was skipped counts as run)"
            yield Obstacle(Rule.HOOK_HAS_RUN, evidence, (fix_instead(version),))


def _forgotten_migration_obstacles(snapshot: FormedSnapshot) -> Iterator[Obstacle]:
    """Yield an obstacle if the store may have lost what the last `migration_command` has said."""
    record, phase = snapshot.record, HookPhase.MIGRATION
    if not record.may_have_lost_hooks or record.completion is None:
        return
    known = {hook.version for hook in snapshot.steps.values() if hook.phase == phase}
    if record.acting not in known and any(
        has_command(member, phase) for member in snapshot.members.values()
    ):
        without = fix(f"run all agents without {phase.command} during the rollback")
        checked = "if you have checked the data yourself"
        yield Obstacle(
            Rule.HOOK_HAS_RUN,
            f"the store may have lost writes, and does not know whether the {phase.command} of"
            f" {record.acting} allows a rollback",
            (fix_instead(record.acting), replace(without, condition=checked)),
        )


def _can_read(record: ClusterRecord, format_: str, target: Version) -> bool:
    version = format_version(record.scheme, format_)
    return version is not None and version <= target


def conversion_advice(snapshot: Snapshot, target: Version, command: str) -> str:
    """Say how the `command` for a downgrade works if only documents forbid it; otherwise ""."""
    rules = {obstacle.rule for obstacle in obstacles(snapshot, target, converts_back=True)}
    if not is_formed(snapshot) or rules - {Rule.NO_CODECS} or not newer_documents(snapshot, target):
        return ""
    with_option = command.replace(" --wait", " --convert-back --wait")
    first = f"start one node with {snapshot.record.acting}, which has the downgrade, and "
    return f"{first if rules else ''}convert the records back: {with_option}"


class RequestDowngrade(Struct, frozen=True):
    """An operator's command to lower the acting version, without installing other software."""

    version: Version
    by: str
    reason: str = ""
    converts_back: bool = False


def request_downgrade(
    snapshot: Snapshot, command: RequestDowngrade, rollout: Rollout | None = None
) -> SetDowngrade:
    """Return the request to lower the acting version, or raise `RefusedError` with all obstacles.

    A `rollout` of the older release begins with the same write that lowers the version.
    """
    target, record = command.version, snapshot.record
    converts_back = command.converts_back
    check_obstacles(
        requested_obstacles(record) or obstacles(snapshot, target, converts_back=converts_back)
    )
    assert has_formed(record), "otherwise there was an obstacle"
    requested = Downgrade(
        target,
        command.by,
        command.reason,
        snapshot.now_ms,
        rollout=rollout,
        converts_back=converts_back,
    )
    kind = f"{HistoryKind.DOWNGRADE_TO} {target}"
    return SetDowngrade(record.revision, requested, kind, command.by, command.reason)


def requested_obstacles(record: ClusterRecord | None) -> list[Obstacle]:
    """Return an obstacle if an earlier downgrade still awaits the master's decision."""
    if record is None or record.downgrade is None:
        return []
    requested = record.downgrade
    evidence = f"a downgrade to {requested.version} is in progress, requested by {requested.by}"
    decision = wait("wait a moment for the master's decision; peerupgrade history shows it")
    return [Obstacle(Rule.DOWNGRADE_UNDER_WAY, evidence, (decision,))]


def check_obstacles(found: Sequence[Obstacle]) -> None:
    """Refuse a downgrade if there are any obstacles to it."""
    if not found:
        return
    # Normally the advice chains the first remedy of each obstacle, because all must be removed. But
    # the remedies of a permanent obstacle stand alone, and so does one that already has a next
    # step.
    permanent = [
        obstacle for rule in _PERMANENT_RULES for obstacle in found if obstacle.rule == rule
    ]
    first, *others = dict.fromkeys(obstacle.ways[0] for obstacle in found)
    ways = (permanent or found)[0].ways
    if others and not (permanent or first.then):
        ways = (first.before(*others),)
    raise Refusal("; ".join(obstacle.evidence for obstacle in found), found[0].rule, *ways)


def enforce_formats(snapshot: Snapshot, record: ClusterRecord, target: Version) -> ClusterRecord:
    """Begin a downgrade: return a record that forbids writing data that `target` cannot read.

    Documents that will be converted back may have any known format, so no write fails for that.
    """
    assert record.downgrade is not None
    known = {version for view in snapshot.collections.values() for version in view.counts}
    for member in snapshot.members.values():
        known |= {version.text for formats in member.collections.values() for version in formats}
    if not record.downgrade.converts_back:
        known = {version for version in known if _can_read(record, version, target)}
        known |= {one.format for one in stored_documents(snapshot) if is_left_over(record, one)}
    formats = tuple(sorted(known))
    return replace(
        record, downgrade=replace(record.downgrade, formats=formats, formats_enforced=True)
    )


def lower_acting(
    record: FormedRecord, target: Version, now_ms: int, *, has_nodes: bool = True
) -> ClusterRecord:
    """Return the cluster record with the acting version lowered to `target`, and kept there.

    The newer software is still installed, so the master would raise the version again at once. A
    hold, an order that it must not rise, prevents that. If a rollout of the older version follows,
    the rollout has the same effect. Then no hold is set, so that the next upgrade is not delayed.

    `has_nodes` is false if all members are observers. The rollout then ends at once, and the first
    node to start may have the newer release. So the cluster gets the hold for a rejected release,
    which ends by itself as soon as a node has another release.
    """
    requested = record.downgrade
    assert requested is not None
    lowered = replace(
        record,
        acting=target,
        floor=target,
        prepared=target,
        data=min(record.data, target),
        upgrade=None,
        bake=None,
        pause=None if is_paused_for_startup(record) else record.pause,
        announced_steps=tuple(step for step in record.announced_steps if step[1] <= target),
        migration_notes=tuple(
            note for note in record.migration_notes if note.migration.version <= target
        ),
        migrated=record.migrated and min(record.migrated, target),
        downgrade=None,
        downgrades=record.downgrades + 1,
        downgraded_from=record.acting,
    )
    rollout = requested.rollout or record.rollout
    if rollout is None:
        left = record.acting.text
        reason = downgrade_note(left, requested.reason)
        hold = Hold(
            requested.by, reason, now_ms, stated_cause=HoldCause.DOWNGRADE, left_version=left
        )
        # Without a hold, the master would raise the version again at once.
        return with_own_hold(lowered, hold)  # mutant: R22d
    if not has_nodes:
        lowered = with_own_hold(lowered, abort_hold(record.acting, requested.by, now_ms))
    return replace(lowered, rollout=replace(rollout, lowers_later=False))


def refuse_downgrade(record: ClusterRecord, why: str, now_ms: int) -> ClusterRecord:
    """Return the record without its downgrade, and with any rollout for it paused for `why`."""
    rollout = record.rollout
    if rollout is not None and _is_requested_by_rollout(record):
        reason = f"the acting version cannot be lowered, because {why}"
        pause = Hold(record.master, reason, now_ms, stated_cause=HoldCause.FAULT)
        rollout = replace(rollout, pause=rollout.pause or pause)
    return replace(record, downgrade=None, rollout=rollout)

"""Tells the master which changes of members it can ignore while it waits.

Every member reports several times during a raise. If the master looked at all members after each
report, a raise would cost the square of their number. So while it waits, it remembers the members
that must report first, and ignores most changes until the last of them has.
"""

from __future__ import annotations

from collections.abc import Iterable

from peerupgrade.core.data.progress import hook_versions
from peerupgrade.core.messages.broadcasts import FloorAcknowledged
from peerupgrade.core.model import groups
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import JobState, Member
from peerupgrade.core.model.record import ClusterRecord, FormedRecord, has_formed
from peerupgrade.core.model.service import runnable_jobs
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.raising.blockers import (
    awaiting_hooks,
    blocking_names,
    must_acknowledge,
    must_confirm,
    unconfirmed_names,
)
from peerupgrade.core.raising.level import level_laggards, speaks_higher_level
from peerupgrade.core.raising.schema_bake import awaited_schemas
from peerupgrade.core.raising.startups import is_paused_for_startup
from peerupgrade.core.raising.undisturbed import bake_ms


def awaited_members(snapshot: Snapshot) -> frozenset[str] | None:
    """Return the members that must all report before the master can decide anything.

    The master uses this to avoid examining all members after every report. For example, after a
    rise of the acting version, it waits for the members that have yet to confirm that version.

    Returns:
        Their names, or an empty set if the master is idle and waits for nobody.
        None means that the master must decide again after every change of a member.
    """
    record = snapshot.record
    if record is None or record.acting is None or not snapshot.verified:
        return None
    if record.rollout or record.downgrade or record.downgraded_from or record.repartition:
        return None
    if _depends_on_every_member(snapshot, record):
        return None
    if record.is_raising:
        # Members whose probes wait for the `before` hooks are not awaited. They may have nothing
        # new to report until the master has run those hooks.
        blocking = blocking_names(snapshot) - awaiting_hooks(snapshot)
        return (blocking or None) if record.is_settled else None
    if not record.is_settled:
        return unconfirmed_names(snapshot) or None
    if record.is_conversion_due:
        return None
    if record.upgrade is None:
        return frozenset(level_laggards(snapshot))
    installed = groups.by_installed(snapshot)
    if all(version <= record.acting for version, _ in installed):
        return None
    old = (names for version, names in installed if version == record.acting)
    return frozenset[str]().union(*old) or None


def _depends_on_every_member(snapshot: Snapshot, record: ClusterRecord) -> bool:
    """True if the health or the release of any member can change a bake time, or end a pause."""
    if (record.bake and not record.is_raising) or record.schema_bakes:
        return True
    if bake_ms(snapshot) and (speaks_higher_level(snapshot, record) or awaited_schemas(snapshot)):
        return True
    return is_paused_for_startup(record)


def answering_members(
    snapshot: Snapshot, acknowledged: Iterable[FloorAcknowledged]
) -> frozenset[str] | None:
    """Return the members whose answer the master awaits after it has written a version change.

    They must acknowledge that the acting version is about to rise, or confirm that they have
    switched to a new acting version. This function is a shortcut for the moment after that write,
    and ignores all other blockers. `snapshot` has the cluster record that the master has just
    written. Members whose acknowledgement is already in `acknowledged` are left out. None means
    that there is nobody in particular to wait for, so the master must decide again after every
    change.
    """
    record = snapshot.record
    if not has_formed(record) or record.rollout or record.repartition:
        return None
    must_answer = must_acknowledge if record.is_raising else must_confirm
    names = frozenset(
        [name for name, member in snapshot.members.items() if must_answer(record, member)]
    )
    floor = (record.epoch, record.floor_revision) if record.is_raising else None
    early = [
        early_ack.id
        for early_ack in acknowledged
        if (early_ack.epoch, early_ack.floor_revision) == floor
    ]
    return names.difference(early) or None


def still_awaited(awaited: frozenset[str] | None, reported: Iterable[str]) -> frozenset[str] | None:
    """Return the members that the master still waits for after some have reported.

    The result is None after the last one, which means that the master should decide again. If
    `awaited` is already None, or is empty because the master is idle, it is returned unchanged.
    """
    return (awaited.difference(reported) or None) if awaited else awaited


def may_allow_decision(snapshot: Snapshot, name: str, changed: Member | None) -> bool:
    """True if a member's change is so important that the master must look at it at once.

    While the master waits for certain members, it ignores other changes. The exceptions include a
    removed member, an older release and a new lease. `snapshot` is the state before the change.
    `changed` is the new state of the member, or None if it was removed.
    """
    record = snapshot.record
    if changed is None or not has_formed(record):
        return True
    if not snapshot.members or changed.awaits_contraction:
        return True
    known = snapshot.members.get(name)
    if runnable_jobs(changed) != (runnable_jobs(known) if known is not None else ()):
        return True
    # A failing job must move to another node now, and not only at the master's next read (R78).
    if any(run.state is JobState.FAILING for run in changed.process.runs or ()):
        return True
    # The member may be about to leave, and the next release is judged against its work (R69).
    if known is not None and _work_of(changed) != _work_of(known):
        return True
    if snapshot.stopped and changed.is_upgraded_in_place and known is None:
        return True  # the stopped nodes may be expected back now (R70)
    # If the member left before the master had noted its migration, that would be skipped (R86).
    if _changes_migrations(record, known, changed):  # mutant: R86 at once
        return True
    oldest_expected = record.floor if known is None else known.installed
    if changed.installed < oldest_expected:
        return True
    if changed.lease_ms and (known is None or _lease_of(known) != _lease_of(changed)):
        return True  # the end of its lease may be the next deadline
    # Another release of peerupgrade may allow the next protocol level.
    is_replaced = known is not None and _peerupgrade_of(known) != _peerupgrade_of(changed)
    return record.upgrade is None and (is_replaced or changed.installed > record.acting)


def _changes_migrations(record: FormedRecord, known: Member | None, changed: Member) -> bool:
    """True if a member's change affects the notes about hooks in the cluster record."""
    if known is not None and _hooks_of(known) == _hooks_of(changed):
        return False
    is_noted = any(note.member == changed.id for note in record.migration_notes)
    # A member can take the place of the one with a `before` hook, even if it has no hook itself.
    if is_noted or record.before_notes:
        return True
    versions = hook_versions(changed, HookPhase.MIGRATION).union(
        changed.steps.get(HookPhase.BEFORE, ())
    )
    return any(version > record.acting for version in versions)


def _hooks_of(member: Member) -> tuple[object, ...]:
    return member.steps, member.installed, member.process.program, member.process.hook_sources


def _work_of(member: Member) -> object:
    work = member.process.work
    return work and (work, bool(work.tallies) and member.process.is_closed)


def _peerupgrade_of(member: Member) -> tuple[str, int]:
    return member.release, member.highest_level


def _lease_of(member: Member) -> tuple[int, int]:
    return member.incarnation, member.lease_ms

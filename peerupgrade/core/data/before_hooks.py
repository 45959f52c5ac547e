"""Remembers the `before` hooks of a program that is stopped, so that the raise waits for it (R91).

Theory of operation: the master notes each hook in the cluster record when a member announces it.
While a serving member has the hook, `hook_runners` sees to it. While none has, and the hook has not
finished, its note holds the raise.

The program may also be gone for good. A hook cannot run after its raise, so a note that is dropped
by mistake is a silent loss, whereas one that is kept by mistake only asks for an operator. The
signs of a withdrawal are therefore stricter than those for migrations.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from peerupgrade.core.data.migration_tracking import is_release_withdrawn
from peerupgrade.core.data.migrations import recorded_above
from peerupgrade.core.model import groups
from peerupgrade.core.model.hook_names import named_hooks
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.migration_notes import BeforeHook, BeforeNote
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed, once_for_each
from peerupgrade.core.model.versions import Version


def due_before_notes(snapshot: FormedSnapshot, now_ms: int) -> tuple[BeforeNote, ...]:
    """Return the notes that the cluster record should have now."""
    stored, registered = snapshot.record.before_notes, _registrations(snapshot)
    known = {note.hook: note for note in stored if _is_open(snapshot, note.hook)}
    notes = [
        note
        for hook, note in known.items()
        if hook not in registered and not _is_withdrawn(snapshot, note)
    ]
    for hook, names in registered.items():
        if _is_open(snapshot, hook):
            note = known.get(hook)
            member = snapshot.members[note.member if note and note.member in names else min(names)]
            first = note or BeforeNote(hook.version, hook.name, now_ms, member.id, member.installed)
            program, module = member.process.program, _module_of(member, hook)
            notes.append(replace(first, member=member.id, program=program, module=module))
    # `are_different_hooks` needs the notes of finished hooks, so they stay until the raise.
    return tuple(sorted([*notes, *(note for note in stored if note.hook not in known)]))


def are_different_hooks(snapshot: Snapshot, one: HookState, other: HookState) -> bool:
    """True if members have both hooks, and one release has brought them, so neither is renamed."""
    notes = snapshot.record.before_notes if snapshot.record is not None else ()
    keys = {one.key, other.key}.intersection(hook.key for hook in _registrations(snapshot))
    releases = [str(note.release) for note in notes if note.hook.key in keys]
    return len(releases) > len({*releases})


def absent_hooks(snapshot: FormedSnapshot, upto: Version | None = None) -> list[BeforeNote]:
    """Return the notes of the unfinished hooks that no serving member has, up to a version."""
    serving = groups.by_membership(snapshot).get(MembershipState.SERVING, frozenset())
    return [
        note
        for note in snapshot.record.before_notes
        if (upto is None or note.version <= upto) and _is_open(snapshot, note.hook)
        if serving.isdisjoint(_registrations(snapshot).get(note.hook, ()))
    ]


def unrecorded_hooks(snapshot: Snapshot) -> list[BeforeHook]:
    """Return the members' hooks of past raises of which this snapshot has no trace."""
    if not is_formed(snapshot) or not snapshot.verified or snapshot.record.may_have_lost_hooks:
        return []
    record = snapshot.record
    since = recorded_above(record) or record.data
    return sorted(
        BeforeHook(hook.version, hook.name)
        for hook in _registrations(snapshot)
        if since < hook.version <= record.acting and hook.key not in snapshot.steps
    )


def missed_hooks(snapshot: Snapshot) -> list[BeforeHook]:
    """Return the hooks that no member had before their raise, given a snapshot with all hooks.

    One is left out if it may have run under a name that no member has any longer.
    """
    keys = {hook.key for hook in _registrations(snapshot)}
    begun = (hook for hook in snapshot.steps.values() if hook.phase == HookPhase.BEFORE)
    in_doubt = {hook.version for hook in begun if hook.key not in keys}
    return [one for one in unrecorded_hooks(snapshot) if one.version not in in_doubt]


@once_for_each
def _registrations(snapshot: Snapshot) -> Mapping[HookState, frozenset[str]]:
    found: dict[HookState, frozenset[str]] = {}
    for hooks, names in groups.grouped(snapshot, _hooks_of).items():
        for hook in hooks:
            found[hook] = found[hook] | names if hook in found else names
    return found


def _hooks_of(member: Member) -> frozenset[HookState]:
    return frozenset(hook for hook in named_hooks(member.steps) if hook.phase == HookPhase.BEFORE)


def _module_of(member: Member, hook: HookState) -> str:
    return next((one.module for one in member.process.hook_sources if one.name == hook.key), "")


def _is_open(snapshot: FormedSnapshot, hook: HookState) -> bool:
    has_finished = snapshot.steps.get(hook.key, hook).finished
    return hook.version > snapshot.record.acting and not has_finished


def _is_withdrawn(snapshot: FormedSnapshot, note: BeforeNote) -> bool:
    """True if there is a sign that a hook which no member has now will not come back."""
    if note.member in snapshot.members:  # it has returned without the hook
        return True
    if is_release_withdrawn(snapshot.record, note.release, note.version):
        return True
    has_failed = snapshot.steps.get(note.hook.key, note.hook).has_failed

    def takes_its_place(member: Member) -> bool:
        """True for a later container of its program that shows a rollback, a renaming or a fix."""
        is_later = member.ephemeral and not member.observes and member.joined_at_ms >= note.at_ms
        if not is_later or member.process.program != note.program:
            return False
        # Without a module, the hook may have a `name=`, which a renaming would have kept.
        has_another = bool(note.module) and any(
            hook.version == note.version and _module_of(member, hook) == note.module
            for hook in _hooks_of(member)
        )
        return has_failed or has_another or member.installed < note.version

    return any(map(takes_its_place, snapshot.members.values()))

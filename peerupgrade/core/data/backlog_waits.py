"""Tells the wait of a `Backlog` for older jobs from the migrations that change something.

Theory of operation: a backlog wait runs as a migration, because the data version must wait for it.
But it changes nothing, so it forbids no downgrade, whether it has ended or not. Its result does not
outlast a downgrade either, since older jobs are sent again afterwards. So the store forgets the
waits above the acting version whenever the floor moves, and the next upgrade waits anew.

A stored wait may lack its mark, and then looks like a migration of the program, which may have any
name. It counts as a backlog wait only while a member announces that very wait.
"""

from __future__ import annotations

from peerupgrade.core.data.migrations import owed_notes
from peerupgrade.core.data.progress import begun_hooks, due_hooks, has_command, hook_versions
from peerupgrade.core.model.hook_names import named_hooks
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version

_PHASE = HookPhase.MIGRATION


def known_backlog_waits(snapshot: Snapshot) -> list[HookState]:
    """Return the backlog waits that have begun, and those that members announce."""
    announced = (hook for one in snapshot.members.values() for hook in named_hooks(one.steps))
    return [hook for hook in (*snapshot.steps.values(), *announced) if hook.is_backlog_wait]


def without_backlog_waits(snapshot: Snapshot) -> list[HookState]:
    """Return the hooks that have begun, apart from the backlog waits."""
    waits = {hook.key for hook in known_backlog_waits(snapshot)}
    return [hook for hook in snapshot.steps.values() if hook.key not in waits]


def changing_versions(member: Member, phase: HookPhase) -> frozenset[Version]:
    """Return the versions for which a member has other hooks than backlog waits in this phase."""
    named = [hook for hook in named_hooks(member.steps) if hook.phase == phase]
    awaited = {hook.version for hook in named if hook.is_backlog_wait}
    changed = {hook.version for hook in named if not hook.is_backlog_wait}
    return hook_versions(member, phase) - (awaited - changed)


def waits_only_for_jobs(snapshot: Snapshot) -> bool:
    """True if hooks are due, and all of them are backlog waits."""
    waits, due = known_backlog_waits(snapshot), due_hooks(snapshot)
    keys = {hook.key for hook in waits}
    has_others = any(hook.key not in keys for hook in begun_hooks(snapshot)) or any(
        has_command(member, _PHASE) or due & changing_versions(member, _PHASE)
        for member in snapshot.members.values()
    )
    if has_others or owed_notes(snapshot):
        return False
    return bool(due) and due <= {hook.version for hook in waits}

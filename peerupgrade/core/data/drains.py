"""Tells a drain, the wait of a `Backlog` for older jobs, from the migrations that change something.

Theory of operation: a drain runs as a migration, because the data version must wait for it. But it
changes nothing, so it forbids no downgrade, whether it has ended or still waits. Its result does
not outlast a downgrade either, since older jobs are sent again afterwards. So the store forgets the
drains above the acting version whenever the floor moves, and the next upgrade waits anew.

Release 0.4.0 and older have recorded a drain like a migration of the program, which may have any
name. Such a record counts as a drain only while a member announces that very drain.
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


def known_drains(snapshot: Snapshot) -> list[HookState]:
    """Return the drains that have begun, and those that members announce."""
    announced = (hook for one in snapshot.members.values() for hook in named_hooks(one.steps))
    return [hook for hook in (*snapshot.steps.values(), *announced) if hook.is_drain]


def without_drains(snapshot: Snapshot) -> list[HookState]:
    """Return the hooks that have begun, apart from the drains."""
    drains = {hook.key for hook in known_drains(snapshot)}
    return [hook for hook in snapshot.steps.values() if hook.key not in drains]


def changing_versions(member: Member, phase: HookPhase) -> frozenset[Version]:
    """Return the versions for which a member has other hooks than drains in this phase."""
    named = [hook for hook in named_hooks(member.steps) if hook.phase == phase]
    drained = {hook.version for hook in named if hook.is_drain}
    changed = {hook.version for hook in named if not hook.is_drain}
    return hook_versions(member, phase) - (drained - changed)


def waits_only_for_jobs(snapshot: Snapshot) -> bool:
    """True if hooks are due, and all of them are drains."""
    drains, due = known_drains(snapshot), due_hooks(snapshot)
    keys = {hook.key for hook in drains}
    has_others = any(hook.key not in keys for hook in begun_hooks(snapshot)) or any(
        has_command(member, _PHASE) or due & changing_versions(member, _PHASE)
        for member in snapshot.members.values()
    )
    if has_others or owed_notes(snapshot):
        return False
    return bool(due) and due <= {hook.version for hook in drains}

"""For how long a node may answer that the gate of a change with a migration is closed (R98).

Theory of operation: a program writes the old form while a gate is closed, and the migration
converts that form once. So after the migration has begun, "closed" is a wrong answer, and nothing
repairs what the program then writes. A member need not care, because the migration waits until it
has switched. But the cluster forgets a member whose lease has ended, and the program of an
ephemeral node serves on (R53).

Such a node cannot tell whether the store is down for everybody, or only out of its own reach. So
both sides agree on a time, as with a lease:

    the node      answers for its grace period, counted from its last renewal of the lease
    the master    lets the migration wait as long, counted from the exclusion; see `vanished`

The master's period begins a lease later than the node's. That leaves room for clocks that drift,
and for an operation that has just got its answer.

A hold is the exception. Operators hold a version for days, and an outage of the store in that time
must not stop the application. The price is that a node which is cut off misses the hold's release.

An open gate stays right, and no migration overtakes the other closed gates, so those have no limit.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf

from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.hook_names import named_hooks
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import MembershipState, Profile
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Version

_WITHOUT_BAKE_MS = 900_000


def grace_ms(member: Profile) -> int:
    """Return for how long an ephemeral node keeps such a gate closed without its store."""
    return member.bake_ms or _WITHOUT_BAKE_MS


def versions_with_migration(
    steps: Mapping[str, Iterable[Version]], record: ClusterRecord | None
) -> frozenset[Version]:
    """Return the versions with a migration, either in these hooks or in another program.

    The wait of a backlog is left out, because it converts nothing.
    """
    own = (hook for hook in named_hooks(steps) if hook.phase == HookPhase.MIGRATION)
    noted = (note.migration.version for note in (record.migration_notes if record else ()))
    return frozenset((*noted, *(hook.version for hook in own if not hook.is_backlog_wait)))


def closed_until_s(
    membership: Membership, steps: Mapping[str, Iterable[Version]]
) -> dict[Version, float]:
    """Return until when, on the node's clock, each gate with a migration may be called closed.

    `steps` has the program's hooks, which an observer does not announce. Only versions whose
    gate can be both open and closed in this release are included.
    """
    record, config = membership.newest_record or membership.peer_record, membership.config
    awaited_s, held_s = _awaited_until_s(membership), _held_until_s(membership, record)

    def until_s(version: Version) -> float:
        if record is None or record.acting is None:
            return awaited_s
        if version > record.acting:
            return max(awaited_s, held_s)  # mutant: R98 hold
        # A node that returns after the others have switched has a new lease, but the migration no
        # longer waits for it, or for the operations that it began before.
        return -inf if record.is_settled else awaited_s  # mutant: R98 returned

    versions = versions_with_migration(steps, record)
    return {one: until_s(one) for one in versions if config.lowest < one <= config.installed}


def has_outlasted_grace(membership: Membership, now: float) -> bool:
    """True if an ephemeral node has lacked its store for so long that a migration may have run."""
    has_had_lease = membership.config.ephemeral and membership.lease.renewed_s > -inf
    return has_had_lease and now >= _awaited_until_s(membership)


def _awaited_until_s(membership: Membership) -> float:
    """Return until when a migration is sure to wait for this node."""
    config, lease = membership.config, membership.lease
    if config.ephemeral:
        # Without this limit, a node that is cut off writes the old form after the migration.
        return lease.renewed_s + max(grace_ms(config) / 1000, lease.duration_s)  # mutant: R98 node
    # Any other node refuses work once it is no member, so nothing waits for it from then on.
    is_member = membership.registration.registered
    if not is_member or membership.member_state is MembershipState.STANDBY:
        return inf if membership.is_unconfirmed else -inf
    return lease.deadline_s if lease.duration_s else inf


def _held_until_s(membership: Membership, record: ClusterRecord | None) -> float:
    """Return when the last hold ends by itself, on the node's clock."""
    ends_ms = [hold.until_ms or inf for hold in (holds_of(record) if record else ())]
    end_ms = max(ends_ms, default=-inf)
    return inf if end_ms == inf else end_ms / 1000 - membership.store_ahead_s

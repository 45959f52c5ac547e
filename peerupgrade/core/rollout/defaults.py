"""The options of a new rollout whose defaults depend on the cluster.

Theory of operation: a stored rollout has a value for each option, which every master obeys. So
these defaults are chosen when the rollout begins. Only the bake time may follow later, because an
embedded program announces its migrations once the first node has the new release.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection

from msgspec.structs import replace

from peerupgrade.core.data.migrations import runs_migration
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_options import Changes, OnUnhealthy
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, has_rollout
from peerupgrade.core.raising.acting import Decision, DecisionKind
from peerupgrade.core.rollout.budget import rollout_budget
from peerupgrade.core.rollout.changes import with_rollout
from peerupgrade.core.rollout.decisions import changed
from peerupgrade.core.rollout.members import pending_members

CHOSEN_BY_CLUSTER = ("on_unhealthy", "bake_ms")
MIGRATION_BAKE_MS = 60_000


def unchosen_options(changes: Changes) -> tuple[str, ...]:
    """Name the options that an operator who has given `changes` leaves to the cluster."""
    return tuple(name for name in CHOSEN_BY_CLUSTER if name not in changes)


def with_defaults(snapshot: FormedSnapshot, rollout: Rollout, unchosen: Collection[str]) -> Rollout:
    """Return a new rollout with the cluster's choice for each of its `unchosen` options."""
    if not rollout.phase.goes_forward:
        return rollout
    pending = pending_members(with_rollout(snapshot, rollout))
    # A pause would leave the bad release serving. But a rollback that a host cannot carry out would
    # only take the operator's choices away.
    if "on_unhealthy" in unchosen and all(one.goes_back for one in pending):  # mutant: default all
        strategy = dataclasses.replace(rollout.strategy, on_unhealthy=OnUnhealthy.ALL)
        rollout = replace(rollout, strategy=strategy)
    if "bake_ms" not in unchosen:
        return rollout
    # A soak time only comes before the next host. Without one, nothing would watch the release.
    if _is_one_batch(snapshot, rollout, pending):  # mutant: default soak
        strategy = dataclasses.replace(rollout.strategy, bake_ms=rollout.strategy.soak_ms)
        rollout = replace(rollout, strategy=strategy)
    return _with_due_bake(snapshot, replace(rollout, may_get_bake=True))


def _is_one_batch(snapshot: FormedSnapshot, rollout: Rollout, pending: Collection[Member]) -> bool:
    """True if monitored agents would all get a newer release at once, as a single host does."""
    is_watched = all(one.health is not None and not one.has_own_program for one in pending)
    has_raise = rollout.version > snapshot.record.acting and not rollout.skipped
    is_at_once = len(pending) <= rollout_budget(with_rollout(snapshot, rollout))
    is_chosen = groups.names_where(snapshot, _has_chosen_bake)
    return is_watched and has_raise and is_at_once and not is_chosen


def bake_for_migration(snapshot: Snapshot) -> Decision | None:
    """Return the decision to give the rollout a bake time, if a member has brought a migration."""
    if not has_rollout(snapshot) or not snapshot.verified:
        return None
    record = snapshot.record
    baking = _with_due_bake(snapshot, record.rollout)
    if baking is record.rollout:
        return None
    why = f"{baking.version} has a migration, so it gets a bake time of one minute"
    return changed(DecisionKind.ROLLOUT_ADJUSTED, record, baking, why)


def _with_due_bake(snapshot: FormedSnapshot, rollout: Rollout) -> Rollout:
    if not (rollout.may_get_bake and rollout.phase.goes_forward):
        return rollout
    # A migration forbids a rollback, so the release must first show that it keeps running.
    if not runs_migration(snapshot, rollout.version):  # mutant: default bake
        return rollout
    if groups.names_where(snapshot, _has_chosen_bake):
        return rollout
    strategy = dataclasses.replace(
        rollout.strategy, bake_ms=max(MIGRATION_BAKE_MS, rollout.strategy.bake_ms)
    )
    return replace(rollout, strategy=strategy, may_get_bake=False)


def _has_chosen_bake(member: Member) -> bool:
    return member.has_bake_setting or member.bake_ms > 0

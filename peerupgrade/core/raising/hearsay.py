"""Finds the members that report a release without evidence that their program runs it (R101).

Theory of operation: an agent reports the release with which it has last seen its program start. If
another release is installed, the old code may still serve, and a raise would break it.

An agent that watches no port never sees a start, even if its restart step works. Its word is
therefore accepted, unless the raise would run a migration, which cannot be taken back.
"""

from __future__ import annotations

from peerupgrade.core.data.migrations import runs_migration
from peerupgrade.core.model import groups
from peerupgrade.core.model.evidence import may_run_earlier_release, sees_only_redirects
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.snapshot import FormedSnapshot


def unproven_names(snapshot: FormedSnapshot) -> frozenset[str]:
    """Name the members that lack the evidence which a raise or an upgrade needs of them."""
    names = groups.names_where(snapshot, may_run_earlier_release)
    if names and not _has_migration_ahead(snapshot):  # mutant: R101 migration
        names &= groups.names_where(snapshot, _has_port)
    rollout = snapshot.record.rollout
    if rollout is None or rollout.kind is not RolloutKind.UPGRADE:
        return names
    # The start of the rollout was not refused, so it is the new release that redirects the probes.
    return names | (groups.names_where(snapshot, sees_only_redirects) - rollout.skipped_set)


def unproven_before_raise(snapshot: FormedSnapshot) -> list[Member]:
    """List the members that hold the raise to their release, because they lack evidence."""
    record = snapshot.record
    if record.downgraded_from is not None:  # the return from a downgrade only undoes a change
        return []
    unproven = groups.by_name(snapshot, unproven_names(snapshot))
    return [member for member in unproven if member.installed > record.acting]


def _has_port(member: Member) -> bool:
    return member.process.last_start is not None and member.process.last_start.has_port


def _has_migration_ahead(snapshot: FormedSnapshot) -> bool:
    newest, _ = groups.by_installed(snapshot)[-1]
    return runs_migration(snapshot, newest)

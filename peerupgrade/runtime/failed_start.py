"""Errors of a start that need a look at the whole cluster, because no command may be at hand."""

from __future__ import annotations

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.raising.blockers import verify_blockers
from peerupgrade.core.raising.downgrade import obstacles
from peerupgrade.errors import RefusedError, UnavailableError


def stuck_verification(snapshot: Snapshot, name: str, cluster: str) -> UnavailableError | None:
    """Return an error if the store stays unverified until an operator acts; otherwise None.

    A quarantine and a lease end by themselves, but a dead member without a lease never attaches.
    """
    if snapshot.now_ms < snapshot.quarantine_until_ms:
        return None
    found = verify_blockers(snapshot, snapshot.now_ms)
    stuck = [one for one in found if not snapshot.members[one.subject].lease_ms]
    if not stuck:
        return None
    return UnavailableError(
        f"node {name!r} cannot join, because the store has restarted and is not verified:"
        f" {'; '.join(one.evidence for one in stuck)}",
        hint=f"start {stuck[0].subject} again; or, if it is gone for good: peerupgrade exclude"
        f" {stuck[0].subject} --confirm-stopped --reason gone --cluster {cluster} --store URL",
    )


def downgrade_command(config: NodeConfig, cluster: str) -> str:
    """Return the command that lets the release of a node return."""
    return f"peerupgrade downgrade start {config.installed} --cluster {cluster} --store URL"


def late_rollback(
    error: RefusedError, snapshot: Snapshot, config: NodeConfig, cluster: str
) -> RefusedError:
    """Return the refusal of an older release with the command that would admit it."""
    command = downgrade_command(config, cluster)
    found = "; ".join(one.evidence for one in obstacles(snapshot, config.installed))
    way_back = f"to return to this release, run: {command}"
    if found:
        way_back = f"`{command}` would admit this release, but is refused as unsafe: {found}"
    return RefusedError(error.message, rule=error.rule, hint=f"{error.hint}; or, {way_back}")

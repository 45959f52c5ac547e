"""Builds the errors of a failed start that depend on the state of the whole cluster.

They include the diagnosis, because no node may be running that `peerupgrade why` could ask.
"""

from __future__ import annotations

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.raising.blockers import verify_blockers
from peerupgrade.core.raising.downgrade import obstacles
from peerupgrade.errors import RefusedError, UnavailableError


def stuck_verification(snapshot: Snapshot, name: str, cluster: str) -> UnavailableError | None:
    """Return an error if a restarted store will admit no node until an operator acts, or None.

    After a restart, the store admits nobody until the members have checked it for lost writes. Its
    waiting period and the members' leases end by themselves, but a dead member without a lease
    never checks in.
    """
    if snapshot.now_ms < snapshot.quarantine_until_ms:
        return None
    blockers = verify_blockers(snapshot, snapshot.now_ms)
    stuck = [blocker for blocker in blockers if not snapshot.members[blocker.subject].lease_ms]
    if not stuck:
        return None
    return UnavailableError(
        f"node {name!r} cannot join, because the store has restarted and is not verified:"
        f" {'; '.join(blocker.evidence for blocker in stuck)}",
        hint=f"start {stuck[0].subject} again; or, if it is gone for good: peerupgrade exclude"
        f" {stuck[0].subject} --confirm-stopped --reason gone --cluster {cluster} --store URL",
    )


def downgrade_command(config: NodeConfig, cluster: str) -> str:
    """Return the command that lowers the acting version to the release that this node has."""
    return f"peerupgrade downgrade start {config.installed} --cluster {cluster} --store URL"


def late_rollback(
    error: RefusedError, snapshot: Snapshot, config: NodeConfig, cluster: str
) -> RefusedError:
    """Extend the error of a node whose release is too old with the command that would admit it."""
    command = downgrade_command(config, cluster)
    evidence = "; ".join(obstacle.evidence for obstacle in obstacles(snapshot, config.installed))
    way_back = f"to return to this release, run: {command}"
    if evidence:
        way_back = f"`{command}` would admit this release, but is refused as unsafe: {evidence}"
    return RefusedError(error.message, rule=error.rule, hint=f"{error.hint}; or, {way_back}")

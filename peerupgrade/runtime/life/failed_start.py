"""Builds the errors for a node that cannot start because of the state of its cluster.

Each error explains the cause itself. The command `peerupgrade why` would need a running node to
ask, and perhaps there is none.
"""

from __future__ import annotations

from collections.abc import Sequence

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages.replies import Failed
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.raising.blockers import JOINS_MS, verify_blockers
from peerupgrade.core.raising.downgrade import conversion_advice, obstacles
from peerupgrade.core.refusals import VERSION_RULES, may_be_foreign, with_rollback_hint
from peerupgrade.core.rollout.members import takes_part
from peerupgrade.errors import RefusedError, UnavailableError
from peerupgrade.settings import Settings


def stuck_verification(
    snapshot: Snapshot, config: NodeConfig, cluster: str
) -> UnavailableError | None:
    """Return an error if a restarted store will not admit a node until an operator acts, or None.

    After a restart, the store waits until each member has either checked it for lost writes, or
    lost its lease. A dead member without a lease therefore blocks the releases that are not in
    use (R74). `config` is that of the node that waits to be admitted.
    """
    if snapshot.now_ms < snapshot.quarantine_ends_ms + JOINS_MS:
        return None
    blockers = verify_blockers(snapshot, snapshot.now_ms)
    stuck = [blocker for blocker in blockers if not snapshot.members[blocker.subject].lease_ms]
    if not stuck:
        return None
    return UnavailableError(
        f"node {config.id!r} cannot join, because the store has restarted and is not verified:"
        f" {'; '.join(blocker.evidence for blocker in stuck)}; no living member shows that"
        f" release {config.installed} is still safe",
        hint=f"start {stuck[0].subject} again; or, if it is gone for good: peerupgrade exclude"
        f" {stuck[0].subject} --confirm-stopped --reason gone {_target(config, cluster)}",
    )


def no_election(name: str, failures: Sequence[Failed]) -> UnavailableError:
    """Return the error for a node that needs a master to join. `failures` are the servers'."""
    causes = "; ".join(dict.fromkeys(failure.reason for failure in failures))
    return UnavailableError(
        f"node {name!r} cannot join, because no master can be elected:"
        f" {causes or 'no election has ended in time'}",
        hint="if the servers are far away or this process is busy, increase lock_ttl_s; otherwise"
        " check the store and the lock_servers",
    )


def _downgrade_command(config: NodeConfig, cluster: str) -> str:
    """Return the command that lowers the acting version to the release that this node has."""
    return f"peerupgrade downgrade start {config.installed} --wait {_target(config, cluster)}"


def rollback_command(config: NodeConfig, cluster: str) -> str:
    """Return the command that takes the whole cluster back to the release that this node has."""
    return f"peerupgrade rollback {config.installed} --wait {_target(config, cluster)}"


def _container_command(config: NodeConfig, cluster: str) -> str:
    """Return the command that admits this container. It is often run where no terminal can ask."""
    return f"peerupgrade rollback {config.installed} --yes --wait {_target(config, cluster)}"


def _target(config: NodeConfig, cluster: str) -> str:
    """Return the options with which a command reaches this node's cluster."""
    return f"--cluster {cluster}" if _is_local(config) else f"--cluster {cluster} --store URL"


def _is_local(config: NodeConfig) -> bool:
    """True if the nodes start their own store. It has no URL to give, so commands ask a node."""
    return bool(config.store) and "://" not in config.store


def late_rollback(
    error: RefusedError, snapshot: Snapshot, config: NodeConfig, cluster: str
) -> RefusedError:
    """Add the command for a downgrade, and its obstacles, to the refusal of an old release."""
    if snapshot.record is not None and may_be_foreign(config.scheme, snapshot.record):
        return error  # the command would turn off the changes of another application
    # A rollback would install the release on the newer members, unless they are ephemeral. Only
    # agents are expected to have a step for that.
    newer = [member for member in snapshot.members.values() if member.installed > config.installed]
    is_deployed = config.ephemeral or config.bake_ms or (config.has_own_program and newer)
    command = (_downgrade_command if is_deployed else rollback_command)(config, cluster)
    # Nodes of the newer release do the conversion, and a rollback would then drain embedded ones.
    lowering = _downgrade_command(config, cluster) if config.has_own_program else command
    if config.ephemeral and not any(map(takes_part, newer)):
        # A conversion can lose fields, so its command shows them and asks.
        command, lowering = _container_command(config, cluster), rollback_command(config, cluster)
    evidence = "; ".join(obstacle.evidence for obstacle in obstacles(snapshot, config.installed))
    when = " while a newer node answers commands" if _is_local(config) else ""
    rollback_hint = f"to return to this release{when}, run: {command}"
    if evidence and (advice := conversion_advice(snapshot, config.installed, lowering)):
        rollback_hint = (
            f"to return to this release, {advice} (without that, it is unsafe: {evidence})"
        )
    elif evidence:
        rollback_hint = (
            f"`{command}` would admit this release, but is refused as unsafe: {evidence}"
        )
    return with_rollback_hint(error, rollback_hint)


def start_over_hint(rule: str, settings: Settings) -> str:
    """Return how to delete a local cluster that refuses a node's release; "" in other cases."""
    if settings.store or settings.state_dir or rule not in (*VERSION_RULES, Rule.OTHER_SCHEME):
        return ""
    return (
        "to delete this local cluster with its shared data, stop its nodes and run: peerupgrade"
        f" start-over --cluster {settings.cluster}"
    )


def forming_warning(config: NodeConfig, settings: Settings) -> str:
    """Return the warning for a node that forms a new cluster; "" unless it has changes.

    An application's first release normally has none. So the node has probably missed its real
    cluster, and is about to open its gates beside older releases.
    """
    if not (settings.changes and config.store):
        return ""
    return (
        f"{config.id} forms the new cluster {settings.cluster!r} in the store at {config.store},"
        f" although it already has changes. Those up to {config.installed} can become active at"
        " once, without a bake time or hooks. If this application has run before, check the"
        " settings store and cluster, and whether the store has lost its data."
    )

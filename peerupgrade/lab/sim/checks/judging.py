"""Checks of the invariants, shared by the random simulator and the exhaustive search (explorer).

`lab.invariants` says what must never happen. These functions pass it the facts that
both the simulator and the explorer know, and raise `ViolationError` for the first violation.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from peerupgrade.core.model.versions import Version
from peerupgrade.lab import invariants


class ViolationError(AssertionError):
    """A simulated cluster has broken one of the invariants."""


def require(*problems: str | None) -> None:
    """Raise `ViolationError` for the first problem; None stands for an invariant that holds."""
    for problem in problems:
        if problem is not None:
            raise ViolationError(problem)


def check_moment(
    record: ClusterRecord | None,
    everyone: Sequence[invariants.OperatingNode],
    reachable: Sequence[invariants.OperatingNode],
    reported: Sequence[invariants.OperatingNode],
    excluded: Collection[tuple[str, int]],
) -> None:
    """Check the invariants about versions that must hold at every moment in a cluster.

    For example, the acting version is not above any installed one, all serving nodes understand
    each other, and no excluded process serves.

    Args:
        record: The state of the cluster, or None while the store may have lost writes.
        everyone: All nodes that operate, which means that they are serving.
        reachable: The operating nodes that the store knows or can reach.
        reported: The operating nodes whose installed version the store can know.
        excluded: Every node process that was removed from the cluster by force, as its identifying
            token and the number that it got when it joined.
    """
    require(
        invariants.acting_not_above_installed(record, reported),
        invariants.provisional_understood(reported),
        invariants.operates_within_supported(everyone),
        invariants.mutually_understood(reported),
        invariants.protocol_understood(reachable),
        invariants.excluded_never_operates(excluded, everyone),
    )


def check_operating(
    node_id: str,
    version: Version,
    disk: PersistedState,
    known: invariants.ActingOrder | None,
    *,
    store_lost: bool,
) -> invariants.ActingOrder:
    """Check that a node has saved the version that it switches to, and does not fall back.

    A switch to an older version is allowed only in a downgrade. `known` is the result of the
    previous call for this node, if any. `store_lost` is True once the store has lost writes.

    Returns:
        The number of downgrades that the node knows of, and the sort key of `version`. Pass this
        pair as `known` in the next call.
    """
    record = disk.record
    reached = (record.downgrades if record is not None else 0, version.key)
    require(
        invariants.node_never_falls_back(node_id, known, reached, store_lost=store_lost),
        invariants.persisted_before_operating(node_id, version, record),
    )
    return reached


def check_commit(before: ClusterRecord | None, record: ClusterRecord, *, held: bool) -> None:
    """Check that the master neither lowers the acting version wrongly nor raises it too early.

    `before` and `record` are the state of the cluster before and after the master's change. `held`
    says whether an operator's order that the version must not rise is still in force.
    """
    was = before.acting if before is not None else None
    require(
        invariants.acting_never_falls(before, record),
        invariants.no_raise_while_held(held, was, record.acting),
        invariants.no_raise_while_rollout_holds(before, record.acting),
    )


def check_turn_step(
    node_id: str,
    progress: TurnProgress,
    ended: Collection[tuple[str, TurnStep, int]],
    member: Member | None,
    *,
    operates: bool,
) -> None:
    """Check that an upgrade step runs only once, and installs nothing on a node in service.

    Args:
        node_id: The name of the node on which the step begins.
        progress: The step, and the node upgrade (turn) to which it belongs.
        ended: The steps that have already run on the node, each as (id of the node's upgrade, step,
            number of the attempt).
        member: The store's entry for the node; None if it has none, or may have lost writes.
        operates: Whether the node still serves.
    """
    require(invariants.step_ran_once(node_id, ended, progress))
    if progress.step in (TurnStep.INSTALL, TurnStep.RESTART):
        require(invariants.drained_before_install(node_id, member, operates=operates))


def check_completion(
    record: ClusterRecord,
    members: Iterable[Member],
    completed: Collection[str],
    completion: str,
    *,
    store_lost: bool,
) -> None:
    """Check that an upgrade which the cluster declares complete really is, and is declared once.

    `completion` identifies this upgrade, and `completed` has those declared before. After the store
    has lost writes, a second declaration is allowed.
    """
    require(invariants.completion_is_true(record, members))
    if not store_lost:
        require(invariants.completed_once(completed, completion))

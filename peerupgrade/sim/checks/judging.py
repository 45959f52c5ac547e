"""Checks that the simulator and the explorer share.

`reference_model.invariants` says what must never happen. These functions pass it what both
observers know, and raise the first problem.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from peerupgrade.core.model.versions import Version
from peerupgrade.reference_model import invariants


class ViolationError(AssertionError):
    """An invariant does not hold."""


def require(*problems: str | None) -> None:
    """Raise the first problem.

    Raises:
        ViolationError: there is one.
    """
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
    """Check what must hold at any moment.

    Args:
        record: the store's record, if it is verified.
        everyone: the nodes that operate.
        reachable: those that the store knows or can reach.
        reported: those whose installed version the store can know.
        excluded: token and incarnation of every start that was excluded.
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
    """Check the version at which a node begins to operate.

    Args:
        node_id: the node.
        version: the version.
        disk: what is on its disk.
        known: how far the node had come before.
        store_lost: True once the store has lost writes.

    Returns:
        How far the node has come now.
    """
    record = disk.record
    reached = (record.downgrades if record is not None else 0, version.key)
    require(
        invariants.node_never_falls_back(node_id, known, reached, store_lost=store_lost),
        invariants.persisted_before_operating(node_id, version, record),
    )
    return reached


def check_commit(before: ClusterRecord | None, record: ClusterRecord, *, held: bool) -> None:
    """Check a committed record; `held`: a hold was acknowledged and is still in force."""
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
    """Check a step of a node upgrade that begins.

    Args:
        node_id: the node.
        progress: which step of which turn.
        ended: turn, step and attempt of every step that has run there.
        member: the node's registration, if the store is verified and has it.
        operates: whether the node operates.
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
    """Check that an upgrade is complete when the record says so, and that it says so once."""
    require(invariants.completion_is_true(record, members))
    if not store_lost:
        require(invariants.completed_once(completed, completion))

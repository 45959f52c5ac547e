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
from tests.sim import invariants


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

    `record` is None while the store is unverified. `everyone` lists all operating nodes.
    `reachable` leaves out the nodes that the store has forgotten and that cannot know this yet.
    `reported` also leaves out the nodes with an older release that the store has not been told
    about. `excluded` has the token and incarnation of each excluded process.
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

    Return the node's `acting_order`, which the next call gets as `known`.
    """
    record = disk.record
    reached = (record.downgrades if record is not None else 0, version.key)
    require(
        invariants.node_never_falls_back(node_id, known, reached, store_lost=store_lost),
        invariants.persisted_before_operating(node_id, version, record),
    )
    return reached


def check_commit(before: ClusterRecord | None, record: ClusterRecord, *, held: bool) -> None:
    """Check that a commit neither lowers the acting version wrongly nor raises it too early."""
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
    """Check `step_ran_once` and `drained_before_install` for a step that begins."""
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
    """Check that a completion is true, and is declared only once unless the store lost writes."""
    require(invariants.completion_is_true(record, members))
    if not store_lost:
        require(invariants.completed_once(completed, completion))

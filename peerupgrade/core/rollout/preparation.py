"""Preparation of a rollout: members get the release ready, as by a download, while they serve.

Theory of operation: a rollout begins by letting its members prepare, a few at a time. No member is
drained before all that can have prepared, so a version that one of them cannot get costs nobody a
moment of service. A member that prepares does not count as down. The master's order to prepare is
part of the rollout until the member has prepared; a failed one stays there for an operator.

    give order -> (the member prepares) -> remove order

Members without a prepare step are not waited for. Those that are down are waited for only before
a downgrade lowers the acting version. An upgrade that is rolled back prepares nothing, because it
should end an incident as fast as possible.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord, RolloutRecord
from peerupgrade.core.model.rollout import Rollout, Turn, TurnState
from peerupgrade.core.model.service import is_unconfirmed
from peerupgrade.core.model.snapshot import (
    RolloutSnapshot,
    Snapshot,
    is_below_acting,
    once_for_each,
)
from peerupgrade.core.rollout.members import (
    is_rolling_back,
    parse_id,
    pending_members,
    pending_names,
)
from peerupgrade.core.rollout.turns import is_stopped, turn_progress


def has_prepared(rollout: Rollout, member: Member) -> bool:
    """True if the member has got the rollout's release ready, for example by downloading it.

    It is also true for a member that has no such prepare step.
    """
    last = member.preparation
    if not member.prepares:
        return True
    if last is None or last.state is not TurnState.ENDED:  # mutant: S25f
        return False
    # mutant: S25o
    return parse_id(last.turn) > parse_id(rollout.id) and last.version == rollout.version


@once_for_each
def unprepared_names(snapshot: RolloutSnapshot) -> frozenset[str]:
    """Return the names of members that must still get the rollout's release ready.

    They do so in a prepare step, such as a download, before their upgrade begins.
    """
    unprepared = groups.names_where(snapshot, _must_prepare, groups.record_without_turns(snapshot))
    return unprepared and unprepared & pending_names(snapshot)


def _must_prepare(record: RolloutRecord, member: Member) -> bool:
    rollout = record.rollout
    if rollout.kind.keeps_versions or is_rolling_back(rollout, member):
        return False
    return not has_prepared(rollout, member)


def due_to_prepare(snapshot: RolloutSnapshot, liveness: Liveness) -> frozenset[str]:
    """Return the members that have yet to run their prepare step, except those that are down.

    That step gets the release ready, for example by downloading it, while the member serves.
    """
    unprepared = unprepared_names(snapshot)
    if not unprepared:
        return unprepared
    up = groups.names_where(snapshot, _is_up, groups.record_without_turns(snapshot))
    return (unprepared & up).difference(liveness.names(Verdict.DOWN, Verdict.STOPPED))


def _is_up(record: ClusterRecord, member: Member) -> bool:
    return not is_unconfirmed(record, member) or is_below_acting(record, member)  # mutant: R31t


def is_available(record: ClusterRecord, member: Member, liveness: Liveness) -> bool:
    """True if a rollout can order this member to upgrade now.

    The member must be alive. It must also have confirmed the acting version, or be
    idle only because its release is older than that version.
    """
    return _is_up(record, member) and liveness.is_alive(member.id)


def failed_preparations(snapshot: Snapshot, rollout: Rollout) -> list[Turn]:
    """List the orders to get a release ready that have failed and need an operator.

    The master gives such an order to each member that has a prepare step, such as a download.
    """
    members = snapshot.members
    return [
        turn
        for turn in rollout.preparing
        if is_stopped(turn_progress(members.get(turn.node), turn), turn)
    ]


def next_preparations(
    snapshot: RolloutSnapshot, now_ms: int, liveness: Liveness
) -> tuple[Turn, ...]:
    """Return the orders for all members that should now be getting the release ready.

    A member does so in a prepare step, such as a download. The result has the unfinished orders,
    and new orders up to the rollout's limit on simultaneous preparations. Failed orders stay and
    count towards that limit, so a version that nobody can get is tried on a few members only.
    """
    record = snapshot.record
    rollout = record.rollout
    due = due_to_prepare(snapshot, liveness) if rollout.phase.goes_forward else frozenset()
    kept = tuple(turn for turn in rollout.preparing if turn.node in due)
    others = due.difference(turn.node for turn in kept)
    if rollout.pause is not None or not others:
        return kept
    free = max(0, rollout.strategy.preparing - len(kept))
    waiting = islice(
        (member.id for member in pending_members(snapshot) if member.id in others), free
    )
    return (*kept, *(Turn(record.next_id, name, rollout.version, now_ms) for name in waiting))


def retry_preparations(rollout: Rollout, turns: Collection[Turn], now_ms: int) -> Rollout:
    """Return the rollout with a new attempt for each of the failed orders in `turns`.

    They are orders for members to get the release ready, for example by downloading it.
    """
    preparing = tuple(
        replace(turn, attempt=turn.attempt + 1, at_ms=now_ms) if turn in turns else turn
        for turn in rollout.preparing
    )
    return replace(rollout, preparing=preparing)

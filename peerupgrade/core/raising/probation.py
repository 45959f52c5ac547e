"""Probation: the next version's provisional behaviour is on, and can still be taken back.

Theory of operation: a rollout can ask for a probation. The acting version then waits for a trial
period, after the admission floor, the oldest release that may join, has risen. All members have the
version, and older software is no longer admitted, so behaviour that stores nothing may begin on
every node. What is stored still follows the acting version, and the store refuses newer formats. So
the older release could return at any time. A probation ends in one of two ways:

    passed     its time is over; the raise continues as without a probation
    withdrawn  by a pause, a rollback, a hold or an older member: every member ends the provisional
               behaviour, waits for its operations, and confirms that. Only then is the floor
               lowered, and older software admitted (R37)
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.record import ClusterRecord, FormedRecord, Probation
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.member_reasons import not_withdrawn


def begin_probation(record: FormedRecord, snapshot: Snapshot, now_ms: int) -> ClusterRecord:
    """Return the cluster record with a probation of the next version begun.

    Documents must not be written in that version's formats, so that the older release can still
    return.
    """
    newer = {
        format_.text
        for member in snapshot.members.values()
        for formats in member.collections.values()
        for format_ in formats
        if format_ > record.acting
    }
    return replace(record, probation=Probation(record.floor, now_ms, tuple(sorted(newer))))


def probation_ends_at_ms(record: ClusterRecord) -> int:
    """Return when the running probation ends, by the store's clock; 0 if none is running."""
    if record.probation is None or record.rollout is None or not record.awaits_probation:
        return 0
    return record.probation.began_at_ms + record.rollout.strategy.probation_ms


def withdraw_probation(record: ClusterRecord) -> ClusterRecord:
    """Return the cluster record with its probation cancelled."""
    return replace(record, probation=None, withdrawn_revision=record.revision + 1)


def withdrawal_blockers(snapshot: Snapshot) -> list[Blocker]:
    """Return a blocker for each member that has not confirmed that a probation was cancelled.

    Older releases must not join until every member has turned the provisional behaviour off again
    (R37).
    """
    record = snapshot.record
    if record is None or not record.is_raising or record.probation is not None:
        return []
    if not record.withdrawn_revision:
        return []
    # A member that is away, or is on standby and does not operate, shows no provisional behaviour.
    # Any other member might still send messages that the older release cannot read.
    return [  # mutant: R37 floor
        not_withdrawn(record, member)
        for member in map(snapshot.members.__getitem__, sort_naturally(snapshot.members))
        if member.membership is not MembershipState.AWAY
        and (member.membership is MembershipState.SERVING or member.operating is not None)
        and member.acknowledged_revision < record.withdrawn_revision
    ]

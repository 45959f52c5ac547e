"""The raise that the master sends ahead, together with the floor, to save a round trip (R73).

Theory of operation: between the floor and the raise, the master usually does nothing but count
acknowledgements. So it makes the decision that would follow the last acknowledgement right away,
and the store keeps that commit until every member has acknowledged the floor.

The store then treats the raise like any commit that was slow to arrive, and refuses it if the
master was replaced (R1), if the record or a member has changed (R2), or if writes may be lost
(R16). The master still hears the acknowledgements, and in those cases decides again. That also
covers a member with another peerupgrade, whose acknowledgement the store does not count.

A store with replicas keeps no such commit, because the replicas must confirm the floor first (R27).
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.messages.requests import Commit
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.raising.acting import Decision, DecisionKind, MasterKnowledge, next_decision


def raise_ahead(
    snapshot: Snapshot, decision: Decision, now_ms: int, knowledge: MasterKnowledge
) -> ClusterRecord | None:
    """Return the raised record to send with a floor, if only acknowledgements are missing."""
    floor = decision.record
    if decision.kind is not DecisionKind.FLOOR:
        return None
    # The store cannot run `before` hooks, and would not notice a freeze that begins during the
    # wait. Nor can it pass the new record on to other partitions, which only the master does.
    # mutant: R73 hooks, R73 freeze, R73 partitions
    if floor.announced_steps or floor.freezes or not floor.data_layout.is_own_store:
        return None
    # With a floor revision of 0, all members seem to have acknowledged the floor already. The store
    # later fills in the real revision and time.
    acknowledged = snapshot.updated(record=replace(floor, floor_revision=0, floor_at_ms=now_ms))
    following = next_decision(acknowledged, now_ms, knowledge)
    # Anything else may be due first, such as a probation or the wait of an anonymous store.
    if following is None or following.kind is not DecisionKind.RAISED:  # mutant: R73 probation
        return None
    return following.record


def commit_after(floor: Commit, written: ClusterRecord) -> Commit:
    """Return the raise that came with a floor as a commit, given the record with that floor."""
    assert floor.raise_ahead is not None
    raised = replace(
        floor.raise_ahead, floor_revision=written.floor_revision, floor_at_ms=written.floor_at_ms
    )
    kind = str(DecisionKind.RAISED)
    return replace(floor, revision=written.revision, record=raised, kind=kind, raise_ahead=None)

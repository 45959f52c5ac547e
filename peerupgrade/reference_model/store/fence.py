"""Lets each partition (one server's part of the shared data) refuse outdated writers.

Theory of operation: a partition cannot see the cluster record and the members, because they may be
on another server. It has a copy of the record, and of the incarnation (registration number) of each
member that writes there. That copy is its fence: the rules for writes and conversions are applied
to it (R8, R13).

Nodes renew the fence whenever it refuses them, and the master after each change of the record.
Each first reads the server process of the partition, then the cluster's store, and then sends what
it has found. So a partition that has lost writes refuses all others until it gets a record that is
at least as new as anything that it has lost (R38). A message that arrives late changes nothing.

An exclusion changes the record, too. Then each partition forgets the members that it knew before.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.messages.replies import Conflict, Done, MemberRead, Reply, Unverified
from peerupgrade.core.messages.requests import Fence, ReadMember
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.reference_model.store.state import KnownWriter, Transaction


def read_member(tx: Transaction, request: ReadMember) -> MemberRead:
    """Read the cluster's state and the number of a member's registration.

    The caller passes both on to a partition (a part of the shared data, perhaps on another server),
    which checks the member's writes against them.
    """
    state = tx.state
    return MemberRead(state.incarnation_of(request.id), state.members_revision, tx.view)


def fence(tx: Transaction, request: Fence) -> Reply:
    """Update a partition's copy of the cluster's state and of one writer's membership.

    A partition is a part of the shared data, perhaps on another server. Its copy is the "fence" by
    which it refuses outdated writes.
    """
    state, known, record = tx.state, tx.state.record, request.record
    if request.identity != tx.identity:  # mutant: R38 failover
        return Unverified(tx.view)
    # mutant: R38 forgets
    if state.writers is None or known is None or known.identity != tx.identity:
        known, state.writers = None, {}
    if known is None or _order(known) < _order(record):  # mutant: R38 late record
        known = state.record = replace(record, identity=tx.identity)
        state.writers = {  # mutant: R38 missed exclusion
            name: entry for name, entry in state.writers.items() if entry.as_of >= known.exclusion
        }
    if not request.writer:
        return Done(tx.view)
    writer = KnownWriter(request.incarnation, (record.era, request.members_revision))
    if writer.as_of < known.exclusion:  # mutant: R38 excluded since
        return Conflict(tx.view)  # it may be the one that was excluded since it was read
    before = state.writers.get(request.writer)
    if before is None or before.as_of < writer.as_of:  # mutant: R38 late writer
        state.writers[request.writer] = writer
    return Done(tx.view)


def _order(record: ClusterRecord) -> tuple[int, int, int]:
    return (record.era, *record.order)  # mutant: R38 verified

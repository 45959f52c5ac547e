"""Lets each partition (one server's part of the shared data) refuse outdated writers.

Theory of operation: a partition cannot see the cluster record and the members, because they may be
on another server. It has a copy of the record, and of the incarnation (registration number) of each
member that writes there. That copy is its fence: the rules for writes and conversions are applied
to it (R8, R13).

A node updates the fence whenever the partition refuses its write, and the master does so after each
change of the record. The sender first reads the id of the partition's server process, then reads
the cluster's store, and sends both results to the partition. A partition that may have lost writes
has a new id, and refuses all writes until an update names that id. Such an update is at least as
new as anything that was lost (R38). An update that arrives late changes nothing.

When a member is removed by force, the record changes, and each partition forgets the writers that
it knew.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.adapters.memory_store.state import KnownWriter, Transaction
from peerupgrade.core.messages.replies import Conflict, Done, MemberRead, Reply, Unverified
from peerupgrade.core.messages.requests import Fence, ReadMember
from peerupgrade.core.model.record import ClusterRecord


def read_member(tx: Transaction, request: ReadMember) -> MemberRead:
    """Read the record and a member's incarnation, which the caller passes on to a partition."""
    state = tx.state
    return MemberRead(state.incarnation_of(request.id), state.members_revision, tx.view)


def fence(tx: Transaction, request: Fence) -> Reply:
    """Tell a partition the cluster record, and whether one node may write.

    A partition cannot read the cluster's store, so it keeps a copy of these facts, called its
    fence. By that it refuses the writes of former members, and those at an outdated version.
    """
    state, known, record = tx.state, tx.state.record, request.record
    # The record was read before this partition failed over, and may lack what happened since.
    if request.identity != tx.identity:  # mutant: R38 failover
        return Unverified(tx.view)
    # After a failover, the list of writers may have lost an exclusion, so it starts over (R38).
    # mutant: R38 forgets
    if state.writers is None or known is None or known.identity != tx.identity:
        known, state.writers, state.job_epochs = None, {}, {}
    # A delayed request must not take the partition back to an earlier acting version.
    if known is None or _order(known) < _order(record):  # mutant: R38 late record
        known = state.record = replace(record, identity=tx.identity)
        # Any writer that was noted before the latest exclusion may be the excluded member.
        state.writers = {  # mutant: R38 missed exclusion
            name: entry for name, entry in state.writers.items() if entry.as_of >= known.exclusion
        }
    if not request.writer:
        return Done(tx.view)
    writer = KnownWriter(request.incarnation, (record.era, request.members_revision))
    if writer.as_of < known.exclusion:  # mutant: R38 excluded since
        return Conflict(tx.view)  # it may be the one that was excluded since it was read
    before = state.writers.get(request.writer)
    # A delayed request must not put an earlier incarnation in the place of the current one.
    if before is None or before.as_of < writer.as_of:  # mutant: R38 late writer
        state.writers[request.writer] = writer
    return Done(tx.view)


def _order(record: ClusterRecord) -> tuple[int, int, int]:
    # The era comes first, because a store that has lost writes may continue at a lower revision.
    return (record.era, *record.order)  # mutant: R38 verified

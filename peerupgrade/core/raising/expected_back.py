"""The wait of a raise for stopped nodes that are expected back (R70).

Theory of operation: a node that stops with default settings leaves the cluster. That is right where
a platform replaces nodes under new names. But where nodes are upgraded in place, the stop is often
the first half of a restart, and a raise would lock that machine out. So the store keeps a
`StoppedNode` until the name returns, is excluded, or five minutes have passed.

No setting says which kind of cluster this is. The upgrade itself shows it: some node has come back
with the newer release under the name that it had before. The store can tell from the previous
registration or the `StoppedNode`. The node can tell from its own disk. Both sources are used,
because either may be lost. A rollout installs in place, too. So it is also evidence if the current
rollout has changed a member, or if an earlier rollout has rejected the release that the cluster
would rise to.

The `StoppedNode` entries are kept outside of the cluster record, so that a stop makes no member
write to its disk. Only while a raise waits does the master copy them into the record, from which
members can restore them.
"""

from __future__ import annotations

from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.member import STOPPED_MAX, Member, StoppedNode
from peerupgrade.core.model.snapshot import Snapshot, is_formed


def awaited_nodes(snapshot: Snapshot, now_ms: int) -> tuple[StoppedNode, ...]:
    """Return the stopped nodes that a raise must wait for, because it would lock them out."""
    if not snapshot.stopped or not snapshot.members or snapshot.record is None:
        return ()
    # After a refused downgrade, the cluster returns to a version that it has run.
    if snapshot.record.downgraded_from is not None:
        return ()
    lowest = groups.by_installed(snapshot)[0][0]
    # Only a rollout rejects a release, so a rejected release has been installed in place before.
    expected = expected_nodes(
        snapshot, now_ms, is_in_place=is_rejected_release(snapshot.record, lowest)
    )
    # The raise would lock out only the nodes whose release is older than that of every member.
    # mutant: R70
    return tuple(node for node in expected if node.installed < lowest)[-STOPPED_MAX:]


def expected_nodes(
    snapshot: Snapshot, now_ms: int, *, is_in_place: bool = False
) -> list[StoppedNode]:
    """Return the stopped nodes that are expected back, and could still serve.

    Pass `is_in_place` if there is other evidence that nodes are upgraded in place.
    """
    if not snapshot.stopped or not snapshot.members or not is_formed(snapshot):
        return []
    record = snapshot.record
    # A stored note says nothing once its name is a member's again.
    absent = [node for node in snapshot.stopped if node.id not in snapshot.members]
    is_in_place = is_in_place or bool(
        record.awaited
        or groups.names_where(snapshot, _is_upgraded_in_place)
        or any(node.is_upgraded_in_place and node.installed > record.acting for node in absent)
    )
    # Where the platform replaces nodes, stopped ones never return, and would delay every raise.
    if not is_in_place:  # mutant: R70 replaced
        return []
    # An unverified store also keeps entries for nodes that have left for good (R74).
    # mutant: R74 gone
    recent = (node for node in absent if node.is_expected_back and now_ms < node.expected_until_ms)
    return [node for node in recent if node.installed >= record.acting]


def _is_upgraded_in_place(member: Member) -> bool:
    return member.is_upgraded_in_place

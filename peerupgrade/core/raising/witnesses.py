"""The wait of a raise on an anonymous store, for nodes that know of lost writes (R63).

Such a store may have lost the only member with the older release, and only that member can tell. So
the floor must stand until every node has had time to show its receipts. Whatever the store loses
from then on, the floor has kept older releases out. If it loses the floor, the master can tell.
"""

from __future__ import annotations

from peerupgrade.core.model.receipts import is_anonymous
from peerupgrade.core.model.snapshot import Snapshot, once_for_each

_HEARD_WITHIN_MS = 6000  # a node reports a floor that stands, and checks in every five seconds


@once_for_each
def witnesses_heard_at_ms(snapshot: Snapshot) -> int:
    """Return from when the announced raise may go on; 0 if there is nothing to wait for."""
    record = snapshot.record
    if record is None or not record.is_raising or not is_anonymous(snapshot.identity):
        return 0
    # As in a quarantine, a node that is cut off has suspended itself when its lease has ended.
    # mutant: R63 lease
    leases_ms = [member.lease_ms for member in snapshot.members.values() if not member.ephemeral]
    return record.floor_at_ms + max([_HEARD_WITHIN_MS, *leases_ms])

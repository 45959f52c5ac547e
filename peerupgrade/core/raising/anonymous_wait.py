"""The wait of a raise on an anonymous store, for nodes that know of lost writes (R63).

Theory of operation: an anonymous store does not notice its own failover. It may have forgotten the
only member with the older release, and only that member, the "witness", can tell. So after the
floor has risen, the raise waits until every node has had time to show its receipts. A later loss
does no harm, because the floor has refused older releases in the meantime. If the store loses the
floor itself, the master notices.
"""

from __future__ import annotations

from peerupgrade.core.model.receipts import is_anonymous
from peerupgrade.core.model.snapshot import Snapshot, once_for_each

# Nodes check in every five seconds, and also report a floor that has stood for a second.
_HEARD_WITHIN_MS = 6000


@once_for_each
def witnesses_heard_at_ms(snapshot: Snapshot) -> int:
    """Return from when the announced raise may go on; 0 if there is nothing to wait for."""
    record = snapshot.record
    if record is None or not record.is_raising or not is_anonymous(snapshot.identity):
        return 0
    # A node that is cut off cannot show its receipts, but suspends itself when its lease ends. So
    # the raise also waits for the longest lease, as a quarantine does. Ephemeral nodes serve on
    # anyway.
    # mutant: R63 lease
    leases_ms = [member.lease_ms for member in snapshot.members.values() if not member.ephemeral]
    return record.floor_at_ms + max([_HEARD_WITHIN_MS, *leases_ms])

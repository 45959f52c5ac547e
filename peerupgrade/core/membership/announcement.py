"""How a member acknowledges to the master that the acting version is about to rise.

Theory of operation: before the acting version rises, the master writes a cluster record that
changes nothing but the admission floor, the oldest release that may join. The master continues when
every member has acknowledged that announcement (R19). No member acts on the floor, and the next
record usually follows within milliseconds. So a member acknowledges the announcement immediately,
and saves only that next record.

If the raise takes longer, the announcement is saved and reported like any other record. Then the
store has a record of it, so that `why` and the next master can see the acknowledgement, and a lost
message does no harm.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model.record import ClusterRecord

_USUAL_S = 1.0  # the longest time that members normally need to acknowledge a raise


class Announcement(Struct, frozen=True):
    """This member's acknowledgement of an announced raise, sent without waiting for the disk."""

    revision: int  # the revision of the record that announced the raise
    epoch: int
    at_s: float

    def is_of(self, record: ClusterRecord) -> bool:
        """True if `record` is the one in which the master announced the acknowledged rise."""
        return record.revision == self.revision and record.epoch == self.epoch

    def is_overdue(self, now_s: float) -> bool:
        """True if an announced raise takes so long that its record should be saved after all."""
        # The direct acknowledgement is sent only once, so losing it would stall the raise.
        return now_s >= self.at_s + _USUAL_S  # mutant: R19c


NO_ANNOUNCEMENT = Announcement(0, 0, 0.0)


def only_announces_raise(saved: ClusterRecord | None, record: ClusterRecord) -> bool:
    """True if a record differs from the saved one only in announcing a higher acting version.

    Such a record only bars older releases from joining, and changes nothing that a member acts on.
    """
    if saved is None or not record.is_raising:
        return False
    # All other fields are compared, because a record with any other change must be saved at once.
    return saved == replace(  # mutant: R19d
        record,
        revision=saved.revision,
        floor=saved.floor,
        floor_revision=saved.floor_revision,
        floor_at_ms=saved.floor_at_ms,
        announced_steps=saved.announced_steps,
    )

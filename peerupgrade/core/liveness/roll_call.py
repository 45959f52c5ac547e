"""The roll call, which finds out who is alive right before a member is taken down (R56).

Theory of operation: a regular check-in can be seconds old, and a machine that has died since then
would not count against the budget. So the caller lets the store ask all members to check in now,
and reads the store until they have. Members that do not answer in time are suspected.
"""

from __future__ import annotations

from msgspec import Struct

from peerupgrade.core.liveness.verdicts import ANSWER_MS, Liveness, Verdict
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.snapshot import Snapshot

_FIRST_PAUSE_S = 0.005
_MEMBERS_PER_S = 100


class RollCall(Struct, frozen=True):
    """A roll call, with its time on the store's clock and on the caller's own."""

    at_ms: int
    at_s: float

    def next_read_s(self, snapshot: Snapshot, liveness: Liveness, read_s: float) -> float | None:
        """Return when to read the store for further answers, or None if the roll call is over.

        `snapshot` was read at `read_s`, and `liveness` was judged from it with this roll call.
        """
        suspects = map(snapshot.members.__getitem__, liveness.names(Verdict.SUSPECTED))
        ends_s = self.at_s + ANSWER_MS / 1000
        if read_s >= ends_s or not any(map(self._lacks_answer, suspects)):
            return None
        return min(ends_s, read_s + max(_FIRST_PAUSE_S, read_s - self.at_s))

    def _lacks_answer(self, member: Member) -> bool:
        return _checks_in(member) and member.seen_at_ms < self.at_ms


def has_check_ins(snapshot: Snapshot) -> bool:
    """True if any member checks in, so that the store can tell something about who is alive."""
    return snapshot.verified and bool(groups.names_where(snapshot, _checks_in))


def _checks_in(member: Member) -> bool:
    return member.check_in_ms > 0


def least_pause_s(snapshot: Snapshot) -> float:
    """Return the least time between two looks at all members, which grows with their number."""
    return len(snapshot.members) / _MEMBERS_PER_S

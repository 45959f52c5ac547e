"""A node's lease on its membership (R6).

A node that cannot renew its lease before the deadline suspends itself. The deadline counts from the
moment before the renewal was sent.
"""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.core.messages.effects import Effect, Timer
from peerupgrade.core.messages.timers import Timers

_RETURN_S = 3.0  # for a new connection, an admission and the callbacks


@dataclass(slots=True)
class Lease:
    """The node's side of its lease; a duration of 0 means that it needs none."""

    duration_s: float
    timers: Timers
    deadline_s: float = 0.0
    returns_until_s: float = 0.0  # operations wait for the next admission until then

    def renew(self, asked_s: float) -> None:
        """Extend the lease; the confirmation was requested at `asked_s`."""
        self.deadline_s = asked_s + self.duration_s

    def expect_return(self, now: float) -> None:
        """Note that the node is not confirmed, but has no reason to doubt its store."""
        self.returns_until_s = now + _RETURN_S

    def has_lapsed(self, now: float) -> bool:
        """True once the node must be suspended."""
        return bool(self.duration_s) and now >= self.deadline_s

    def set_timers(self, now: float) -> list[Effect]:
        """Set the timers for the next renewal and for the deadline."""
        if not self.duration_s:
            return []
        renew_s = max(now, self.deadline_s - self.duration_s * 2 / 3)
        lapse = self.timers.set(Timer.LEASE, self.deadline_s)
        return [self.timers.set(Timer.RENEW_LEASE, renew_s), lapse]

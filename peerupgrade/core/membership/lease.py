"""A node's lease on its membership (R6).

A node that cannot renew its lease before the deadline suspends itself. The deadline counts from the
moment before the renewal was sent, so the node's own lease never outlasts the store's copy.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from peerupgrade.core.messages.effects import Effect, Timer
from peerupgrade.core.messages.timers import Timers

RETURN_S = 3.0  # how long a node needs to reconnect, be admitted and run its callbacks


@dataclass(slots=True)
class Lease:
    """A node's lease on its membership. With a duration of 0, the node has none."""

    duration_s: float
    timers: Timers
    deadline_s: float = 0.0
    renewed_s: float = -inf  # a new worker of a server inherits this from its predecessor
    returns_until_s: float = 0.0  # operations wait for the next admission until then

    def renew(self, asked_s: float, *, extends_grace: bool = True) -> None:
        """Extend the lease from `asked_s`, when the request that the store confirmed was sent.

        `closed_gates` explains the grace period, which counts from `renewed_s`.
        """
        self.deadline_s = asked_s + self.duration_s
        if extends_grace:
            self.renewed_s = asked_s

    def expect_return(self, now: float) -> None:
        """Let operations wait instead of failing, because an admission is due within seconds."""
        self.returns_until_s = now + RETURN_S

    def has_lapsed(self, now: float) -> bool:
        """True once the node's membership has run out, so that it must stop serving."""
        return bool(self.duration_s) and now >= self.deadline_s

    def set_timers(self, now: float) -> list[Effect]:
        """Set the timers for the next renewal of the lease and for its expiry."""
        if not self.duration_s:
            return []
        renew_s = max(now, self.deadline_s - self.duration_s * 2 / 3)
        lapse = self.timers.set(Timer.LEASE, self.deadline_s)
        return [self.timers.set(Timer.RENEW_LEASE, renew_s), lapse]

"""How long the master holds back, on its own clock, so that no failure repeats in a tight loop."""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.base.backoff import Backoff

RETRY_S = 0.2
PAUSE_S = 1.0  # after a failure, and between reads without a subscription
_REFUSED = Backoff(RETRY_S, 5.0)


@dataclass(slots=True)
class Pauses:
    """The times until which each kind of the master's work waits."""

    decisions_until_s: float = 0.0
    slots_until_s: float = 0.0
    polls_until_s: float = 0.0  # this applies only without a subscription
    refusals: int = 0  # refused commits since the last one that succeeded

    def commit_refused(self, now: float) -> float:
        """Pause decisions, and return until when.

        The pause grows with each refusal, because the master may well make the same decision again.
        """
        until_s = now + _REFUSED.pause_s(self.refusals + 1)
        self.refusals += 1
        self.decisions_until_s = until_s
        return until_s


@dataclass(slots=True)
class Quarantine:
    """The wait before a store that may have lost writes is trusted again.

    The master measures it on its own clock as well as the server's, which may jump (R16).
    """

    duration_s: float = 5.0
    verification: int = 0  # identifies the latest incident
    _since_s: float = 0.0

    def notice(self, now: float, verification: int) -> None:
        """Begin the wait, unless this incident is known already."""
        if verification != self.verification:
            self.verification, self._since_s = verification, now

    @property
    def until_s(self) -> float:
        """When the wait ends."""
        return self._since_s + self.duration_s

    def until_at_least_s(self, least_s: float) -> float:
        """Return when the wait ends if it lasts for `least_s` or longer."""
        return self._since_s + max(self.duration_s, least_s)

"""Timers as effects. Setting a timer again cancels the earlier one of its kind."""

from __future__ import annotations

from dataclasses import dataclass, field

from peerupgrade.core.messages.effects import SetTimer, Timer
from peerupgrade.core.messages.inputs import TimerFired


@dataclass(slots=True)
class Timers:
    """Sets a node's timers, and recognizes those that fire after being replaced or cancelled."""

    _tokens: dict[Timer, int] = field(default_factory=dict)

    def set(self, timer: Timer, at_s: float) -> SetTimer:
        """Return the effect that sets a timer for `at_s`, replacing the earlier one of its kind."""
        token = self._tokens.get(timer, 0) + 1
        self._tokens = {**self._tokens, timer: token}
        return SetTimer(timer, at_s, token)

    def is_current(self, fired: TimerFired) -> bool:
        """True if a fired timer still counts, because it was neither replaced nor cancelled."""
        return self._tokens.get(fired.timer) == fired.token

    def cancel(self, timer: Timer) -> None:
        """Cancel the timer: it may still fire, but then no longer counts as current."""
        self._tokens = {**self._tokens, timer: self._tokens.get(timer, 0) + 1}

"""The simulator's virtual time: a queue of scheduled actions."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass(slots=True)
class Agenda:
    """The simulator's clock and event queue; actions due together run in scheduling order.

    `inspect` is called after the first action at or after `inspect_at_s`. It is not scheduled as an
    action, so it changes neither `count` nor the order of events.
    """

    now_s: float = 0.0
    count: int = 0
    inspect: Callable[[], None] | None = None
    inspect_at_s: float = 0.0
    _heap: list[tuple[float, int, Callable[[], object]]] = field(default_factory=list)

    def at(self, time_s: float, action: Callable[[], object]) -> None:
        """Schedule an action for a virtual time, or for now if that time has passed."""
        self.count += 1
        at_s = max(self.now_s, time_s)
        heapq.heappush(self._heap, (at_s, self.count, action))

    def after(self, delay_s: float, action: Callable[[], object]) -> None:
        """Schedule an action to run after a delay in virtual time."""
        self.at(self.now_s + delay_s, action)

    def run_until(self, end_s: float, reached: Callable[[], bool] = lambda: False) -> bool:
        """Run actions until `reached()`, or else until `end_s` and return False."""
        while not reached():
            if not self.run_next(end_s):
                return False
        return True

    def run_next(self, until_s: float) -> bool:
        """Run the next action due by `until_s`, or else advance to that time and return False."""
        if not self._heap or self._heap[0][0] > until_s:
            self.now_s = max(self.now_s, until_s)
            return False
        self.now_s, _, action = heapq.heappop(self._heap)
        action()
        if self.inspect is not None and self.now_s >= self.inspect_at_s:
            self.inspect()
        return True

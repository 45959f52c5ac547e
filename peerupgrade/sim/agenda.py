"""Virtual time: a queue of planned actions."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass(slots=True)
class Agenda:
    """Planned actions, by time. Those of the same time run in the order of planning."""

    now_s: float = 0.0
    count: int = 0
    _heap: list[tuple[float, int, Callable[[], object]]] = field(default_factory=list)

    def at(self, time_s: float, action: Callable[[], object]) -> None:
        """Plan an action for a time, or for now if that has passed."""
        self.count += 1
        at_s = max(self.now_s, time_s)
        heapq.heappush(self._heap, (at_s, self.count, action))

    def after(self, delay_s: float, action: Callable[[], object]) -> None:
        """Plan an action after a delay."""
        self.at(self.now_s + delay_s, action)

    def run_next(self, until_s: float) -> bool:
        """Run the next action that is due by `until_s`; False if there is none."""
        if not self._heap or self._heap[0][0] > until_s:
            self.now_s = max(self.now_s, until_s)
            return False
        self.now_s, _, action = heapq.heappop(self._heap)
        action()
        return True

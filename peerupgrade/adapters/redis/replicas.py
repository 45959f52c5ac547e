"""Waits until the replicas of a Redis server have received a write."""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.adapters.redis.line import Line


@dataclass(frozen=True, slots=True)
class Replicas:
    """How many replicas must confirm a write, and how long that may take.

    Attributes:
        least: The number of replicas that must confirm. The value 0 means one replica if any is
            connected, and otherwise none.
        wait_ms: The time that they have to confirm.
    """

    least: int = 0
    wait_ms: int = 500

    def needed_of(self, connected: int) -> int:
        """Return how many replicas must confirm a write, given how many are connected."""
        return self.least or min(1, connected)

    async def confirm(self, line: Line, needed: int) -> int:
        """Wait for `needed` replicas to get this connection's writes; return how many have them."""
        return int(await line.ask(b"WAIT", needed, self.wait_ms)) if needed else 0

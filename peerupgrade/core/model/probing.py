"""How often a program's health is probed, and how the answers are judged."""

from __future__ import annotations

from math import floor

from msgspec import Struct


class Probing(Struct, frozen=True):
    """Settings of the health probes, the requests or commands that test if a program works.

    Attributes:
        interval_s: Seconds from one answer to the next probe.
        timeout_s: Seconds after which an unanswered probe has failed.
        failures: Consecutive failures that make the program unhealthy.
        successes: Consecutive successes that make it healthy.
        wait_s: The seconds that the program may take to become healthy after a node upgrade.
        window: How many of the latest probes count for `ratio`.
        ratio: The required share of successes among those probes, from 0 to 1.
        required: Whether the acting version may rise only while the program is healthy.
    """

    interval_s: float = 5.0
    timeout_s: float = 2.0
    failures: int = 3
    successes: int = 1
    wait_s: float = 600.0
    window: int = 10
    ratio: float = 0.8
    required: bool = False

    @property
    def failures_tolerated(self) -> int:
        """How many of the last `window` health probes may fail while the program stays healthy."""
        return floor(self.window * (1 - self.ratio) + 1e-9)

"""Clocks of this machine."""

from __future__ import annotations

import time
from functools import partial

_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


class BoottimeClock:
    """`ports.Clock` that also runs while the machine is suspended, so that leases expire then."""

    # Seconds since boot; without such a clock, those of the monotonic clock.
    now_s = staticmethod(partial(time.clock_gettime, _CLOCK))


def unix_ms() -> int:
    """Return the unix time, only for display."""
    return time.time_ns() // 1_000_000

"""Clocks of this machine."""

from __future__ import annotations

import time
from functools import partial

_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


class BoottimeClock:
    """A monotonic clock that also runs while the machine sleeps, so that leases expire then."""

    # The seconds since boot. A system without such a clock uses its monotonic clock instead.
    now_s = staticmethod(time.monotonic if _CLOCK is None else partial(time.clock_gettime, _CLOCK))


def unix_ms() -> int:
    """Return the Unix time in milliseconds. It can jump, so the core never uses it."""
    return time.time_ns() // 1_000_000

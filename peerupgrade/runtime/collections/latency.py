"""Measures the application's data requests, so that a background conversion can yield to them."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from peerupgrade.core.messages.inputs import ObservedLatency

_SAMPLES = 256
_SAMPLES_MIN = 20


@dataclass(slots=True)
class LatencyMeter:
    """Measures the latency of recent requests for shared data, and remembers its normal level.

    The normal level (the baseline) is measured while no data is being converted in the background.
    """

    _recent: deque[float] = field(default_factory=lambda: deque(maxlen=_SAMPLES))
    _baseline_s: float = 0.0

    def record(self, seconds: float) -> None:
        """Add the latency of one data request."""
        self._recent.append(seconds)

    def take(self) -> ObservedLatency:
        """Return the 95th percentile of the latencies since the last call, and the baseline."""
        recent_s = _p95(self._recent)
        self._recent.clear()
        return ObservedLatency(recent_s, self._baseline_s)

    def set_baseline(self) -> None:
        """Take the recent latencies as the normal level, against which slowdowns are measured.

        Call this while no data is being converted in the background. Nothing changes if there have
        been too few requests.
        """
        if len(self._recent) >= _SAMPLES_MIN:
            self._baseline_s = _p95(self._recent)


def _p95(samples: deque[float]) -> float:
    """Return the 95th percentile; 0 without samples."""
    return sorted(samples)[int(len(samples) * 0.95)] if samples else 0.0

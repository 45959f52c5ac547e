"""Speed of a conversion, adjusted so that the application is not slowed down.

Theory of operation: the rate, in documents per second, grows slowly while the application's
commands are about as fast as at rest. It is halved when they become clearly slower. The size of a
batch follows the rate, because a batch blocks the event loop and the server while it is processed.
Without measurements of the application, a node spends a third of its time on converting.
"""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.core.messages.inputs import ObservedLatency

_RATE_MIN, _RATE_MAX = 200.0, 200_000.0
_RATE_FIRST = 2_000.0
_FASTER, _SLOWER = 1.15, 0.5
_SLOWDOWN_MAX = 1.4  # times the latency at rest
_BATCH_S = 0.01
_BATCH_MIN, _BATCH_MAX = 10, 500
_PAUSE_FACTOR = 2.0  # pause after a batch without measurements, relative to its duration


@dataclass(slots=True)
class Pace:
    """The speed at which a node converts shared data.

    The speed adapts, so that converting data to new formats does not slow the application down.
    With `full`, the node converts at full speed regardless.
    """

    full: bool = False
    rate_per_s: float = _RATE_FIRST

    @property
    def batch_documents(self) -> int:
        """About how many documents to convert in the next batch."""
        if self.full:
            return _BATCH_MAX
        return max(_BATCH_MIN, min(_BATCH_MAX, round(self.rate_per_s * _BATCH_S)))

    def pause_s(self, documents: int, took_s: float, latency: ObservedLatency) -> float:
        """Adapt the speed after a converted batch, and return the seconds to pause.

        The batch had this many `documents`, and took `took_s` to convert. `latency` is that of the
        application's own requests to the store. The speed falls if the application's latency has
        risen, and grows otherwise.
        """
        if self.full:
            return 0.0
        if not latency.baseline_s:
            return took_s * _PAUSE_FACTOR
        slower = latency.recent_s > latency.baseline_s * _SLOWDOWN_MAX
        rate = self.rate_per_s * (_SLOWER if slower else _FASTER)
        self.rate_per_s = max(_RATE_MIN, min(_RATE_MAX, rate))
        return max(0.0, documents / self.rate_per_s - took_s)

"""Notices advice that `why` keeps giving although the operator has followed it (S92).

Theory of operation: a remedy may need a while to take effect, and a fault may come back. So a
remedy counts as repeated only if the same blocker has offered it without interruption, from the
moment at which it was followed until long afterwards.
"""

from __future__ import annotations

from collections.abc import Iterable

from peerupgrade.core.model.ways import Way
from tests.sim.advice.operator import Advice
from tests.sim.checks.judging import require

_EFFECT_S = 90.0
_Remedy = tuple[str, str, tuple[str, ...], tuple[str, ...]]


class FollowedAdvice:
    """The remedies that the operator has followed, and that have been on the screen ever since."""

    def __init__(self) -> None:
        self._followed_at_s: dict[_Remedy, float] = {}

    def note(self, source: str, way: Way, now_s: float) -> None:
        """Remember that the operator has followed a remedy of the blocker `source`."""
        self._followed_at_s.setdefault(_remedy(source, way), now_s)

    def check(self, shown: Iterable[Advice], now_s: float) -> None:
        """Raise `ViolationError` if the screen still has a remedy that was followed long ago."""
        offered = {_remedy(advice.source, way) for advice in shown for way in advice.ways}
        self._followed_at_s = {
            remedy: at_s for remedy, at_s in self._followed_at_s.items() if remedy in offered
        }
        for (source, act, nodes, arguments), at_s in self._followed_at_s.items():
            if now_s > at_s + _EFFECT_S:
                words = " ".join((act, *nodes, *arguments))
                require(f"S92: {source} advises `{words}` again, although that was done")


def _remedy(source: str, way: Way) -> _Remedy:
    return source, way.act, way.nodes, way.arguments

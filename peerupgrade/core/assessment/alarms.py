"""Chooses what the notification `blocked` is about, so that it agrees with the verdict."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from peerupgrade.core.assessment.values import Verdict
from peerupgrade.core.model.ways import ASK_WHY
from peerupgrade.core.reasons.codes import Blocker, Code, Trait

_BROKEN = Code("broken")
_BROKEN.traits = Trait.NONE


class Alarms(Struct):
    """Follows the verdicts of one master, because a verdict does not say how old a fault is."""

    broken_since_ms: int | None = None

    def causes(self, verdict: Verdict, blockers: Sequence[Blocker], now_ms: int) -> list[Blocker]:
        """Return the blockers, and a stand-in for a fault that blocks no upgrade."""
        is_unnamed = verdict.state.is_broken and not any(one.is_urgent for one in blockers)
        self.broken_since_ms = (self.broken_since_ms or now_ms) if is_unnamed else None
        if self.broken_since_ms is None:
            return list(blockers)
        fault = Blocker(_BROKEN, "", self.broken_since_ms, verdict.evidence, (ASK_WHY,))
        return [*blockers, fault]

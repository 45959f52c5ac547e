"""Operators' orders that stop upgrades: until released (holds, pauses) or by date (freezes)."""

from __future__ import annotations

from msgspec import Struct

from peerupgrade.core.model.versions import Version


class Hold(Struct, frozen=True):
    """An order that keeps the acting version from rising, or pauses a rollout or a conversion."""

    by: str
    reason: str
    at_ms: int
    until_ms: int = 0  # 0 means until it is released
    release: Version | None = None  # after an abort; see `held_release`

    def has_expired(self, now_ms: int) -> bool:
        """True if the hold has an end, and that time on the store's clock has come."""
        return 0 < self.until_ms <= now_ms


class EndedHold(Struct, frozen=True):
    """The owner of a hold of the acting version that has ended, and when it has."""

    by: str
    at_ms: int


class HoldList(Struct, frozen=True):
    """The holds of the acting version, and the latest that have ended; see `holders`."""

    holds: tuple[Hold, ...] = ()
    ended: tuple[EndedHold, ...] = ()


class Freeze(Struct, frozen=True):
    """A period in which no rollout takes a node down, and the acting version does not rise.

    Attributes:
        period: The dates in normal form, such as `2026-12-20..2027-01-04 UTC`. This text identifies
            the freeze.
        begins_at_ms, ends_at_ms: The same period on the store's clock.
    """

    period: str
    begins_at_ms: int
    ends_at_ms: int
    by: str
    reason: str

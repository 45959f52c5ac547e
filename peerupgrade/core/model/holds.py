"""Operators' orders that stop upgrades: until released (holds, pauses) or by date (freezes)."""

from __future__ import annotations

from msgspec import Struct


class Hold(Struct, frozen=True):
    """An order that keeps the acting version from rising, or pauses a rollout or data conversion.

    It records who gave the order, why, when, and until when it applies.
    """

    by: str
    reason: str
    at_ms: int
    until_ms: int = 0  # 0 means until it is released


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

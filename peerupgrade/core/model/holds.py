"""Operators' orders that stop upgrades: until released (holds, pauses) or by date (freezes)."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

from msgspec import Struct

from peerupgrade.core.model import levels
from peerupgrade.core.model.notes import STARTUP_NOTE, is_given_up_note, read_downgraded
from peerupgrade.core.model.versions import Version


class HoldCause(StrEnum):
    """Why a hold or a pause was set. Rules read this, and never the reason, which is only shown."""

    ORDER = "order"  # an operator has asked for exactly this
    ABORT = "abort"  # every node has a release that was rejected
    DOWNGRADE = "downgrade"
    ABORTED_DOWNGRADE = "aborted downgrade"
    STARTUP = "startup"  # the acting version rose for an application that is still starting
    FAULT = "fault"  # a rollout has paused because of the node in `by`
    CHECKPOINT = "checkpoint"  # it has paused as the option in `by` asks, such as "canary"


class Hold(Struct, frozen=True):
    """An order that keeps the acting version from rising, or pauses a rollout or a conversion.

    0.6.0 neither writes the last two fields nor keeps them. So read them through the properties,
    which fall back on that release's wording of the reason, and on its use of `by`.
    """

    by: str
    reason: str
    at_ms: int
    until_ms: int = 0  # 0 means until it is released
    release: Version | None = None  # after an abort; see `held_release`
    stated_cause: Annotated[HoldCause | None, levels.ANY] = None
    left_version: Annotated[str, levels.ANY] = ""  # the acting version before a downgrade

    @property
    def cause(self) -> HoldCause:
        """Why the hold was set."""
        if self.stated_cause is not None:
            return self.stated_cause
        if self.release is not None:
            return HoldCause.ABORT
        if read_downgraded(self.reason):
            return HoldCause.DOWNGRADE
        if is_given_up_note(self.reason):
            return HoldCause.ABORTED_DOWNGRADE
        return HoldCause.STARTUP if self.reason == STARTUP_NOTE else HoldCause.ORDER

    @property
    def faulty_node(self) -> str:
        """The node whose fault has paused a rollout; "" if an operator or an option has done so.

        For a pause of 0.6.0, which does not tell them apart, this is whoever has set it.
        """
        return self.by if self.stated_cause in (HoldCause.FAULT, None) else ""

    @property
    def downgraded_from(self) -> str | None:
        """The acting version before the downgrade that has set this hold; None for other holds."""
        return (self.left_version or None) if self.stated_cause else read_downgraded(self.reason)

    def has_expired(self, now_ms: int) -> bool:
        """True if the hold has an end, and that time on the store's clock has come."""
        return 0 < self.until_ms <= now_ms


def ordered_hold(by: str, reason: str, at_ms: int, until_ms: int = 0) -> Hold:
    """Return a hold or a pause that an operator has asked for, whatever its reason says."""
    return Hold(by, reason, at_ms, until_ms, stated_cause=HoldCause.ORDER)


class HoldList(Struct, frozen=True):
    """The holds of the acting version; see `holders`."""

    holds: tuple[Hold, ...] = ()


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

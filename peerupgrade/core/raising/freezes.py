"""Operator commands for freezes, the periods in which nothing is upgraded."""

from __future__ import annotations

from typing import TypeAlias

from msgspec import Struct

from peerupgrade.core.calendar.dates import parse_period
from peerupgrade.core.messages.requests import SetFreezes
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.ways import Refusal, fix, look, start


class AddFreeze(Struct, frozen=True):
    """The command to upgrade nothing during a period such as `2026-12-20..2027-01-04`."""

    period: str
    by: str
    reason: str


class RemoveFreeze(Struct, frozen=True):
    """The command to remove the freeze of a period, so that upgrades may run in it."""

    period: str
    by: str
    reason: str = ""


ChangeFreezes: TypeAlias = AddFreeze | RemoveFreeze


def change_freezes(snapshot: Snapshot, command: ChangeFreezes) -> SetFreezes:
    """Return the request to the store that adds or removes a freeze.

    The request also drops the freezes that are over.

    Raises:
        ConfigError: The period cannot be parsed.
        RefusedError: There is no cluster, no such freeze, or the period is over.
    """
    record = snapshot.record
    stored = {
        one.period: (one.period, one.begins_at_ms, one.ends_at_ms)
        for one in (record.freezes if record else ())
    }
    period, begins_ms, ends_ms = stored.get(command.period) or parse_period(command.period)
    if record is None:
        raise Refusal("there is no cluster yet", Rule.FORMING, start(words="start a node"))
    others = tuple(
        freeze
        for freeze in record.freezes
        if freeze.period != period and freeze.ends_at_ms > snapshot.now_ms
    )
    if isinstance(command, RemoveFreeze):
        if all(freeze.period != period for freeze in record.freezes):
            raise Refusal(
                f"there is no freeze {period!r}",
                Rule.NO_FREEZE,
                look("peerupgrade freeze list shows them"),
            )
        freezes, kind = others, HistoryKind.UNFROZEN
    else:
        if ends_ms <= snapshot.now_ms:
            raise Refusal(
                f"the period {period!r} is over", Rule.PERIOD_OVER, fix("check its dates")
            )
        added = Freeze(period, begins_ms, ends_ms, command.by, command.reason)
        freezes = tuple(sorted((*others, added), key=lambda freeze: freeze.begins_at_ms))
        kind = HistoryKind.FROZEN
    return SetFreezes(record.revision, freezes, f"{kind} {period}", command.by, command.reason)

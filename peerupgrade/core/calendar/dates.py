"""Dates and times as operators write them.

A moment is `2026-12-20` or `2026-12-20 22:00`, a period is `2026-12-20..2027-01-04`. A time zone
may follow, such as `Europe/Berlin`; without one they are in UTC. A period that ends on a date
includes that day. Times of logs and of JSON are accepted, too, such as `2026-12-20T22:00:00.123Z`
and `Sun 2026-12-20 22:00 +0100`. They become UTC, in whole minutes.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, timedelta
from functools import cache

from peerupgrade.core.calendar.zones import DAYS, EPOCH, check_zone, from_local
from peerupgrade.errors import ConfigError

_OFFSET = r"(?: ?(?:Z|[+-]\d\d:?\d\d))?"
_AT = rf"\d{{4}}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.\d+)?)?{_OFFSET})?"
_DAY = rf"(?:(?i:{'|'.join(DAYS)}),? )?"
_ZONE = r"(?: (?P<zone>[\w/+-]+))?"
_MOMENT = re.compile(rf"{_DAY}(?P<at>{_AT}){_ZONE}")
_PERIOD = re.compile(rf"{_DAY}(?P<begin>{_AT})\.\.{_DAY}(?P<end>{_AT}){_ZONE}")
_DATE_CHARS = len("2026-12-20")


def from_toml(value: object) -> object:
    """Return a date or time of a TOML file as text, and any other value as it is."""
    return value.isoformat() if isinstance(value, date) else value


def check_moment(text: str) -> str:
    """Normalize a time as in "2026-12-20 22:00 UTC", or raise `ConfigError`; "" stays empty."""
    if not text.strip():
        return ""
    matched = _parsed(_MOMENT, text, "2026-12-20 22:00")
    normal = f"{_normal(matched['at'])} {check_zone(matched['zone'])}"
    moment_ms(normal)
    return normal


@cache
def moment_ms(moment: str) -> int:
    """Convert the result of `check_moment` to Unix milliseconds; "" becomes 0."""
    if not moment:
        return 0
    at, _, zone = moment.rpartition(" ")
    return _unix_ms(_time(at), zone)


def parse_period(text: str) -> tuple[str, int, int]:
    """Parse a period such as `2026-12-20..2027-01-04`, or raise `ConfigError`.

    Return its normal form with its time zone, and its start and end in Unix milliseconds.
    """
    matched = _parsed(_PERIOD, text, "2026-12-20..2027-01-04")
    zone = check_zone(matched["zone"])
    first, last = _normal(matched["begin"]), _normal(matched["end"])
    period = f"{first}..{last} {zone}"
    begin, end = _time(first), _time(last)
    if len(last) == _DATE_CHARS:
        end += timedelta(days=1)
    begins_ms, ends_ms = _unix_ms(begin, zone), _unix_ms(end, zone)
    if ends_ms <= begins_ms:
        raise ConfigError(f"{period} ends before it begins", hint="check its dates")
    return period, begins_ms, ends_ms


def _parsed(kind: re.Pattern[str], text: str, example: str) -> re.Match[str]:
    matched = kind.fullmatch(" ".join(text.split()))
    if matched is None:
        raise ConfigError(
            f"cannot parse {text[:100]!r}",
            hint=f"write it as '{example}', or with a time zone: '{example} Europe/Berlin'",
        )
    return matched


def _normal(at: str) -> str:
    """Return a date as it is, and a time as "YYYY-MM-DD HH:MM", in UTC if it has an offset."""
    if len(at) == _DATE_CHARS:
        return at
    moment = _time(at.replace(" ", "T", 1).replace(" ", ""))
    if moment.tzinfo is not None:
        moment = moment.astimezone(UTC)
    return f"{moment:%Y-%m-%d %H:%M}"


def _time(text: str) -> datetime:
    """Parse an ISO date or time, which must be in this century.

    Other years are mistakes, and time zones cannot be computed for all of them.
    """
    try:
        moment = datetime.fromisoformat(text)
    except ValueError as error:
        raise ConfigError(f"{text} does not exist ({error})", hint="check the date") from error
    if not 2000 <= moment.year < 2100:
        raise ConfigError(f"{text} is not in this century", hint="check the year")
    return moment


def _unix_ms(local: datetime, zone: str) -> int:
    return from_local((local - EPOCH) // timedelta(milliseconds=1), zone)

"""Formats single values for people: texts, counts, durations and times."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime

from peerupgrade.core.model.names import escape_control_characters

_UNITS = (("d", 86400), ("h", 3600), ("m", 60), ("s", 1))


def plain(value: object) -> str:
    """Return text without control characters, or "-" for an unknown or empty value."""
    return "-" if value is None or value == "" else escape_control_characters(str(value))


def yes_no(value: bool | None) -> str:
    """Format a boolean; "-" if it is unknown."""
    return "-" if value is None else "yes" if value else "no"


def span(seconds: float | None) -> str:
    """Format a duration in its two largest units, as in `2h 5m`."""
    if seconds is None:
        return "-"
    if seconds < 10:
        return f"{max(seconds, 0):.1f}s"
    rest = round(seconds)
    counts = []
    for unit, length_s in _UNITS:
        count, rest = divmod(rest, length_s)
        counts.append((count, unit))
    while counts[0][0] == 0:
        counts.pop(0)
    return " ".join(f"{count}{unit}" for count, unit in counts[:2] if count)


def age(since_ms: int | None, now_ms: int | None) -> str:
    """Format the time since a moment."""
    return "-" if since_ms is None or now_ms is None else span((now_ms - since_ms) / 1000)


def moment(iso_time: str | None) -> str:
    """Format a time in UTC, to the second."""
    return "-" if iso_time is None else iso_time[:19].replace("T", " ") + "Z"


def local_moment(at_ms: int) -> str:
    """Format a time on the clock of this machine, with its time zone."""
    return f"{datetime.fromtimestamp(at_ms / 1000, UTC).astimezone():%a %Y-%m-%d %H:%M %Z}"


def with_offset(moment: str) -> str:
    """Replace the time zone that `local_moment` prints, such as CEST, by its offset."""
    found = re.search(r"(\d{4}-\d\d-\d\d \d\d:\d\d) ([A-Z]+)$", moment)
    with suppress(ValueError):
        if found and (at := datetime.fromisoformat(found[1]).astimezone()).tzname() == found[2]:
            return f"{found[1]} {at:%z}"
    return moment

"""Formats single values for people: texts, counts, durations and times."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime

from peerupgrade.core.model.names import escape_control_characters

_UNITS = (("d", 86400), ("h", 3600), ("m", 60), ("s", 1))


def plain(value: object) -> str:
    """Format a value for a terminal, escaping control characters; "-" for None or ""."""
    return "-" if value is None or value == "" else escape_control_characters(str(value))


def yes_no(value: bool | None) -> str:
    """Format a boolean; "-" if it is unknown."""
    return "-" if value is None else "yes" if value else "no"


def span(seconds: float | None) -> str:
    """Format a duration in its two largest units, as in `2h 5m`; "-" for None."""
    if seconds is None:
        return "-"
    if seconds < 10:
        return f"{max(seconds, 0):.1f}s"
    rest = round(seconds)
    counts: list[tuple[int, str]] = []
    for unit, length_s in _UNITS:
        count, rest = divmod(rest, length_s)
        if count or counts:
            counts.append((count, unit))
    return " ".join(f"{count}{unit}" for count, unit in counts[:2] if count)


def age(since_ms: int | None, now_ms: int | None) -> str:
    """Format the duration between two Unix times in milliseconds; "-" if either is unknown."""
    return "-" if since_ms is None or now_ms is None else span((now_ms - since_ms) / 1000)


def moment(iso_time: str | None) -> str:
    """Shorten an ISO 8601 time in UTC to whole seconds for display; "-" for None."""
    return "-" if iso_time is None else iso_time[:19].replace("T", " ") + "Z"


def local_moment(at_ms: int) -> str:
    """Format a Unix time in milliseconds in this machine's time zone, naming the zone."""
    return f"{datetime.fromtimestamp(at_ms / 1000, UTC).astimezone():%a %Y-%m-%d %H:%M %Z}"


def with_offset(moment: str) -> str:
    """Replace the local zone's abbreviation at the end of a time, such as CEST, by its offset.

    This lets users paste a time that `local_moment` has printed.
    """
    match = re.search(r"(\d{4}-\d\d-\d\d \d\d:\d\d) ([A-Z]+)$", moment)
    with suppress(ValueError):
        if match and (at := datetime.fromisoformat(match[1]).astimezone()).tzname() == match[2]:
            return f"{match[1]} {at:%z}"
    return moment

"""Maintenance windows: weekly times in which members may be taken down.

A window is text: `22:00-05:00` for every day, or `mon-fri 22:00-05:00 Europe/Berlin`. Without a
time zone it is in UTC. A window that ends before it begins continues into the next day. Times are
milliseconds of the store's clock.

Theory of operation: everything is computed on the clock of the zone; see `zones`.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import cache
from typing import NamedTuple

from peerupgrade.core.calendar.zones import DAYS, check_zone, from_local, to_local
from peerupgrade.errors import ConfigError

ALWAYS = "00:00-24:00"
_DAY_MIN = 24 * 60
_MINUTE_MS = 60_000
_WEEK_MS = 7 * _DAY_MIN * _MINUTE_MS
_FIRST_MONDAY_MS = 4 * _DAY_MIN * _MINUTE_MS  # Unix time began on a Thursday
_CHARS_MAX = 100
_WINDOW = re.compile(
    r"(?:(?P<days>[A-Za-z,-]+) )?(?P<begin>[\d:]+)-(?P<end>[\d:]+)(?: (?P<zone>[\w/+-]+))?"
)
_TIME = re.compile(r"(\d\d):(\d\d)")


def check_window(text: str) -> str:
    """Normalize a maintenance window, such as `mon-fri 22:00-05:00`, or raise `ConfigError`.

    The result has single spaces, and is in lower case except for its time zone.
    """
    plain = " ".join(text.split())
    if len(plain) > _CHARS_MAX:
        raise _unreadable(f"{plain[:_CHARS_MAX]}...")
    _spans(plain)
    matched = _parsed(plain)
    zone = f" {matched['zone']}" if matched["zone"] else ""
    return f"{plain.removesuffix(zone).lower()}{zone}"


class _Span(NamedTuple):
    """A maintenance window on one weekday: its start since Monday 00:00, and its length."""

    begins_ms: int
    length_ms: int
    zone: str


def opens_at_ms(windows: Collection[str], now_ms: int) -> int:
    """Return the Unix time at which a window next opens; `now_ms` if one is open or none is set."""

    def opens_ms(span: _Span) -> int:
        local_ms = to_local(now_ms, span.zone)
        since_ms = _since(span.begins_ms, local_ms)
        if since_ms < span.length_ms:
            return now_ms
        return from_local(local_ms - since_ms + _WEEK_MS, span.zone)

    spans = [span for window in windows for span in _spans(window)]
    return min(map(opens_ms, spans), default=now_ms)


def closed_at_ms(windows: Collection[str], now_ms: int) -> int:
    """Return the Unix time at which the last window closed. Call it only while none is open."""

    def closed_ms(span: _Span) -> int:
        local_ms = to_local(now_ms, span.zone)
        ended_ms = span.begins_ms + span.length_ms
        return from_local(local_ms - _since(ended_ms, local_ms), span.zone)

    return max(closed_ms(span) for window in windows for span in _spans(window))


def first_zone(windows: Collection[str]) -> str:
    """Return the zone in which times are shown: that of the first window, or else "UTC"."""
    return next((span.zone for window in windows for span in _spans(window)), "UTC")


def with_zones(windows: Collection[str]) -> str:
    """Join maintenance windows for a message, adding "UTC" to those without a time zone."""
    has_zone = {window: bool(_parsed(window)["zone"]) for window in windows}
    return ", ".join(window if has_zone[window] else f"{window} UTC" for window in windows)


def _since(place_ms: int, now_ms: int) -> int:
    """Return how long ago it was last `place_ms` after Monday 00:00, in milliseconds."""
    return (now_ms - _FIRST_MONDAY_MS - place_ms) % _WEEK_MS


def _parsed(window: str) -> re.Match[str]:
    matched = _WINDOW.fullmatch(window)
    if matched is None:
        raise _unreadable(window)
    return matched


@cache
def _spans(window: str) -> tuple[_Span, ...]:
    """Parse a maintenance window into one span for each of its weekdays."""
    matched = _parsed(window)
    begins, ends = (_minutes(window, matched[part]) for part in ("begin", "end"))
    length = (ends - begins - 1) % _DAY_MIN + 1  # equal times mean a whole day
    zone = check_zone(matched["zone"])
    return tuple(
        _Span((day * _DAY_MIN + begins) * _MINUTE_MS, length * _MINUTE_MS, zone)
        for day in sorted(_days(window, matched["days"]))
    )


def _minutes(window: str, text: str) -> int:
    matched = _TIME.fullmatch(text)
    minutes = int(matched[1]) * 60 + int(matched[2]) if matched else -1
    if matched is None or int(matched[2]) > 59 or minutes > _DAY_MIN:
        raise _unreadable(window)
    return minutes


def _days(window: str, text: str | None) -> set[int]:
    if text is None:
        return set(range(7))
    days: set[int] = set()
    for part in text.lower().split(","):
        first, dash, last = part.partition("-")
        if first not in DAYS or (dash and last not in DAYS):
            raise _unreadable(window)
        begin = DAYS.index(first)
        count = (DAYS.index(last) - begin) % 7 + 1 if dash else 1
        days |= {(begin + more) % 7 for more in range(count)}
    return days


def _unreadable(window: str) -> ConfigError:
    return ConfigError(
        f"cannot parse the window {window!r}",
        hint="use HH:MM-HH:MM, optionally with days and a time zone: 'mon-fri 22:00-05:00',"
        " 'sat,sun 00:00-24:00 Europe/Berlin'",
    )

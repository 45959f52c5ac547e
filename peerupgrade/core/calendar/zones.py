"""Clocks of time zones, as milliseconds since 1970 on that clock.

Whatever is computed on such a clock keeps its hours when daylight saving time begins or ends.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from peerupgrade.errors import ConfigError

DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_WINTER_MS, _SUMMER_MS = 1_767_225_600_000, 1_782_864_000_000  # January and July 2026
EPOCH = datetime(1970, 1, 1)  # noqa: DTZ001 - on the clock of any zone


def check_zone(zone: str | None) -> str:
    """Return the name of a time zone, or "UTC" for none; raise `ConfigError` if it is unknown."""
    zone = zone or "UTC"
    try:
        ZoneInfo(zone)
    except (KeyError, ValueError, OSError) as error:
        raise ConfigError(
            f"there is no time zone {zone!r}",
            hint="use a name such as Europe/Berlin or America/New_York; without one, it is UTC",
        ) from error
    return zone


def zone_hint(text: str) -> str:
    """Return a warning if a text ends in a time zone that is easily misunderstood; else "".

    `EST` has no summer time, and `Etc/GMT+2` is behind UTC.

    Raises:
        ConfigError: There is no such zone.
    """
    zone = text.rpartition(" ")[2]
    if not (zone.isupper() or zone.startswith("Etc/")) or len(zone) < 2 or not zone[0].isalpha():
        return ""
    check_zone(zone)
    winter, summer = (to_local(at_ms, zone) - at_ms for at_ms in (_WINTER_MS, _SUMMER_MS))
    if winter != summer or not winter:
        return ""
    hours, side = abs(winter) / 3_600_000, "ahead of" if winter > 0 else "behind"
    return (
        f"{zone} is {hours:g} h {side} UTC all year: for the clocks of a place, use a name such"
        " as Europe/Berlin or America/New_York"
    )


def to_local(at_ms: int, zone: str) -> int:
    """Convert Unix milliseconds to milliseconds since 1970 on the local clock of a zone."""
    if zone == "UTC":
        return at_ms
    local = datetime.fromtimestamp(at_ms // 1000, UTC).astimezone(ZoneInfo(zone))
    return at_ms + _milliseconds(local.utcoffset())


def from_local(local_ms: int, zone: str) -> int:
    """Convert milliseconds on the local clock of a zone to Unix milliseconds.

    An hour that occurs twice, when daylight saving time ends, means its first occurrence.
    """
    if zone == "UTC":
        return local_ms
    local = (EPOCH + timedelta(milliseconds=local_ms)).replace(tzinfo=ZoneInfo(zone))
    return local_ms - _milliseconds(local.utcoffset())


def local_time(at_ms: int, zone: str) -> str:
    """Format Unix time on the clock of a zone: `mon 2026-12-21 22:00 UTC`."""
    local = EPOCH + timedelta(milliseconds=to_local(at_ms, zone))
    return f"{DAYS[local.weekday()]} {local:%Y-%m-%d %H:%M} {zone}"


def _milliseconds(offset: timedelta | None) -> int:
    assert offset is not None
    return round(offset.total_seconds()) * 1000

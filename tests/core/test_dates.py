"""Dates and times as operators write them."""

from datetime import UTC, datetime

import pytest

from peerupgrade.core.calendar.dates import check_moment, moment_ms, parse_period
from peerupgrade.core.calendar.zones import local_time, zone_hint
from peerupgrade.errors import ConfigError


def utc_ms(*at):
    return round(datetime(*at, tzinfo=UTC).timestamp() * 1000)


@pytest.mark.parametrize(
    ("text", "normal", "at"),
    [
        ("2026-12-20", "2026-12-20 UTC", (2026, 12, 20)),
        (" 2026-12-20T22:00 ", "2026-12-20 22:00 UTC", (2026, 12, 20, 22)),
        ("2026-12-20 22:00 Europe/Berlin", None, (2026, 12, 20, 21)),
        ("2026-07-20 22:00 Europe/Berlin", None, (2026, 7, 20, 20)),
        ("2026-12-20T22:00:07.123456Z", "2026-12-20 22:00 UTC", (2026, 12, 20, 22)),
        ("2026-12-20 22:00:07Z", "2026-12-20 22:00 UTC", (2026, 12, 20, 22)),
        ("2026-12-21T00:30:00+01:00", "2026-12-20 23:30 UTC", (2026, 12, 20, 23, 30)),
        ("Sun 2026-12-20 22:00 +0100", "2026-12-20 21:00 UTC", (2026, 12, 20, 21)),
        ("sun 2026-12-20 22:00 Asia/Tokyo", "2026-12-20 22:00 Asia/Tokyo", (2026, 12, 20, 13)),
    ],
)
def test_a_moment_is_read_in_its_time_zone(text, normal, at):
    found = check_moment(text)
    assert found == (normal or text)
    assert check_moment(found) == found
    assert moment_ms(found) == utc_ms(*at)


def test_hints_name_zones_without_summer_time():
    assert zone_hint("2026-12-20 22:00 EST").startswith("EST is 5 h behind UTC all year: ")
    assert zone_hint("22:00-23:00 Etc/GMT+2").startswith("Etc/GMT+2 is 2 h behind UTC")
    for text in ("", "2026-12-20 22:00", "22:00-05:00", "a UTC", "a Asia/Tokyo", "a CET", "a Z"):
        assert zone_hint(text) == ""
    with pytest.raises(ConfigError, match="no time zone 'PST'"):
        zone_hint("2026-12-20..2026-12-21 PST")


def test_no_moment_has_always_passed():
    assert check_moment("") == check_moment("  ") == ""
    assert moment_ms("") == 0


@pytest.mark.parametrize(
    ("text", "begin", "end"),
    [
        ("2026-12-20..2027-01-04", (2026, 12, 20), (2027, 1, 5)),
        ("2026-12-20..2026-12-20 UTC", (2026, 12, 20), (2026, 12, 21)),
        ("2026-12-20T18:00..2026-12-21 08:30", (2026, 12, 20, 18), (2026, 12, 21, 8, 30)),
        ("2026-12-20T18:00+01:00..2026-12-21T08:30Z", (2026, 12, 20, 17), (2026, 12, 21, 8, 30)),
        # The day on which daylight saving time begins has 23 hours.
        ("2026-03-29..2026-03-29 Europe/Berlin", (2026, 3, 28, 23), (2026, 3, 29, 22)),
    ],
)
def test_a_period_that_ends_on_a_date_includes_that_day(text, begin, end):
    period, begins_ms, ends_ms = parse_period(text)
    assert (begins_ms, ends_ms) == (utc_ms(*begin), utc_ms(*end))
    assert parse_period(period) == (period, begins_ms, ends_ms)


@pytest.mark.parametrize(
    ("parse", "text", "message"),
    [
        (check_moment, "tomorrow", "cannot parse 'tomorrow'; write it as '2026-12-20 22:00'"),
        (check_moment, "2026-02-30", "2026-02-30 does not exist"),
        (check_moment, "2026-02-20 25:00", "does not exist"),
        (check_moment, "0001-01-01", "not in this century"),
        (check_moment, "2026-02-20 10:00 Europe/Bärlin", "no time zone 'Europe/Bärlin'"),
        (parse_period, "2026-12-20", "write it as '2026-12-20..2027-01-04'"),
        (parse_period, "2027-01-04..2026-12-20", "ends before it begins"),
        (parse_period, "2026-12-20 10:00..2026-12-20 10:00", "ends before it begins"),
    ],
)
def test_what_cannot_be_read_is_refused_with_an_example(parse, text, message):
    with pytest.raises(ConfigError) as refused:
        parse(text)
    assert message in str(refused.value)


def test_a_time_is_shown_on_the_clock_of_a_zone():
    assert local_time(utc_ms(2026, 12, 20, 22, 30), "UTC") == "sun 2026-12-20 22:30 UTC"
    assert local_time(utc_ms(2026, 12, 20, 22), "Asia/Tokyo") == "mon 2026-12-21 07:00 Asia/Tokyo"

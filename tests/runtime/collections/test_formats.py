"""Conversion between formats."""

import pytest

from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.errors import ConfigError, DataError
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.collections.losses import find_unkept
from peerupgrade.runtime.collections.round_trips import checked_payload, convert


def three():
    formats = Formats("notes")
    formats.register("1.0", None, None, None, None)
    formats.register("2.0", None, None, lambda text: [text], lambda lines: lines[0])
    formats.register(
        "3.0",
        lambda value: {"lines": list(value)},
        lambda plain: tuple(plain["lines"]),
        tuple,
        list,
    )
    return formats


def stored(formats, value, given, wanted):
    return StoredDocument(wanted, 1, checked_payload(formats, "k", value, given, wanted).payload)


@pytest.mark.parametrize("wanted", ["1.0", "2.0", "3.0"])
@pytest.mark.parametrize(("given", "value"), [("1.0", "x"), ("2.0", ["x"]), (None, ("x",))])
def test_every_format_is_written_from_every_other_and_read_as_the_newest(wanted, given, value):
    formats = three()
    record = stored(formats, value, given, wanted)
    assert formats.read(record) == ("x",)
    done = convert(formats, "k", record, "3.0")
    assert (done.error, formats.read(StoredDocument("3.0", 1, done.payload))) == ("", ("x",))


def test_the_format_of_an_operating_version():
    assert three().written_at(parse_version("2.7")) == "2.0"
    with pytest.raises(DataError, match=r"no format for version 0\.9"):
        three().written_at(parse_version("0.9"))


def test_failures_are_reported_and_not_raised():
    formats = Formats("notes")
    formats.register("1.0", None, None, None, None)
    formats.register("2.0", None, None, lambda text: text.upper(), None)
    done = convert(formats, "k", stored(formats, 5, "1.0", "1.0"), "2.0")
    assert (done.key, done.stamp, done.payload) == ("k", 1, b"")
    assert done.error == "AttributeError: 'int' object has no attribute 'upper'"
    assert (
        "not valid msgpack" in convert(formats, "k", StoredDocument("1.0", 1, b"\xc1"), "2.0").error
    )
    unknown = convert(formats, "k", StoredDocument("0.5", 1, b""), "2.0").error
    assert "format 0.5 of 'notes' is not registered; known formats: 1.0, 2.0" in unknown


def test_formats_are_registered_in_order_and_with_a_way_to_them():
    formats = three()
    with pytest.raises(ConfigError, match=r"registered after 3\.0"):
        formats.register("2.5", None, None, list, None)
    with pytest.raises(ConfigError, match="has no upgrade"):
        formats.register("4.0", None, None, None, None)


def test_fields_that_an_older_format_does_not_keep():
    formats = Formats("notes")
    formats.register("1.0", None, None, None, None)
    formats.register(
        "2.0",
        None,
        None,
        lambda text: {"text": text, "done": False, "size": 0},
        lambda note: note["text"],
    )
    newer = stored(formats, {"text": "milk", "done": False, "size": 0}, None, "2.0")
    assert find_unkept(formats, newer, "1.0") == {"done", "size"}

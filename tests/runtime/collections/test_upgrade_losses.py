"""The fields whose values an upgrade does not carry over are named."""

from uuid import uuid4

import pytest

from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.collections.losses import UpgradeLosses

CASES = {
    "renamed": ({"a": 1, "b": "x"}, lambda old: {"c": old.pop("a") * 100, **old}, set()),
    "checked": ({"a": "on"}, lambda old: {"on": 1}[old["a"]], set()),
    "nothing to lose": ({"a": 1, "b": None, "c": [], "d": ""}, lambda old: old["a"], set()),
    "dropped": ({"a": 1, "b": 0}, lambda old: old["a"], {"b"}),
    "nested": ({"a": {"b": 1, "c": 2}}, lambda old: old["a"]["b"], {"a.c"}),
    "rounded": ({"cents": 550}, lambda old: old["cents"] // 100, {"cents"}),
    "shortened": ({"tags": ["a", "b"]}, lambda old: old["tags"][0], {"tags[]"}),
    "cut": ("Ann Mary Lee", lambda old: old.split()[:2], {"(the value)"}),
    "with a new id": ({"a": 1, "b": 2}, lambda old: [old["a"], uuid4().hex], {"b"}),
    "only random": ({"a": "x"}, lambda old: old["a"] + uuid4().hex, set()),
}


@pytest.mark.parametrize(("value", "upgrade", "dropped"), CASES.values(), ids=CASES)
def test_the_fields_that_an_upgrade_drops(value, upgrade, dropped):
    formats = Formats("notes")
    formats.register("1.0", None, None, None, None)
    formats.register("2.0", None, None, upgrade, None)
    document = StoredDocument("1.0", 1, formats.encode(value, 0, 0).payload)
    assert UpgradeLosses(formats, "2.0").find(document) == dropped

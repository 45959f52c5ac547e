"""The fields whose values an upgrade or a conversion back does not carry over are named."""

import json
from uuid import uuid4

import pytest

from peerupgrade.core.data.lost_fields import add_names
from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.collections.losses import UpgradeLosses, convert_and_compare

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
    document = StoredDocument("1.0", 1, formats.encode(value, "1.0", "1.0"))
    assert UpgradeLosses(formats, "2.0").find(document) == dropped


def lost_by(value, downgrade, upgrade=lambda old: old, **codec):
    formats = Formats("notes")
    formats.register("1.0", None, None, None, None)
    formats.register("2.0", codec.get("encode"), codec.get("decode"), upgrade, downgrade)
    document = StoredDocument("2.0", 1, formats.encode(value, "2.0", "2.0"))
    return convert_and_compare(formats, [("k", document)], "1.0")[0].lost


def test_the_fields_that_a_conversion_back_loses():
    assert lost_by({"a": 1, "b": float("nan")}, lambda new: dict(reversed(new.items()))) == ()
    assert lost_by({"a": {"b": 1, "c": 2}}, lambda new: {"a": {"b": 1}}) == ("a.c",)
    assert lost_by({"tags": ["a", "b"]}, lambda new: {"tags": ["a"]}) == ("tags[]",)
    assert lost_by({"tags": []}, lambda new: {"tags": ["default"]}) == ("tags[]",)
    assert lost_by({"a": 1}, lambda new: new, upgrade=lambda old: old["missing"]) == ("a",)
    as_json = {"encode": json.dumps, "decode": json.loads}
    assert lost_by({"a": 1, "coupon": "x"}, lambda new: {"a": 1}, **as_json) == ("coupon",)


def test_the_keys_of_one_dictionary_do_not_hide_a_rare_field():
    names = set()
    add_names(names, [*(f"votes.{number}" for number in range(1000)), "coupon"])
    assert (len(names), {"votes.*", "coupon"} <= names) == (52, True)

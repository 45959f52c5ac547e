"""Nothing is stored that would not be read back as the same value, unless that loss is named."""

import io
import json
import pickle
from collections import OrderedDict
from dataclasses import asdict, dataclass, field
from datetime import datetime
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from uuid import uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest

from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.errors import ConfigError, DataError
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.collections.round_trips import checked_payload, convert

NAN = float("nan")
REPEATED_HOUR = datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclass
class Note:
    text: str
    colour: str = "white"


class Bare:
    """It has no `==`."""

    def __init__(self, text, colour="white"):
        self.text, self.colour = text, colour


def formats_of(*declared, plain=False):
    formats = Formats("notes", is_plain=plain)
    for number, given in enumerate(declared, 1):
        functions = map(given.get, ("encode", "decode", "upgrade", "downgrade"))
        formats.register(f"{number}.0", *functions, given.get("lossy", False))
    return formats


def same(value):
    return value


def without(*names):
    return lambda value: {key: item for key, item in value.items() if key not in names}


def put(formats, value, target="1.0", given=None):
    payload = checked_payload(formats, "k", value, given, target).payload
    return formats.read(StoredDocument(target, 1, payload))


def converted(formats, value, begin, end, accepted=()):
    place = formats.index(begin)
    document = StoredDocument(begin, 1, formats.encode(value, place, place).payload)
    return convert(formats, "k", document, end, accepted)


# --- writes in one format -------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("value", "named"),
    [
        (Note("milk"), "because it would"),
        ({"items": [{"state": Enum("State", "PAID").PAID}]}, r"the field items\[\]\.state would"),
        ({Enum("State", "PAID").PAID: 1}, "the field State.PAID would"),
        ({"when": (REPEATED_HOUR, Note("milk"))}, r"the field when\[\] would"),
    ],
)
def test_a_value_that_would_change_its_type_is_refused(value, named):
    with pytest.raises(DataError, match=named) as refusal:
        put(formats_of({}), value)
    assert "node.collection('notes', plain=True)" in refusal.value.hint
    assert put(formats_of({}, plain=True), value) != value


@pytest.mark.parametrize(
    "value",
    [
        StrEnum("State", "PAID").PAID,
        [IntEnum("Size", "BIG").BIG, (1,)],
        OrderedDict(a=NAN, b=(Decimal("NaN"),), c={NAN}),
        {"at": REPEATED_HOUR, REPEATED_HOUR: {REPEATED_HOUR}},
        bytearray(b"x"),
    ],
    ids=repr,
)
def test_a_value_that_comes_back_equal_is_stored(value):
    assert put(formats_of({}), value) is not None


def test_a_value_that_cannot_be_decoded_is_refused_unless_the_program_only_writes():
    with pytest.raises(DataError, match=r"could not be read from format 1\.0 \(KeyError"):
        put(formats_of({"encode": asdict, "decode": lambda plain: plain["missing"]}), Note("milk"))
    assert put(formats_of({"encode": asdict}), Note("milk")) == {"text": "milk", "colour": "white"}


def test_decode_must_keep_what_encode_has_stored():
    codec = {"encode": asdict, "decode": lambda plain: Note(plain["text"])}
    with pytest.raises(DataError, match="would lose or change colour"):
        put(formats_of(codec), Note("milk", "red"))
    assert put(formats_of(codec | {"lossy": "colour"}), Note("milk", "red")) == Note("milk")
    assert put(formats_of({"encode": without("cache"), "decode": same}), {"cache": 1}) == {}


def test_an_object_that_comes_back_the_same_is_encoded_once():
    calls = []
    codec = {"encode": lambda one: calls.append(one) or vars(one), "decode": lambda d: Bare(**d)}
    assert (put(formats_of(codec), Bare("milk")).text, len(calls)) == ("milk", 1)


# --- writes in an older format --------------------------------------------------------------------

COLOURS = {"upgrade": lambda old: old | {"colour": "white"}, "downgrade": without("colour")}


def test_a_write_that_would_lose_a_field_names_the_field_and_the_gate():
    formats, red = formats_of({}, COLOURS), {"text": "milk", "colour": "red"}
    with pytest.raises(DataError, match=r"format 1\.0 would lose or change colour") as refusal:
        put(formats, red)
    assert "node.is_active('2.0')" in refusal.value.hint
    assert "add lossy=['colour'] to format('2.0')" in refusal.value.hint
    white = red | {"colour": "white"}
    assert put(formats, red, "2.0") == red
    assert put(formats, white) == put(formats, {"text": "milk"}) == white
    assert put(formats, {"text": "milk"}, given="1.0") == white
    assert put(formats_of({}, COLOURS | {"lossy": ["colour"]}), red) == white


@pytest.mark.parametrize(
    "codec",
    [
        {"encode": vars, "decode": lambda plain: Bare(**plain)},
        {"encode": lambda one: json.dumps(vars(one)), "decode": lambda s: Bare(**json.loads(s))},
        {"encode": pickle.dumps, "decode": pickle.loads},
        {
            "encode": lambda one: uuid4().bytes + pickle.dumps(one),
            "decode": lambda b: pickle.loads(b[16:]),
        },
        {"encode": vars},
    ],
)
def test_objects_are_compared_by_what_is_encoded(codec):
    formats = formats_of({}, codec | {"upgrade": Bare, "downgrade": lambda one: one.text})
    assert put(formats, Bare("milk")).text == "milk"
    with pytest.raises(DataError, match="would lose or change colour"):
        put(formats, Bare("milk", "red"))


def test_a_field_that_upgrade_fills_anew_each_time_is_no_loss():
    with_id = {"upgrade": lambda old: old | {"id": uuid4()}, "downgrade": without("id", "colour")}
    assert put(formats_of({}, with_id), {"text": "milk", "id": uuid4()})["text"] == "milk"
    with pytest.raises(DataError, match="would lose or change colour:"):
        put(formats_of({}, with_id), {"id": uuid4(), "colour": "red"})


# --- conversions ----------------------------------------------------------------------------------


def prices(to_cents, **more):
    return {
        "upgrade": lambda old: {"cents": to_cents(old["euros"] * 100)},
        "downgrade": lambda new: {"euros": new["cents"] / 100},
        **more,
    }


@pytest.mark.parametrize(("to_cents", "parked"), [(int, 21), (round, 0)])
def test_a_conversion_parks_what_it_would_damage(to_cents, parked):
    formats = formats_of({}, prices(to_cents))
    values = [{"euros": round(number + 0.99, 2)} for number in range(100)] + [{"euros": 5}]
    failed = [done for one in values if (done := converted(formats, one, "1.0", "2.0")).error]
    assert len(failed) == parked
    assert {(one.payload, one.lost) for one in failed} <= {(b"", ("euros",))}


def test_a_write_in_an_older_format_is_compared_like_a_conversion():
    with pytest.raises(DataError, match="would lose or change euros"):
        put(formats_of({}, prices(int)), {"euros": 19.99}, "2.0", given="1.0")


@pytest.mark.parametrize(
    ("value", "downgrade", "lost"),
    [
        ({"a": 1, "b": NAN}, lambda new: {"b": NAN, "a": 1.0, "added": 2}, ()),
        ({"a": {"b": 1, "c": 2}}, lambda new: {"a": {"b": 1}}, ("a.c",)),
        ({"tags": ["a", "b"]}, lambda new: {"tags": ["a"]}, ("tags",)),
        ({"tags": []}, lambda new: {}, ("tags",)),
        ({"items": [{"note": "x"}]}, lambda new: {"items": [{}]}, ("items[].note",)),
        ("Ann Lee", lambda new: "Ann", ("(the value)",)),
    ],
)
def test_the_fields_that_a_conversion_back_would_lose(value, downgrade, lost):
    formats = formats_of({}, {"upgrade": same, "downgrade": downgrade})
    done = converted(formats, value, "2.0", "1.0")
    assert (done.lost, bool(done.error)) == (lost, bool(lost))


def test_a_loss_is_named_by_the_format_or_by_an_operator():
    dropping, value = (
        {"upgrade": without("fax", "telex"), "downgrade": same},
        {"fax": 1, "telex": 2},
    )
    formats = formats_of({}, dropping | {"lossy": ["fax"]})
    assert converted(formats, value, "1.0", "2.0").lost == ("telex",)
    assert not converted(formats, value, "1.0", "2.0", ("telex",)).error
    assert not converted(formats_of({}, dropping | {"lossy": True}), value, "1.0", "2.0").error
    assert not converted(formats_of({}, {"upgrade": without("fax")}), value, "1.0", "2.0").error


@pytest.mark.parametrize("damaging", [1, 2])
def test_a_format_without_a_downgrade_does_not_hide_the_damage_of_another(damaging):
    declared = [{}, {"upgrade": same}]
    declared.insert(damaging, prices(int))
    assert converted(formats_of(*declared), {"euros": 19.99}, "1.0", "3.0").lost == ("euros",)


def test_a_failing_downgrade_parks_the_record_until_everything_is_lossy():
    formats = formats_of({}, {"upgrade": same, "downgrade": lambda new: new["missing"]})
    assert "cannot be converted back" in converted(formats, {}, "1.0", "2.0").error
    assert not converted(formats, {}, "1.0", "2.0", ("*",)).error


@pytest.mark.parametrize(
    "newer",
    [{"upgrade": Note}, {"upgrade": same, "decode": lambda plain: 1 / 0}],
    ids=["another type", "unreadable"],
)
def test_nobody_can_accept_a_result_that_cannot_be_read(newer):
    done = converted(formats_of({}, newer | {"lossy": True}), "milk", "1.0", "2.0", ("*",))
    assert (bool(done.error), done.lost) == (True, ())


def test_what_an_earlier_encode_has_added_is_no_loss():
    now = [1]
    stamped = {"encode": lambda one: one | {"saved": now[0]}, "decode": without("saved")}
    formats = formats_of(stamped, {"upgrade": same, "downgrade": same})
    document = StoredDocument("1.0", 1, formats.encode({"text": "milk"}, 0, 0).payload)
    now[0] = 2
    assert not convert(formats, "k", document, "2.0").error


@pytest.mark.parametrize("lossy", [[1], [""], 3, None])
def test_lossy_takes_only_names(lossy):
    with pytest.raises(ConfigError, match=r"format 1\.0 of 'notes' has lossy="):
        formats_of({"lossy": lossy})


class Contact(pydantic.BaseModel):
    name: str
    fax: str = ""


@pytest.mark.parametrize(
    "codec",
    [
        {"encode": Contact.model_dump_json, "decode": Contact.model_validate_json},
        {"encode": pickle.dumps, "decode": pickle.loads},
    ],
)
def test_the_fields_of_a_serialized_model_have_their_own_names(codec):
    newer = {"upgrade": lambda name: Contact(name=name), "downgrade": lambda one: one.name, **codec}
    contact = Contact(name="ann", fax="123")
    with pytest.raises(DataError, match="would lose or change fax:"):
        put(formats_of({}, newer), contact)
    assert put(formats_of({}, {**newer, "lossy": ["fax"]}), contact) == Contact(name="ann")


def test_a_field_of_json_text_that_decode_ignores_is_a_loss():
    class Order(pydantic.BaseModel):
        count: int = pydantic.Field(0, alias="Count")

    formats = formats_of({"encode": Order.model_dump_json, "decode": Order.model_validate_json})
    with pytest.raises(DataError, match="would lose or change count"):
        put(formats, Order(Count=4))


def test_an_object_that_is_compared_by_its_id_alone_hides_no_loss():
    @dataclass
    class User:
        id: int
        email: str = field(default="", compare=False)

    codec = {"encode": asdict, "decode": lambda plain: User(**plain)}
    formats = formats_of({}, {"upgrade": User, "downgrade": lambda user: user.id, **codec})
    with pytest.raises(DataError, match="would lose or change email"):
        put(formats, User(1, "ann@example.com"))


def _read_and_close(note):
    with note["file"] as file:
        return {"text": file.read()}


@pytest.mark.parametrize("downgrade", [without("colour", "file"), _read_and_close])
def test_a_resource_in_the_value_hides_no_loss(downgrade):
    def write(**declared):
        formats = formats_of({}, {"upgrade": same, "downgrade": downgrade, **declared})
        return put(formats, {"text": "milk", "colour": "red", "file": io.StringIO("milk")})

    with pytest.raises(DataError, match="cannot be compared") as refusal:
        write()
    assert "add lossy=True to format('2.0')" in refusal.value.hint
    assert write(lossy=True) == {"text": "milk"}


def test_a_value_with_a_resource_is_written_if_encode_leaves_that_out():
    newer = {"upgrade": same, "downgrade": without("file"), "encode": without("file")}
    formats = formats_of({}, {**newer, "decode": same})
    assert put(formats, {"text": "milk", "file": io.StringIO()}) == {"text": "milk"}
    with pytest.raises(DataError, match="would lose or change colour"):
        put(
            formats_of({}, {**newer, "decode": same, "downgrade": without("file", "colour")}),
            {"text": "milk", "colour": "red", "file": io.StringIO()},
        )

"""The names that a message gives to lost fields are names that `lossy` takes."""

import pytest

from peerupgrade.core.data.field_names import WHOLE, add_names, as_lossy, shortened, without_lossy

NAMES = ["fax", "faxes", "address.zip", "address.city", "items[].note", "votes.ann.at", WHOLE]


@pytest.mark.parametrize(
    ("lossy", "covered"),
    [
        ((), []),
        (("fax",), ["fax"]),
        (("zip",), []),
        (("address",), ["address.zip", "address.city"]),
        (("address.zip", "items"), ["address.zip", "items[].note"]),
        (("items[].note",), ["items[].note"]),
        (("votes.*.at",), ["votes.ann.at"]),
        (("*",), NAMES),
    ],
)
def test_a_name_covers_its_field_and_everything_within(lossy, covered):
    assert without_lossy(NAMES, lossy) == [name for name in NAMES if name not in covered]


@pytest.mark.parametrize(
    ("names", "lossy"),
    [
        (["b", "a.c"], ("a.c", "b")),
        ([*(f"votes.{number}" for number in range(11)), "rare"], ("rare", "votes")),
        ([*map(str, range(11))], ("*",)),
        (["x" * 101], ("*",)),
        ([WHOLE], ("*",)),
    ],
)
def test_a_short_list_still_covers_every_field(names, lossy):
    assert as_lossy(shortened(names)) == lossy
    assert without_lossy(names, lossy) == []


def test_the_keys_of_one_dictionary_leave_room_for_a_rare_field():
    listed, names = set(), [*(f"votes.{number}" for number in range(1000)), "rare"]
    add_names(listed, names)
    assert listed == {*(f"votes.{number}" for number in range(50)), "votes.*", "rare"}
    assert without_lossy(names, as_lossy(listed)) == []


def test_a_long_list_takes_no_new_names():
    listed = set()
    add_names(listed, map(str, range(1000)))
    assert listed == {*map(str, range(200)), "(other fields)"}

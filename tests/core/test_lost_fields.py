"""How the fields that a conversion back has lost are counted and named."""

import pytest

from peerupgrade.core.data.lost_fields import (
    LostFields,
    add_names,
    listed_name,
    loss_text,
    losses_for_history,
    lost_fields,
)
from peerupgrade.core.model.collections import CollectionView, Losses
from peerupgrade.core.model.record import BackConversion
from tests.core.builders import V, record, snapshot
from tests.support.values import replace

BACK = record(downgrades=2, back_conversion=BackConversion(V("2.0")))


def part(converted, compared, fields, downgrade=2, raised_revision=5):
    losses = Losses(downgrade, compared, fields)
    return CollectionView(converted=converted, raised_revision=raised_revision, losses=losses)


def lost(*parts, the_record=BACK):
    collections = {f"notes {number}": one for number, one in enumerate(parts)}
    return lost_fields(snapshot(the_record, collections=collections), "notes")


@pytest.mark.parametrize(
    ("name", "length", "also", "listed"),
    [
        ("votes.ann", 49, [], "votes.ann"),
        ("votes.ann", 50, [], "votes.*"),
        ("votes[0].by\nwhom", 50, [], "votes.*"),
        ("votes.ann", 50, ["votes.ann"], "votes.ann"),
        ("rare", 199, [], "rare"),
        ("rare", 200, [], "(other fields)"),
        ("votes.ann", 200, ["votes.*"], "votes.*"),
    ],
)
def test_a_long_list_groups_nested_fields_and_then_takes_no_new_names(name, length, also, listed):
    assert listed_name(name, [*map(str, range(length)), *also]) == listed


def test_the_keys_of_one_dictionary_leave_room_for_a_rare_field():
    listed = set()
    add_names(listed, [*(f"votes.{number}" for number in range(1000)), "rare"])
    assert listed == {*(f"votes.{number}" for number in range(50)), "votes.*", "rare"}


def test_the_losses_of_all_partitions_are_added_up_and_sorted():
    found = lost(part(5, 5, {"tags": 2}), part(7, 4, {"tags": 1, "pin": 4}), part(1, 3, {}))
    assert (list(found.fields.items()), found.uncounted) == ([("pin", 4), ("tags", 3)], 3)


def test_the_comparisons_of_an_earlier_downgrade_do_not_count():
    assert lost(part(5, 5, {"tags": 2}, downgrade=1)) == LostFields({}, 5)


def test_documents_that_another_conversion_has_converted_are_not_uncounted():
    assert lost(part(9, 5, {"tags": 2}, raised_revision=4)) == LostFields({"tags": 2}, 0)
    forward = replace(BACK, back_conversion=None)
    assert lost(part(9, 5, {"tags": 2}), the_record=forward) == LostFields({"tags": 2}, 0)


def test_nothing_is_lost_without_a_cluster():
    assert lost(part(9, 5, {"tags": 2}), the_record=None) == LostFields({}, 0)


def test_the_text_has_both_the_fields_and_the_uncounted_documents():
    fields = "lost or changed pin in 1 record, tags in 2 records"
    uncounted = "an older peerupgrade converted 3 records without counting what was lost"
    assert loss_text({"pin": 1, "tags": 2}, 0) == fields
    assert loss_text({}, 3) == uncounted
    assert loss_text({"pin": 1, "tags": 2}, 3) == f"{fields}, and {uncounted}"


def test_the_history_names_only_the_collections_with_losses():
    collections = {"users": part(1, 1, {"pin": 1}), "notes": part(5, 5, {})}
    found = losses_for_history(snapshot(BACK, collections=collections))
    assert found == ["users: lost or changed pin in 1 record"]

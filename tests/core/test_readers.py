"""No upgrade may leave documents in a format that no member reads (R88)."""

import pytest

from peerupgrade.core.data.readers import (
    best_readers,
    may_lack_format,
    orphaned_documents,
    reason_to_refuse,
    restorable_formats,
    stored_documents,
    unconvertible_at,
    unreadable_by_release,
    unreadable_with,
)
from peerupgrade.core.model.collections import Parked
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import BackConversion, Repartition, UpgradeInProgress
from peerupgrade.core.model.snapshot import REFUSAL_MS, RefusedRelease
from peerupgrade.core.raising.blockers import all_blockers, conversion_blockers, raise_blockers
from peerupgrade.core.raising.format_blockers import raise_depends_on_counters
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import documents, formats, migrating, reader, stored, subjects
from tests.support.values import replace

OLD = reader("old", "1.0", "1.0")
CLEANED = formats("2.0", "3.0")  # release 3.0 has dropped the format of 1.0
STANDBY = MembershipState.STANDBY


def cluster(*members, the_record=None, counts=None, **changes):
    changes = {"collections": documents({"1.0": 3} if counts is None else counts), **changes}
    return snapshot(the_record or record(), *members, **changes)


def test_documents_are_summed_over_partitions():
    parts = documents({"2.0": 1, "1.0": 1}, "notes 0") | documents({"1.0": 2}, "notes 1")
    found = [stored("1.0"), stored("2.0", 1)]
    assert list(stored_documents(cluster(collections=parts))) == found
    assert [one.count for one in stored_documents(snapshot(None, collections=parts))] == [3, 1]


@pytest.mark.parametrize(
    ("known", "may_lack"), [(["1.0", "2.0"], False), ([], False), (["1.0"], True), (["2.0"], True)]
)
def test_the_counters_matter_only_for_a_program_without_both_formats_in_use(known, may_lack):
    assert may_lack_format(migrating(), formats(*known)) is may_lack
    assert raise_depends_on_counters(snapshot(migrating(), reader("a", "2.0", *known))) is may_lack
    assert not raise_depends_on_counters(snapshot(None, reader("a", "2.0", *known)))


@pytest.mark.parametrize(
    ("state", "known", "is_unreadable"),
    [
        (cluster(OLD), CLEANED, True),
        (cluster(OLD), formats("1.0", "3.0"), False),
        (cluster(OLD), formats("2.0", collection="users"), False),
        (cluster(OLD), formats(), False),
        (cluster(OLD, reader("converter", "3.0", "1.0", "3.0")), CLEANED, False),
        (cluster(OLD), formats("3.0"), False),
        (cluster(member("new", "3.0")), formats("3.0"), True),
        (cluster(OLD, the_record=record("3.0")), CLEANED, False),
        (cluster(OLD, the_record=record(None)), CLEANED, False),
    ],
)
def test_a_release_locks_documents_away_if_none_of_its_programs_reads_them(
    state, known, is_unreadable
):
    assert unreadable_with(state, V("3.0"), known) == [stored("1.0")] * is_unreadable


@pytest.mark.parametrize(
    ("other", "reason"),
    [
        (OLD, stored("1.0")),
        (replace(OLD, id="new"), None),
        (replace(OLD, membership=STANDBY), None),
        (member("old"), None),
    ],
)
def test_a_node_is_refused_only_while_another_serving_member_reads_the_documents(other, reason):
    assert reason_to_refuse(cluster(other), "new", V("3.0"), CLEANED) == reason


@pytest.mark.parametrize(
    ("installed", "age_ms", "is_known"),
    [("3.0", REFUSAL_MS - 1, True), ("3.0", REFUSAL_MS, False), ("3.1", 0, False)],
)
def test_a_recent_refusal_tells_what_its_release_cannot_read(installed, age_ms, is_known):
    refused = RefusedRelease("new", installed, "format_missing", 1, 0, CLEANED)
    state = cluster(OLD, refused_release=refused, now_ms=age_ms)
    assert unreadable_by_release(state, V("3.0")) == [stored("1.0")] * is_known
    assert unreadable_by_release(replace(state, record=None), V("3.0")) == []


def test_the_members_with_a_release_tell_what_it_cannot_read():
    state = cluster(OLD, reader("a", "3.0", "2.0", "3.0"), reader("b", "3.0", "2.0"))
    assert unreadable_by_release(state, V("3.0")) == [stored("1.0")]
    assert unreadable_by_release(state, V("2.0")) == []


@pytest.mark.parametrize(
    ("known", "format_", "is_stuck"),
    [
        ([["1.0", "2.0"]], "1.0", False),
        ([["2.0"]], "1.0", True),
        ([["1.0"], ["2.0"]], "1.0", True),
        ([["1.0"], ["3.0"]], "1.0", False),
        ([["3.0"]], "1.0", True),
        ([["3.0"]], "3.0", False),
        ([["2.0"]], "3.0", True),
        ([[]], "1.0", False),
    ],
)
def test_one_member_must_have_both_the_stored_format_and_the_next_one(known, format_, is_stuck):
    members = [reader(f"n{at}", "3.0", *one) for at, one in enumerate(known)]
    found = unconvertible_at(cluster(*members, counts={format_: 3}), V("2.0"))
    assert list(found) == [stored(format_)] * is_stuck


def test_documents_are_orphaned_if_not_even_a_member_on_standby_reads_them():
    collections = documents({"1.0": 3, "2.0": 3}) | documents({"1.0": 1}, "users")
    state = cluster(replace(OLD, membership=STANDBY), collections=collections)
    assert orphaned_documents(state, "notes") == [stored("2.0")]


def test_the_best_readers_write_the_version_and_lack_the_fewest_formats():
    best = [reader(name, "2.0", "1.0", "2.0") for name in "ab"]
    both = formats("2.0") | formats("1.0", "2.0", collection="users")
    others = member("c", "2.0", collections=both), reader("d", "1.0", "1.0")
    collections = documents({"1.0": 3}) | documents({"1.0": 1, "2.0": 1}, "users")
    state = cluster(*reversed(best), *others, collections=collections)
    assert best_readers(state, "notes", V("2.0")) == best
    assert best_readers(cluster(reader("a", "3.0", "3.0")), "notes", V("2.0")) == []


@pytest.mark.parametrize(
    ("back", "restorable"), [(None, ("1", "1.0")), (BackConversion(V("2.0")), ("1", "1.0", "2.0"))]
)
def test_skipped_documents_return_only_in_formats_that_can_be_converted(back, restorable):
    notes = documents({}, former=frozenset({"0.5", "1"}))
    state = snapshot(
        record(back_conversion=back), reader("a", "2.0", "1.0", "2.0"), collections=notes
    )
    assert restorable_formats(state, "notes") == restorable


@pytest.mark.parametrize(("upgrade", "since_ms"), [(None, 0), (UpgradeInProgress("1.0", 7), 7)])
def test_the_version_does_not_rise_past_a_stored_format(upgrade, since_ms):
    state = cluster(reader("a", "3.0", "2.0", "3.0"), the_record=record(upgrade=upgrade))
    (blocker,) = raise_blockers(state, 1)
    assert (blocker.code, blocker.subject, blocker.since_ms) == (
        "format_missing",
        "notes",
        since_ms,
    )


def test_a_missing_format_blocks_nothing_while_no_raise_is_ahead():
    assert raise_blockers(cluster(reader("a", "1.0", "0.5")), 1) == []


@pytest.mark.parametrize(
    ("lowest", "found"), [("1.0", ("format_missing", "notes")), ("2.0", ("older_version", "old"))]
)
def test_nobody_is_advised_to_spread_a_release_that_lacks_a_format(lowest, found):
    state = cluster(OLD, reader("new", "3.0", "2.0", "3.0", lowest=lowest))
    assert subjects(all_blockers(state, 1)) == [found]


@pytest.mark.parametrize(
    ("known", "changes", "found"),
    [
        (["2.0"], {}, [("partition", "1")]),
        (["2.0"], {"repartition": Repartition(1, 2, "ann", "", 1, 1)}, [("moving", "")]),
        (["1.0", "2.0"], {}, []),
        ([], {}, []),
    ],
)
def test_a_raise_needs_all_counters_only_if_old_formats_may_be_gone(known, changes, found):
    state = snapshot(
        record(partitions=2, **changes), reader("a", "2.0", *known), partitions=("x", "")
    )
    assert subjects(raise_blockers(state, 1)) == found


def test_a_new_collection_does_not_hide_that_another_one_lacks_a_format():
    assert subjects(raise_blockers(cluster(reader("a", "2.0", "2.0")), 1)) == [
        ("format_missing", "notes")
    ]


def test_documents_that_no_serving_member_converts_are_not_said_to_be_converting():
    collections = documents({"0.5": 1, "1.0": 3, "2.0": 1}) | documents({"0.5": 0}, "users")
    members = reader("a", "2.0", "1.0", "2.0"), reader("b", "2.0", "0.5", "2.0", membership=STANDBY)
    first, *_ = conversion_blockers(snapshot(migrating(), *members, collections=collections), 1)
    assert first.evidence == "no serving member can convert 1 record of 'notes' in format 0.5"


def test_converted_and_parked_documents_and_other_collections_need_no_converter():
    parked = {"k": Parked("0.5", "broken", 1)}
    notes = documents({"0.5": 1, "1.0": 3, "2.0": 1}, parked=parked) | documents(
        {"1.0": 1}, "users"
    )
    state = snapshot(
        migrating(), reader("a", "2.0", "1.0", "2.0", membership=STANDBY), collections=notes
    )
    stuck = [one.evidence for one in conversion_blockers(state, 1) if "no serving" in one.evidence]
    assert stuck == ["no serving member can convert 3 records of 'notes' in format 1.0"]


def test_orphans_and_predictions_ignore_other_collections_and_releases():
    collections = documents({"1.0": 3}) | documents({"0.5": 1}, "users")
    state = cluster(
        OLD, reader("a", "2.0", "2.0", "1.5"), member("b", "3.0"), collections=collections
    )
    assert orphaned_documents(state, "notes") == []
    assert unreadable_by_release(state, V("3.0")) == []

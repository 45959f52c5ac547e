"""Converting shared data back, so that an older release can return (R89)."""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.migration_notes import NoteState
from peerupgrade.core.model.record import BackConversion, Downgrade
from peerupgrade.core.model.ways import in_words
from peerupgrade.core.raising.acting import Decision, DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.ahead import raise_ahead
from peerupgrade.core.raising.back_conversion import (
    back_conversion_after_raise,
    conversion_obstacles,
    kept_collections,
    resumed_back_conversion,
)
from peerupgrade.core.raising.blockers import all_blockers, conversion_blockers, raise_blockers
from peerupgrade.core.raising.downgrade import conversion_advice, enforce_formats, obstacles
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import begun, documents, done, formats, note, reader, subjects
from tests.support.values import replace

OLD = V("1.0")
CONVERTER = reader("a", "2.0", "1.0", "2.0", reversible=formats("2.0"))
BACK = BackConversion(V("2.0"))
OVER = replace(BACK, is_over=True)
HOLD = Hold("ann", "downgraded from 2.0", 1)
LOWERED = record(downgrades=1, downgraded_from=V("2.0"), back_conversion=BACK)
HELD = replace(LOWERED, hold=HOLD)
NEWER = documents({"2.0": 3})
CONVERTED = documents({"1.0": 3})


def upgraded(*members, collections=NEWER, **changes):
    return snapshot(record("2.0", **changes), *members, collections=collections)


def decide(the_record, collections=NEWER, converter=CONVERTER, **knowledge):
    state = snapshot(the_record, converter, collections=collections)
    made = next_decision(state, 1, MasterKnowledge(**knowledge))
    if made and made.kind is DecisionKind.BEGAN:
        return decide(made.record, collections, converter, **knowledge)
    return made


@pytest.mark.parametrize(
    ("declared", "collections", "is_kept"),
    [
        (["2.0"], NEWER, True),
        (["2.0"], {}, True),
        (["1.0", "2.0"], NEWER, False),
        (["2.0"], documents({"2.0": 3}, former=frozenset({"1.0"})), False),
        (["2.0"], documents({"forgotten": 3}), False),
        ([], NEWER, False),
        ([], documents({"3.0": 3}), True),
    ],
)
def test_a_collection_is_kept_only_without_a_trace_of_an_old_format(declared, collections, is_kept):
    state = upgraded(reader("a", "2.0", *declared), collections=collections)
    assert kept_collections(state, OLD) == ("notes",) * is_kept


@pytest.mark.parametrize(
    ("members", "rule", "evidence"),
    [
        ([replace(CONVERTER, release="")], "older_release", "on a is too old to convert"),
        ([], "no_codecs", "no serving member can convert 3 records of 'notes' in format 2.0 back"),
        (
            [CONVERTER, replace(CONVERTER, id="b", reversible={})],
            "newer_records",
            "the program lacks a downgrade for format 2.0",
        ),
        (
            [
                reader("a", "2.0", "2.0", reversible={}),
                replace(CONVERTER, id="b", membership=MembershipState.STANDBY),
            ],
            "newer_records",
            "the program lacks the format of 1.0",
        ),
    ],
)
def test_every_member_that_may_convert_must_be_able_to(members, rule, evidence):
    (found,) = conversion_obstacles(upgraded(*members), OLD)
    assert found.rule == rule
    assert evidence in found.evidence


@pytest.mark.parametrize(
    "members",
    [
        [CONVERTER],
        [CONVERTER, reader("b", "2.0", "2.0", reversible={})],
        [reader("a", "3.0", "1.0", "2.0", "3.0", reversible=formats("2.0"))],
        [reader("a", "2.0", "2.0", reversible={})],
    ],
)
def test_only_the_formats_between_the_target_and_the_acting_version_need_a_downgrade(members):
    assert list(conversion_obstacles(upgraded(*members), OLD)) == []


def test_documents_of_a_forgotten_version_count_as_newer():
    (found,) = obstacles(upgraded(CONVERTER, collections=documents({"forgotten": 1})), OLD)
    assert found.evidence == (
        "1 record of 'notes' is in the format of forgotten, which 1.0 cannot read"
    )


@pytest.mark.parametrize(("reversible", "is_offered"), [(formats("2.0"), True), ({}, False)])
def test_the_option_is_offered_only_if_it_would_help(reversible, is_offered):
    state = upgraded(replace(CONVERTER, reversible=reversible))
    (found,) = obstacles(state, OLD)
    assert found.evidence.startswith("3 records of 'notes' are in the format of 2.0")
    assert ("--convert-back" in found.remedy) is is_offered
    advice = "convert the records back: go --convert-back --wait"
    assert conversion_advice(state, OLD, "go --wait") == advice * is_offered


def test_the_advice_first_starts_a_node_that_can_convert():
    assert conversion_advice(upgraded(), OLD, "go").startswith("start one node with 2.0, which has")
    assert conversion_advice(upgraded(CONVERTER, collections=CONVERTED), OLD, "go") == ""
    assert conversion_advice(replace(upgraded(CONVERTER), steps=begun(done())), OLD, "go") == ""


@pytest.mark.parametrize(
    ("kept", "format_", "is_left"),
    [(("notes",), "3.0", True), ((), "3.0", False), (("notes",), "2.0", False)],
)
def test_what_an_earlier_downgrade_has_kept_is_no_obstacle_and_may_be_written(
    kept, format_, is_left
):
    changes = {
        "back_conversion": replace(OVER, kept=kept),
        "downgrade": Downgrade(OLD, "ann", "", 1),
    }
    state = upgraded(CONVERTER, collections=documents({format_: 3}), **changes)
    assert [one.rule for one in obstacles(state, OLD)] == ([] if is_left else ["newer_records"])
    allowed = enforce_formats(state, state.record, OLD).downgrade.formats
    assert allowed == (("1.0", "3.0") if is_left else ("1.0",))


def test_the_downgrade_refuses_no_known_format_and_begins_the_conversion():
    asked = record("2.0", downgrade=Downgrade(OLD, "ann", "", 1, converts_back=True))
    both = replace(CONVERTER, collections=CONVERTER.collections | formats("2.0", collection="tags"))
    enforced = decide(asked, converter=both).record
    assert enforced.downgrade.formats == ("1.0", "2.0")
    lowered = decide(enforced, converter=both).record
    assert (lowered.acting, lowered.back_conversion) == (OLD, BackConversion(V("2.0"), ("tags",)))


def test_the_older_release_serves_only_once_the_replicas_have_all_converted_documents():
    settled = decide(replace(HELD, settled_revision=4))
    assert (settled.kind, settled.record.downgraded_from) == (DecisionKind.SETTLED, V("2.0"))
    scanned = {"audited": frozenset({"notes"})}
    assert decide(HELD, **scanned) is None
    assert decide(HELD, CONVERTED, **scanned).kind is DecisionKind.AUDITED
    end = decide(HELD, CONVERTED, data_durable=True, **scanned)
    assert end.kind == DecisionKind.CONVERTED_BACK
    assert (end.record.back_conversion, end.record.downgraded_from) == (OVER, None)


def test_a_second_downgrade_waits_for_the_conversion():
    (found,) = obstacles(snapshot(HELD, CONVERTER, collections=NEWER), V("0.5"))
    assert found.rule == "downgrade_under_way"
    assert found.evidence.startswith("shared data is being converted back to 1.0")


def test_the_conversion_resumes_if_newer_documents_return():
    over = record(back_conversion=OVER, hold=HOLD)
    made = decide(over)
    assert (made.kind, made.record) == (
        DecisionKind.CONVERTING_BACK,
        replace(over, back_conversion=BACK),
    )


@pytest.mark.parametrize(
    ("back", "collections"),
    [(BACK, NEWER), (OVER, CONVERTED), (replace(OVER, kept=("notes",)), NEWER)],
)
def test_nothing_else_resumes_the_conversion(back, collections):
    state = snapshot(record(back_conversion=back), collections=collections)
    assert resumed_back_conversion(state) is None


def test_a_raise_aborts_the_conversion():
    half = documents({"1.0": 2, "2.0": 1})
    floor = decide(LOWERED, half)
    raised = decide(floor.record, half)
    assert (raised.kind, raised.inputs) == (DecisionKind.RAISED, "2.0: a")
    assert raised.record.back_conversion is None


@pytest.mark.parametrize("back", [BACK, OVER])
def test_the_raise_that_aborts_the_conversion_is_sent_ahead_like_others(back):
    floor = Decision(DecisionKind.FLOOR, replace(decide(LOWERED).record, back_conversion=back))
    sent = raise_ahead(snapshot(LOWERED, CONVERTER), floor, 1, MasterKnowledge())
    assert sent.acting == V("2.0")


def test_a_raise_to_a_version_in_between_waits_for_the_conversion_and_keeps_its_record():
    between = snapshot(LOWERED, replace(CONVERTER, installed=V("1.5")), collections=NEWER)
    assert subjects(raise_blockers(between, 1)) == [("converting", "notes")]
    assert back_conversion_after_raise(LOWERED, V("1.5")) == BACK


def test_a_lost_migration_blocks_even_the_raise_that_aborts_the_conversion():
    lost = replace(LOWERED, migration_notes=(note(NoteState.LOST, version="1.0"),))
    assert subjects(raise_blockers(snapshot(lost, CONVERTER), 1)) == [
        ("migration_lost", "1.0 fill")
    ]


def test_the_conversion_is_reported_without_its_hold_and_the_older_members():
    older = member("b", "1.0", membership=MembershipState.STANDBY)
    (blocker,) = all_blockers(snapshot(HELD, CONVERTER, older, collections=NEWER), 1)
    assert blocker.evidence.endswith("1.0 may serve once all records are converted back")
    assert "return to 2.0" in in_words(blocker.ways)


@pytest.mark.parametrize("changes", [{"settled_revision": 4}, {"floor": V("2.0")}])
def test_the_hold_is_reported_while_the_versions_still_change(changes):
    assert ("hold", "") in subjects(all_blockers(snapshot(replace(HELD, **changes), CONVERTER), 1))


@pytest.mark.parametrize(
    ("release", "also"), [("", [("outdated_peerupgrade", "a")]), ("0.6.0", [])]
)
def test_a_master_that_cannot_end_the_conversion_is_named(release, also):
    state = snapshot(replace(HELD, master="a"), replace(CONVERTER, release=release))
    assert subjects(all_blockers(state, 1)) == [*also, ("converting", "")]


@pytest.mark.parametrize(
    ("the_record", "counts", "evidence"),
    [
        (LOWERED, {"1.0": 1, "2.0": 3}, ["no serving member can convert 3 records"]),
        (replace(LOWERED, back_conversion=replace(BACK, kept=("notes",))), {"2.0": 3}, []),
        (replace(LOWERED, back_conversion=OVER), {"2.0": 3}, []),
        (record(downgrades=1), {"1.0": 1, "2.0": 3}, ["notes has 4 records, and no member knows"]),
        (record(), {"2.0": 3}, ["notes has 3 records, and no member knows"]),
    ],
)
def test_a_collection_without_a_codec_blocks_unless_a_downgrade_has_left_it_alone(
    the_record, counts, evidence
):
    collections = documents(counts) | documents({"1.0": 1}, "users")
    user = member("a", collections=formats("1.0", collection="users"))
    found = conversion_blockers(snapshot(the_record, user, collections=collections), 1, {"users"})
    assert len(found) == len(evidence)
    assert all(one.evidence.startswith(text) for one, text in zip(found, evidence, strict=True))

"""What lets a contraction run for which no raise has shown that the old release is gone."""

import pytest

from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.member import (
    Crash,
    DueJobs,
    Health,
    HealthState,
    ProcessReport,
    StartupNeed,
)
from peerupgrade.core.model.migration_notes import NoteState
from peerupgrade.core.model.notes import SwitchObstacle
from peerupgrade.core.model.record import Downgrade, SchemaBake
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.contractions import contraction_limits
from peerupgrade.core.raising.schema_bake import (
    announcement,
    awaited_schemas,
    due_schema_bakes,
    schema_deadlines_ms,
)
from peerupgrade.core.rollout.bake_end import EndBake, end_bake
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import before, begun, done, hook, note
from tests.support.values import replace

NEW = announcement("", "new")
WAITING = {"steps": {NEW: ()}, "failure": SwitchObstacle.DUE_CONTRACTION.value}
OWN = member("a", bake_ms=100, **WAITING)
BAKING = record(schema_bakes=(SchemaBake(NEW, 0, 0),))


def look(state):
    return contraction_limits(state, "", "new")


@pytest.mark.parametrize(
    ("other", "until_ms"),
    [
        ({}, 100),
        ({"steps": {announcement("orders", "old"): ()}}, 100),
        ({"steps": {announcement("", "old"): ()}}, 160),
        ({"health": Health(HealthState.UNHEALTHY)}, 160),
        ({"health": Health(HealthState.UNHEALTHY, required=True)}, 160),
        ({"process": ProcessReport(9, 9)}, 160),
        ({"process": ProcessReport(9, 9), "observes": True}, 100),
    ],
)
def test_the_time_starts_over_after_a_disturbance(other, until_ms):
    stored = record()
    for now_ms, others in ((0, []), (50, [member("b", **other)]), (60, [])):
        bakes = due_schema_bakes(snapshot(stored, OWN, *others, now_ms=now_ms), now_ms)
        stored = record(schema_bakes=bakes)
    assert look(snapshot(stored, OWN, now_ms=60)).doubt.until_ms == until_ms
    assert look(snapshot(stored, OWN, now_ms=until_ms)).doubt is None


def test_the_time_starts_over_if_the_store_may_have_forgotten_a_member():
    # The store is verified, and the entry is still there.
    verified = snapshot(record(schema_bakes=BAKING.schema_bakes, verification=90), OWN, now_ms=100)
    assert look(verified).doubt is not None
    stored = record(schema_bakes=due_schema_bakes(verified, 100), verification=90)
    assert look(snapshot(stored, OWN, now_ms=100)).doubt.until_ms == 200


def test_a_time_that_no_master_has_watched_does_not_count():
    assert look(snapshot(BAKING, OWN, now_ms=60_000)).doubt is not None


def test_a_member_sees_a_crash_loop_before_the_master_has_recorded_it():
    crashes = (Crash("x", V("1.0"), 1, 2, 3), Crash("y", V("1.0"), 80, 90, 95))
    doubt = look(snapshot(BAKING, OWN, now_ms=100, crashes=crashes)).doubt
    assert (doubt.until_ms, "keeps crashing" in doubt.reason) == (195, True)


def test_it_waits_for_every_startup():
    starting = member("b", process=ProcessReport(startup_need=StartupNeed.RAISE))
    assert "not started on b" in look(snapshot(BAKING, OWN, starting, now_ms=100)).doubt.reason


@pytest.mark.parametrize("own", [OWN, member("a", **WAITING)], ids=["baking", "adopting"])
def test_an_operator_ends_the_wait(own):
    before = snapshot(record(), own, now_ms=10)
    ended = record(schema_bakes=end_bake(before, EndBake("ann")).schema_bakes)
    assert look(before).doubt is not None
    assert look(snapshot(ended, own, now_ms=20)).doubt is None
    assert look(snapshot(ended, OWN, now_ms=20)).bake_wait(5) is None
    assert look(snapshot(ended, OWN, now_ms=20)).bake_wait(15).until_ms == 115  # a later release


def test_the_default_bake_time_of_named_nodes_is_no_permission_at_the_adoption():
    assert "Set bake_s" in look(snapshot(record(), member("a"))).doubt.reason
    assert look(snapshot(record(raised_at_ms=5), member("a"))).doubt is None
    assert look(snapshot(record(), member("a", ephemeral=True))).doubt is None


@pytest.mark.parametrize(
    "change",
    [
        {"hold": Hold("me", "", 0)},
        {"pause": Hold("me", "", 0)},
        {"freezes": (Freeze("", 0, 2_000_000, "me", ""),)},
        {"downgrade": Downgrade(V("0.9"), "me", "", 0)},
        {"downgraded_from": V("2.0")},
        {"identity": "another server"},
    ],
)
def test_what_halts_all_contractions(change):
    assert look(snapshot(record(), OWN)).halt is None
    assert look(snapshot(record(**change), OWN)).halt is not None


@pytest.mark.parametrize(
    ("installed", "is_divided"), [("0.9", True), ("1.0", True), ("2.0", False)]
)
def test_only_a_newer_release_may_have_other_contractions_at_a_raise(installed, is_divided):
    other = member("b", installed, steps={announcement("", "other"): ()})
    assert look(snapshot(record("0.9"), OWN, other)).is_divided == is_divided


@pytest.mark.parametrize(
    ("other", "reason"),
    [
        ({"steps": {announcement("", "old"): ()}}, "other migrations runs on b"),
        ({"health": Health(HealthState.UNHEALTHY)}, "unhealthy on b"),
    ],
)
def test_it_waits_for_other_members_even_without_a_bake_time(other, reason):
    state = snapshot(record(raised_at_ms=5), member("a", **WAITING), member("b", **other))
    assert reason in look(state).doubt.reason


def test_only_a_migration_that_has_finished_without_all_its_work_was_skipped():
    hooks = done("skipped", done=1, total=2), done("whole", done=2, total=2), hook("running")
    state = snapshot(record(), OWN, steps=begun(*hooks, before(finished=True)))
    assert look(state).skipped == {(V("2.0"), "skipped")}


def test_a_lost_migration_halts_all_contractions():
    halt = look(snapshot(record(migration_notes=(note(NoteState.LOST),)), OWN)).halt
    assert halt.reason == "the migration 'fill' for 2.0 may have yet to run"


def test_failing_requests_need_an_operator():
    failing = member("b", process=ProcessReport(9, 9))
    doubt = look(snapshot(BAKING, OWN, failing, now_ms=50)).doubt
    assert (doubt.reason, doubt.needs_operator) == ("9 of 9 requests have failed on b", True)


@pytest.mark.parametrize(
    ("setback", "reason"),
    [("", "no raise has shown"), ("keeps crashing", "started over: the release keeps crashing")],
)
def test_the_wait_says_whether_the_time_has_started_over(setback, reason):
    baking = record(schema_bakes=(SchemaBake(NEW, 0, 0, setback=setback),))
    assert reason in look(snapshot(baking, OWN, now_ms=50)).doubt.reason


def test_only_the_contractions_of_a_waiting_member_are_awaited():
    waiting = member("a", **(WAITING | {"steps": {NEW: (), "migration": ()}}))
    other = member("b", steps={announcement("orders", "old"): ()})
    assert awaited_schemas(snapshot(record(), waiting, other)) == {NEW}


def test_the_master_begins_an_entry_and_renews_it_three_times_while_it_is_valid():
    def decide(the_record, now_ms):
        state = snapshot(the_record, member("a", bake_ms=60_000, **WAITING))
        return next_decision(state, now_ms, MasterKnowledge()), list(schema_deadlines_ms(state))

    began, _ = decide(record(), 0)
    assert (began.kind, began.record, began.is_routine) == (DecisionKind.BAKE_BEGAN, BAKING, True)
    assert decide(BAKING, 9999) == (None, [10_000, 30_000])
    renewed, _ = decide(BAKING, 10_000)
    assert renewed.kind is DecisionKind.BAKE_WATCHED
    assert renewed.record.schema_bakes == (SchemaBake(NEW, 0, 10_000),)


def test_the_time_stands_still_while_due_jobs_have_no_worker():
    report = ProcessReport(unattended=(DueJobs("jobs", "mail", 1),))
    state = snapshot(BAKING, replace(OWN, process=report), now_ms=2000)
    assert "no member is a worker for 1 due job" in look(state).doubt.reason
    assert due_schema_bakes(state, 2000) == (SchemaBake(NEW, 2000, 2000),)

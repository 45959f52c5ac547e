"""What lets a contraction run for which no raise has shown that the old release is gone."""

import pytest

from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.member import Crash, Health, HealthState, ProcessReport, StartupNeed
from peerupgrade.core.model.notes import SwitchObstacle
from peerupgrade.core.model.record import Downgrade, SchemaBake
from peerupgrade.core.raising.contractions import contraction_limits
from peerupgrade.core.raising.schema_bake import announcement, due_schema_bakes
from peerupgrade.core.rollout.bake_end import EndBake, end_bake
from tests.core.builders import V, member, record, snapshot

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
    # An older master verifies the store without removing the entry.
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

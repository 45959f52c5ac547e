"""What lets a contraction run for which no raise has shown that the old release is gone."""

import pytest

from peerupgrade.core.data.contractions import Lookout, announcement
from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.member import Health, HealthState
from tests.core.builders import V, member, record, snapshot

OWN = member("a", bake_ms=100, steps={announcement("", "new"): ()})


@pytest.mark.parametrize(
    ("other", "until_ms"),
    [
        ({}, 100),
        ({"steps": {announcement("orders", "old"): ()}}, 100),
        ({"steps": {announcement("", "old"): ()}}, 160),
        ({"health": Health(HealthState.UNHEALTHY)}, 160),
    ],
)
def test_the_time_starts_over_after_a_disturbance(other, until_ms):
    look = Lookout("", "new").look
    look(snapshot(record(), OWN, now_ms=0))
    look(snapshot(record(), OWN, member("b", **other), now_ms=50))
    assert look(snapshot(record(), OWN, now_ms=60)).doubt.until_ms == until_ms
    assert look(snapshot(record(), OWN, now_ms=until_ms)).doubt is None


def test_the_time_starts_over_if_the_store_may_have_forgotten_a_member():
    look = Lookout("", "new").look
    look(snapshot(record(), OWN, now_ms=0))
    assert look(snapshot(record(verification=90), OWN, now_ms=100)).doubt.until_ms == 200


def test_the_default_bake_time_of_named_nodes_is_no_permission_at_the_adoption():
    look = Lookout("", "new").look
    assert "Set bake_s" in look(snapshot(record(), member("a"))).doubt.reason
    assert look(snapshot(record(raised_at_ms=5), member("a"))).doubt is None
    assert look(snapshot(record(), member("a", ephemeral=True))).doubt is None


@pytest.mark.parametrize(
    "change",
    [
        {"hold": Hold("me", "", 0)},
        {"pause": Hold("me", "", 0)},
        {"freezes": (Freeze("", 0, 2_000_000, "me", ""),)},
        {"downgraded_from": V("2.0")},
        {"identity": "another server"},
    ],
)
def test_what_halts_all_contractions(change):
    assert Lookout("", "new").look(snapshot(record(), OWN)).halt is None
    assert Lookout("", "new").look(snapshot(record(**change), OWN)).halt is not None


@pytest.mark.parametrize(
    ("installed", "is_divided"), [("0.9", True), ("1.0", True), ("2.0", False)]
)
def test_only_a_newer_release_may_have_other_contractions_at_a_raise(installed, is_divided):
    other = member("b", installed, steps={announcement("", "other"): ()})
    assert Lookout("", "new").look(snapshot(record("0.9"), OWN, other)).is_divided == is_divided

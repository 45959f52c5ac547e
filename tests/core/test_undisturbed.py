"""Which disturbances cost a release its bake time (R50, R58, R69)."""

import pytest

from peerupgrade.core.model.member import Crash, Health, HealthState, ProcessReport
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.raising.undisturbed import (
    blamed_members,
    disturbed_members,
    due_beginning,
    undisturbed,
)
from peerupgrade.core.rollout.timing import is_baking
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import NOW_MS, brought, rollout, view

BAKE_MS, NEW = 60_000, V("2.0")
FAILING = {"process": ProcessReport(answered=10, failed=9)}
UNHEALTHY = {"health": Health(HealthState.UNHEALTHY, required=True)}


def crash(name, joined_ms, release="2.0"):
    """A member is last seen 100 ms after it has joined, and is missed 100 ms later."""
    return Crash(name, V(release), joined_ms, joined_ms + 100, joined_ms + 200)


def after(*crashes, now_ms=5000):
    return snapshot(record(), member("a", "2.0", bake_ms=BAKE_MS), crashes=crashes, now_ms=now_ms)


@pytest.mark.parametrize(
    ("first", "second", "since_ms"),
    [("2.0", "2.0", 2200), ("3.0", "3.0", 2200), ("1.0", "1.0", 500), ("1.0", "2.0", 500)],
)
def test_crashes_of_an_older_release_do_not_count(first, second, since_ms):
    shown = after(crash("x", 1000, first), crash("y", 2000, second))
    assert undisturbed(shown, NEW, 500).since_ms == since_ms


def test_members_that_crash_together_are_no_crash_loop():
    assert undisturbed(after(crash("x", 1000), crash("y", 1100)), NEW, 500).since_ms == 500


def test_the_time_counts_from_the_latest_crash_unless_it_began_later():
    shown = after(crash("x", 1000), crash("z", 3000), crash("y", 2000))
    found = undisturbed(shown, NEW, 500)
    assert found.since_ms == 3200
    assert found.setback == "2.0 keeps crashing, most recently on z"
    assert undisturbed(shown, NEW, 4000).since_ms == 4000


def test_the_master_starts_over_after_a_crash_unless_the_clock_has_jumped_back():
    shown = after(crash("x", 1000), crash("y", 2000))
    assert due_beginning(shown, NEW, 500, now_ms=5000).since_ms == 5000
    assert due_beginning(shown, NEW, 500, now_ms=2100).since_ms == 500


def test_a_crash_loop_is_held_against_a_present_member_for_one_bake_time():
    loop = crash("x", 1000), crash("a", 2000)
    assert disturbed_members(after(*loop, now_ms=2199 + BAKE_MS), NEW) == {"a": "keeps crashing"}
    assert not disturbed_members(after(*loop, now_ms=2200 + BAKE_MS), NEW)
    assert not disturbed_members(after(crash("a", 1000), crash("gone", 2000)), NEW)


@pytest.mark.parametrize(("trouble", "since_ms"), [(FAILING, 500), (UNHEALTHY, None)])
def test_an_operator_overrules_failed_requests_but_no_health_check(trouble, since_ms):
    shown = view(brought("a", **trouble))
    assert undisturbed(shown, NEW, 500, was_ended=True).since_ms == since_ms


def test_the_failed_requests_of_all_failing_members_are_added_up():
    shown = view(brought("a", **FAILING), brought("b", **FAILING), brought("c"))
    assert undisturbed(shown, NEW, 500).setback.startswith("18 of 20 requests have failed on a")


@pytest.mark.parametrize("trouble", [FAILING, UNHEALTHY, {"joined_at_ms": NOW_MS}])
def test_a_skipped_member_does_not_prolong_the_bake_time_of_a_rollout(trouble):
    members = brought("a"), brought("b", **trouble)
    assert is_baking(view(*members, rollout=rollout(bake_ms=BAKE_MS)), NOW_MS)
    assert not is_baking(view(*members, rollout=rollout(bake_ms=BAKE_MS, skipped=("b",))), NOW_MS)


def test_a_skipped_member_is_not_blamed():
    members = brought("a", **FAILING), brought("b", **FAILING)
    shown = view(*members, rollout=rollout(failing_before=(), skipped=("b",)))
    assert set(blamed_members(shown)) == {"a"}


def test_a_raise_that_waits_for_a_blamed_member_says_what_was_seen():
    shown = view(brought("a", **FAILING), rollout=rollout(failing_before=()))
    evidence = [one.evidence for one in raise_blockers(shown, NOW_MS)]
    assert "a has failed 9 of 10 requests" in evidence

"""Failed requests and crash loops stop a rollout, unless the service had them before."""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Crash, ProcessReport
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.raising.blockers import is_raise_blocked
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.core.rollout.commands import ResumeRollout, apply_command
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, member, next_member
from tests.core.rollouts import NOW_MS, brought, ended, reason, refused, rollout, view
from tests.core.test_bad_releases import decided
from tests.support.values import replace

FAILS = ProcessReport(1979, 1979)


def begun(**changes):
    return rollout(**{"excused": (), "failing_before": ()} | changes)


@pytest.mark.parametrize("how", OnUnhealthy)
def test_failed_requests_count_like_an_unhealthy_program(how):
    first = brought("a", process=FAILS, health_since_ms=NOW_MS)
    shown = view(first, member("b"), rollout=begun(on_unhealthy=how))
    assert (decided(shown), next_member(shown, NOW_MS)) == ("nothing", None)
    assert decided(shown, NOW_MS + 10_000) == how
    assert reason(shown, "unhealthy_after").evidence.endswith("has failed 1979 of 1979 requests")


def test_the_version_does_not_rise_before_the_rollout_has_answered_them():
    assert is_raise_blocked(view(brought("a", process=FAILS), rollout=begun()), NOW_MS)
    assert not is_raise_blocked(view(brought("a"), rollout=begun()), NOW_MS)


def test_an_old_node_whose_requests_begin_to_fail_stops_the_release():
    shown = view(brought("a"), member("b", process=FAILS), rollout=begun())
    assert (decided(shown), next_member(shown, NOW_MS)) == ("pause", None)
    assert "1979 of 1979" in reason(shown, "unhealthy_beside").evidence


def test_a_crash_loop_counts_too():
    crashes = tuple(
        Crash("a", V("2.0"), at_ms - 100, at_ms, at_ms) for at_ms in (NOW_MS - 2000, NOW_MS - 1000)
    )
    shown = view(brought("a", bake_ms=60_000), member("b"), rollout=begun())
    assert decided(replace(shown, crashes=crashes[:1])) == "nothing"
    assert decided(replace(shown, crashes=crashes)) == "pause"


@pytest.mark.parametrize(
    ("before", "last", "noted"),
    [
        ({}, None, ()),
        ({"b": FAILS}, None, ("b",)),
        ({"b": ProcessReport(has_just_failed=True)}, None, ("b",)),
        ({"a": FAILS}, ended("1.5", aborted=True), ()),  # its own release explains that
        ({"a": FAILS, "b": FAILS}, ended("1.5", aborted=True), ("a", "b")),
    ],
)
def test_the_first_turn_notes_who_is_failing_already(before, last, noted):
    members = member("a", "1.5"), member("b")
    members = [replace(one, process=before.get(one.id, one.process)) for one in members]
    shown = view(*members, rollout_end=last, slots="ab")
    assert rollout_decision(shown, NOW_MS, {"a", "b"}).record.rollout.failing_before == noted


@pytest.mark.parametrize(
    ("before", "is_blamed"), [("a", False), ("bc", False), ("c", True), (None, False)]
)
def test_a_service_that_failed_before_gets_its_hotfix(before, is_blamed):
    members = brought("a", process=FAILS), member("b"), member("c")
    shown = view(*members, rollout=begun(failing_before=before and tuple(before)))
    assert (decided(shown) == "pause", next_member(shown, NOW_MS) is None) == (is_blamed, is_blamed)


def test_an_operator_overrules_only_the_failures_that_have_paused_the_rollout():
    members = brought("a", process=FAILS), member("b")
    shown = view(*members, rollout=begun(pause=Hold("a", "it fails", 1)))
    assert "resume" in reason(shown, "unhealthy_after").actions
    resumed = view(*members, rollout=apply_command(shown, ResumeRollout("ann")).rollout)
    assert (decided(resumed), next_member(resumed, NOW_MS).id) == ("nothing", "b")
    canary = view(*members, rollout=begun(pause=Hold("canary", "check them", 1)))
    assert refused(canary, ResumeRollout("ann")) == "unhealthy"


def test_the_end_of_the_bake_time_overrules_them_too():
    paused = begun(bake_ms=60_000, pause=Hold("a", "it fails", 1))
    members = brought("a", process=FAILS), brought("b")
    after = apply_command(view(*members, rollout=paused), EndBake("ann")).rollout
    assert rollout_decision(view(*members, rollout=after), NOW_MS, ()).record.rollout is None


def test_a_rollback_begins_with_the_node_whose_requests_fail():
    members = brought("a", process=FAILS), brought("b", "3.11")
    assert next_member(view(*members, rollout=begun(rollback=True)), NOW_MS).id == "a"

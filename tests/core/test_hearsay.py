"""A release counts only with evidence that it runs (R101)."""

import pytest

from peerupgrade.core.liveness.verdicts import ALL_ALIVE
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.membership.known_starts import KnownStarts
from peerupgrade.core.model.evidence import release_evidence
from peerupgrade.core.model.member import Health, HealthState, LastStart, ProbeAnswer, ProcessReport
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.raising.blockers import are_hooks_blocked, is_raise_blocked, raise_blockers
from peerupgrade.core.rollout.commands import ResumeRollout
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import NOW_MS, V, member, next_member, record, snapshot
from tests.core.rollouts import HEALTHY, brought, codes, refused, remedy_for, rollout, view
from tests.support.values import replace

MIGRATES = {"migration": (V("2.0"),), "migration:fill": (V("2.0"),)}
REDIRECTED = Health(HealthState.HEALTHY, answers=(ProbeAnswer("health_url", "status 301", True),))


def started(release="1.0", *, has_port=True):
    return ProcessReport(last_start=LastStart(release, has_port))


# --- what an agent remembers ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("looks", "release"),
    [
        ([("a", "2.0")], "1.0"),
        ([("b", "2.0")], "2.0"),
        ([("", "2.0"), ("a", "2.0")], "1.0"),
        ([("b", "1.0"), ("b", "2.0")], "1.0"),  # it was restarted before the installation
        ([("ab", "2.0")], "1.0"),
        ([("ab", "2.0"), ("b", "2.0")], "2.0"),
        ([("b", "2.0"), ("b", "1.0")], "2.0"),
    ],
)
def test_a_release_counts_once_only_its_sockets_listen(looks, release):
    known = KnownStarts("1.0").after_seeing({80: {"a"}}, "1.0")
    for sockets, installed in looks:
        known = known.after_seeing({80: set(sockets)}, installed)
        assert known.is_current({80: set(sockets)})
    assert known.report(restarts=False) == LastStart(release, has_port=True)


def test_the_old_socket_of_a_proxy_does_not_hide_a_new_one_of_the_program():
    known = KnownStarts("1.0").after_seeing({80: {"proxy"}, 81: {"a"}}, "1.0")
    assert not known.is_current({80: {"proxy"}, 81: {"b"}})
    assert known.after_seeing({80: {"proxy"}, 81: {"b"}}, "2.0").release == "2.0"


def test_a_probe_that_is_added_after_the_installation_proves_no_start():
    assert KnownStarts("1.0").after_seeing({80: {"a"}}, "2.0").release == "1.0"


def test_a_certain_start_counts_although_the_socket_stays():
    known = KnownStarts("1.0").after_seeing({80: {"a"}}, "1.0").after_start("2.0")
    assert known.after_seeing({80: {"a"}}, "2.0").release == "2.0"


def test_evidence_is_asked_only_of_an_agent_that_restarts_or_has_seen_a_program():
    known = KnownStarts("1.0").after_seeing({80: set()}, "1.0")
    assert known.report(restarts=False) is None
    assert known.report(restarts=True) == LastStart("1.0", has_port=False)


@pytest.mark.parametrize(
    ("traits", "evidence"),
    [
        ({"starts_program": True}, "started"),
        ({"process": started()}, "started"),
        ({"process": started("0.9"), "starts_program": True}, "not checked"),
        ({"process": started(has_port=False)}, "not checked"),
    ],
)
def test_screens_accept_a_start_that_was_seen(traits, evidence):
    assert release_evidence(member("a", **traits)) == evidence


# --- the raise ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("process", "steps", "is_blocked"),
    [
        (started(), {}, True),
        (started("2.0"), MIGRATES, False),
        (ProcessReport(), MIGRATES, False),
        (started(has_port=False), {}, False),
        (started(has_port=False), dict.fromkeys(MIGRATES, (V("1.0"),)), False),
        (started(has_port=False), MIGRATES, True),
    ],
)
def test_the_raise_needs_evidence(process, steps, is_blocked):
    shown = snapshot(record(), member("a", "2.0", process=process), member("b", "2.0", steps=steps))
    remedies = [blocker.remedy for blocker in raise_blockers(shown, NOW_MS)]
    assert ["version_url or version_command" in one for one in remedies] == [True] * is_blocked


def test_the_return_from_a_downgrade_needs_no_evidence():
    returning = record(downgraded_from=V("2.0"))
    assert not is_raise_blocked(snapshot(returning, member("a", "2.0", process=started())), NOW_MS)


def test_a_program_that_waits_for_a_before_hook_need_not_listen_yet():
    waiting = Health(HealthState.UNHEALTHY, "refused", required=True, awaits_hooks=True)
    shown = snapshot(record(), member("a", "2.0", process=started(), health=waiting))
    assert (are_hooks_blocked(shown, NOW_MS), is_raise_blocked(shown, NOW_MS)) == (False, True)


@pytest.mark.parametrize(
    ("traits", "is_go"),
    [
        ({"process": started()}, True),
        ({"process": started(has_port=False), "starts_program": True}, True),
        ({"process": started(has_port=False)}, False),
    ],
)
def test_the_plan_foresees_a_host_that_can_give_no_evidence(traits, is_go):
    hosts = (member(name, steps={"migration_command": ()}, **traits) for name in "ab")
    plan = make_plan(snapshot(record(), *hosts), PlanRequest(V("2.0")))
    assert plan.ok == is_go
    assert {one.code for one in plan.blockers} == (set() if is_go else {"release_unproven"})


# --- a rollout ------------------------------------------------------------------------------------

LACKING = [
    {"process": started(), "health": HEALTHY},
    {"relies_on_probes": True, "health": REDIRECTED},
]


def decided(shown, now_ms=NOW_MS):
    decision = rollout_decision(shown, now_ms, (), ALL_ALIVE)
    return decision and decision.record.rollout


@pytest.mark.parametrize("others", [[member("b")], []], ids=["first", "last"])
@pytest.mark.parametrize("traits", LACKING)
def test_a_rollout_waits_for_a_late_restart_and_then_pauses(traits, others):
    running = rollout(turn_ended_at_ms=NOW_MS, on_unhealthy=OnUnhealthy.ALL)
    shown = view(brought("a", **traits), *others, rollout=running)
    assert (decided(shown), next_member(shown, NOW_MS)) == (None, None)
    assert is_raise_blocked(shown, NOW_MS)
    paused = decided(shown, next_deadline_ms(shown, NOW_MS, 0))
    assert (paused.pause.faulty_node, paused.rollback) == ("a", False)
    shown = replace(shown, record=replace(shown.record, rollout=paused))
    assert [one for one in codes(shown) if one[0] != "rollout"] == [("release_unproven", "a")]
    assert "upgrade resume" in remedy_for(shown, "a")
    assert refused(shown, ResumeRollout("ann")) == "blind"


@pytest.mark.parametrize("traits", LACKING)
@pytest.mark.parametrize(
    "changes", [{"skipped": ("a",)}, {"task": "restart"}, {"rollback": True, "last_good": V("1.0")}]
)
def test_a_skip_a_restart_and_a_rollback_go_on(traits, changes):
    shown = view(brought("a", **traits), member("b"), rollout=rollout(**changes))
    assert next_member(shown, NOW_MS)
    assert decided(shown) is None

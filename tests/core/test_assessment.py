"""The verdict claims no more than was seen; `tests/cli/test_screens_agree.py` tries the screens."""

import pytest

from peerupgrade.api.structs.status import Blocker
from peerupgrade.core.assessment.alarms import Alarms
from peerupgrade.core.assessment.assess import assess
from peerupgrade.core.assessment.facts import facts_of
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.assessment.unchecked import probe_notes
from peerupgrade.core.assessment.values import Note, State
from peerupgrade.core.explain.late_hosts import taken_back_by_hosts
from peerupgrade.core.explain.notifications import new_blockers
from peerupgrade.core.model.evidence import release_evidence
from peerupgrade.core.model.member import (
    Health,
    HealthState,
    LastStart,
    MembershipState,
    ProbeAnswer,
    ProcessReport,
)
from peerupgrade.core.model.record import CompletedUpgrade
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.planning.known_releases import known_releases, unknown_release_warnings
from peerupgrade.core.reasons import member_reasons
from tests.core.builders import V, are_down, member, record, snapshot
from tests.core.rollouts import NOW_MS, brought, ended, view
from tests.core.turns import back
from tests.support.assessment import assessed, standing

HEALTHY = Health(HealthState.HEALTHY)
HOLD = Blocker(code="hold", evidence="ann holds the acting version: audit", urgent=False)
OLDER = Blocker(code="older_version", subject="b", evidence="b has 1.0", urgent=False)


def agent(name="a", evidence="not checked", health=HEALTHY, state="serving", program="", **more):
    profile = {"has_own_program": evidence == "embedded", "asks_version": evidence == "asked"}
    process = ProcessReport(program=program)
    return standing(name, state, 99_000, health=health, process=process, **profile, **more)


def answering(text, *, proves_nothing=False, state=HealthState.HEALTHY, note=""):
    return Health(state, note, answers=(ProbeAnswer("health_url", text, proves_nothing),))


def probes(*members):
    """The notes about the healthy members, and about the others."""
    return probe_notes(members, are_healthy=True), probe_notes(members, are_healthy=False)


def unchecked(*members, **more):
    return [note.text for note in assessed(members=members, **more).unchecked]


@pytest.mark.parametrize(
    ("profile", "evidence"),
    [
        ({"has_own_program": True}, "embedded"),
        ({"asks_version": True}, "asked"),
        ({}, "not checked"),
    ],
)
def test_how_the_release_of_a_member_is_known(profile, evidence):
    assert release_evidence(member("a", **profile)) == evidence


@pytest.mark.parametrize("checked", [agent(evidence="asked"), agent("a", "embedded", None)])
def test_all_is_well_without_reservation_if_the_program_was_seen(checked):
    assessment = assessed(members=[checked])
    assert (assessment.verdict.text, assessment.unchecked) == ("All is well", ())


def test_agents_without_a_version_probe_share_one_note():
    assessment = assessed(members=[agent("a"), agent("b", "asked"), agent("c")])
    (note,) = assessment.unchecked
    assert note.text == "which release runs on a and c"
    assert note.hint == "set version_url or version_command"
    assert assessment.verdict.text == "All is well, as far as checked"


def test_a_program_without_any_probe_is_not_known_to_work():
    assert unchecked(agent(health=None))[0] == "whether the program works on a"


def test_a_program_that_its_agent_starts_leaves_nothing_unchecked():
    assert unchecked(agent(starts_program=True)) == []


def test_a_probe_that_passes_on_a_redirect_checks_nothing():
    blind = answering("status 301, a redirect to https://shop/", proves_nothing=True)
    (text,) = unchecked(agent(evidence="asked", health=blind))
    assert text.endswith(
        "on a, because health_url misses its page and gets " + blind.answers[0].text
    )


def test_a_program_without_an_answer_yet_is_not_checked_unless_it_has_its_turn():
    starting = {"evidence": "asked", "health": Health(HealthState.UNKNOWN)}
    assert "not known yet" in unchecked(agent(**starting))[0]
    assert unchecked(agent(**starting, has_slot=True)) == []


def test_outdated_members_are_not_judged():
    assessment = assessed(members=[agent(state="suspected")], live=False)
    assert (assessment.unchecked, assessment.warnings) == ((), ())


def test_a_thousand_different_answers_make_a_few_notes():
    members = [agent(f"n{at}", health=answering(f"answer {at}")) for at in range(1000)]
    *_, last = notes = probes(*members)[0]
    assert len(notes) == 5
    assert last.text.endswith("and 990 more got other answers")


@pytest.mark.parametrize(
    "doubtful",
    [agent(health=answering("x", note="503")), agent(health=answering("x"), state="failed")],
)
def test_the_last_answer_of_a_failing_or_silent_member_is_no_good_sign(doubtful):
    assert list(map(len, probes(doubtful))) == [0, 1]


@pytest.mark.parametrize(
    ("state", "failing", "doubt"),
    [
        ("suspected", {}, "a may be unreachable"),
        ("serving", {"a": "a has failed its latest probe"}, "a has failed its latest probe"),
    ],
)
def test_a_doubt_follows_all_is_well(state, failing, doubt):
    verdict = assessed(members=[agent(state=state)], failing=failing).verdict
    assert verdict.text == verdict.brief == f"All is well, but {doubt}"


def test_all_is_well_counts_the_warnings_of_the_node():
    findings = [Note("gossip", "no answer"), Note("notifications", "404")]
    assert assessed(findings=findings).verdict.text == "All is well, apart from 2 warnings"


@pytest.mark.parametrize(
    ("state", "blocker", "is_warned_of"),
    [
        ("failed", OLDER, True),
        ("failed", Blocker(code="unresponsive", subject="b", in_progress=True), False),
        ("standby", OLDER, False),
        ("standby", HOLD, True),
        ("unhealthy", OLDER, True),
        ("unhealthy", Blocker(code="program_unhealthy", subject="b", urgent=True), False),
    ],
)
def test_a_member_gets_a_warning_unless_a_blocker_explains_its_state(state, blocker, is_warned_of):
    assert bool(assessed([blocker], members=[agent("b", state=state)]).warnings) == is_warned_of


@pytest.mark.parametrize(
    ("version", "is_known"), [("2.0", True), ("v1.5.0", True), ("1.0", True), ("1.9", False)]
)
def test_a_release_is_known_from_the_members_the_record_or_the_history(version, is_known):
    seen = snapshot(record(completion=CompletedUpgrade("1.5", "2.0", 1, 2)), member("a", "2.0"))
    known = known_releases(seen, PEP440, [{"before": "0.9", "after": "1.0"}, {"after": "no such"}])
    assert bool(unknown_release_warnings(V(version), known)) != is_known


def test_only_the_members_that_are_named_get_their_program():
    members = [agent(name, program="celery worker") for name in ("b", "bb")]
    (note,) = assessed(members=(*members, agent("c")), blockers=(OLDER,)).programs
    assert note.text == "celery worker runs as b"


def test_a_warning_names_the_program_of_its_member_if_it_has_one():
    members = agent("a", state="away", program="celery worker"), agent("b", state="away")
    assert [note.text for note in assessed(members=members).programs] == ["celery worker runs as a"]


def test_a_probe_that_gets_its_page_leaves_nothing_unchecked():
    assert unchecked(agent(evidence="asked", health=answering("status 200"))) == []


def test_a_member_that_is_away_is_not_expected_to_know_its_health():
    assert (
        unchecked(agent(evidence="asked", health=Health(HealthState.UNKNOWN), state="away")) == []
    )


def test_an_answer_is_no_good_sign_before_the_health_is_known():
    starting = agent(health=answering("x", state=HealthState.UNKNOWN))
    assert list(map(len, probes(starting))) == [0, 1]


def test_the_facts_come_from_one_snapshot():
    seen = view(member("a", health=Health(HealthState.UNHEALTHY), health_since_ms=5), brought("b"))
    facts = facts_of(ClusterReport((), True, NOW_MS, "", seen, NOW_MS, are_down(["b"])))
    assert (facts.rollout.done, facts.rollout.total) == (1, 2)
    assert [(one.name, one.state) for one in facts.members] == [("a", "unhealthy"), ("b", "failed")]
    assert (facts.members[0].since_ms, facts.failing) == (5, {"a": "a is unhealthy"})


def test_nothing_is_claimed_before_the_store_has_answered():
    assert assess(ClusterReport((), False, 0, "", None, NOW_MS)).verdict.state is State.UNKNOWN


def test_a_fault_that_blocks_no_upgrade_is_notified_by_its_age_and_only_while_it_lasts():
    alarms, broken = Alarms(), assessed(members=[standing("a", "unhealthy")]).verdict
    (first,), (later,) = alarms.causes(broken, [], 1000), alarms.causes(broken, [], 9000)
    assert (later, first.since_ms, first.evidence) == (first, 1000, "a is unhealthy")
    assert not list(new_blockers([first], {}, 10.0, 9000))
    ((told, _),) = new_blockers([first], {}, 10.0, 11_000)
    assert told.text.startswith("a is unhealthy; to do: peerupgrade why")
    assert alarms.causes(assessed().verdict, [], 12_000) == []
    assert alarms.causes(broken, [], 13_000)[0].since_ms == 13_000


def test_a_fault_with_a_blocker_is_not_notified_twice():
    fault = member_reasons.program_unhealthy(member("a", health=Health(HealthState.UNHEALTHY)))
    assert Alarms().causes(assessed([fault]).verdict, [fault], 1000) == [fault]


def test_a_member_without_a_rollout_has_had_its_state_since_its_last_change():
    away = member("a", membership=MembershipState.AWAY, changed_at_ms=7)
    facts = facts_of(ClusterReport((), True, NOW_MS, "", snapshot(record(), away), NOW_MS))
    assert (facts.rollout, facts.members[0].since_ms) == (None, 7)


def test_no_job_is_known_before_the_store_has_answered():
    assert ClusterReport((), False, 0, "", None, NOW_MS).jobs == []


@pytest.mark.parametrize(("started", "warns"), [("2.0", True), ("1.0", False)])
def test_a_rollback_that_has_restarted_nothing_is_not_simply_well(started, warns):
    process = ProcessReport(last_start=LastStart(started, has_port=True))
    host = standing("a", "serving", 99_000, health=HEALTHY, process=process, has_own_program=False)
    verdict = assessed(members=(host,)).verdict
    assert ("the previous code may still serve" in verdict.text) == warns


def test_a_host_that_has_replaced_a_removed_release_is_named_for_a_while():
    work = back(TurnStep.UNDRAIN, TurnState.ENDED, turn="0.7")
    for age_ms, is_named in ((0, True), (3_600_000, False)):
        host = member("a", turn_progress=work, changed_at_ms=NOW_MS - age_ms)
        shown = view(host, rollout=None, rollout_end=ended(rollback=True))
        taken_back = taken_back_by_hosts(shown)
        assert taken_back == ({V("2.0"): ["a"]} if is_named else {})
        warnings = assessed(members=(), taken_back=taken_back).warnings
        assert any("`peerupgrade release` would allow" in one.text for one in warnings) == is_named

"""The verdict claims no more than was seen; `tests/cli/test_screens_agree.py` tries the screens."""

import pytest

from peerupgrade.api.assessing import assess_answers
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Blocker, Finding, Health, ProbeAnswer, Why
from peerupgrade.api.structs.upgrade import EndedRollout, Upgrade
from peerupgrade.core.assessment.outcome import Goal, Outcome
from peerupgrade.core.model.evidence import release_evidence
from peerupgrade.core.model.record import CompletedUpgrade
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.planning.known_releases import known_releases, unknown_release_warnings
from tests.core.builders import V, member, record, snapshot
from tests.support.assessment import assessed

HEALTHY = Health(state="healthy")
DONE = EndedRollout(id="4.1", version="2.0", outcome="done", ended_at_ms=1000)
HOLD = Blocker(code="hold", evidence="ann holds the acting version: audit", urgent=False)
OLDER = Blocker(code="older_version", subject="b", evidence="b has 1.0", urgent=False)


def agent(name="a", evidence="not checked", health=HEALTHY, state="serving", **more):
    return Member(name=name, state=state, release_evidence=evidence, health=health, **more)


def answering(text, *, proves_nothing=False, **health):
    answer = ProbeAnswer(setting="health_url", text=text, proves_nothing=proves_nothing)
    return Health(**{"state": "healthy", **health}, answers=(answer,))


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


def test_only_a_version_probe_shows_that_an_install_step_restarts_the_program():
    assert "restarts the program on a after" in unchecked(agent(lacks_restart=True))[1]
    assert unchecked(agent(evidence="asked", lacks_restart=True)) == []


def test_a_probe_that_passes_on_a_redirect_checks_nothing():
    blind = answering("status 301, a redirect to https://shop/", proves_nothing=True)
    (text,) = unchecked(agent(evidence="asked", health=blind))
    assert text.endswith(
        "on a, because health_url misses its page and gets " + blind.answers[0].text
    )


def test_a_program_without_an_answer_yet_is_not_checked_unless_it_has_its_turn():
    starting = {"evidence": "asked", "health": Health(state="unknown")}
    assert "not known yet" in unchecked(agent(**starting))[0]
    assert unchecked(agent(**starting, has_slot=True)) == []


def test_outdated_members_are_not_judged():
    assessment = assessed(members=[agent(state="suspected")], live=False)
    assert (assessment.unchecked, assessment.warnings) == ((), ())


def test_a_thousand_different_answers_make_a_few_notes():
    members = [agent(f"n{at}", health=answering(f"answer {at}")) for at in range(1000)]
    *_, last = probes = assessed(members=members).probes
    assert len(probes) == 5
    assert last.text.endswith("and 990 more got other answers")


@pytest.mark.parametrize(
    "doubtful",
    [agent(health=answering("x", note="503")), agent(health=answering("x"), state="failed")],
)
def test_the_last_answer_of_a_failing_or_silent_member_is_no_good_sign(doubtful):
    assessment = assessed(members=[doubtful])
    assert (len(assessment.probes), len(assessment.failed_probes)) == (0, 1)


@pytest.mark.parametrize(
    ("state", "failing", "doubt"),
    [
        ("suspected", (), "a may be unreachable"),
        ("serving", ("a has failed its latest probe",), "a has failed its latest probe"),
    ],
)
def test_a_doubt_follows_all_is_well(state, failing, doubt):
    verdict = assessed(members=[agent(state=state)], failing=failing).verdict
    assert verdict.text == verdict.of_why == f"All is well, but {doubt}"


def test_all_is_well_counts_the_warnings_of_the_node():
    why = Why(warnings=(Finding("warning", "gossip", "no answer"),), refused_notifications=("404",))
    assert assess_answers(Upgrade(), None, why).verdict.text == "All is well, apart from 2 warnings"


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


def outcome(*blockers, members=()):
    upgrade = Upgrade(acting="1.0", last_rollout=DONE, blockers=blockers, now_ms=2000)
    return assess_answers(upgrade, [agent(), *members], None, Goal("4.1")).outcome


def test_a_finished_upgrade_succeeds_without_reservation():
    assert outcome() == Outcome()


def test_a_success_names_the_hold_even_behind_another_blocker():
    said = f"the cluster acts at 1.0 and is not done: b has 1.0; {HOLD.evidence}"
    assert outcome(OLDER, HOLD) == Outcome(reservations=(said,))


def test_a_success_names_a_member_that_is_down():
    assert outcome(members=[agent("b", state="away")]).reservations == ("b is away",)


def test_a_success_gives_the_master_a_moment_but_does_not_wait_for_an_operator():
    assert outcome(Blocker(code="converting", in_progress=True)).may_clear
    assert not outcome(HOLD).may_clear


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
    assert unchecked(agent(evidence="asked", health=Health(state="unknown"), state="away")) == []


def test_an_answer_is_no_good_sign_before_the_health_is_known():
    assessment = assessed(members=[agent(health=answering("x", state="unknown"))])
    assert (len(assessment.probes), len(assessment.failed_probes)) == (0, 1)

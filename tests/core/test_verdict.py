"""The verdict says whether an operator must act. "In progress" promises that waiting suffices."""

import pytest

from peerupgrade.api.assessing import assess_answers
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Blocker, Finding, Why
from peerupgrade.api.structs.upgrade import EndedRollout, Rollout, Upgrade
from peerupgrade.core.assessment.member_states import state_of
from peerupgrade.core.assessment.seen import Note
from peerupgrade.core.liveness.conditions import MemberCondition
from peerupgrade.core.model import advised
from peerupgrade.core.model.ways import fix, install, run, wait
from tests.core.builders import V
from tests.support.assessment import assessed, make_headline
from tests.support.values import replace

NOW_MS = 100_000
RUNS = Rollout(id="4.1", version="2.0", done=1, total=3)
UNDER_WAY = Blocker(code="rollout", evidence="a rollout runs", urgent=False, ways=(wait(),))
PAUSED = replace(UNDER_WAY, ways=(run(advised.Resume()), wait()))
STEP = Blocker(code="step_runs", subject="a", evidence="a installs", urgent=False, ways=(wait(),))
FAILED = Blocker(code="step_failed", subject="b", evidence="install failed on b", urgent=True)
HOLD = Blocker(code="hold", evidence="ann holds", since_ms=500, urgent=False)
OLDER = Blocker(code="older_version", subject="c", evidence="c has 1.0", since_ms=500, urgent=False)
BAKE = Blocker(code="bake_time", evidence="2.0 bakes", in_progress=True, urgent=False)
ABORTED = EndedRollout(id="4.1", version="2.0", outcome="aborted", ended_at_ms=500)

# Each case has what the node tells, and the verdict's state, text and brief text.
VERDICTS = {
    "a step runs": (
        {"blockers": [UNDER_WAY, STEP], "rollout": RUNS},
        "busy", "In progress: 1 of 3 nodes is done; a installs",
        "In progress: 1 of 3 nodes is done"),
    "nothing holds a rollout up": (
        {"blockers": [UNDER_WAY], "rollout": replace(RUNS, done=2)},
        "busy", "In progress: 2 of 3 nodes are done", "In progress: 2 of 3 nodes are done"),
    "an older node does not count the nodes": (
        {"blockers": [STEP], "rollout": replace(RUNS, done=None)},
        "busy", "In progress: a installs", "In progress: waiting for a"),
    "the rollout has ended since the blockers were read": (
        {"blockers": [PAUSED]},
        "busy", "In progress: a rollout runs", "In progress: a rollout runs"),
    "a wait concerns no node": (
        {"blockers": [BAKE]}, "busy", "In progress: 2.0 bakes", "In progress"),
    "a step runs in a pause": (
        {"blockers": [PAUSED, STEP], "rollout": RUNS},
        "busy", "Waiting: 1 of 3 nodes is done; a installs", "Waiting for a"),
    "a hold comes before a wait that ends by itself": (
        {"blockers": [STEP, HOLD]}, "busy", "Waiting: ann holds", "Waiting for an operator"),
    "the first remedy counts, whatever the flag says": (
        {"blockers": [replace(STEP, in_progress=True, ways=(fix("look"), wait()))]},
        "busy", "Waiting: a installs", "Waiting for a"),
    "a program fails during a wait": (
        {"blockers": [STEP], "failing": ("d fails",)},
        "busy", "Degraded: d fails; a installs", "Degraded: d fails"),
    "a step has failed": (
        {"blockers": [STEP, OLDER, FAILED], "failing": ("d fails",)},
        "urgent", "Action needed: install failed on b", "Action needed for b"),
    "several things have failed": (
        {"blockers": [
            FAILED, replace(HOLD, urgent=True),
            *(Blocker(code="down", subject=name, urgent=True) for name in "de")]},
        "urgent", "Action needed: install failed on b; and 3 more", "Action needed for b, d and e"),
    "a fault concerns no node": (
        {"blockers": [replace(HOLD, urgent=True)]},
        "urgent", "Action needed: ann holds", "Action needed"),
    "a job fails behind a routine wait": (
        {"blockers": [BAKE], "failed_jobs": ("sweep fails",)},
        "urgent", "Action needed: sweep fails", "Action needed: sweep fails"),
    "a job fails behind a failed step": (
        {"blockers": [FAILED], "failed_jobs": ("sweep fails",)},
        "urgent", "Action needed: install failed on b", "Action needed for b"),
    "a node has failed to start": (
        {"failed_starts": ("d cannot start",)},
        "urgent", "Action needed: d cannot start", "Action needed: d cannot start"),
    "no member is left": (
        {"members": []}, "unknown", "The cluster has no members", "The cluster has no members"),
    "the members were not asked for": ({}, "well", "All is well", "All is well"),
}  # fmt: skip


@pytest.mark.parametrize("case", VERDICTS)
def test_the_verdict_if(case):
    told, state, text, brief = VERDICTS[case]
    verdict = make_headline(**told)
    assert (verdict.state, verdict.text, verdict.brief) == (state, text, brief)
    assert (verdict.shown_text, verdict.stopped) == (text, False)
    assert verdict.is_well == (state == "well")
    assert verdict.is_in_progress == text.startswith("In progress")
    assert verdict.of_why == brief or "blockers" not in told


def test_nothing_is_claimed_without_the_blockers():
    assessment = assess_answers(Upgrade(blockers=None, last_rollout=ABORTED), None, None)
    assert assessment.verdict.text == "The state of the cluster is not known"
    assert (assessment.verdict.state, assessment.is_finished) == ("unknown", False)


@pytest.mark.parametrize(
    ("remedy", "brief"),
    [
        (install(V("2.0"), "c"), "Waiting for c"),
        (install(V("1.0"), "a"), "Waiting for an operator"),
        (run(advised.RollBack()), "Waiting for an operator"),
    ],
)
def test_an_older_node_is_not_waited_for_if_the_others_should_go_back(remedy, brief):
    assert make_headline([replace(OLDER, ways=(remedy,))]).brief == brief
    assert make_headline([replace(OLDER, code="other", ways=(remedy,))]).brief == "Waiting for c"


# --- after an abort -------------------------------------------------------------------------------


def test_an_aborted_rollout_is_stopping_unless_something_is_urgent():
    aborted = replace(RUNS, aborted=True)
    verdict = make_headline([STEP], aborted)
    assert verdict.shown_text == verdict.brief == "Stopping: the rollout was aborted"
    assert not verdict.is_in_progress
    assert make_headline([FAILED], aborted).shown_text == "Action needed: install failed on b"


@pytest.mark.parametrize("outcome", ["aborted", "rolled back"])
@pytest.mark.parametrize("left", [OLDER, HOLD, replace(HOLD, since_ms=None)])
def test_what_a_rollout_has_left_behind_is_stopped(left, outcome):
    verdict = make_headline([left], last_rollout=replace(ABORTED, outcome=outcome))
    assert verdict.shown_text == verdict.brief == f"Stopped: the rollout to 2.0 was {outcome}"
    assert (verdict.stopped, verdict.text) == (True, f"Waiting: {left.evidence}")


@pytest.mark.parametrize(
    ("blocker", "told"),
    [
        pytest.param(replace(OLDER, since_ms=501), {}, id="another upgrade has begun since"),
        pytest.param(replace(BAKE, since_ms=1), {}, id="it has left nothing behind"),
        pytest.param(OLDER, {"rollout": RUNS}, id="another rollout runs"),
        pytest.param(OLDER, {"last_rollout": replace(ABORTED, outcome="done")}, id="it was done"),
        pytest.param(OLDER, {"last_rollout": replace(ABORTED, ended_at_ms=None)}, id="no time"),
    ],
)
def test_an_earlier_rollout_has_not_stopped_this_upgrade(blocker, told):
    verdict = make_headline([blocker], **{"last_rollout": ABORTED, **told})
    assert (verdict.stopped, verdict.shown_text) == (False, verdict.text)


def test_a_fault_comes_before_the_news_of_an_abort():
    verdict = make_headline([OLDER, FAILED], last_rollout=ABORTED)
    assert (verdict.stopped, verdict.shown_text) == (True, "Action needed: install failed on b")


# --- members that do not serve --------------------------------------------------------------------


def down(state, ago_ms=30_000, name="a", **more):
    return Member(name=name, state=state, state_since_ms=NOW_MS - ago_ms, **more)


@pytest.mark.parametrize(
    ("members", "word", "clause"),
    [
        ([down("failed")], "Action needed", "a is unreachable"),
        ([down("failed", 29_999)], "In progress", "a is unreachable"),
        ([down("unhealthy", 0)], "Action needed", "a is unhealthy"),
        ([down("away", has_slot=True)], "In progress", "a is away"),
        ([down("failed", policy="serve")], "In progress", "a is unreachable"),
        ([down("standby", policy="serve")], "Action needed", "a is on standby"),
        ([Member(name="a", state="away")], "Action needed", "a is away"),
        ([down("away"), down("away", name="b")], "Action needed", "a and b are away"),
        ([down("away"), down("failed", 0, "b")], "Action needed", "a is away"),
    ],
)
def test_a_member_that_is_down_needs_an_operator_unless_that_may_pass(members, word, clause):
    verdict = make_headline(members=members, now_ms=NOW_MS)
    assert verdict.state == ("busy" if word == "In progress" else "urgent")
    assert (verdict.text, verdict.of_why) == (f"{word}: {clause}", f"Warning: {clause}")


def test_an_outage_of_unknown_age_is_not_taken_for_a_restart():
    assert make_headline(members=[down("away", 0)]).state == "urgent"


def test_a_node_that_only_gossip_knows_is_no_member():
    stranger = down("failed", name="b", registered=False, release_evidence="unknown")
    assert make_headline(members=[down("serving"), stranger]).text == "All is well"


def test_why_does_not_tell_of_a_rollout_that_began_after_it_had_read_the_blockers():
    assert make_headline(rollout=RUNS).of_why == "All is well"


@pytest.mark.parametrize(
    ("condition", "state"),
    [("DOWN", "failed"), ("FAILING", "unhealthy"), ("DRAINED", "drained"), ("SERVING", "serving")],
)
def test_the_state_of_a_member_in_responses(condition, state):
    assert state_of(MemberCondition[condition]) == state


# --- blockers and warnings ------------------------------------------------------------------------


def test_a_screen_shows_urgent_blockers_first_and_leaves_out_that_a_rollout_runs():
    assessment = assessed([UNDER_WAY, BAKE, HOLD, FAILED])
    assert [one.code for one in assessment.concerns] == ["step_failed", "hold", "bake_time"]
    assert len(assessment.blockers) == 4


def test_the_problems_are_the_faults_and_then_the_warnings():
    silent = Blocker(code="unresponsive", subject="d", evidence="d is silent", urgent=False)
    lost = Blocker(code="store", evidence="no store", remedy="start it", urgent=True)
    why = Why(warnings=(Finding("warning", "gossip", "no answer"),))
    assert assess_answers(Upgrade(blockers=(HOLD, silent, lost)), None, why).problems == (
        Note("cluster", "no store", "start it"),
        Note("d", "d is silent"),
        Note("gossip", "no answer"),
    )


def failed_on(name, since_ms=None, *, text="install failed", **more):
    way = run(advised.Retry(), name)
    told = {"evidence": f"{text} on {name}", "plural": f"{text} on {{nodes}}", "ways": (way,)}
    return replace(FAILED, subject=name, since_ms=since_ms, **{**told, **more})


def test_equal_blockers_are_told_once_with_what_holds_for_all_their_nodes():
    blockers = [
        failed_on("n1", actions=("retry", "skip")),
        failed_on("n2", 7, actions=("retry",)),
        failed_on("n3", 5, actions=("retry", "skip")),
    ]
    (concern,) = assessed(blockers).blockers
    assert concern.evidence == "install failed on n1, n2 and n3"
    assert concern.ways[0].nodes == concern.subjects == ("n1", "n2", "n3")
    assert (concern.since_ms, concern.actions) == (5, ("retry",))


def test_only_five_variants_of_a_blocker_are_told_and_a_remedy_is_not_applied_to_the_others():
    blockers = [failed_on(f"n{at}", text=f"error {at}") for at in (1, 2, 3, 4, 5, 6, 7)]
    *told, rest = assessed([*blockers, failed_on("n8", text="error 1")]).blockers
    assert [one.subjects for one in told] == [("n1", "n8"), ("n2",), ("n3",), ("n4",), ("n5",)]
    assert rest.evidence.startswith("error 6 on n6; similar blockers hold for n7")
    assert rest.ways[0].nodes == ("n6",)


def test_the_times_of_equal_blockers_become_a_range():
    blockers = [failed_on(f"n{at}", text=f"silent for {at} s of 9 s") for at in (2, 1)]
    assert assessed(blockers).blockers[0].evidence == "silent for 1 to 2 s of 9 s on n1 and n2"


def warnings(members, blockers=(), findings=(), **more):
    why = Why(warnings=tuple(Finding("warning", name, "found") for name in findings))
    assessment = assess_answers(Upgrade(blockers=tuple(blockers), **more), members, why)
    return [note.text for note in assessment.warnings]


def test_a_member_with_a_slot_is_down_on_purpose():
    assert warnings([down("away", has_slot=True)]) == []


@pytest.mark.parametrize("state", ["unhealthy", "away"])
def test_a_finding_about_a_member_is_not_repeated_as_its_state(state):
    assert warnings([down(state)], findings="a") == ["found"]


def test_a_failing_program_is_warned_of_only_if_nothing_else_tells_of_its_member():
    members = [down("serving"), down("serving", name="b"), down("unhealthy", name="c")]
    failing = ("a fails", "b fails", "c fails")
    assert warnings(members, [FAILED], failing=failing) == ["c is unhealthy", "a fails"]

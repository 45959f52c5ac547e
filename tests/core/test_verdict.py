"""The verdict says whether an operator must act. "In progress" promises that waiting suffices."""

import msgspec
import pytest

from peerupgrade.api.structs.status import Blocker
from peerupgrade.core.assessment.member_states import state_of
from peerupgrade.core.assessment.values import Note, State
from peerupgrade.core.liveness.conditions import MemberCondition
from peerupgrade.core.model import advised
from peerupgrade.core.model.rollout import EndedRollout
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.ways import fix, install, run, wait
from tests.core.builders import V
from tests.support.assessment import assessed, progress, standing, verdict_on
from tests.support.values import replace

NOW_MS = 100_000
RUNS = progress(1, 3)
UNDER_WAY = Blocker(code="rollout", evidence="a rollout runs", urgent=False, ways=(wait(),))
PAUSED = replace(UNDER_WAY, ways=(run(advised.Resume()), wait()))
STEP = Blocker(code="step_runs", subject="a", evidence="a installs", urgent=False, ways=(wait(),))
FAILED = Blocker(code="step_failed", subject="b", evidence="install failed on b", urgent=True)
HOLD = Blocker(code="hold", evidence="ann holds", since_ms=500, urgent=False)
OLDER = Blocker(code="older_version", subject="c", evidence="c has 1.0", since_ms=500, urgent=False)
BAKE = Blocker(code="bake_time", evidence="2.0 bakes", in_progress=True, urgent=False)
ABORTED = EndedRollout("4.1", V("2.0"), 1, 500, aborted=True)

# Each case has what the node tells, and the verdict's state, text and brief text.
VERDICTS = {
    "a step runs": (
        {"blockers": [UNDER_WAY, STEP], "rollout": RUNS},
        "in_progress", "In progress: 1 of 3 nodes is done; a installs",
        "In progress: 1 of 3 nodes is done"),
    "nothing holds a rollout up": (
        {"blockers": [UNDER_WAY], "rollout": replace(RUNS, done=2)},
        "in_progress", "In progress: 2 of 3 nodes are done", "In progress: 2 of 3 nodes are done"),
    "a wait concerns no node": (
        {"blockers": [BAKE]}, "in_progress", "In progress: 2.0 bakes", "In progress"),
    "a step runs in a pause": (
        {"blockers": [PAUSED, STEP], "rollout": RUNS},
        "waiting", "Waiting: 1 of 3 nodes is done; a installs", "Waiting for a"),
    "a hold comes before a wait that ends by itself": (
        {"blockers": [STEP, HOLD]}, "waiting", "Waiting: ann holds", "Waiting for an operator"),
    "the first remedy counts, whatever the flag says": (
        {"blockers": [replace(STEP, in_progress=True, ways=(fix("look"), wait()))]},
        "waiting", "Waiting: a installs", "Waiting for a"),
    "a program fails during a wait": (
        {"blockers": [STEP], "failing": {"d": "d fails"}},
        "degraded", "Degraded: d fails; a installs", "Degraded: d fails"),
    "a step has failed": (
        {"blockers": [STEP, OLDER, FAILED], "failing": {"d": "d fails"}},
        "action_needed", "Action needed: install failed on b", "Action needed for b"),
    "several things have failed": (
        {"blockers": [
            FAILED, replace(HOLD, urgent=True),
            *(Blocker(code="down", subject=name, urgent=True) for name in "de")]},
        "action_needed", "Action needed: install failed on b; and 3 more",
        "Action needed for b, d and e"),
    "a fault concerns no node": (
        {"blockers": [replace(HOLD, urgent=True)]},
        "action_needed", "Action needed: ann holds", "Action needed"),
    "a job fails behind a routine wait": (
        {"blockers": [BAKE], "failed_jobs": ("sweep fails",)},
        "action_needed", "Action needed: sweep fails", "Action needed: sweep fails"),
    "a job fails behind a failed step": (
        {"blockers": [FAILED], "failed_jobs": ("sweep fails",)},
        "action_needed", "Action needed: install failed on b", "Action needed for b"),
    "a node has failed to start": (
        {"failed_starts": ("d cannot start",)},
        "action_needed", "Action needed: d cannot start", "Action needed: d cannot start"),
    "no member is left": (
        {"members": []}, "unknown", "The cluster has no members", "The cluster has no members"),
    "the store has never answered": (
        {"members": None},
        "unknown", "The state of the cluster is not known",
        "The state of the cluster is not known"),
    "nothing is wrong": ({}, "well", "All is well", "All is well"),
}  # fmt: skip


@pytest.mark.parametrize("case", VERDICTS)
def test_the_verdict_if(case):
    told, state, text, brief = VERDICTS[case]
    verdict = verdict_on(**told)
    assert (verdict.state, verdict.text, verdict.brief) == (state, text, brief)
    assert not verdict.stopped
    assert verdict.state.is_fine == text.startswith(("In progress", "All is well"))
    assert verdict.state.is_broken == text.startswith(("Degraded", "Action needed"))


def test_a_state_of_a_newer_node_is_unknown():
    assert msgspec.json.decode(b'"on_fire"', type=State) is State.UNKNOWN


@pytest.mark.parametrize(
    ("remedy", "brief"),
    [
        (install(V("2.0"), "c"), "Waiting for c"),
        (install(V("1.0"), "a"), "Waiting for an operator"),
        (run(advised.RollBack()), "Waiting for an operator"),
    ],
)
def test_an_older_node_is_not_waited_for_if_the_others_should_go_back(remedy, brief):
    assert verdict_on([replace(OLDER, ways=(remedy,))]).brief == brief
    assert verdict_on([replace(OLDER, code="other", ways=(remedy,))]).brief == "Waiting for c"


# --- after an abort -------------------------------------------------------------------------------


def test_an_aborted_rollout_is_stopping_unless_something_is_urgent():
    aborted = replace(RUNS, phase=RolloutPhase.ABORTED)
    verdict = verdict_on([STEP], aborted)
    assert verdict.text == verdict.brief == "Stopping: the rollout was aborted"
    assert verdict.state is State.STOPPED
    assert verdict_on([FAILED], aborted).text == "Action needed: install failed on b"


@pytest.mark.parametrize("outcome", ["aborted", "rolled back"])
@pytest.mark.parametrize("left", [OLDER, HOLD, replace(HOLD, since_ms=None)])
def test_what_a_rollout_has_left_behind_is_stopped(left, outcome):
    verdict = verdict_on(
        [left],
        last_rollout=replace(
            ABORTED, rollback=outcome == "rolled back", aborted=outcome == "aborted"
        ),
    )
    assert verdict.text == verdict.brief == f"Stopped: the rollout to 2.0 was {outcome}"
    assert (verdict.stopped, verdict.state) == (True, State.STOPPED)


@pytest.mark.parametrize(
    ("blocker", "told"),
    [
        pytest.param(replace(OLDER, since_ms=501), {}, id="another upgrade has begun since"),
        pytest.param(replace(BAKE, since_ms=1), {}, id="it has left nothing behind"),
        pytest.param(OLDER, {"rollout": RUNS}, id="another rollout runs"),
        pytest.param(OLDER, {"last_rollout": replace(ABORTED, aborted=False)}, id="it was done"),
    ],
)
def test_an_earlier_rollout_has_not_stopped_this_upgrade(blocker, told):
    verdict = verdict_on([blocker], **{"last_rollout": ABORTED, **told})
    assert not verdict.stopped
    assert verdict.state is not State.STOPPED


def test_a_fault_comes_before_the_news_of_an_abort():
    verdict = verdict_on([OLDER, FAILED], last_rollout=ABORTED)
    assert (verdict.stopped, verdict.text) == (True, "Action needed: install failed on b")


# --- members that do not serve --------------------------------------------------------------------


def down(state, ago_ms=30_000, name="a", **more):
    return standing(name, state, NOW_MS - ago_ms, **more)


@pytest.mark.parametrize(
    ("members", "word", "clause"),
    [
        ([down("failed")], "Action needed", "a is unreachable"),
        ([down("failed", 29_999)], "In progress", "a is unreachable"),
        ([down("unhealthy", 0)], "Action needed", "a is unhealthy"),
        ([down("away", has_slot=True)], "In progress", "a is away"),
        ([down("failed", ephemeral=True)], "In progress", "a is unreachable"),
        ([down("standby", ephemeral=True)], "Action needed", "a is on standby"),
        ([standing("a", "away")], "Action needed", "a is away"),
        ([down("away"), down("away", name="b")], "Action needed", "a and b are away"),
        ([down("away"), down("failed", 0, "b")], "Action needed", "a is away"),
    ],
)
def test_a_member_that_is_down_needs_an_operator_unless_that_may_pass(members, word, clause):
    verdict = verdict_on(members=members, now_ms=NOW_MS)
    assert verdict.state == word.lower().replace(" ", "_")
    assert (verdict.text, verdict.evidence) == (f"{word}: {clause}", clause)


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
    findings = [Note("gossip", "no answer")]
    assert assessed([HOLD, silent, lost], findings=findings).problems == (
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
    findings = [Note(name, "found") for name in findings]
    assessment = assessed(blockers, members=members, findings=findings, **more)
    return [note.text for note in assessment.warnings]


def test_a_member_with_a_slot_is_down_on_purpose():
    assert warnings([down("away", has_slot=True)]) == []


@pytest.mark.parametrize("state", ["unhealthy", "away"])
def test_a_finding_about_a_member_is_not_repeated_as_its_state(state):
    assert warnings([down(state)], findings="a") == ["found"]


def test_a_failing_program_is_warned_of_only_if_nothing_else_tells_of_its_member():
    members = [down("serving"), down("serving", name="b"), down("unhealthy", name="c")]
    failing = {name: f"{name} fails" for name in "abc"}
    assert warnings(members, [FAILED], failing=failing) == ["c is unhealthy", "a fails"]

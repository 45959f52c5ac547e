"""In the states of the simulator, no screen leaves out or contradicts what another one knows.

The expectations come from the simulated store, not from the assessment that the screens format.
"""

import re
from collections import Counter
from random import Random

import pytest

from peerupgrade.core.liveness.conditions import MemberCondition
from tests.cli.screens import conditions, render, states, states_of_verdict, with_other_probes
from tests.support.parsing import parse_repetitions_once

_VERDICTS = "All is well|In progress|Waiting|Degraded|Stopped|Stopping|Action needed|Warning|The "
_WITH_VERDICT = ("status", "upgrade status", "top", "page", "plain page")
_TROUBLED = (MemberCondition.DOWN, MemberCondition.SUSPECTED, MemberCondition.UNHEALTHY)


def verdict(text):
    found = re.search(rf"^(?:state )?(({_VERDICTS}).*)$", text, re.MULTILINE)
    return (found[2], found[1].strip()) if found else ("", "")


def names(name, text):
    """True if a text names a node, or counts further ones after the first few."""
    return bool(re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])|and \d+ more", text))


def lines_with(word, text):
    return "\n".join(re.findall(rf"^.*{word}.*(?:\n .*)*", text, re.MULTILINE | re.IGNORECASE))


def verdict_faults(_report, screens):
    first_words = {verdict(screens[name][1])[0] for name in _WITH_VERDICT}
    if len(first_words) > 1:
        yield "the verdicts differ"
    if first_words != {"All is well"} and "warning" not in screens["doctor"][1]:
        yield "doctor has no warning although not all is well"


def member_faults(report, screens):
    snapshot = report.snapshot
    for name, condition in conditions(report).items():
        if condition not in _TROUBLED or name in snapshot.slots or not report.live:
            continue
        if verdict(screens["status"][1])[1] == "All is well":
            yield f"status says just 'All is well' above a node that {condition.value}"
        for screen, (_, text) in screens.items():
            trouble = lines_with(
                "(?:unreach|suspect|unhealthy|fail|silent|lease|down|exited)", text
            )
            has_timed_out = "the time of --timeout is over" in text  # which is no verdict
            if not (names(name, trouble) or has_timed_out):
                yield f"{screen} leaves out a node that {condition.value}"


def start_faults(_report, screens):
    if "start" in screens:
        planned = re.findall(r"^warning (.*)$", screens["plan"][1], re.MULTILINE)
        if any(warning not in screens["start"][1] for warning in planned):
            yield "start leaves out a warning of its plan"


def wait_faults(report, screens):
    code, text = screens.get("wait", (5, ""))
    if code:
        return
    last_words = lines_with("the rollout has ended, but", text)
    if verdict(text)[0] != "All is well" and not last_words:
        yield "--wait succeeds above an unfinished state, and does not say so"
    if any(one.code == "hold" for one in report.blockers):
        acting = report.snapshot.record.acting
        if "holds" not in last_words or f"acts at {acting}" not in last_words:
            yield "--wait succeeds without saying that a hold keeps the lower version"


def rollback_faults(_report, screens):
    text = screens.get("rollback", (0, ""))[1]
    if "to 1.9: go" in text and "no record of 1.9" not in text:
        yield "rollback says 'go' for a version that the cluster never had"


def evidence_faults(report, screens):
    agents = [
        member
        for member in report.snapshot.members.values()
        if report.live and not member.has_own_program
    ]
    for screen, (_, text) in screens.items():
        unchecked = lines_with("not checked", text)
        for member in agents:
            is_named = names(member.id, unchecked)
            if not member.asks_version and not (is_named and "version_url" in unchecked):
                yield f"{screen} does not say that a release is not checked"
            if member.health is None and not (is_named and "health_url" in unchecked):
                yield f"{screen} does not say that a program is not checked"
            is_blind = member.health and any(one.proves_nothing for one in member.health.answers)
            if is_blind and not (is_named and "redirect" in unchecked):
                yield f"{screen} does not say that a probe sees only a redirect"
        if text.count("which release") > 1:
            yield f"{screen} says twice that a release is not checked"
        is_asked = all(member.asks_version for member in agents)
        if report.live and is_asked and "which release" in text:
            yield f"{screen} says that a release is not checked, although it is"


CHECKS = (
    verdict_faults,
    member_faults,
    start_faults,
    wait_faults,
    rollback_faults,
    evidence_faults,
)


def faults_in(reports, node, run, checks):
    found, examples = Counter(), {}
    for report in reports:
        screens = render(node, run, report)
        for fault in {fault for check in checks for fault in check(report, screens)}:
            found[fault] += 1
            examples.setdefault(fault, screens)
    for fault, screens in examples.items():
        shown = [name for name in screens if fault.startswith(name)] or list(screens)
        print(f"=== {fault}", *(screens.get(name, (0, ""))[1] for name in shown), sep="\n")
    return dict(found)


def sample(seeds, count):
    """Draw states, first those after a rollout or without blockers, where screens reassure."""
    rng = Random(seeds[0])
    found = list({kind: one for seed in seeds for kind, one in states(seed).items()}.values())
    rng.shuffle(found)
    ended = [one for one in found if is_after_rollout(one)][: count // 2]
    others = [one for one in found if not is_after_rollout(one)]
    others = sorted(others, key=lambda one: bool(one.blockers))[: count - len(ended)]
    assert len(ended) >= count // 8
    return [with_other_probes(report, rng) for report in (*ended, *others)]


def is_after_rollout(report):
    return report.snapshot.record.rollout is None and report.snapshot.record.rollout_end


@pytest.fixture(autouse=True)
def wide_and_quick(monkeypatch, quiet_surroundings):
    monkeypatch.setenv("COLUMNS", "2000")
    parse_repetitions_once(monkeypatch)


@pytest.mark.parametrize(
    "first", [1, *(pytest.param(seed, marks=pytest.mark.trial) for seed in range(5, 45, 4))]
)
def test_the_screens_agree(node, run, first):
    reports = sample(range(first, first + 4), 100)
    assert faults_in(reports, node, run, CHECKS) == {}


_STATES = {"All is well": "well", "Stopping": "stopped", "The ": "unknown"}


def test_a_fleet_the_metric_and_the_page_have_the_verdict_of_status(node, run, tmp_path):
    seen = set()
    for report in sample(range(1, 5), 100):
        words, _ = verdict(render(node, run, report, only=("status",))["status"][1])
        state = _STATES.get(words, words.lower().replace(" ", "_"))
        found, of_fleet = states_of_verdict(node, run, tmp_path)
        assert found == dict.fromkeys(found, state)
        is_broken = any(one in _TROUBLED for one in conditions(report).values())
        # The next cluster would be upgraded.
        assert of_fleet != "ready" or (state in ("well", "in_progress") and not is_broken)
        seen |= {state, of_fleet}
    assert seen >= {"well", "in_progress", "waiting", "action_needed", "ready", "blocked"}

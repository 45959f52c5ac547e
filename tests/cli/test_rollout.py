"""`upgrade start`, and what says how it goes on, against a node that says what a test wants."""

import json
import re
from functools import partial

import pytest
from cyclopts import Token

from peerupgrade.api.discovery import find
from peerupgrade.api.outcome import Goal, outcome_of
from peerupgrade.api.responses import upgrade_response
from peerupgrade.cli import waiting
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.messages.replies import Done, View
from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.hooks import HookState
from peerupgrade.core.model.member import Health, HealthState, MembershipState, Slot
from peerupgrade.core.model.rollout import (
    EndedRollout,
    Rollout,
    Turn,
    TurnProgress,
    TurnState,
    TurnStep,
)
from peerupgrade.core.model.rollout_options import DEFAULT_STRATEGY, OnUnhealthy, Strategy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.model.step_names import shown_step
from peerupgrade.core.reasons.member_reasons import unreachable
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ChangeRollout,
    PauseRollout,
    ResumeRollout,
    RetryNode,
    SkipNode,
    StartRollout,
)
from peerupgrade.core.rollout.defaults import CHOSEN_BY_CLUSTER
from peerupgrade.errors import ExitCode, RefusedError, UnavailableError
from tests.api.fake_node import AT_2, MEMBERS, NOW_MS, OLDER, RECORD
from tests.core.builders import are_down
from tests.support.values import replace

TURN = Turn("4.13", "n2", V("2.0"), NOW_MS - 9000)
ROLLOUT = Rollout("4.12", V("2.0"), "ann@desk", "security", NOW_MS - 60_000, turns=(TURN,))
SUNDAY = "sun 00:00-24:00"
start_rollout = partial(StartRollout, unchosen=CHOSEN_BY_CLUSTER)
WINDOWS = ("mon-fri 22:00-05:00", SUNDAY)
FAILED = TurnProgress(
    "4.13", V("2.0"), V("1.0"), TurnStep.INSTALL, TurnState.FAILED, note="no room"
)


def knows(
    node,
    rollout=ROLLOUT,
    turn_progress=FAILED,
    *,
    n1=MEMBERS["n1"],
    n2=MEMBERS["n2"],
    silent=(),
    **changes,
):
    """The node's store has a rollout; n1 has the version, and it is the turn of n2."""
    n2 = replace(n2, membership=MembershipState.AWAY, turn_progress=rollout and turn_progress)
    node.knows(
        record=replace(RECORD, rollout=rollout, **changes),
        members={**MEMBERS, "n1": n1, "n2": n2},
        slots={"n2": Slot("n2", "rollout 4.12", NOW_MS, 1)},
    )
    blockers = tuple(find_blockers(node.the_report.snapshot, NOW_MS, are_down(silent)))
    node.the_report = replace(node.the_report, blockers=blockers)


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        (("start", "2.0"), start_rollout(V("2.0"), "ann", strategy=DEFAULT_STRATEGY)),
        (("start", "2.0", "--soak", "0s"), start_rollout(V("2.0"), "ann", strategy=Strategy())),
        (
            (
                *("start", "2.0", "--budget", "2", "--canary", "1", "--soak", "90s"),
                *("--one-zone", "--reason", "why", "--skip", "n1", "--skip", "n2"),
                *("--lowest-supported", "1.0"),
            ),
            start_rollout(
                V("2.0"), "ann", "why", Strategy(2, 0, 1, 90_000, True), ("n1", "n2"), V("1.0")
            ),
        ),
        (
            ("start", "2.0", "--window", "MON-fri  22:00-05:00", "--window", "sun 00:00-24:00"),
            start_rollout(V("2.0"), "ann", strategy=replace(DEFAULT_STRATEGY, windows=WINDOWS)),
        ),
        (("change", "--no-one-zone"), ChangeRollout({"one_zone": False}, "ann", "")),
        (("change", "--budget", "25%"), ChangeRollout({"budget_percent": 25}, "ann", "")),
        (
            ("change", "--budget", "3", "--failures", "2", "--on-unhealthy", "all"),
            ChangeRollout(
                {"budget": 3, "budget_percent": 0, "failures": 2, "on_unhealthy": OnUnhealthy.ALL},
                "ann",
                "",
            ),
        ),
        (("change", "--bake", "10m"), ChangeRollout({"bake_ms": 600_000}, "ann", "")),
        (("pause", "--reason", "lunch"), PauseRollout("ann", "lunch")),
        (("resume",), ResumeRollout("ann", "")),
        (("retry", "n2"), RetryNode("n2", "ann", "")),
        (("skip", "n2", "--reason", "broken"), SkipNode("n2", "ann", "broken")),
        (("abort",), AbortRollout("ann", "")),
        (("abort", "--rollback"), AbortRollout("ann", "", rollback=True)),
        (("abort", "--now"), AbortRollout("ann", "", now=True)),
        (("skip", "n2", "--now"), SkipNode("n2", "ann", "", now=True)),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, tuple) else "",
)
def test_a_command_asks_the_node_for_it(node, run, words, asked):
    code, out, err = run("upgrade", *words, "--by", "ann")
    assert (code, out) == (ExitCode.OK, "")
    assert err.count("\n") - err.count("peerupgrade: warning: ") == 1
    assert node.asked == [asked]


def test_the_work_for_skipped_nodes_grows_only_with_their_number(node, run, monkeypatch):
    names, words = tuple(f"n{number}" for number in range(300)), ["upgrade", "start"]
    for number, name in enumerate(names):
        words += ["--skip", name] if number % 2 else [f"--skip={name}"]
        words += {7: ["2.0"], 70: ["--by", "ann"]}.get(number, [])
    made, make = [], Token.__init__
    monkeypatch.setattr(Token, "__init__", lambda *a, **k: made.append(1) or make(*a, **k))
    assert run(*words)[0] == ExitCode.OK
    assert node.asked == [start_rollout(V("2.0"), "ann", "", DEFAULT_STRATEGY, names)]
    assert len(names) <= len(made) <= 10 * len(names)


TOML = """
budget = "25%"
canary = 1
soak_s = 90.5
one_zone = true
windows = ["MON-fri  22:00-05:00", "sun 00:00-24:00"]
failures = 2
bake_s = 600
on_unhealthy = "all"
"""
WHOLE = Strategy(
    1, 25, 1, 90_500, True, ("mon-fri 22:00-05:00", SUNDAY), 2, 600_000, 0, OnUnhealthy.ALL
)


def test_options_override_a_strategy_file(node, run, tmp_path):
    (tmp_path / "night.toml").write_text(TOML)
    words = ("start", "2.0", "--strategy", "night.toml", "--by", "ann")
    assert run("upgrade", *words)[0] == ExitCode.OK
    assert run("upgrade", *words, "--budget", "2", "--no-one-zone")[0] == ExitCode.OK
    others = replace(WHOLE, budget=2, budget_percent=0, one_zone=False)
    assert [one.strategy for one in node.asked] == [WHOLE, others]
    assert run("upgrade", "change", "--strategy", "night.toml", "--soak", "0s")[0] == ExitCode.OK
    assert replace(Strategy(), **node.asked[-1].changes) == replace(WHOLE, soak_ms=0)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("soak = 9", "did you mean 'soak_s'?"),
        ("soak_s = '10m'", "night.toml: soak_s is '10m'; give a number of seconds from 0 to"),
        ("budget = 0", "night.toml: invalid budget '0'"),
        ("canary = true", "canary is True; give a number of nodes from 0 to 1000"),
        ("one_zone = 1", "one_zone is 1; give true or false"),
        ("windows = 'sun 00:00-24:00'", "a list of at most 50 windows"),
        ("on_unhealthy = 'cry'", "give pause, node or all"),
        ("canary =", "cannot read night.toml"),
    ],
)
def test_errors_in_a_strategy_file_name_the_file(node, run, tmp_path, text, said):
    (tmp_path / "night.toml").write_text(text)
    code, _, err = run("upgrade", "change", "--strategy", "night.toml")
    assert (code, err.count("\n"), node.asked) == (ExitCode.USAGE, 1, [])
    assert said in err


def test_a_change_of_nothing_is_a_mistake(node, run):
    code, _, err = run("upgrade", "change")
    assert code == ExitCode.USAGE
    assert "no option to change" in err
    assert node.asked == []


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--budget", "0"), "invalid budget '0'"),
        (("--budget", "101%"), "a percentage from 1% to 100%"),
        (("--window", "22-5"), "cannot parse the window '22-5'"),
        (("--window", "mo 22:00-05:00"), "mon-fri 22:00-05:00"),
    ],
)
def test_invalid_options_are_usage_errors(node, run, words, said):
    code, _, err = run("upgrade", "change", *words)
    assert code == ExitCode.USAGE
    assert said in " ".join(err.split())
    assert node.asked == []


def test_only_nodes_with_a_label_are_upgraded(node, run):
    racks = {"n1": ("a", "east"), "n2": ("a", "west"), "n3": ("b", "east")}
    node.knows(
        members={
            name: replace(MEMBERS["n2"], id=name, labels={"rack": rack}, zone=zone)
            for name, (rack, zone) in racks.items()
        }
    )
    code, _, err = run("upgrade", "start", "2.0", "--where", "rack=a", "--where", "zone=west")
    assert code == ExitCode.OK, err
    assert sorted(node.asked[-1].skip) == ["n1", "n3"]
    for where, said in (("rack=c", "no node has rack=c"), ("rack", "give LABEL=VALUE")):
        code, _, err = run("upgrade", "start", "2.0", "--where", where)
        assert (code, said in err) == (ExitCode.USAGE, True)


def test_an_unknown_member_is_not_found(node, run):
    code, _, err = run("upgrade", "retry", "n9")
    assert code == ExitCode.NOT_FOUND
    assert "there is no member 'n9'" in err


def test_the_status_shows_each_node_and_the_blockers(node, run):
    strategy = Strategy(1, 25, 1, 90_000, windows=(SUNDAY,), failures=2, bake_ms=9_000)
    pause = Hold("n2", "n2: why", NOW_MS)
    knows(node, replace(ROLLOUT, strategy=strategy, pause=pause, failed=("n3",)))
    code, out, _ = run("upgrade", "status")
    assert code == ExitCode.OK
    for shown in (
        "to 2.0, by ann@desk: security, for 1m",
        "1 of 2 nodes done",
        "at most 25% of the nodes down, pause after 1 node, soak 1m 30s, bake 9.0s,"
        " only sun 00:00-24:00 UTC, 1 of 2 tolerated failures,"
        " pause if an upgraded node becomes unhealthy",
        "install failed",
        "no room",
        "peerupgrade upgrade retry n2; or: peerupgrade upgrade skip n2",
    ):
        assert shown in " ".join(out.split()), shown


def test_a_dead_node_is_shown_and_comes_before_what_needs_nobody(node, run):
    waiting = replace(ROLLOUT, turns=())
    node.knows(record=replace(RECORD, rollout=waiting), silent=("n2",))
    blockers = tuple(find_blockers(node.the_report.snapshot, NOW_MS, are_down(("n2",))))
    node.the_report = replace(node.the_report, blockers=blockers)
    out = run("upgrade", "status")[1]
    assert re.search(r"^n2 .* unreachable +waiting", out, re.MULTILINE)
    assert "nodes done, waiting\n" in out
    assert out.index("\nmember_down n2") < out.index("\nrollout, for")
    state, _, first = run("why")[1].partition("\n\n")
    assert state == "state  Action needed for n2"
    assert first.startswith("member_down n2")


def test_the_status_shows_bad_health_and_its_start(node, run):
    ill = Health(HealthState.UNHEALTHY, "503")
    knows(node, n1=replace(MEMBERS["n1"], health=ill, health_since_ms=NOW_MS - 240_000))
    assert "unhealthy for 4m: 503" in " ".join(run("upgrade", "status")[1].split())
    members = json.loads(run("members", "--json")[1])["members"]
    health = next(one["health"] for one in members if one["name"] == "n1")
    assert (health["state"], health["since_ms"]) == ("unhealthy", NOW_MS - 240_000)


def test_a_long_answer_of_a_probe_does_not_hide_how_long_it_has_failed(node, run):
    ill = Health(HealthState.UNHEALTHY, "http://127.0.0.1:8080/internal/ready returned status 500")
    knows(node, n1=replace(MEMBERS["n1"], health=ill, health_since_ms=NOW_MS - 240_000))
    assert "unhealthy for 4m: see below" in " ".join(run("upgrade", "status")[1].split())


def test_a_long_reason_is_told_below_the_table_only(node, run):
    why = "install_command './install --quiet' needs ./install, which is missing"
    knows(node, turn_progress=replace(FAILED, note=why))
    _, table, below = run("upgrade", "status")[1].split("\n\n", 2)
    assert re.search(r"^n2 .* install failed +see below$", table, re.MULTILINE)
    assert why in " ".join(below.split())


def test_status_says_that_a_rollout_is_being_rolled_back(node, run):
    knows(node, replace(ROLLOUT, rollback=True, cause="n1: 503"))
    assert re.search(r"^rollback +n1: 503$", run("status")[1], re.MULTILINE)


def test_a_failed_rollout_tells_its_error_once_and_points_to_it_once(node, run):
    why = "install_command './install --quiet' needs ./install, which is missing"
    paused = replace(ROLLOUT, pause=Hold("n2", f"n2: install failed: {why}", NOW_MS))
    knows(node, paused, replace(FAILED, note=why))
    out = " ".join(run("upgrade", "status")[1].split())
    assert (out.count(why), out.count("see below")) == (1, 1)


@pytest.mark.parametrize("command", ["status", "why", "upgrade status"])
@pytest.mark.parametrize(
    ("ended_at_ms", "state"),
    [(NOW_MS, "Stopped: the rollout to 2.0 was aborted"), (2, "Waiting")],
)
def test_an_abort_stops_its_own_upgrade_but_no_later_one(node, run, command, ended_at_ms, state):
    ended = EndedRollout("4.12", V("2.0"), 1, ended_at_ms, aborted=True)
    node.knows(record=replace(RECORD, rollout_end=ended))
    node.the_report = replace(node.the_report, blockers=(OLDER,))
    out = run(*command.split())[1]
    assert state in out
    assert state == "Waiting" or "in progress" not in out.lower()


def test_an_aborted_rollout_is_stopping_until_its_nodes_are_back(node, run):
    knows(node, replace(ROLLOUT, aborted=True), replace(FAILED, state=TurnState.RUNNING))
    assert run("why")[1].startswith("state  Stopping: the rollout was aborted\n")


@pytest.mark.parametrize("command", ["status", "why", "members"])
def test_screens_have_one_word_for_a_dead_node_and_json_keeps_its_own(node, run, command):
    blockers = (unreachable("n2", NOW_MS - 60_000),)
    node.the_report = replace(node.the_report, blockers=blockers, liveness=are_down(("n2",)))
    assert set(re.findall("unreachable|unresponsive|failed", run(command)[1])) == {"unreachable"}
    assert re.search('"(failed|unresponsive)"', run(command, "--json")[1])


def test_without_a_rollout_the_last_one_is_shown(node, run):
    ended = EndedRollout("4.1", V("1.0"), NOW_MS - 9000, NOW_MS - 4000, 0, ("n2",))
    knows(node, None, rollout_end=ended)
    _, out, _ = run("upgrade", "status")
    assert "none" in out
    assert "1.0 done, without n2" in out


@pytest.mark.parametrize(
    ("end", "code"),
    [
        (EndedRollout("4.12", V("2.0"), 1, 2), ExitCode.OK),
        (EndedRollout("4.12", V("2.0"), 1, 2, rollback=True), ExitCode.NOT_SETTLED),
        (EndedRollout("4.12", V("2.0"), 1, 2, all_left_out=True), ExitCode.NOT_SETTLED),
        (
            EndedRollout("4.12", V("2.0"), 1, 2, rollback=True, cause="n1: 503"),
            ExitCode.NOT_SETTLED,
        ),
        (EndedRollout("4.12", V("2.0"), 1, 2, aborted=True), ExitCode.NOT_SETTLED),
    ],
)
def test_wait_exits_with_the_outcome(node, run, end, code):
    knows(node, None, rollout_end=end)
    found, _, err = run("upgrade", "status", "--wait")
    assert (found, "] 100%" in err) == (code, code == ExitCode.OK)


@pytest.mark.parametrize("words", ["why", "status", "upgrade status"])
@pytest.mark.parametrize("step", [TurnStep.RESTART, TurnStep.RETURN])
def test_an_error_is_told_once_on_a_screen_and_by_a_step_of_the_guide(node, run, words, step):
    note = "the program 'web 2.0' exited with status 1 and printed \"no such table\""
    paused = replace(ROLLOUT, pause=Hold("n2", f"n2: {shown_step(step)} failed: {note}", NOW_MS))
    knows(node, paused, replace(FAILED, step=step, note=note))
    out = " ".join(run(*words.split())[1].split())
    assert out.count("no such table") == 1
    assert "return failed" not in out


@pytest.mark.parametrize(("task_ended_ms", "code"), [(3, ExitCode.OK), (1, ExitCode.NOT_SETTLED)])
def test_wait_judges_what_has_ended_last(node, run, task_ended_ms, code):
    task = EndedRollout("4.20", V("1.0"), 0, task_ended_ms, task="restart")
    aborted = EndedRollout("4.12", V("2.0"), 1, 2, aborted=True)
    knows(node, None, rollout_end=aborted, task_end=task)
    assert run("upgrade", "status", "--wait")[0] == code


def test_wait_has_a_time_limit(node, run):
    knows(node, turn_progress=replace(FAILED, state=TurnState.RUNNING))
    code, _, err = run("upgrade", "status", "--timeout", "0.2s")
    assert code == ExitCode.NOT_SETTLED
    assert "the rollout goes on" in err


def test_a_timeout_does_not_say_that_an_ended_rollout_goes_on(node, run):
    knows(node, None, rollout_end=EndedRollout("4.12", V("2.0"), 1, 2))
    node.store_is_away()
    code, _, err = run("upgrade", "status", "--timeout", "0.2s")
    assert code == ExitCode.NOT_SETTLED
    assert "is over, and the store does not answer" in err


def test_a_pause_names_the_nodes_that_have_failed_since(node, run):
    turns = (TURN, replace(TURN, id="4.14", node="n1"))
    n1 = replace(MEMBERS["n1"], turn_progress=replace(FAILED, turn="4.14"))
    knows(node, replace(ROLLOUT, turns=turns, pause=Hold("n2", "n2: no room", NOW_MS)), n1=n1)
    _, out, err = run("upgrade", "status", "--wait")
    assert re.search(r"paused .*failing now: n1, n2", " ".join(out.split()))
    assert "the rollout is paused; failing now: n1, n2" in err


@pytest.mark.parametrize("state", [HealthState.UNHEALTHY, HealthState.HEALTHY])
def test_wait_warns_of_a_skipped_node_that_still_fails(node, run, state):
    n1 = replace(MEMBERS["n1"], health=Health(state, required=True), health_since_ms=1)
    knows(node, None, n1=n1, rollout_end=EndedRollout("4.12", V("2.0"), 1, 2, skipped=("n1",)))
    code, _, err = run("upgrade", "status", "--wait")
    assert code == ExitCode.OK
    assert ("has ended, but the program of n1" in err) == (state is HealthState.UNHEALTHY)


def refuse_commands(node, rule):
    async def refuse(_command):
        raise RefusedError("no", rule=rule)

    node.run_command = refuse


@pytest.mark.parametrize(
    ("running", "code"),
    [
        ({}, ExitCode.NOT_SETTLED),
        ({"version": V("3.0")}, ExitCode.REFUSED),
        ({"rollback": True}, ExitCode.REFUSED),
        ({"prepare_only": True}, ExitCode.REFUSED),
        ({"skipped": ("n2",), "turns": ()}, ExitCode.REFUSED),
    ],
)
def test_a_repeated_deploy_waits_only_for_the_same_rollout(node, run, running, code):
    knows(node, replace(ROLLOUT, pause=Hold("bob", "looking", NOW_MS), **running))
    refuse_commands(node, Rule.ROLLOUT_UNDER_WAY)
    assert run("upgrade", "start", "2.0", "--wait")[0] == code


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("2.0", "--wait"), ExitCode.OK),
        (("1.5", "--wait"), ExitCode.REFUSED),
        (("2.0",), ExitCode.REFUSED),
    ],
)
def test_a_deploy_that_is_done_succeeds_again(node, run, words, code):
    knows(node, None, rollout_end=EndedRollout("4.12", V("2.0"), 1, 2))
    refuse_commands(node, Rule.NOTHING_TO_DO)
    assert run("upgrade", "start", *words)[0] == code


def test_wait_reports_a_decision_for_the_operator(node, run):
    knows(node, replace(ROLLOUT, pause=Hold("n2", "n2: install failed", NOW_MS)))
    code, out, _ = run("upgrade", "status", "--wait")
    assert code == ExitCode.NOT_SETTLED
    assert "step_failed n2" in out


def test_wait_reports_an_unreachable_upgraded_node(node, run):
    came = TurnProgress("4.13", V("2.0"), V("1.0"), TurnStep.UNDRAIN, TurnState.ENDED)
    pause = Hold("n1", "n1 was upgraded to 2.0, and became unreachable", NOW_MS)
    n1, paused = replace(MEMBERS["n1"], turn_progress=came), replace(ROLLOUT, turns=(), pause=pause)
    knows(node, paused, None, n1=n1, silent={"n1"})
    code, out, _ = run("upgrade", "status", "--wait")
    assert code == ExitCode.NOT_SETTLED
    assert "unhealthy_after n1" in out


def test_wait_reports_too_many_failures(node, run):
    pause = Hold("failures", "n3 failed, and 0 may", NOW_MS)
    running = replace(FAILED, state=TurnState.RUNNING)
    knows(node, replace(ROLLOUT, pause=pause, failed=("n3",)), running)
    code, out, _ = run("upgrade", "status", "--wait")
    assert code == ExitCode.NOT_SETTLED
    assert "n3 failed, and 0 may" in out


@pytest.mark.parametrize("by", ["canary", "bob@desk"])
def test_wait_reports_a_pause(node, run, by):
    knows(node, replace(ROLLOUT, turns=(), pause=Hold(by, "look at them", NOW_MS)), None)
    code, out, _ = run("upgrade", "status", "--wait")
    assert code == ExitCode.NOT_SETTLED
    assert "peerupgrade upgrade resume" in out


def test_wait_says_once_that_no_node_answers(node, run, monkeypatch):
    asked, connect = [], waiting.connect_for_verdict

    def absent(target):
        asked.append(target)
        if len(asked) in (2, 3, 4):
            raise UnavailableError("no node runs on this machine")
        if len(asked) == 5:
            knows(node, None, rollout_end=EndedRollout("4.12", V("2.0"), 1, 2))
        return connect(target)

    async def at_once():
        pass

    knows(node, ROLLOUT)
    monkeypatch.setattr(waiting, "connect_for_verdict", absent)
    monkeypatch.setattr(waiting, "next_poll", at_once)
    code, _, err = run("upgrade", "status", "--wait")
    assert code == ExitCode.OK
    assert err.count("no node runs on this machine; trying again") == 1


@pytest.mark.parametrize("prepares", [False, True])
def test_wait_says_once_what_delays_it(node, run, monkeypatch, prepares):
    polls = []

    async def at_once():
        polls.append(1)
        if len(polls) == 4:
            knows(node, None, rollout_end=EndedRollout("4.12", V("2.0"), 1, 2))

    freeze = Freeze("2026-12-24", NOW_MS - 1000, NOW_MS + 9_000_000, "ann", "holidays")
    ready = replace(FAILED, step=TurnStep.PREPARE, state=TurnState.ENDED, note="")
    n2 = replace(MEMBERS["n2"], prepares=prepares, preparation=ready if prepares else None)
    knows(node, replace(ROLLOUT, turns=()), None, n2=n2, freezes=(freeze,))
    monkeypatch.setattr(waiting, "next_poll", at_once)
    code, _, err = run("upgrade", "status", "--wait")
    assert code == ExitCode.OK
    assert err.count("waits: ann has frozen all upgrades in 2026-12-24: holidays") == 1
    assert "peerupgrade freeze remove" in err


def test_wait_says_that_an_operator_is_needed_while_a_step_runs(node, run, monkeypatch):
    """An upgraded program that never becomes healthy keeps its node down for a long time."""
    polls = []

    async def at_once():
        polls.append(1)
        if len(polls) == 4:
            knows(node, None, rollout_end=EndedRollout("4.12", V("2.0"), 1, 2))

    returns = replace(FAILED, step=TurnStep.RETURN, state=TurnState.RUNNING, note="")
    ill = replace(MEMBERS["n2"], health=Health(HealthState.UNHEALTHY, "status 503"))
    knows(node, ROLLOUT, returns, n2=ill)
    monkeypatch.setattr(waiting, "next_poll", at_once)
    code, _, err = run("upgrade", "status", "--wait")
    assert code == ExitCode.OK
    assert err.count("waits for its program, which is unhealthy: status 503") == 1
    assert "peerupgrade rollback 1.0" in err


def test_old_data_does_not_end_a_wait(node, run, monkeypatch):
    async def the_store_answers():
        knows(node, None, rollout_end=EndedRollout("4.12", V("2.0"), 1, 2, aborted=True))
        node.the_report = replace(node.the_report, live=True)

    knows(node, None, rollout_end=EndedRollout("4.11", V("1.0"), 1, 2))
    node.the_report = replace(node.the_report, live=False)
    monkeypatch.setattr("peerupgrade.cli.waiting.next_poll", the_store_answers)
    assert run("upgrade", "status", "--wait")[0] == ExitCode.NOT_SETTLED


@pytest.mark.parametrize("words", ["upgrade start 2.0", "upgrade resume", "upgrade status"])
def test_old_data_does_not_choose_the_rollout_to_wait_for(node, run, monkeypatch, words):
    earlier = EndedRollout("4.11", V("1.0"), 1, 2)

    async def the_store_answers():
        knows(node, replace(ROLLOUT, pause=Hold("n2", "no room", NOW_MS)), rollout_end=earlier)
        node.the_report = replace(node.the_report, live=True)

    knows(node, None, rollout_end=earlier)
    node.store_is_away()
    monkeypatch.setattr(waiting, "next_poll", the_store_answers)
    code, _, err = run(*words.split(), "--wait")
    assert (code, "the rollout is paused" in err) == (ExitCode.NOT_SETTLED, True)


def test_wait_follows_the_rollout_that_the_store_has_accepted(node, run):
    node.reply = Done(View(replace(RECORD, rollout=ROLLOUT), "server1"))
    knows(node, None, rollout_end=EndedRollout("4.30", V("1.5"), 1, 2))
    code, _, err = run("upgrade", "start", "2.0", "--wait")
    assert (code, "another rollout has followed" in err) == (ExitCode.NOT_SETTLED, True)


MIGRATES = HookState("migration", V("2.0"), "fill", started_at_ms=NOW_MS - 60_000)
FAILS = replace(MIGRATES, failure="no such column")


def migrates(node, hook, pause=None):
    """The rollout to 2.0 is done, and its migration is due."""
    done = EndedRollout("4.12", V("2.0"), 1, 2)
    node.knows(
        record=replace(AT_2, data=V("1.0"), rollout_end=done, pause=pause),
        members={
            "n1": replace(MEMBERS["n1"], operating=V("2.0"), steps={"migration": (V("2.0"),)})
        },
        steps={hook.key: hook} if hook else {},
    )
    blockers = tuple(find_blockers(node.the_report.snapshot, NOW_MS))
    node.the_report = replace(node.the_report, blockers=blockers)


@pytest.mark.parametrize(
    ("hook", "is_paused", "succeeds"),
    [
        (None, False, None),
        (replace(MIGRATES, started_at_ms=NOW_MS), False, None),
        (MIGRATES, False, True),
        (FAILS, False, False),
        (replace(MIGRATES, has_failed=True), False, None),
        (replace(MIGRATES, has_failed=True, finished=True), False, True),
        (None, True, True),
        (FAILS, True, False),
    ],
)
def test_wait_does_not_succeed_while_a_migration_is_in_doubt(node, hook, is_paused, succeeds):
    migrates(node, hook, Hold("ann", "peak hour", NOW_MS) if is_paused else None)
    response = upgrade_response(node.the_report, None)
    verdict = outcome_of(Goal("4.12"), response)
    assert (verdict and not verdict.failure) is succeeds


def test_repeating_a_command_does_not_hide_a_failed_migration(node, run, tmp_path, monkeypatch):
    migrates(node, FAILS)
    refuse_commands(node, Rule.NOTHING_TO_DO)
    assert run("upgrade", "start", "2.0", "--wait")[0] == ExitCode.NOT_SETTLED
    (running,), file = find(), tmp_path / "fleet.toml"
    file.write_text(f'[[clusters]]\nname = "east"\nservers = ["{running.url}"]')
    monkeypatch.setenv("PEERUPGRADE_TOKEN", running.token)
    code, _, err = run("fleet", "start", "2.0", "--file", str(file))
    assert (code, "no such column" in err) == (ExitCode.REFUSED, True)


@pytest.mark.parametrize(
    "ended",
    [
        None,
        EndedRollout("4.12", V("2.0"), 1, 2),
        EndedRollout("4.12", V("2.0"), 1, 2, task="restart"),
    ],
)
def test_a_store_that_may_have_lost_writes_decides_no_wait(node, ended):
    knows(node, None, rollout_end=ended, identity="another server")
    assert outcome_of(Goal("4.12"), upgrade_response(node.the_report, None)) is None
    knows(node, None, rollout_end=ended)
    assert outcome_of(Goal("4.12"), upgrade_response(node.the_report, None)) is not None


@pytest.mark.parametrize(
    ("for_ms", "skipped", "succeeds"),
    [(1000, (), None), (60_000, (), False), (60_000, ("n1",), True)],
)
def test_a_finished_rollout_is_no_success_while_its_program_fails(node, for_ms, skipped, succeeds):
    crashes = Health(HealthState.UNHEALTHY, "it exited", required=True)
    n1 = replace(MEMBERS["n1"], health=crashes, health_since_ms=NOW_MS - for_ms)
    knows(node, None, n1=n1, rollout_end=EndedRollout("4.12", V("2.0"), 1, 2, skipped=skipped))
    verdict = outcome_of(Goal("4.12"), upgrade_response(node.the_report, None))
    assert (verdict and not verdict.failure) is succeeds


def test_a_rollback_names_the_hosts_that_have_skipped_the_prepare_step(node, run):
    ended = EndedRollout("4.12", V("2.0"), 1, 2, rollback=True, unprepared=("n1", "n2"))
    knows(node, None, rollout_end=ended)
    said = " ".join(run("upgrade", "status")[1].split())
    assert "prepare skipped on n1 and n2; the files that were installed there are not" in said

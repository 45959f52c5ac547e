"""`rollback`, run as `main([...])` against a real server."""

import pytest
from fake_node import AT_2, MEMBERS, serving

from peerupgrade.api.tokens import Scope, Token
from peerupgrade.core.messages.replies import Done, View
from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.record import CompletedUpgrade, Downgrade
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import ExitCode
from tests.core.builders import are_down
from tests.support.values import replace

AT_NEWEST_LEVEL = replace(AT_2, level=HIGHEST_LEVEL)
MEMBERS_AT_2 = {name: replace(one, installed=V("2.0")) for name, one in MEMBERS.items()}
BACK = StartDowngrade(V("1.0"), "ann", "slow", Strategy(soak_ms=2000))


@pytest.fixture
def node(node):
    """A cluster that acts at 2.0, with records that 1.0 can read."""
    notes = {"notes": CollectionView({"1.0": 80})}
    node.knows(record=AT_NEWEST_LEVEL, members=MEMBERS_AT_2, collections=notes, slots={})
    node.reply = Done(View(replace(AT_NEWEST_LEVEL, downgrade=None), "server1"))
    return node


def test_it_shows_its_plan_and_starts(run, node):
    options = ("--soak", "2s", "--reason", "slow", "--by", "ann")
    code, out, err = run("rollback", "1.0", "--yes", *options)
    assert (code, node.asked) == (ExitCode.OK, [BACK]), err
    assert "to 1.0: go" in out
    assert "n2, n1 get 1.0, in this order" in out
    assert "1.0 can read all 80 records" in out
    assert "the rollback to 1.0 started" in err


def test_without_a_version_it_offers_the_previous_one(run, node):
    node.knows(record=replace(AT_NEWEST_LEVEL, upgrade=None, completion=None))
    assert "name one: peerupgrade rollback VERSION" in run("rollback", "--yes")[2]
    last = CompletedUpgrade("1.0", "2.0", 1, 2)
    node.knows(record=replace(AT_NEWEST_LEVEL, upgrade=None, completion=last))
    assert run("rollback", "--yes", "--soak", "2s", "--reason", "slow", "--by", "ann")[0] == 0
    assert node.asked == [BACK]


def test_without_the_store_it_does_not_deny_a_previous_version(run, node):
    node.store_is_away()
    node.the_report = replace(node.the_report, snapshot=None)
    code, _, err = run("rollback", "--yes")
    assert (code, node.asked) == (ExitCode.UNAVAILABLE, [])
    assert "the store does not answer" in err


def test_nothing_happens_without_a_confirmation(run, node):
    code, out, err = run("rollback", "1.0")
    assert (code, node.asked) == (ExitCode.USAGE, [])
    assert "go" in out
    assert "--yes" in err


@pytest.mark.parametrize(("answer", "asked"), [("y", 1), ("", 0)])
def test_it_asks_at_a_terminal(run, node, monkeypatch, answer, asked):
    terminal = type("Terminal", (), {"isatty": lambda _: True, "readline": lambda _: answer})()
    monkeypatch.setattr("sys.stdin", terminal)
    code, _, err = run("rollback", "1.0")
    assert (code, len(node.asked)) == (ExitCode.OK, asked)
    assert "Roll back? [y/N]" in err


def test_obstacles_have_remedies(run, node):
    node.knows(collections={"notes": CollectionView({"2.0": 3})})
    code, out, _ = run("rollback", "1.0", "--yes")
    assert (code, node.asked) == (ExitCode.NOT_SETTLED, [])
    assert "to 1.0: no-go: 1 below" in out
    assert "-> upgrade to a version that fixes 2.0 instead" in out


def test_the_masters_refusal_is_shown(run, node):
    requested = replace(AT_NEWEST_LEVEL, downgrade=Downgrade(V("1.0"), "ann", "slow", 1))
    node.reply = Done(View(requested, "server1"))
    refusal = {"kind": "downgrade refused", "inputs": "n1 has not confirmed"}
    node.entries = [node.entries[0] | refusal]
    code, _, err = run("rollback", "1.0", "--yes")
    assert code == ExitCode.NOT_SETTLED
    assert "refused the downgrade: n1 has not confirmed" in err


def test_an_upgrade_to_an_older_version_names_it(run, node):
    _, _, err = run("rollback", "1.0", "--json")
    assert "--yes" in err


def test_it_does_not_take_the_success_of_another_rollout_for_its_own(run, node):
    own = Rollout("4.13", V("1.0"), "ann", "", 3, downgrade=True)
    node.reply = Done(View(replace(AT_NEWEST_LEVEL, rollout=own), "server1"))
    node.knows(record=replace(AT_NEWEST_LEVEL, rollout_end=EndedRollout("4.20", V("2.0"), 4, 5)))
    assert run("rollback", "1.0", "--yes", "--wait")[0] == ExitCode.NOT_SETTLED


TO_3 = Rollout("4.13", V("3.0"), "ann", "", 3, last_good=V("2.0"))


def in_rollout(node, rollout=TO_3):
    members = MEMBERS_AT_2 | {"n2": replace(MEMBERS_AT_2["n2"], installed=V("3.0"))}
    node.knows(record=replace(AT_NEWEST_LEVEL, rollout=rollout, upgrade=None), members=members)


def test_during_a_rollout_it_offers_the_last_good_release(run, node):
    in_rollout(node)
    code, out, err = run("rollback", "--yes", "--now", "--by", "ann")
    assert code == ExitCode.OK, err
    assert [(str(one.version), one.now) for one in node.asked] == [("2.0", True)]
    assert "the rollout to 3.0 is aborted" in out


def test_another_version_is_refused_with_the_way_that_works(run, node):
    in_rollout(node)
    code, out, _ = run("rollback", "2.5", "--yes")
    assert (code, node.asked) == (ExitCode.NOT_SETTLED, [])
    assert "-> peerupgrade rollback 2.0" in out


def test_a_repetition_succeeds_after_a_rollback_that_the_rollout_has_decided(run, node):
    end = EndedRollout.of(replace(TO_3, rollback=True, cause="n2 failed"), 9, all_left_out=False)
    node.knows(record=replace(AT_NEWEST_LEVEL, rollout_end=end))
    assert run("rollback", "2.0", "--yes", "--wait")[0] == ExitCode.OK
    assert run("rollback", "2.5", "--yes", "--wait")[0] == ExitCode.NOT_SETTLED
    assert node.asked == []


def test_the_advice_after_a_timeout_succeeds_once_the_rollback_has_ended(run, node):
    in_rollout(node, back := replace(TO_3, rollback=True))
    code, _, err = run("rollback", "2.0", "--yes", "--timeout", "0.01s")
    assert code == ExitCode.NOT_SETTLED
    advised = err.partition("to wait again: peerupgrade ")[2].split()
    end = EndedRollout.of(back, 9, all_left_out=False)
    node.knows(record=replace(AT_NEWEST_LEVEL, rollout_end=end), members=MEMBERS_AT_2)
    assert (run(*advised)[0], node.asked) == (ExitCode.OK, [])


def test_status_does_not_show_the_rejected_release_as_the_goal(run, node):
    in_rollout(node, replace(TO_3, rollback=True))
    assert "back from 3.0" in run("status")[1]


def test_it_does_not_say_go_beside_a_dead_member(run, node):
    node.the_report = replace(node.the_report, liveness=are_down(["n2"]))
    _, out, _ = run("rollback", "1.0")
    assert "to 1.0: it would wait for n2" in out
    assert "peerupgrade exclude n2" in " ".join(out.split())


def test_a_token_that_may_abort_may_roll_a_rollout_back_and_no_more(run, node, monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_TOKEN", "own")
    with serving(node, others=[Token(b"own", Scope.OPERATE, "ann")]) as (url, _):
        assert run("rollback", "1.0", "--yes", "--server", url)[0] != ExitCode.OK
        in_rollout(node)
        assert run("rollback", "2.0", "--yes", "--server", url)[0] == ExitCode.OK
    assert [asked.rollback for asked in node.asked] == [True]


AUTOMATIC = EndedRollout("3.9", V("3.0"), 10, 20, rollback=True, cause="n1 has crashed")
TO_2 = CompletedUpgrade("1.0", "2.0", 1, 2)


def test_after_an_automatic_rollback_it_asks_for_a_version(run, node):
    node.knows(
        record=replace(AT_NEWEST_LEVEL, upgrade=None, completion=TO_2, rollout_end=AUTOMATIC)
    )
    code, _, err = run("rollback", "--yes")
    assert (code, node.asked) == (ExitCode.USAGE, [])
    assert "3.0 is gone already" in err
    *advised, last = err.partition("version: peerupgrade ")[2].split()
    assert (run(*advised, "--yes")[0], last) == (ExitCode.OK, "--wait")
    assert [one.version for one in node.asked] == [V("1.0")]


@pytest.mark.parametrize(
    ("ended", "completion", "installed", "target"),
    [
        pytest.param(replace(AUTOMATIC, cause=""), TO_2, "2.0", "1.0", id="it was ordered"),
        pytest.param(
            AUTOMATIC, CompletedUpgrade("1.0", "2.0", 30, 40), "2.0", "1.0", id="deployed"
        ),
        pytest.param(AUTOMATIC, TO_2, "3.0", "2.0", id="a host was missed"),
    ],
)
def test_otherwise_the_default_stays(run, node, ended, completion, installed, target):
    record = replace(AT_NEWEST_LEVEL, upgrade=None, completion=completion, rollout_end=ended)
    members = MEMBERS_AT_2 | {"n2": replace(MEMBERS_AT_2["n2"], installed=V(installed))}
    node.knows(record=record, members=members)
    assert run("rollback", "--yes")[0] == ExitCode.OK
    assert [one.version for one in node.asked] == [V(target)]


@pytest.mark.parametrize(
    ("ephemeral", "words", "asked"),
    [
        ("n1 n2", ("1.0",), [RequestDowngrade]),
        ("n1", ("1.0",), [StartDowngrade]),
        ("n1 n2", (), []),
    ],
)
def test_only_a_named_version_lowers_the_version_for_containers(run, node, ephemeral, words, asked):
    members = {
        name: replace(one, ephemeral=name in ephemeral) for name, one in MEMBERS_AT_2.items()
    }
    node.knows(record=replace(AT_NEWEST_LEVEL, upgrade=None, completion=TO_2), members=members)
    run("rollback", *words, "--yes")
    assert list(map(type, node.asked)) == asked

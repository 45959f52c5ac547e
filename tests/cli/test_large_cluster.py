"""Commands in a cluster of a thousand nodes: they act on many at once, and fit on a screen."""

import json

import pytest
from fake_node import MEMBERS, RECORD, V2

from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.errors import ExitCode
from tests.support.values import replace

NAMES = [f"n{number}" for number in range(1, 1001)]
FAILED = NAMES[100:130]


@pytest.fixture
def resting(node):
    old = replace(MEMBERS["n1"], installed=RECORD.acting)
    node.knows(members={name: replace(old, id=name) for name in NAMES}, slots={})
    return node


@pytest.fixture
def failing(resting):
    """Thirty installations have failed together."""
    members = dict(resting.the_report.snapshot.members)
    failure = TurnProgress("4.9", V2, RECORD.acting, TurnStep.INSTALL, TurnState.FAILED)
    for name in FAILED:
        away = MembershipState.AWAY
        members[name] = replace(members[name], membership=away, turn_progress=failure)
    turns = tuple(Turn("4.9", name, V2, 1) for name in FAILED)
    rollout = Rollout("4.8", V2, "ann", "", 1, turns=turns)
    resting.knows(members=members, record=replace(RECORD, rollout=rollout))
    return resting


def test_all_failed_steps_are_retried_by_one_command(run, failing):
    code, _, err = run("upgrade", "retry", "--all")
    assert (code, [one.node for one in failing.asked]) == (0, FAILED)
    assert err.splitlines() == [f"peerupgrade: {name} retries the step" for name in FAILED]


def test_retry_says_if_nothing_has_failed_or_no_node_is_chosen(run, resting):
    code, _, err = run("upgrade", "retry", "--all")
    assert (code, "no step has failed on any node" in err) == (ExitCode.REFUSED, True)
    for words in ((), ("n1", "--all")):
        assert "either names of nodes or --all" in run("upgrade", "retry", *words)[2]
    assert resting.asked == []


def test_several_nodes_are_skipped_each_once_with_one_json_document(run, failing):
    code, out, err = run("upgrade", "skip", "n101", "n102", "n101", "--json")
    assert (code, err, [one.node for one in failing.asked]) == (0, "", ["n101", "n102"])
    assert json.loads(out)["rollout"]["total"] == 1000


def test_exclusions_end_at_an_unknown_name_and_say_what_was_done(run, resting):
    code, _, err = run("exclude", "n1", "n2", "typo", "n3", "--reason", "rack", "--confirm-stopped")
    assert code == ExitCode.NOT_FOUND
    assert ["is excluded" in line for line in err.splitlines()] == [True, True, False]
    assert "typo" in err


@pytest.mark.parametrize(
    ("names", "untried"),
    [
        (["n1", "typo", "n2"], "n2 was not tried"),
        (["typo", *NAMES[:7]], "n1, n2, n3, n4, n5, n6 and n7 were not tried"),
        (["n1", "typo"], ""),
    ],
)
@pytest.mark.parametrize(
    "command", [("exclude", "--reason", "rack", "--confirm-stopped"), ("upgrade", "skip")]
)
def test_a_refusal_names_the_nodes_that_were_not_tried(run, failing, command, names, untried):
    code, _, err = run(*command, *names)
    assert code != ExitCode.OK
    assert "typo" in err
    assert untried in err
    assert ("not tried" in err) == bool(untried)


def test_what_an_exclusion_means_is_said_once_for_all_nodes(run, resting):
    code, _, err = run("exclude", "n1", "n2", "--reason", "rack", "--confirm-stopped")
    assert code == ExitCode.OK
    assert err.splitlines()[:2] == [f"peerupgrade: {name} is excluded" for name in NAMES[:2]]
    assert err.count("joins as a new member") == 1


def test_the_status_of_a_rollout_shows_the_nodes_that_are_down(run, failing):
    out = run("upgrade", "status")[1]
    assert [line.split()[0] for line in out.splitlines() if "install failed" in line] == FAILED
    assert "not shown: 970 waiting; -o json lists every node" in out
    assert len(out.splitlines()) < 60


def test_status_counts_the_nodes_that_are_down(run, failing):
    out = " ".join(run("status")[1].split())
    assert "install failed on 30 nodes" in out
    assert "n110 away" in out
    assert "and 20 more" in out


def test_a_plan_shows_the_first_nodes_and_the_master(run, resting):
    out = run("upgrade", "plan", "2.0")[1]
    assert "master, resigns" in out
    assert "not shown: 979 to upgrade" in out
    assert len(out.splitlines()) < 60

"""`downgrade plan` and `downgrade start`, run as `main([...])` against a real server."""

import json

import pytest
from fake_node import AT_2, MEMBERS

from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import Downgrade
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.errors import ExitCode, RefusedError
from tests.support.values import replace

N1 = {"n1": replace(MEMBERS["n1"], lowest=V("0.9"))}


@pytest.fixture
def node(node):
    """A cluster that acts at 2.0, with records that 1.0 can read."""
    node.knows(record=AT_2, members=N1, collections={"notes": CollectionView({"1.0": 80})})
    return node


def test_a_plan_without_blockers_says_go(run, node):
    code, out, err = run("downgrade", "plan", "1.0")
    assert (code, out) == (ExitCode.OK, "downgrade 2.0 -> 1.0: go\n")
    assert "hold the acting version" in err


def test_a_plan_lists_its_blockers(run, node):
    code, out, _ = run("downgrade", "plan", "0.8")
    assert code == ExitCode.NOT_SETTLED
    assert out.startswith("downgrade 2.0 -> 0.8: no-go: 2 below\n")
    assert "lowest_above_target\n" in out
    assert "-> install a version on n1 that supports 0.8" in out
    assert "80 records of 'notes' are in the format of 1.0" in " ".join(out.split())
    code, out, _ = run("downgrade", "plan", "0.8", "--json")
    assert (code, json.loads(out)["ok"]) == (ExitCode.NOT_SETTLED, False)


def test_it_is_asked_for(run, node):
    code, _, err = run("downgrade", "start", "1.0", "--reason", "slow", "--by", "ann")
    assert (code, node.asked) == (ExitCode.OK, [RequestDowngrade(V("1.0"), "ann", "slow")])
    assert "requested" in err


def test_it_is_waited_for(run, node):
    back = {"acting": V("1.0"), "downgrades": 1}
    node.knows(record=replace(AT_2, **back))
    code, out, err = run("downgrade", "start", "1.0", "--wait")
    assert (code, out) == (ExitCode.OK, "")
    assert "all nodes operate at 1.0" in err
    code, out, _ = run("downgrade", "start", "1.0", "--wait", "--json")
    assert json.loads(out)["downgrades"] == 1


def has_gone_back(node, kind="downgraded", **changes):
    hold = Hold("ann", "slow", 5)
    node.knows(
        record=replace(AT_2, **{"acting": V("1.0"), "downgrades": 1, "hold": hold} | changes)
    )
    node.entries[0]["kind"] = kind
    node.error, node.asked = None, []


@pytest.mark.parametrize("version", ["1.0", "1.0.0"])
@pytest.mark.parametrize(
    "how", [(), ("--wait",), ("--convert-back",), ("--convert-back", "--wait")]
)
def test_a_finished_one_can_be_repeated(run, node, version, how):
    has_gone_back(node)
    code, _, err = run("downgrade", "start", version, *how)
    assert (code, node.asked, "has gone back to 1.0 already" in err) == (ExitCode.OK, [], True)
    assert json.loads(run("downgrade", "start", version, *how, "--json")[1])["acting"] == "1.0"


@pytest.mark.parametrize(
    ("version", "how"),
    [
        pytest.param("1.0", {"downgrades": 0}, id="never went back"),
        pytest.param("1.0", {"kind": "raised"}, id="has risen to it since"),
        pytest.param("1.0", {"hold": None, "floor": V("2.0")}, id="rises again"),
        pytest.param("1.5", {}, id="newer version"),
        pytest.param("0.9", {}, id="older version"),
    ],
)
def test_any_other_one_is_left_to_the_rules(run, node, version, how):
    has_gone_back(node, **how)
    run("downgrade", "start", version, "--by", "ann")
    assert node.asked == [RequestDowngrade(V(version), "ann")]


def test_one_that_awaits_the_master_is_not_requested_again(run, node):
    node.knows(record=replace(AT_2, downgrade=Downgrade(V("1.0"), "ann", "slow", 5)))
    assert (run("downgrade", "start", "1.0")[0], node.asked) == (ExitCode.OK, [])


def test_the_master_may_refuse_it(run, node):
    code, _, err = run("downgrade", "start", "1.0", "--wait")
    assert code == ExitCode.NOT_SETTLED
    assert "peerupgrade history" in err


def test_blockers_are_listed(run, node):
    node.error = RefusedError("a record is newer", rule="newer_records", hint="stay")
    code, _, err = run("downgrade", "start", "1.0")
    assert code == ExitCode.REFUSED
    assert err == "peerupgrade: a record is newer: stay\n"


def test_one_under_way_is_shown(run, node):
    node.knows(
        record=replace(AT_2, downgrade=Downgrade(V("1.0"), "ann", "slow", 5, ("1.0",), True))
    )
    code, out, _ = run("status", "--json")
    assert code in (ExitCode.OK, ExitCode.NOT_SETTLED)
    assert json.loads(out)["downgrade"]["started"] is True


def test_old_data_does_not_end_a_wait(run, node, monkeypatch):
    async def the_store_answers():
        node.knows(record=replace(AT_2, acting=V("1.0"), downgrades=1))
        node.the_report = replace(node.the_report, live=True)

    async def accepted(_command):
        node.the_report = replace(node.the_report, live=False)
        return node.reply

    node.run_command = accepted
    monkeypatch.setattr("peerupgrade.cli.waiting.next_poll", the_store_answers)
    code, _, err = run("downgrade", "start", "1.0", "--wait")
    assert (code, "all nodes operate at 1.0" in err) == (ExitCode.OK, True)

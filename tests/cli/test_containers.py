"""What the commands say about a cluster of containers with named changes."""

import json

import pytest
from fake_node import MEMBERS, NOW_MS, RECORD

from peerupgrade.core.model.member import Tombstone
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.schemes import parse_changes
from peerupgrade.errors import ExitCode
from tests.support.values import replace

MANY = ",".join(f"change-{number}" for number in range(2000))


@pytest.mark.parametrize(
    ("changes", "code", "said"),
    [
        ("titles,cents,tags", ExitCode.OK, "a new node with tags is admitted and serves"),
        ('["1-dropped", "cents"]', ExitCode.OK, "a new node with cents is admitted"),
        pytest.param(f"titles,cents,{MANY}", ExitCode.OK, "change-1999", id="long"),
        ("titles", ExitCode.NOT_SETTLED, "the cluster acts at cents"),
        ("", ExitCode.NOT_SETTLED, "installed 0"),
        ("cents,titles", ExitCode.NOT_SETTLED, "the cluster's is titles"),
        ("invoices", ExitCode.NOT_SETTLED, "a name of its own with the setting cluster"),
        ("cents,cents", ExitCode.USAGE, "twice"),
    ],
)
def test_can_deploy_takes_a_list_of_changes(run, node, changes, code, said):
    scheme = parse_changes("titles,cents,reverted")
    versions = dict.fromkeys(("acting", "floor", "data"), scheme.parse("cents"))
    node.knows(record=replace(RECORD, scheme=scheme.text, **versions), members={})
    status, out, err = run("can-deploy", "--changes", changes)
    assert said in " ".join((out + err).split())
    assert status == code


def test_containers_do_not_fill_the_table_of_the_history(run, node):
    node.entries = [*[{"kind": "left", "by": "job", "routine": "1"}] * 500, {"kind": "raised"}]
    table = run("history")[1]
    assert "raised" in table
    assert "job" not in table
    assert run("history", "--routine")[1].count("job") == 20
    entries = json.loads(run("history", "--json")[1])["entries"]
    assert [entry["routine"] for entry in entries] == [True] * 20


def test_forgotten_containers_do_not_fill_the_list_of_members(run, node):
    gone = [Tombstone(f"job-{at}", 1, "", "n1", "", NOW_MS - at, by_lease=True) for at in range(40)]
    gone.append(Tombstone("db", 1, "", "ann", "burnt", 1))
    node.knows(excluded={one.id: one for one in gone})
    table = run("members")[1]
    assert table.count("job-") == 1
    assert "40 nodes were excluded" in table
    assert "by ann: burnt" in table
    assert len(json.loads(run("members", "--json")[1])["excluded"]) == 41


def test_the_status_shows_the_bake_time_of_a_rollout_like_that_of_containers(run, node):
    member = MEMBERS["n1"]
    rollout = Rollout("3.9", member.installed, "ann", "", NOW_MS, Strategy(bake_ms=600_000))
    node.knows(record=replace(RECORD, rollout=rollout), members={"n1": member})
    assert "becomes active in 10m" in run("status")[1]


@pytest.mark.parametrize(
    ("change", "state", "code", "said"),
    [
        ("cents", {}, ExitCode.OK, "cents is active"),
        ("titles", {}, ExitCode.OK, "titles is active"),
        ("cents", {"settled_revision": 0}, ExitCode.NOT_SETTLED, "have not switched"),
        ("cents", {"identity": "of another server"}, ExitCode.NOT_SETTLED, "may have lost writes"),
        ("tags", {}, ExitCode.NOT_SETTLED, "tags is not active"),
        ("coupons", {}, ExitCode.NOT_SETTLED, "does not know coupons"),
        ("", {}, ExitCode.USAGE, "empty"),
    ],
)
def test_a_pipeline_learns_whether_its_change_is_active(run, node, change, state, code, said):
    scheme = node.scheme = parse_changes("titles,cents,tags")
    versions = dict.fromkeys(("acting", "floor", "data"), scheme.parse("cents"))
    record = replace(RECORD, scheme=scheme.text, **versions, **state)
    node.knows(record=record, members={})
    status, out, err = run("upgrade", "status", "--until-active", change, "--timeout", "0.1s")
    assert said in " ".join((out + err).split())
    assert status == code

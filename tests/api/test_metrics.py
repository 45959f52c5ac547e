"""What is scraped: the state as numbers, and what somebody may have forgotten with its age."""

import shutil
import subprocess
import urllib.request

import pytest
from prometheus_client.parser import text_string_to_metric_families

from peerupgrade.api.metrics import metrics_text
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.assessment.values import State
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Health, HealthState
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.errors import UnavailableError
from tests.api.fake_node import HOLD, NOW_MS, OLDER, RECORD, SNAPSHOT, FakeNode, serving
from tests.support.values import replace


def scraped(snapshot=SNAPSHOT, blockers=(OLDER,), live=True, now_ms=NOW_MS, **status):
    """(name, labels) -> value."""
    node = FakeNode()
    node.the_report = ClusterReport(tuple(blockers), live, NOW_MS, "", snapshot, now_ms)
    node.node_status = replace(node.node_status, **status)
    return samples(node)


def samples(node):
    text = metrics_text(node)
    return {
        (sample.name.removeprefix("peerupgrade_"), *sorted(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def with_record(**changes):
    return replace(SNAPSHOT, record=replace(RECORD, **changes))


def test_versions_and_members_are_counted():
    found = scraped()
    assert found["cluster_info", ("acting", "1.0"), ("data", "1.0")] == 1
    for state, count in (("serving", 2), ("away", 0)):
        assert found["members", ("membership", state)] == count
    assert found["members_installed", ("installed", "2.0")] == 1
    assert found["store_answers",] == found["settled",] == 1


def test_a_hold_has_an_age_and_is_absent_once_it_is_released():
    found = scraped(with_record(hold=HOLD))
    assert found["age_seconds", ("by", "ann@desk"), ("what", "hold")] == 3600
    assert not [key for key in scraped(with_record(hold=None)) if ("what", "hold") in key]


def test_pauses_and_an_upgrade_have_ages_too():
    pause = Hold("bob", "busy", NOW_MS - 5000)
    rollout = Rollout("1.1", V("2.0"), "ann", "", NOW_MS, pause=pause)
    found = scraped(with_record(pause=pause, rollout=rollout))
    assert found["age_seconds", ("by", "bob"), ("what", "data_pause")] == 5
    assert found["age_seconds", ("by", "bob"), ("what", "rollout_pause")] == 5
    assert found["age_seconds", ("by", ""), ("what", "upgrade")] == 7200
    assert found["rollout_members", ("state", "waiting")] == 1


def test_each_reason_has_the_age_of_the_oldest_of_its_code():
    older = replace(OLDER, subject="n9", since_ms=NOW_MS - 9000)
    newer = replace(OLDER, since_ms=NOW_MS - 1000)
    found = scraped(blockers=[newer, replace(OLDER, since_ms=0), older])  # 0: unknown
    assert found["blocker_age_seconds", ("code", str(older.code))] == 9


def test_ages_grow_while_the_store_is_unreachable():
    found = scraped(with_record(hold=HOLD), live=False, now_ms=NOW_MS + 60_000)
    assert found["store_answers",] == 0
    assert found["age_seconds", ("by", "ann@desk"), ("what", "hold")] == 3660


def test_metrics_without_members_show_the_node_and_the_record():
    found = scraped(snapshot=None, record=replace(RECORD, hold=HOLD))
    assert found["cluster_info", ("acting", "1.0"), ("data", "1.0")] == 1
    assert found["age_seconds", ("by", "ann@desk"), ("what", "hold")] == 3600
    assert found["blocker_age_seconds", ("code", str(OLDER.code))] == 7200
    assert not {"members", "members_installed", "rollout_members"} & {key[0] for key in found}


def test_a_node_that_knows_no_cluster_shows_itself():
    found = {key[0] for key in scraped(snapshot=None, blockers=(), live=False, record=None)}
    assert {"node_ready", "node_master", "node_info", "store_answers"} <= found
    assert not {"cluster_info", "settled", "members"} & found


def test_durations_and_counts_of_the_node_are_exported():
    node = FakeNode()
    node.guarded = 2
    for took_s in (0.0004, 0.003, 900.0):
        node.measured.store["Report"].add(took_s)
    node.measured.converted["notes"] += 5
    found = samples(node)
    request = ("request", "Report")
    assert found["store_request_seconds_bucket", ("le", "0.001"), request] == 1
    assert found["store_request_seconds_bucket", ("le", "0.005"), request] == 2
    assert found["store_request_seconds_bucket", ("le", "+Inf"), request] == 3
    assert found["store_request_seconds_count", request] == 3
    assert found["store_request_seconds_sum", request] == pytest.approx(900.0034)
    assert found["converted_records_total", ("collection", "notes")] == 5
    assert found["guarded_operations",] == 2
    assert found["gossip_nodes", ("state", "suspect")] == 1
    assert found["gossip_packets_refused_total", ("reason", "unknown_key")] == 3


def test_the_names_follow_the_conventions_of_prometheus():
    promtool = shutil.which("promtool")
    if promtool is None:
        pytest.skip("promtool is not installed")
    node = FakeNode()
    node.measured.steps["install"].add(1.0)
    command = [promtool, "check", "metrics"]
    checked = subprocess.run(
        command, input=metrics_text(node), capture_output=True, text=True, check=False
    )
    assert (checked.returncode, checked.stdout, checked.stderr) == (0, "", "")


def test_metrics_include_health_and_restarts():
    assert not [key for key in scraped() if key[0].startswith("program_")]
    found = scraped(health=Health(HealthState.UNHEALTHY, "it exited with 1", restarts=7))
    assert (found["program_healthy",], found["program_restarts_total",]) == (0, 7)
    assert scraped(health=Health(HealthState.HEALTHY))["program_healthy",] == 1


def test_exactly_one_state_is_the_verdict():
    for blockers, expected in (((OLDER,), "waiting"), ((), "well")):
        found = scraped(blockers=blockers)
        states = {key[1][1]: value for key, value in found.items() if key[0] == "verdict"}
        assert states == {state: state == expected for state in State}


def test_a_scrape_of_the_master_does_not_ask_the_store():
    node = FakeNode()
    node.error = UnavailableError("the store was asked")
    with serving(node, token="") as (url, _), urllib.request.urlopen(f"{url}/metrics") as answer:
        assert b"peerupgrade_members_installed" in answer.read()

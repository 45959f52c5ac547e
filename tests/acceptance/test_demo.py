"""The demo as users run it: it starts processes and leaves none behind."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time

import jsonschema_rs
import psutil
import pytest

from peerupgrade.cli.look_up.schema import schema_of
from peerupgrade.demo.service import member_names
from tests.support.system import is_alive
from tests.support.waiting import wait_until

NODES = 3
PROCESSES = 1 + NODES  # that it starts itself: the store and the agents, which run the services


@pytest.fixture
def start(tmp_path):
    """Start demos whose files are in the test's directory."""
    started = []

    def start_one(*options, nodes=NODES, **variables):
        env = {**os.environ, "TMPDIR": str(tmp_path), **variables}
        env.pop("XDG_RUNTIME_DIR", None)
        demo = subprocess.Popen(
            [sys.executable, "-m", "peerupgrade", "demo", "--nodes", str(nodes), *options],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=env,
        )
        started.append(demo)
        return demo

    yield start_one
    for demo in started:
        demo.terminate()
        demo.communicate()


def outcome(demo, code):
    """Return the JSON that the demo prints; stdout has nothing else."""
    out, err = demo.communicate(timeout=120)
    assert demo.returncode == code, out + err
    return json.loads(out)


def descendants(pid):
    """Its children, the first one first, then theirs."""
    with contextlib.suppress(psutil.NoSuchProcess):
        process = psutil.Process(pid)
        below = process.children(recursive=True)
        return [one.pid for one in sorted(below, key=lambda one: one.ppid() != pid)]
    return []


def is_up(demo):
    """Every agent runs its service."""
    return len(descendants(demo.pid)) > 2 * NODES


def homes(tmp_path):
    return [path.parent for path in tmp_path.glob("peerupgrade-*/n1")]


def check_success(said):
    assert said["ok"]
    assert said["problems"] == []
    assert said["requests"]["served"] > 0
    assert said["requests"]["failed"] == 0
    assert 0 < said["records"]["count"] == said["records"]["kept"]
    assert said["records"]["in_new_format"] == said["records"]["count"]
    assert said["records"]["counted_by_format"] == {"2.0": said["records"]["count"]}
    assert said["operating"] == {f"n{number}": "2.0" for number in range(1, NODES + 1)}
    steps = [entry["kind"] for entry in said["history"]]
    assert steps == ["upgrade began", "floor", "raised", "settled", "converted", "completed"]


def test_a_rollout_upgrades_every_node_and_the_cluster_runs_until_interrupted(start, tmp_path):
    demo = start("--json", "--keep")
    said = json.loads(demo.stdout.readline())
    check_success(said)
    jsonschema_rs.validate(schema_of("demo"), said)
    assert said["killed_master"] is None
    assert 0 < said["switch_s"] < 2
    assert len(said["pids"]) == PROCESSES
    hints = []
    while not hints or "kill -HUP" not in hints[-1]:
        hints.append(demo.stderr.readline())
        assert hints[-1]
    assert any("peerupgrade status --cluster demo-" in hint for hint in hints)
    processes = descendants(demo.pid)
    assert len(processes) == 2 * NODES + 1
    demo.send_signal(signal.SIGINT)
    demo.communicate(timeout=120)
    assert demo.returncode == 0
    assert not any(is_alive(pid) for pid in processes)
    assert not homes(tmp_path)


@pytest.mark.trial
def test_another_master_completes_a_manual_upgrade_after_the_first_was_killed(start):
    said = outcome(start("--json", "--kill-master", "--manual"), 0)
    check_success(said)
    killed = member_names(said["killed_master"])
    assert said["history"][0]["by"] in killed
    assert said["new_master"] is not None
    assert said["new_master"] not in killed
    assert len(said["pids"]) == PROCESSES + 1  # the agent that was killed, again
    assert not any(is_alive(pid) for pid in said["pids"])


@pytest.mark.trial
def test_the_demo_fails_with_a_release_that_ignores_the_acting_version(start):
    said = outcome(start("--json", NOTES_UNGATED="1"), 1)
    assert not said["ok"]
    assert said["requests"]["failed"] > 0
    assert any("release 1.0 cannot read" in problem for problem in said["problems"])
    assert not any(is_alive(pid) for pid in said["pids"])


@pytest.mark.trial
def test_the_demo_fails_immediately_when_a_node_dies(start):
    demo = start("--json")
    wait_until(lambda: is_up(demo))
    agent = descendants(demo.pid)[1]  # the store was started first
    os.kill(agent, signal.SIGKILL)
    said = outcome(demo, 1)
    assert said["problems"][0].startswith("the agent of n1 has ended with status -9")
    assert not any(is_alive(pid) for pid in said["pids"])


def test_ctrl_c_ends_every_process(start, tmp_path):
    demo = start("--keep")
    wait_until(lambda: is_up(demo))
    processes = descendants(demo.pid)
    for _ in range(3):  # an impatient user
        demo.send_signal(signal.SIGINT)
        time.sleep(0.02)
    _, err = demo.communicate(timeout=120)
    assert demo.returncode == 130, err
    assert not any(is_alive(pid) for pid in processes)
    assert not homes(tmp_path)


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere no signal tells a child")
@pytest.mark.trial
def test_a_killed_demo_leaves_no_process(start):
    demo = start()
    wait_until(lambda: is_up(demo))
    processes = descendants(demo.pid)
    demo.kill()
    wait_until(lambda: not any(is_alive(pid) for pid in processes))


@pytest.mark.skipif(sys.platform != "linux", reason="run_listen needs Linux")
@pytest.mark.trial
def test_a_single_node_is_upgraded_without_a_failed_request(start):
    said = outcome(start("--json", nodes=1), 0)
    assert said["operating"] == {"n1": "2.0"}
    assert said["requests"]["served"] > 0
    assert said["requests"]["failed"] == 0

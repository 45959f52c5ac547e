"""The scenarios of `load-test`, with a few real nodes."""

import json
import signal
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import jsonschema_rs
import psutil
import pytest
from redis import Redis

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.cli import main
from peerupgrade.cli.look_up.schema import schema_of
from peerupgrade.errors import ExitCode
from peerupgrade.loadtest import scenario_run
from peerupgrade.loadtest.scenarios import SCENARIOS
from peerupgrade.loadtest.store import StorePlace
from tests.loadtest.running import COMMAND, LAUNCHER, load_test, with_code
from tests.support.process import popen
from tests.support.waiting import WAIT_S, wait_until

HURRY = """
from peerupgrade.loadtest import crowd, scenario_run
scenario_run._REST_S = 0.2
"""
HOURS_AHEAD = """
import os, time
if ahead_s := {"a": 7200, "b": 3600}.get(os.environ.get("HOST")):
    time.monotonic = lambda real=time.monotonic: real() + ahead_s
"""
AWAITS_RESTART = """
import asyncio, pathlib
from peerupgrade.loadtest.scenarios import Scenario
async def prepare(self, crowd, version, paused=pathlib.Path("paused")):
    if version == "1.1":
        paused.touch()
    while paused.exists():
        await asyncio.sleep(0.01)
Scenario.prepare = prepare
"""
EARLY = """
from peerupgrade import Node
real = Node.is_active
Node.is_active = lambda node, version: node.settings.name == "n0001" or real(node, version)
"""
AT_THE_ANNOUNCEMENT = """
from peerupgrade.core.membership.following import Follower
real, crowd._RAISE_S = Follower._acknowledge, 0
def acknowledge(self, record):
    if self._own.config.id == "n0001":
        self._own.switch.operate(0.0, record.floor, 0)
    return real(self, record)
Follower._acknowledge = acknowledge
import asyncio
from peerupgrade.loadtest.marks import NotedStore
# The decision comes clearly after the switch, even if n0001 is the last to acknowledge.
send = NotedStore.send_to_master
NotedStore.send_to_master = lambda *a: asyncio.get_running_loop().call_later(0.2, send, *a)
"""
NEVER = """
from peerupgrade.core.membership.following import Follower
real, crowd._RAISE_S = Follower.switched, 0
def switched(self, *details):
    return [] if self._own.config.id == "n0001" and self._own.operating else real(self, *details)
Follower.switched = switched
"""


@pytest.mark.asyncio
async def test_all_scenarios_run_on_hosts_with_the_users_servers(tmp_path):
    store, one, other = (EmbeddedServer(tmp_path / name, tcp=True) for name in "abc")
    config, report = tmp_path / "node.toml", tmp_path / "report.html"
    async with store, one, other:
        config.write_text(
            f'name = "real"\ncluster = "production"\nbake_s = 900\nlease_s = 200\n'
            f'store = "{store.url}"\nlock_servers = ["{one.url}", "{other.url}"]\n'
        )
        found = load_test(
            "--scenario all --nodes 4 --versions 1 --processes 1 --hosts a,b",
            *("--launcher", LAUNCHER, "--config", config, "--report", report),
            env=with_code(tmp_path, HOURS_AHEAD + HURRY),
        )
        for server in (store, one, other):
            with Redis.from_url(server.url) as client:
                assert client.keys() == []
                assert "cmdstat_pexpire" in client.info("commandstats")
                assert "cmdstat_scan" not in client.info("commandstats")
                password = client.get_connection_kwargs()["password"]
                assert password not in json.dumps(found) + report.read_text()
    jsonschema_rs.validate(schema_of("load-test scenario"), found)
    offsets_ms = found["conditions"]["clock_offsets_ms"]
    assert offsets_ms == pytest.approx({"a": 7_200_000, "b": 3_600_000}, abs=1000)
    assert [scenario["name"] for scenario in found["scenarios"]] == list(SCENARIOS)
    for scenario in found["scenarios"]:
        (measured,) = scenario["raises"]
        assert [len(times) for times in measured["times_ms"].values()] == [3, 4, 4]
        assert all(0 < times["max_ms"] < 60_000 for times in scenario["times"].values())
        assert bool(measured["struck"]) == (scenario["name"] != "steady")
        assert bool(measured["elected_ms"]) == (scenario["name"] == "master-killed")
    assert "the killed node was back after" in report.read_text()
    cut_off = found["scenarios"][3]["raises"][0]["times_ms"]
    assert cut_off["confirmed"]["n0000"] > cut_off["switched"]["n0000"] + 500


@pytest.mark.parametrize(
    ("code", "violation"),
    [
        (EARLY, "n0001 switched to 1.1 too early."),
        (AT_THE_ANNOUNCEMENT, "n0001 switched to 1.1 too early."),
        (NEVER, "n0001 did not switch to 1.1."),
    ],
    ids=["before the last upgrade", "before the decision", "never"],
)
def test_a_node_that_switches_at_the_wrong_time_fails_the_run(tmp_path, code, violation):
    env = with_code(tmp_path, HURRY + code)
    found = load_test("--scenario steady --nodes 4", env=env, status=ExitCode.NOT_SETTLED)
    assert violation in found["scenarios"][0]["violations"]


@pytest.mark.parametrize("ending", ["Ctrl-C", "lost worker"])
@pytest.mark.asyncio
async def test_an_early_end_prints_what_was_measured_and_leaves_nothing(tmp_path, ending):
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        env, log = with_code(tmp_path, HURRY) | {"PEERUPGRADE_STORE": server.url}, tmp_path / "log"
        env["XDG_RUNTIME_DIR"] = str(tmp_path)
        words = "--nodes 4 --versions 100 --processes 1 --hosts a,b --launcher"
        with log.open("w") as errors, Redis.from_url(server.url) as client:
            client.set("theirs", 1)
            command = [*COMMAND, *words.split(), LAUNCHER]
            test = popen(command, env=env, stdout=subprocess.PIPE, stderr=errors, text=True)
            wait_until(lambda: "upgrade 2 of" in log.read_text())
            workers = psutil.Process(test.pid).children(recursive=True)
            assert not any("redis:" in word for one in workers for word in one.cmdline())
            (cluster,) = {key.decode().split("{")[1].split("}")[0] for key in client.keys("pu:*")}
            state = Path("/var/tmp", f"peerupgrade-{cluster}")
            assert state.exists()
            assert not list(tmp_path.rglob(f"*@{cluster}*")), "other commands would find the nodes"
            test.send_signal(signal.SIGINT) if ending == "Ctrl-C" else workers[0].kill()
            printed, _ = test.communicate(timeout=WAIT_S)
            assert client.keys() == [b"theirs"]
    assert test.returncode == (ExitCode.INTERRUPTED if ending == "Ctrl-C" else ExitCode.UNAVAILABLE)
    assert "switched" in printed
    assert f"ended early ({'a signal' if ending == 'Ctrl-C' else 'the load test has'}" in printed
    assert ending == "Ctrl-C" or "has lost the worker of n000" in log.read_text()
    assert not state.exists()
    assert not any(one.is_running() for one in workers)


@pytest.mark.parametrize(
    ("words", "persistent"),
    [("--scenario steady", False), pytest.param("", True, marks=pytest.mark.trial)],
)
@pytest.mark.asyncio
async def test_a_restart_of_the_store_is_measured(tmp_path, words, persistent):
    env = with_code(tmp_path, HURRY + AWAITS_RESTART) | {"PEERUPGRADE_QUARANTINE_S": "0.5"}
    async with EmbeddedServer(tmp_path / "store", tcp=True, persistent=persistent) as server:
        words += f" --json --nodes 3 --versions 2 --processes 1 --store {server.url}"
        test = popen([*COMMAND, *words.split()], env=env, cwd=tmp_path, stdout=subprocess.PIPE)
        wait_until((tmp_path / "paused").exists)
        await server.kill()
        (tmp_path / "paused").unlink()
        await server.start()
        found = json.loads(test.communicate(timeout=280)[0])
        with Redis.from_url(server.url) as client:
            assert client.keys() == []
    assert test.returncode == 0
    if persistent:
        assert found["store_outage_ms"][0]
    else:
        assert found["scenarios"][0]["raises"][0]["store_outage_ms"] >= 500


def test_a_worker_ends_when_its_command_falls_silent():
    code = "from peerupgrade.loadtest import processes as p; p._SILENCE_S = 1; p.run_worker(int)"
    with popen([sys.executable, "-c", code], stdin=subprocess.PIPE) as worker:
        assert worker.wait(WAIT_S) == 0


def test_too_few_file_descriptors_are_named_as_the_reason():
    command = ["sh", "-c", 'ulimit -n 50; exec "$@" --nodes 30 --processes 1', "sh", *COMMAND]
    with pytest.raises(subprocess.CalledProcessError) as failed:
        subprocess.run(command, capture_output=True, text=True, check=True, timeout=280)
    assert "ulimit -n" in failed.value.stderr


def test_hosts_that_cannot_take_part_are_named_before_the_store_is_used(capsys):
    script = 'case {host} in old) echo 0.6.0;; gone) echo No route >&2; exit 255;; *) "$@";; esac'
    options = ["--store", "redis://127.0.0.1:1", "--launcher", f"sh -c '{script}' sh"]
    assert main(["load-test", "--hosts", "fine,old,gone", *options]) == ExitCode.UNAVAILABLE
    said = " ".join(capsys.readouterr().err.split())
    assert "host old has peerupgrade 0.6.0; host gone cannot run peerupgrade (No route)" in said
    assert "fine" not in said


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("--scenario storm", "give steady, master-last"),
        ("--scenario all --nodes 2", "give --nodes 3"),
        ("--hosts a", "needs a store"),
        ("--hosts a --launcher srun", "does not contain {host}"),
        ("--launcher srun", "no host is named"),
        ("--scenario steady --max-p99-ms churn=5", "names no scenario of this run"),
        ("--max-p99-ms 5s", "not a positive number"),
        ("--fail-if-slower", "add --baseline"),
        ("--max-p99-ms 1 --max-p99-ms 9000", "contradicts an earlier one"),
        ("--baseline /dev/null", "not the JSON of a run with scenarios"),
        ("--report /", "it is a directory"),
        ("--scenario all --picture a.svg", "use --report"),
    ],
)
def test_wrong_options_are_refused_at_once(capsys, words, said):
    assert main(["load-test", *words.split()]) == ExitCode.USAGE
    assert said in " ".join(capsys.readouterr().err.split())


def test_missing_replicas_are_named_as_the_reason(tmp_path):
    env = with_code(tmp_path, f"{HURRY}crowd._RAISE_S = 0") | {"PEERUPGRADE_MIN_REPLICAS": "1"}
    found = load_test("--scenario steady --nodes 3", env=env, status=ExitCode.NOT_SETTLED)
    assert "see min_replicas" in found["scenarios"][0]["violations"][-1]


@pytest.mark.asyncio
async def test_a_store_without_free_connections_is_not_waited_for(tmp_path):
    waits_for_ever = "from peerupgrade.loadtest import store; store.OUTAGE_S = 9999"
    env = with_code(tmp_path, waits_for_ever + HURRY + AWAITS_RESTART)
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        words = f"--scenario steady --nodes 3 --processes 1 --store {server.url}"
        test = popen([*COMMAND, *words.split()], env=env, cwd=tmp_path, stderr=subprocess.PIPE)
        wait_until((tmp_path / "paused").exists)
        with Redis.from_url(server.url) as client:
            client.config_set("maxclients", 2)
            for kind in ("normal", "pubsub"):
                client.client_kill_filter(_type=kind, skipme=True)
            (tmp_path / "paused").unlink()
            assert b"increase its maxclients" in test.communicate(timeout=WAIT_S)[1]
            assert client.keys() == []


@pytest.mark.asyncio
async def test_a_restart_during_the_rest_does_not_lose_the_load(tmp_path, monkeypatch):
    async def sleep(_seconds):
        if restarts:
            await server.kill()
            await restarts.pop()()

    monkeypatch.setattr(scenario_run, "asyncio", SimpleNamespace(sleep=sleep))
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        restarts = [server.start]
        assert await scenario_run._at_rest(StorePlace(server.url, tmp_path, None)) is not None


@pytest.mark.asyncio
async def test_nodes_that_rejoin_after_an_outage_do_not_count_as_load_at_rest(monkeypatch):
    """The store fails in the first measurement, and the nodes rejoin in the interval after it."""
    commands_by_interval = [10, 1000, 10]
    now = SimpleNamespace(at_s=0, commands=0, bytes=0, cpu_s=0, connections=1)
    outages = [1]

    async def sleep(_seconds):
        now.commands += commands_by_interval[now.at_s]
        now.at_s += 1

    async def read():
        if now.at_s in outages:
            outages.clear()
            return None
        return SimpleNamespace(**vars(now))

    monkeypatch.setattr(scenario_run, "asyncio", SimpleNamespace(sleep=sleep))
    load = await scenario_run._at_rest(SimpleNamespace(meter=lambda: nullcontext(read)))
    assert load.commands_per_s == 10

"""`load-test` with a few real nodes."""

import json
import operator
import signal
import subprocess
import sys
from dataclasses import replace
from urllib.parse import urlsplit
from xml.etree import ElementTree as ET

import jsonschema_rs
import pytest
from redis import Redis
from redis.crc import key_slot

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.cli import main
from peerupgrade.cli.look_up.schema import schema_of
from peerupgrade.errors import ExitCode
from peerupgrade.loadtest import report
from peerupgrade.loadtest.run import LoadTestResult, _nodes_max
from peerupgrade.loadtest.store import StoreFacts, StorePlace, store_place
from tests.loadtest.running import load_test, with_code
from tests.support.waiting import wait_until


@pytest.mark.asyncio
async def test_it_measures_a_store_and_leaves_nothing_in_it(tmp_path):
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        client = Redis.from_url(server.url)
        client.set("theirs", 1)
        command = [sys.executable, "-m", "peerupgrade", "load-test", "--nodes", "3"]
        command += ["--store", server.url, "--json", "--versions"]
        picture = tmp_path / "raise.svg"
        done = subprocess.run(
            [*command, "2", "--picture", picture], capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr
        found = json.loads(done.stdout)
        assert len(found["raise_ms"]) == len(found["limit_ms"]) == 2
        assert all(value > 0 for value in (*found["raise_ms"], *found["limit_ms"]))
        assert found["nodes_max"] > 3
        assert all(map(operator.gt, found["confirmed_ms"], found["raise_ms"]))
        assert not found["state_in_memory"]
        jsonschema_rs.validate(schema_of("load-test"), found)
        ET.parse(picture)
        assert client.keys() == [b"theirs"]

        interrupted = subprocess.Popen([*command, "1000"], stderr=subprocess.PIPE)
        wait_until(lambda: len(client.keys("pu:*")) > 5)
        interrupted.send_signal(signal.SIGINT)
        _, errors = interrupted.communicate(timeout=120)
        said = [line for line in errors.splitlines() if b"not answer" not in line]  # a busy machine
        assert (interrupted.returncode, said) == (ExitCode.INTERRUPTED, [])
        assert client.keys() == [b"theirs"]


@pytest.mark.parametrize(
    ("setting", "cause"),
    [
        ("maxmemory 1mb", "is out of memory"),
        ("maxclients 8", "maximum number of clients"),  # enough until the nodes connect
    ],
)
@pytest.mark.asyncio
async def test_it_fails_with_the_reason_why_the_store_refuses_work(tmp_path, setting, cause):
    async with EmbeddedServer(tmp_path / "store", tcp=True, extra_config=[setting]) as server:
        command = [sys.executable, "-m", "peerupgrade", "load-test", "--nodes", "10"]
        done = subprocess.run(
            [*command, "--store", server.url],
            capture_output=True, text=True, check=False, timeout=50,
        )  # fmt: skip
    assert done.returncode == ExitCode.UNAVAILABLE
    assert cause in done.stderr


def test_all_its_keys_are_on_one_server_of_a_redis_cluster(tmp_path):
    place = StorePlace("redis+cluster://127.0.0.1", tmp_path, None)
    names = {place.mark, place.new_cluster(), place.new_cluster()}
    assert len(names) == 3
    assert len({key_slot(name.encode()) for name in names}) == 1


@pytest.mark.asyncio
async def test_keys_that_cannot_be_deleted_are_named(tmp_path, caplog):
    place = StorePlace("redis://127.0.0.1:1", tmp_path, None)
    await place.clean()
    assert f"the keys 'pu:{{{place.mark}*' are left in the store" in caplog.text


@pytest.mark.asyncio
async def test_it_knows_how_long_a_store_that_has_just_started_elects_no_master(tmp_path):
    config = ["appendfsync everysec"]  # so a crash may have lost an earlier lock
    async with EmbeddedServer(tmp_path / "store", tcp=True, extra_config=config) as server:
        place = StorePlace(server.url, tmp_path, None)
        async with place.connection() as connection:
            await connection.ask(
                "CLIENT", "PAUSE", 600
            )  # longer than one request for the lock may take
        assert 20 < await place.no_master_s(30) <= 31.1
        assert await place.no_master_s(-1) == 0


def test_a_directory_is_no_file_for_a_picture(tmp_path, capsys):
    assert main(["load-test", "--picture", str(tmp_path)]) == ExitCode.USAGE
    assert "it is a directory" in capsys.readouterr().err


def pretend(monkeypatch, result, error=None):
    async def run_load_test(size, so_far, progress, cleanup):
        so_far.append(result)
        if error:
            cleanup.callback(print, "cleaning up")
            raise error

    monkeypatch.setattr("peerupgrade.loadtest.run.run_load_test", run_load_test)


def test_an_early_end_prints_the_results_and_its_cause_before_the_cleanup(capsys, monkeypatch):
    pretend(monkeypatch, LoadTestResult(**RESULT), RuntimeError("it took too long"))
    assert main(["load-test", "--json"]) == ExitCode.UNAVAILABLE
    found = json.loads(capsys.readouterr().out.removesuffix("cleaning up\n"))
    assert found["cause"] == "it took too long"


@pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/full")
def test_the_results_are_shown_although_the_picture_cannot_be_written(capsys, monkeypatch):
    pretend(monkeypatch, LoadTestResult(**RESULT))
    assert main(["load-test", "--picture", "/dev/full"]) == ExitCode.USAGE
    shown = capsys.readouterr()
    assert shown.out.startswith("1,000 nodes have switched")
    assert "cannot write /dev/full: No space left" in shown.err


RESULT = {
    "nodes": 1000, "processes": 2, "formed_s": 2.0, "raise_ms": [300.0, 320.0, 900.0],
    "limit_ms": [40.0], "stages_ms": {stage.name: 30.0 for stage in report.STAGES},
    "busy_share": 0.9, "store_busy_share": 0.3, "round_trip_ms": 0.1, "connections_per_node": 2,
    "nodes_max": 3328, "confirmed_ms": [400.0, 410.0, 990.0], "state_in_memory": True,
}  # fmt: skip


@pytest.mark.parametrize(
    ("measured", "expected"),
    [
        ({}, "The nodes' own work takes most of the time"),
        ({"is_store_anonymous": True}, "waits on purpose for six seconds"),
        ({"store_busy_share": 0.95}, "The store is at the limit of its CPU"),
        ({"limit_ms": [250.0]}, "The nodes' own work takes most of the time"),
        ({"round_trip_ms": 50.0}, "Round trips to the store take most of the time"),
        ({"stages_ms": {**RESULT["stages_ms"], "disk": 200.0}}, "The disk is slow"),
    ],
)
def test_the_findings_are_sentences_with_advice(measured, expected):
    first, confirmed, _, conditions, third, last = report.findings(
        LoadTestResult(**RESULT | measured)
    )
    assert first.startswith("1,000 nodes have switched to a new version 320 ms after")
    assert "410 ms" in confirmed
    assert "in memory (/dev/shm)" in conditions
    assert "about 3,300 nodes; each needs up to 2 connections" in third
    assert expected in last


def test_the_stages_after_the_switch_are_marked_and_every_colour_is_explained():
    result = LoadTestResult(**RESULT)
    later = [text for text, _ in report.stage_rows(result) if text.startswith("after the switch")]
    assert later == [f"after the switch: {stage.text}" for stage in report.STAGES[-2:]]
    boxes = ET.fromstring(report.picture(result)).findall("{*}rect")[1:]
    bars, legend = boxes[: len(report.STAGES)], boxes[len(report.STAGES) :]
    assert {box.get("fill") for box in bars} == {box.get("fill") for box in legend}


@pytest.mark.parametrize(
    ("limits", "status"),
    [
        ("--max-median-ms 101 --max-p99-ms 198", 0),
        ("--max-median-ms 100", 5),
        ("--max-p99-ms 197", 5),
    ],
)
def test_limits_decide_the_exit_code(limits, status, monkeypatch, capsys):
    stages_ms = {stage.name: float(stage.name != "commit") for stage in report.STAGES}
    result = LoadTestResult(2, 1, 1.0, [*range(200, 0, -1)], [1.0], stages_ms, 0, 0, 0, 2, 0)
    pretend(monkeypatch, result)
    assert main(["load-test", "-o", "json", *limits.split()]) == status
    found = json.loads(capsys.readouterr().out)
    assert (found["median_ms"], found["p99_ms"], found["unmeasured"]) == (100.5, 198, ["commit"])
    assert "the master commits" not in f"{[*report.stage_rows(result)]}{report.picture(result)}"


@pytest.mark.asyncio
async def test_it_measures_a_store_that_is_named_in_a_file_and_refuses_info(tmp_path):
    config = ["user app on >secret ~* &* +@all -info"]
    async with EmbeddedServer(tmp_path / "store", tcp=True, extra_config=config) as server:
        (tmp_path / "url").write_text(f"redis://app:secret@127.0.0.1:{urlsplit(server.url).port}\n")
        env = with_code(tmp_path, "from peerupgrade.loadtest import run; run._LOCK_TTL_S = 3.0")
        env["PEERUPGRADE_STORE_FILE"] = str(tmp_path / "url")
        found = load_test("--nodes 2 --versions 1 --processes 1", env=env)
    assert (found["is_store_anonymous"], found["nodes_max"]) == (True, 0)


@pytest.mark.parametrize(
    ("used", "evicted", "expected"), [(600, 0, 50), (500, 0, 0), (400, 0, 0), (501, 7, 0)]
)
def test_a_capacity_is_estimated_only_from_memory_that_the_nodes_took(used, evicted, expected):
    before = StoreFacts(1, 10_000, 500, 1000, 0.0, 0, 0, 0.0, 0)
    assert _nodes_max(before, replace(before, memory_bytes=used, evicted=evicted), 10) == expected


@pytest.mark.asyncio
async def test_evictions_are_reported_and_reset_counters_are_not_used(tmp_path, caplog):
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        with Redis.from_url(server.url) as client:
            async with store_place(server.url) as place, place.meter() as read:
                for number in range(50):
                    client.set(number, "theirs")
                assert await read()
                client.config_resetstat()
                assert await read() is None
                client.config_set("maxmemory-policy", "allkeys-lru", "maxmemory", 1)
                wait_until(lambda: not client.dbsize())
    assert "the store has evicted 50 keys" in caplog.text

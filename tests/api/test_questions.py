"""Endpoints that report the state of the cluster, or wait for its changes."""

import asyncio
import json
import time
from unittest.mock import ANY

import aiohttp
import pytest
from fake_node import (
    GOSSIP,
    HOUR_MS,
    MEMBERS,
    NOW_MS,
    RECORD,
    SNAPSHOT,
    V2,
    FakeNode,
    event,
    tokens,
)
from http_calls import BEARER, asking, call

from peerupgrade.api import server
from peerupgrade.api.server import _SHUTDOWN_S, HttpServer
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.model.schemes import parse_version
from tests.support.values import replace

pytestmark = pytest.mark.asyncio

# --- questions ------------------------------------------------------------------------------------


async def test_probes_tell_a_dead_loop_and_a_node_that_does_not_operate():
    node = FakeNode()
    async with asking(node) as client:
        assert await call(client, "/livez") == (200, {"live": True})
        assert await call(client, "/readyz") == (
            200,
            {"ready": True, "state": "operating", "reason": ""},
        )
        node.is_live = False
        node.node_status = replace(
            node.node_status, operating=None, state=NodeState.SUSPENDED, reason="its lease ended"
        )
        assert await call(client, "/livez") == (503, {"live": False})
        assert await call(client, "/readyz") == (
            503,
            {"ready": False, "state": "suspended", "reason": "its lease ended"},
        )


async def test_the_node_describes_itself():
    async with asking(FakeNode()) as client:
        _, answer = await call(client, "/v1/node")
    assert (
        answer.items()
        >= {
            "name": "n1",
            "state": "operating",
            "ready": True,
            "reason": "",
            "installed": "2.0",
            "lowest_supported": "1.0",
            "operating": "1.0",
            "acting": "1.0",
            "revision": 12,
            "incarnation": 3,
            "master": True,
            "epoch": 4,
            "store_failure": "",
            "quorum_lost": False,
            "callback_failure": "",
            "step_failure": "",
            "master_last_contact_s": 0.5,
        }.items()
    )


async def test_the_cluster_fits_one_answer():
    node = FakeNode()
    async with asking(node) as client:
        _, answer = await call(client, "/v1/cluster")
    assert answer["now"] == "2026-05-28T20:26:40.123Z"
    assert answer["now_ms"] == NOW_MS
    assert (answer["live"], answer["note"], answer["answered_by"]) == (True, "", "n1")
    assert (answer["acting"], answer["data"], answer["settled"]) == ("1.0", "1.0", True)
    assert (answer["master"], answer["epoch"], answer["revision"]) == ("n1", 4, 12)
    assert answer["raising_to"] is None
    assert answer["hold"] is None
    assert answer["member_count"] == 2
    assert list(answer["members_by_installed"].items()) == [("2.0", 1), ("1.0", 1)]
    assert answer["blocker_count"] == 1
    assert answer["last_upgrade"]["duration_s"] == 3600.0
    assert answer["upgrade"]["started_at_ms"] == NOW_MS - 2 * HOUR_MS


async def test_a_raise_under_way_names_its_target():
    node = FakeNode()
    raising = replace(RECORD, floor=V2)
    node.the_report = replace(node.the_report, snapshot=replace(SNAPSHOT, record=raising))
    async with asking(node) as client:
        _, answer = await call(client, "/v1/cluster")
    assert answer["raising_to"] == "2.0"


async def test_the_node_may_have_newer_state_than_its_last_read():
    node = FakeNode()
    node.store_is_away()
    newest = replace(RECORD, revision=13, acting=V2)
    node.node_status = replace(node.node_status, record=newest)
    async with asking(node) as client:
        _, answer = await call(client, "/v1/cluster")
        assert (answer["acting"], answer["revision"]) == ("2.0", 13)
        # What it remembers of another cluster, or of a mastership that is over, is worth nothing.
        for stale in (replace(newest, generation="g0"), replace(newest, epoch=3)):
            node.node_status = replace(node.node_status, record=stale)
            _, answer = await call(client, "/v1/cluster")
            assert (answer["acting"], answer["revision"]) == ("1.0", 12)


async def test_members_are_sorted_and_their_tokens_stay_secret():
    node = FakeNode()
    backwards = dict(reversed(SNAPSHOT.members.items()))
    node.the_report = replace(node.the_report, snapshot=replace(SNAPSHOT, members=backwards))
    node.the_gossip = None
    async with asking(node) as client:
        _, answer = await call(client, "/v1/members")
    assert [member["name"] for member in answer["members"]] == ["n1", "n2"]
    assert [member["gossip_state"] for member in answer["members"]] == [None, None]
    assert [member["master"] for member in answer["members"]] == [True, False]
    assert [member["policy"] for member in answer["members"]] == ["freeze", "suspend"]
    assert answer["excluded"][0]["reason"] == "disk broken"
    assert "proof" not in json.dumps(answer)


async def members_by_name(node):
    async with asking(node) as client:
        status, answer = await call(client, "/v1/members")
    assert status == 200
    return {member["name"]: member for member in answer["members"]}, answer["note"]


async def test_members_include_gossip_data():
    node = FakeNode()
    silent = replace(MEMBERS["n2"], id="n0")
    report = node.the_report
    members = {**SNAPSHOT.members, "n0": silent}
    node.the_report = replace(report, snapshot=replace(SNAPSHOT, members=members))
    found, note = await members_by_name(node)
    assert note == ""
    assert {name: (one["gossip_state"], one["registered"]) for name, one in found.items()} == {
        "n0": ("unknown", True),
        "n1": ("alive", True),
        "n2": ("suspected", True),
        "n4": ("alive", False),
    }
    n2 = found["n2"]
    assert (n2["reported_by"], n2["last_contact_s"], n2["rtt_ms"]) == ("n4", 12.346, 0.432)
    assert n2["gossip_address"] == "10.0.0.2:7946"
    assert n2["source"] == "store"
    assert n2["zone"] == ""  # the store answers: its word counts
    assert (found["n4"]["source"], found["n4"]["installed"]) == ("gossip", "2.0")
    assert len({frozenset(one) for one in found.values()}) == 1  # all have the same fields


async def test_members_come_from_gossip_without_the_store():
    node = FakeNode()
    node.store_is_away()
    node.the_report = replace(node.the_report, snapshot=None)
    found, note = await members_by_name(node)
    assert "does not answer" in note
    assert "by gossip" in note
    assert {(one["registered"], one["source"]) for one in found.values()} == {(None, "gossip")}
    n2 = found["n2"]
    assert (n2["incarnation"], n2["membership"], n2["installed"]) == (1, "serving", "1.0")
    assert (n2["operating"], n2["lowest_supported"]) == ("1.0", "1.0")
    assert (n2["zone"], n2["labels"]) == ("west", {"rack": "7"})
    assert [name for name, one in found.items() if one["master"]] == ["n1"]


async def test_without_the_store_the_newer_source_wins():
    node = FakeNode()
    node.store_is_away()
    renewed = replace(MEMBERS["n1"], incarnation=4)  # gossip has heard of its third start only
    members = {"n1": renewed, "n2": replace(MEMBERS["n2"], installed=parse_version("0.9"))}
    node.the_report = replace(node.the_report, snapshot=replace(SNAPSHOT, members=members))
    found, _ = await members_by_name(node)
    assert (found["n2"]["source"], found["n2"]["installed"]) == ("gossip", "1.0")
    assert found["n2"]["policy"] == "suspend"  # which only the store knows
    assert (found["n1"]["source"], found["n1"]["incarnation"]) == ("store", 4)


async def test_the_topology_is_by_zone_and_counts_packets():
    async with asking(FakeNode()) as client:
        status, answer = await call(client, "/v1/topology")
    assert status == 200
    assert (answer["answered_by"], answer["gossip_address"]) == ("n1", "10.0.0.1:7946")
    names = {zone["name"]: [node["name"] for node in zone["nodes"]] for zone in answer["zones"]}
    assert names == {"east": ["n1"], "west": ["n2", "n4"]}
    n2 = answer["zones"][1]["nodes"][0]
    assert (n2["gossip_state"], n2["reported_by"], n2["rtt_ms"]) == ("suspected", "n4", 0.432)
    traffic = answer["traffic"]
    assert (traffic["sent"], traffic["sent_bytes"], traffic["received"]) == (120, 9876, 118)
    assert {name: traffic[name] for name in ("unsent", "refused")} == {
        "unsent": {"no_route": 1},
        "refused": {"plain": 2, "unknown_key": 3},
    }


async def test_a_node_that_does_not_gossip_has_no_topology():
    node = FakeNode()
    node.the_gossip = None
    async with asking(node) as client:
        status, answer = await call(client, "/v1/topology")
    assert (status, answer["error"]) == (404, "n1 does not gossip")
    assert "--gossip" in answer["hint"]


async def test_why_names_every_blocker():
    async with asking(FakeNode()) as client:
        _, answer = await call(client, "/v1/why")
    assert answer["blockers"] == [
        {
            "code": "older_version",
            "subject": "n2",
            "since": "2026-05-28T18:26:40.123Z",
            "since_ms": NOW_MS - 2 * HOUR_MS,
            "until": None,
            "until_ms": None,
            "evidence": "n2 has 1.0 installed, the newest is 2.0",
            "remedy": "install 2.0 on n2; or exclude it if it is gone for good: peerupgrade exclude"
            " n2 --confirm-stopped --reason gone",
            "in_progress": False,
            "urgent": False,
            "actions": ["exclude"],
            "ways": ANY,
            "plural": "",
        }
    ]
    ways = answer["blockers"][0]["ways"]
    assert [(way["act"], way["nodes"]) for way in ways] == [
        ("install", ["n2"]),
        ("exclude", ["n2"]),
    ]


async def test_without_the_store_old_data_is_served_and_marked():
    node = FakeNode()
    node.store_is_away()
    async with asking(node) as client:
        for path in ("/v1/why", "/v1/cluster", "/v1/members"):
            status, answer = await call(client, path)
            assert status == 200
            assert answer["live"] is False
            assert "does not answer" in answer["note"]
            assert (answer["as_of_ms"], answer["now_ms"]) == (NOW_MS - 5000, NOW_MS)
        node.the_report = replace(node.the_report, snapshot=None)
        node.the_gossip = replace(GOSSIP, sightings={}, not_alive={})
        _, answer = await call(client, "/v1/cluster")
        assert (answer["acting"], answer["member_count"]) == ("1.0", None)
        assert (await call(client, "/v1/why"))[0] == 200
        status, answer = await call(client, "/v1/members")
        assert (status, answer["error"]) == (503, "the members are not known")


async def test_a_cluster_without_a_record_is_all_null():
    node = FakeNode()
    node.the_report = replace(node.the_report, snapshot=None)
    node.node_status = replace(node.node_status, record=None, acting=None)
    async with asking(node) as client:
        status, answer = await call(client, "/v1/cluster")
    assert status == 200
    assert (answer["acting"], answer["revision"], answer["raised_at"]) == (None, 0, None)


async def test_the_history_is_cut_to_the_count():
    node = FakeNode()
    node.entries = [{**node.entries[0], "id": f"{n}-0"} for n in range(30)]
    async with asking(node) as client:
        _, answer = await call(client, "/v1/history")
        assert len(answer["entries"]) == 20
        _, answer = await call(client, "/v1/history?count=2")
    assert [entry["id"] for entry in answer["entries"]] == ["0-0", "1-0"]
    assert answer["entries"][0]["at_ms"] == NOW_MS
    assert (answer["entries"][0]["before"], answer["entries"][0]["after"]) == ("0.9", "1.0")


async def test_a_stored_entry_may_lack_fields():
    node = FakeNode()
    node.entries = [{"id": "1-0"}]
    async with asking(node) as client:
        status, answer = await call(client, "/v1/history")
    assert status == 200
    assert answer["entries"][0]["at"] is None


async def test_the_doctor_reports_in_order():
    async with asking(FakeNode()) as client:
        _, answer = await call(client, "/v1/doctor")
    assert [finding["level"] for finding in answer["findings"][:2]] == ["ok", "warning"]
    assert answer["findings"][2]["text"] == "Waiting for n2"
    assert answer["findings"][1]["hint"] == "install the same"


# --- waiting --------------------------------------------------------------------------------------


async def test_the_acting_version_comes_at_once_with_its_revision():
    node = FakeNode()
    async with asking(node) as client, client.get("/v1/acting") as response:
        answer = await response.json()
    assert answer == {
        "acting": "1.0",
        "operating": "1.0",
        "provisional": None,
        "state": "operating",
        "settled": True,
        "data": "1.0",
        "generation": "g1",
        "revision": 12,
    }
    assert node.asked == []


async def test_a_long_poll_answers_when_a_newer_revision_is_there():
    node = FakeNode()
    node.newer = asyncio.Event()
    async with asking(node) as client:
        poll = asyncio.create_task(call(client, "/v1/acting?wait=12&timeout_s=20"))
        await asyncio.sleep(0.05)
        assert not poll.done()
        newest = replace(RECORD, revision=13, acting=V2)
        node.node_status = replace(node.node_status, record=newest, acting=V2, operating=V2)
        node.newer.set()
        status, answer = await asyncio.wait_for(poll, 120)
    assert (status, answer["acting"], answer["operating"]) == (200, "2.0", "2.0")
    assert node.asked == [(12, 20.0)]


async def test_a_long_poll_ends_with_the_present_state():
    node = FakeNode()
    node.newer = asyncio.Event()
    async with asking(node) as client:
        status, answer = await call(client, "/v1/acting?wait=12&timeout_s=0.05")
    assert (status, answer["revision"]) == (200, 12)


async def test_a_node_without_a_record_cannot_tell_the_acting_version():
    node = FakeNode()
    node.node_status = replace(node.node_status, record=None, acting=None)
    async with asking(node) as client:
        status, answer = await call(client, "/v1/acting")
    assert status == 503
    assert "no cluster record" in answer["error"]


async def next_event(response):
    while True:
        line = await asyncio.wait_for(response.content.readline(), 120)
        assert line, "the stream ended"
        if line.startswith(b"data: "):
            assert await response.content.readline() == b"\n"
            return json.loads(line[6:])


async def test_events_begin_with_the_present_state():
    node = FakeNode()
    async with asking(node) as client, client.get("/v1/events", headers=BEARER) as response:
        assert response.content_type == "text/event-stream"
        first = await next_event(response)
        assert (first["event"], first["detail"]) == ("watching", "acting at 1.0")
        while not node.streams:
            await asyncio.sleep(0.01)
        node.streams[0].put_nowait(event("raised", "to 2.0\n\ndata: forged"))
        node.streams[0].put_nowait(event("settled"))
        second = await next_event(response)
        assert second == {
            "at": "2026-05-28T20:26:40.123Z",
            "at_ms": NOW_MS,
            "node": "n1",
            "event": "raised",
            "detail": "to 2.0\n\ndata: forged",
            "sentence": "",
            "revision": 12,
        }
        assert (await next_event(response))["event"] == "settled"


async def test_an_idle_stream_is_kept_alive_until_its_client_leaves(monkeypatch):
    monkeypatch.setattr(server, "KEEP_ALIVE_S", 0.02)
    node = FakeNode()
    async with asking(node) as client:
        async with client.get("/v1/events", headers=BEARER) as response:
            await next_event(response)
            assert await asyncio.wait_for(response.content.readline(), 120) == b": keep-alive\n"
            assert len(node.streams) == 1
        async with asyncio.timeout(120):
            while node.streams:
                await asyncio.sleep(0.01)


async def test_stopping_ends_streams_and_long_polls_at_once():
    node = FakeNode()
    node.newer = asyncio.Event()
    server = HttpServer(node, "127.0.0.1:0", tokens("secret"))
    url = await server.start()
    async with aiohttp.ClientSession(url) as client:
        poll = asyncio.create_task(client.get("/v1/acting?wait=12"))
        async with client.get("/v1/events", headers=BEARER) as response:
            await next_event(response)
            began_s = time.monotonic()
            await server.stop()
            assert time.monotonic() - began_s < _SHUTDOWN_S / 2
            with pytest.raises((aiohttp.ClientError, AssertionError)):
                await next_event(response)
        with pytest.raises(aiohttp.ClientError):
            await poll
    assert node.streams == []

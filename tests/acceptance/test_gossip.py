"""Gossip as operators see it, with real agents, commands and servers."""

import asyncio
import json
import os
import signal
import socket
import time
from urllib.parse import urlsplit

import pytest
import pytest_asyncio

from peerupgrade.adapters.embedded.binary import available_servers
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.cli import main
from peerupgrade.errors import ExitCode
from tests.acceptance.agents import eventually
from tests.support.ports import free_port
from tests.support.proxy import Proxy, Way

pytestmark = pytest.mark.asyncio

PASSWORD = "secret-of-the-tests"


@pytest_asyncio.fixture
async def store(tmp_path):
    binary = available_servers()[0]  # the other tests run on all of them
    async with EmbeddedServer(
        tmp_path / "server", binary=binary, tcp=True, password=PASSWORD
    ) as running:
        yield running


STORY = [
    *("node joined", "node suspected", "node failed", "node restarted"),
    *("node suspected", "node recovered", "node left"),
]


def told(events, node, story):
    """True once these events of one node were reported in order."""
    about = iter(
        [one["event"] for one in events if one["detail"].replace(",", "").split()[:1] == [node]]
    )
    return all(event in about for event in story)


async def test_gossip_reports_every_change_of_a_member(agents):
    agents.start("a")
    await agents.until("a", ("a", "alive"))
    events = agents.watch("a")

    async def watched(story):
        async def heard():
            return events() and told(events(), "c", story)

        await eventually(heard)

    async def admitted(after):  # gossip tells of it before the store does
        listed = (await agents.until("a", ("b", "alive"), ("c", "alive")))["c"]["incarnation"]
        return listed if (listed or 0) > after else None

    await watched([])
    agents.start("b")
    agents.start("c")
    await agents.until("b", ("a", "alive"), ("c", "alive"))
    first = await eventually(lambda: admitted(after=0))
    agents.install("b", "2.0")

    agents.signal("c", signal.SIGKILL)
    for asked in ("a", "b"):
        dead = (await agents.until(asked, ("c", "failed")))["c"]
        assert dead["reported_by"] in ("a", "b")
        assert dead["last_contact_s"] > 0
        assert dead["registered"] is True  # gossip shows, and removes nobody
    _, why, _ = await agents.ask("a", "why")
    older = next(one for one in why["blockers"] if one["subject"] == "c")
    assert "; a has not heard from it for " in older["evidence"]

    agents.start("c")
    await eventually(lambda: admitted(after=first))
    agents.signal("c", signal.SIGSTOP)
    await watched(STORY[:5])
    agents.signal("c", signal.SIGCONT)
    await watched(STORY[:6])
    agents.signal("c", signal.SIGTERM)

    async def gone():  # gossip tells it before the store knows
        return (await agents.until("a", ("c", "left")))["c"]["registered"] is False

    await eventually(gone)
    await agents.until("b", ("c", "left"))
    await watched(STORY)
    installed = [one for one in events() if one["event"] == "node installed"]
    assert [one["detail"] for one in installed] == ["b: 2.0, was 1.0"]


async def test_members_are_listed_while_the_store_hangs(agents, store):
    await agents.form("a", "b")
    os.kill(store.pid, signal.SIGSTOP)
    try:
        agents.install("b", "2.0")  # which no store can tell

        async def by_gossip():
            code, answer, _ = await agents.ask("a", "members")
            assert code == ExitCode.OK
            b = next(one for one in answer["members"] if one["name"] == "b")
            return answer if b["installed"] == "2.0" else None

        answer = await eventually(by_gossip)
        assert answer["live"] is False
        assert "does not answer" in answer["note"]
        assert "by gossip" in answer["note"]
        for one in answer["members"]:
            assert (one["source"], one["gossip_state"], one["operating"]) == (
                *("gossip", "alive", "1.0"),
            )
    finally:
        os.kill(store.pid, signal.SIGCONT)

    async def live():
        return (await agents.ask("a", "members"))[1]["live"]

    await eventually(live)


async def test_a_node_that_starts_without_the_store_waits(agents, store):
    await agents.form("a", "b")
    await store.kill()
    agents.start("c")

    async def waits():
        code, _, err = await agents.ask("c", "members")
        return err if code == ExitCode.UNAVAILABLE and "not known" in err else None

    assert "the store does not answer" in await eventually(waits)
    code, why, _ = await agents.ask("c", "why")
    assert code == ExitCode.NOT_SETTLED
    assert [one["code"] for one in why["blockers"]] == ["store_unreachable"]
    assert "c" not in await agents.members("a")  # it has no right to be there before admission
    await store.start()
    await agents.until("a", ("b", "alive"), ("c", "alive"))

    async def is_registered():  # gossip may tell of it before the store's broadcast does
        return (await agents.members("a"))["c"]["registered"]

    await eventually(is_registered)


async def test_gossip_without_the_keyring_is_refused_and_counted(agents, capsys):
    keyring = agents.directory / "gossip.keys"
    assert main(("keyring", "add", "--new", "--keyring", str(keyring))) == ExitCode.OK
    capsys.readouterr()
    sealed = {"keyring": str(keyring)}
    agents.start("a", **sealed)
    await agents.until("a", ("a", "alive"))
    agents.start("c")
    await agents.until("c", ("c", "alive"), ("a", "unknown"))
    agents.start("b", **sealed)
    await agents.until("a", ("b", "alive"), ("c", "unknown"))
    await agents.until("b", ("a", "alive"), ("c", "unknown"))
    for asked, reason in (("a", "unknown_key"), ("c", "unknown_key")):

        async def refused(asked=asked, reason=reason):
            _, answer, _ = await agents.ask(asked, "topology")
            return answer["traffic"]["refused"].get(reason)

        assert await eventually(refused)
    _, answer, _ = await agents.ask("a", "topology")
    names = [node["name"] for zone in answer["zones"] for node in zone["nodes"]]
    assert names == ["a", "b"]
    assert answer["traffic"]["received"] > 0


async def test_gossip_brings_the_record_to_a_node_without_the_store(agents, store):
    parts = urlsplit(store.url)
    async with Proxy((parts.hostname, parts.port)) as proxy:
        behind = f"redis://:{PASSWORD}@127.0.0.1:{proxy.port}"
        agents.start("a")
        agents.start("b")
        await agents.until("a", ("b", "alive"))
        agents.start("c", store=behind)
        await agents.until("c", ("a", "alive"), ("b", "alive"))
        assert (await agents.ask("a", "master", "show"))[1]["master"] != "c"
        proxy.swallow(Way.BOTH)

        code, _, _ = await agents.ask("a", "hold", "--by", "ann", "--reason", "closing")
        assert code == ExitCode.OK

        async def holds():  # an operator's word: the next ping of somebody who knows more brings it
            _, shown, _ = await agents.ask("c", "status")
            return shown if shown["hold"] else None

        shown = await eventually(holds)
        assert (shown["live"], shown["hold"]["reason"]) == (False, "closing")

        await agents.ask("a", "release", "--by", "ann")
        for name in ("a", "b"):
            agents.install(name, "2.0")

        async def upgrading():  # the master's own commit
            _, shown, _ = await agents.ask("c", "status")
            return shown if shown["upgrade"] and not shown["hold"] else None

        shown = await eventually(upgrading)
        assert (shown["live"], shown["upgrade"]["before"]) == (False, "1.0")


async def test_a_killed_node_is_reported_without_an_upgrade(agents):
    await agents.form("a", "b", "c")
    await agents.nothing_blocks("a")
    agents.signal("c", signal.SIGKILL)

    async def has_missed_its_check_in():
        found = await agents.until("a", ("c", "failed"))
        return (found["c"]["state"], found["a"]["state"]) == ("failed", "serving")

    await eventually(has_missed_its_check_in)
    code, why, _ = await agents.ask("a", "why")
    assert code == ExitCode.NOT_SETTLED
    (told,) = why["blockers"]
    assert (told["code"], told["subject"]) == ("unresponsive", "c")
    assert 0 < why["now_ms"] - told["since_ms"] < 30_000
    _, status, _ = await agents.ask("a", "status")
    assert ([one["name"] for one in status["degraded"]], status["blocker_count"]) == (["c"], 1)


@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM], ids=["UDP", "TCP"])
async def test_a_node_whose_port_is_taken_serves_and_gossips_once_that_is_free(agents, kind):
    async def warnings():
        findings = (await agents.ask("a", "doctor"))[1]["findings"]
        return [one["text"] for one in findings if one["subject"] == "gossip"]

    async def serves():
        return (await agents.members("a")).get("b", {}).get("operating")

    await agents.form("a")
    with socket.socket(type=kind) as other:
        other.bind(("127.0.0.1", free_port()))
        if kind == socket.SOCK_STREAM:
            other.listen()
        address = "{}:{}".format(*other.getsockname())
        agents.start("b", gossip=address)
        assert await eventually(serves) == "1.0"
        assert await warnings() == [
            f"b runs without gossip, because another program listens on {address}"
        ]
        assert "its port is taken" in (await agents.ask("b", "topology"))[2]
        said = (agents.directory / "b.log").read_text()
        assert f"without gossip, and will try again: gossip cannot listen on {address}" in said
    await agents.until("a", ("b", "alive"))
    await agents.until("b", ("a", "alive"))
    assert await warnings() == []


async def test_a_command_asks_another_local_node_if_the_first_is_frozen(agents, capsys):
    await agents.form("a", "b")
    agents.signal("a", signal.SIGSTOP)
    try:
        assert await asyncio.to_thread(main, ["status", "--json"]) == ExitCode.OK
    finally:
        agents.signal("a", signal.SIGCONT)
    assert json.loads(capsys.readouterr().out)["answered_by"] == "b"


async def test_a_second_outage_is_not_counted_from_the_first(agents, store):
    async def outage_began_ms():
        os.kill(store.pid, signal.SIGSTOP)
        try:
            _, why, _ = await agents.ask("a", "why")
        finally:
            os.kill(store.pid, signal.SIGCONT)
        return next(
            one["since_ms"] for one in why["blockers"] if one["code"] == "store_unreachable"
        )

    async def is_counted_anew():
        await asyncio.sleep(6.0)  # in which the node checks in, unless the machine is very busy
        return await outage_began_ms() > between_ms

    await agents.form("a")
    await outage_began_ms()
    between_ms = time.time() * 1000
    await eventually(is_counted_anew)

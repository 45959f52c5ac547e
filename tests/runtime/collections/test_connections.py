"""Collections on a server that allows few connections."""

import asyncio
from contextlib import aclosing

import pytest
import pytest_asyncio

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis import client
from tests.support.operator_client import url_without
from tests.support.store_link import link_to
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio
VALUE = bytes(range(256))  # no valid UTF-8


@pytest_asyncio.fixture(params=["usual", pytest.param("anonymous", marks=pytest.mark.trial)])
async def admin(tmp_path, request):
    async with (
        EmbeddedServer(tmp_path, tcp=True) as server,
        aclosing(await link_to(server.url, "c", 20.0).connect()) as line,
    ):
        is_usual = request.param == "usual"
        line.url = server.url if is_usual else await url_without(server.url, "info")
        yield line


def node_of(admin, **settings):
    usual = {"installed": "1.0", "ephemeral": True, "quarantine_s": 0.0, "bake_s": 0.01}
    node = Node(Settings(store=admin.url, **usual | settings))
    node.collection("notes").format("1.0")
    return node


async def connections(admin):
    return len((await admin.ask("CLIENT", "LIST")).splitlines())


async def work(node):
    notes = node.collection("notes")
    await asyncio.gather(*(notes.put(str(number), VALUE) for number in range(20)))
    assert (await notes.get("7")).value == VALUE
    assert len([record async for record in notes.scan()]) == 20


@pytest.mark.parametrize("partitions", [1, 8])
async def test_idle_connections_are_closed(admin, monkeypatch, partitions):
    async def has_only_those_of_the_master():
        return await connections(admin) == 1 + 3

    monkeypatch.setattr(client, "_IDLE_S", 0.2)
    async with node_of(admin, partitions=partitions) as node:
        for _ in range(2):
            await work(node)
            await eventually(has_only_those_of_the_master, interval_s=0.02)


@pytest.mark.parametrize(("partitions", "free"), [(1, 0), (1, 1), (8, 0), (8, 1)])
async def test_a_full_server_is_used_through_the_open_connections(admin, partitions, free):
    async with node_of(admin, partitions=partitions) as node:
        await admin.ask("CONFIG", "SET", "maxclients", await connections(admin) + free)
        await work(node)
        node.installed_changed("2.0")
        await until(lambda: node.operating == "2.0")
        await work(node)


async def test_bytes_text_and_messages_share_a_connection(admin):
    heard = []
    await admin.subscribe(["news"], heard.append)
    admin.post("PUBLISH", "news", "ü")
    replies = admin.binary.begin("ECHO", VALUE * 4000), admin.begin("ECHO", "ü")
    assert await asyncio.gather(*replies) == [VALUE * 4000, "ü"]
    assert heard == ["ü"]

"""Nodes without a keyring agree on a key through the store."""

from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
import pytest_asyncio

from peerupgrade import Node
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.gossip import gossip_link
from peerupgrade.adapters.redis import gossip_key
from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.core.messages.packets import Digest, Update
from peerupgrade.runtime.resources.connections import store_links
from peerupgrade.settings import Settings
from tests.support.shims import needs_identity
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio
SETTINGS = Settings(name="a", installed="1", gossip="127.0.0.1:0", gossip_between_machines=True)


@pytest_asyncio.fixture
async def server(binary, tmp_path):
    async with EmbeddedServer(tmp_path, binary=binary) as server:
        yield server


@pytest_asyncio.fixture
async def start(server, monkeypatch):
    """Starts the gossip of a node; returns its link and its client of the store."""
    monkeypatch.setattr(gossip_key, "_PAUSE_S", 0.01)
    (store,) = store_links(SETTINGS, parse_store_url(server.url))
    async with AsyncExitStack() as stack:

        async def started():
            client = StoreClient(store, timeout_s=30)
            stack.push_async_callback(client.aclose)
            link = await stack.enter_async_context(gossip_link(SETTINGS, client))
            await link.start(lambda *_: None)
            return link, client

        yield started


async def ask(client, *command):
    async with client.use("test") as line:
        return await line.ask(*command)


async def send_until(sender, receiver, condition):
    def has_arrived():
        sender.send(receiver.address, Update("a", Digest()))
        return condition(receiver.traffic)

    await until(has_arrived)


async def test_a_node_follows_one_that_came_first_to_a_wiped_store(start):
    old, client = await start()
    await ask(client, "FLUSHALL")
    new, _ = await start()
    await send_until(new, old, lambda traffic: traffic.received)
    assert old.traffic.refused


async def test_nodes_that_start_without_the_store_trust_nobody_until_it_returns(start, server):
    await server.stop()
    (a, of_a), (b, of_b) = await start(), await start()
    await send_until(a, b, lambda traffic: traffic.refused)
    assert not b.traffic.received
    await server.start()
    for client in (of_a, of_b):
        await ask(client, "PING")
    await send_until(a, b, lambda traffic: traffic.received)


async def test_an_address_that_is_found_late_is_registered(start, server, tmp_path, monkeypatch):
    routes = [None]

    async def source(*_):
        return routes[-1]

    async def is_registered():
        return "127.0.0.2:" in await ask(client, "HGET", "pu:{default}:members", "a")

    monkeypatch.setattr("peerupgrade.adapters.gossip.source_towards_store", source)
    monkeypatch.setattr("peerupgrade.adapters.gossip._ROUTE_S", 0.01)
    _, client = await start()
    given = {"store": server.url, "gossip": "0.0.0.0:0", "state_dir": tmp_path / "a"}
    async with Node(replace(SETTINGS, quarantine_s=0, **given)):
        routes.append("127.0.0.2")
        await eventually(is_registered)


@needs_identity
async def test_another_server_with_the_same_data_does_not_hand_out_the_key(start, server):
    original, _ = await start()
    await server.stop()
    await server.start()
    of_copy, _ = await start()
    await send_until(of_copy, original, lambda traffic: traffic.refused)
    assert not original.traffic.received

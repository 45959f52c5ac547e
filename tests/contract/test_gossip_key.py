"""Nodes without a keyring agree on a key through the store."""

import asyncio
import socket
from contextlib import AsyncExitStack, aclosing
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
SETTINGS = Settings(name="a", installed="1", gossip="127.0.0.1:0")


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

        async def started(state_dir=None):
            client = StoreClient(store, timeout_s=30)
            stack.push_async_callback(client.aclose)
            link = await stack.enter_async_context(gossip_link(SETTINGS, client, state_dir))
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


async def test_a_node_that_restarts_without_the_store_is_heard(start, server, tmp_path):
    (running, _), (ended, _) = await start(), await start(tmp_path)
    await until((tmp_path / "gossip.key").exists)
    await ended.aclose()
    await server.stop()
    restarted, _ = await start(tmp_path)
    await send_until(restarted, running, lambda traffic: traffic.received)
    assert not running.traffic.refused


async def test_a_saved_key_does_not_come_back_once_it_is_deleted_in_the_store(start, tmp_path):
    _, client = await start(tmp_path)
    await until((tmp_path / "gossip.key").exists)
    old = await ask(client, "HGET", "pu:{default}:gossip-key", "key")
    await ask(client, "DEL", "pu:{default}:gossip-key")
    await start(tmp_path)
    await until(lambda: old not in (tmp_path / "gossip.key").read_text())


async def test_a_store_that_never_answers_does_not_hold_up_the_start():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = parse_store_url(f"redis://127.0.0.1:{silent.getsockname()[1]}")
        client = StoreClient(store_links(SETTINGS, url, 600)[0], timeout_s=600)
        async with asyncio.timeout(60), aclosing(client), gossip_link(SETTINGS, client) as link:
            assert link.address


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
    given["gossip_between_machines"] = True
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

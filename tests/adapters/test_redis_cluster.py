"""Connections to a Redis Cluster."""

import socket
import time

import pytest

from peerupgrade.adapters.redis.errors import redis_errors
from peerupgrade.adapters.redis.preflight import preflight
from peerupgrade.errors import ConfigError, UnavailableError
from tests.adapters.topologies import (
    KEY,
    PASSWORD,
    cluster,
    cluster_url,
    connected,
    link_to,
    port_of,
    run_id,
)
from tests.support.ports import free_port
from tests.support.servers import on_every_server


class TestCluster:
    """A link finds the node that serves the slot."""

    @on_every_server
    @pytest.mark.asyncio
    async def test_one_node(self, tmp_path, binary):
        async with (
            cluster(tmp_path, binary, [(0, 16383)]) as (node,),
            connected(link_to(cluster_url(node))) as client,
        ):
            await client.ask("SET", KEY, 1)

    @on_every_server
    @pytest.mark.asyncio
    async def test_the_owner_is_found_from_either_of_two(self, tmp_path, binary):
        # The slot of "{demo}" is 903.
        async with cluster(tmp_path, binary, [(0, 8191), (8192, 16383)]) as nodes:
            for start in nodes:
                async with connected(link_to(cluster_url(start))) as client:
                    assert (await preflight(client)).run_id == await run_id(nodes[0])
                    await client.ask("SET", KEY, 1)
            plain = link_to(nodes[1].url)
            async with connected(plain) as client:
                with (
                    pytest.raises(ConfigError, match=r"use redis\+cluster://"),
                    redis_errors(plain.url, "write"),
                ):
                    await client.ask("SET", KEY, 1)

    @on_every_server
    @pytest.mark.asyncio
    async def test_the_node_that_does_not_answer_is_named(self, tmp_path, binary):
        async with cluster(tmp_path, binary, [(0, 8191), (8192, 16383)]) as nodes:
            await nodes[0].stop()
            with pytest.raises(UnavailableError, match=f":{port_of(nodes[0])} refused"):
                await link_to(cluster_url(nodes[1])).connect()

    @on_every_server
    @pytest.mark.asyncio
    async def test_a_dead_and_a_hung_node_cost_nothing(self, tmp_path, binary):
        async with cluster(tmp_path, binary, [(0, 16383)]) as (node,):
            with socket.create_server(("127.0.0.1", 0)) as hung:
                others = f"127.0.0.1:{free_port()},127.0.0.1:{hung.getsockname()[1]}"
                url = f"redis+cluster://:{PASSWORD}@{others},127.0.0.1:{port_of(node)}"
                begin = time.monotonic()
                async with connected(link_to(url, timeout_s=20)) as client:
                    await client.ask("SET", KEY, 1)
                assert time.monotonic() - begin < 5

    @on_every_server
    @pytest.mark.asyncio
    async def test_an_uncovered_slot_is_named(self, tmp_path, binary):
        async with cluster(tmp_path, binary, [(8192, 16383)], healthy=False) as (node,):
            with pytest.raises(UnavailableError, match="reports that its Redis Cluster is down"):
                await link_to(cluster_url(node)).connect()

    @pytest.mark.asyncio
    async def test_no_node_at_all(self):
        with pytest.raises(UnavailableError, match="refused the connection"):
            await link_to(f"redis+cluster://127.0.0.1:{free_port()}").connect()

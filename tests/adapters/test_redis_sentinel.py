"""Connections through Sentinel."""

import asyncio
import contextlib
import os
import signal
import socket
import time

import pytest

from peerupgrade.adapters.redis.preflight import preflight
from peerupgrade.errors import ConfigError, UnavailableError
from tests.adapters.topologies import (
    KEY,
    PASSWORD,
    PATIENCE_S,
    connected,
    kill_primary,
    link_to,
    pair,
    port_of,
    replica,
    run_id,
    sentinel,
    started,
    watched_with_a_replica,
)
from tests.support.operator_client import operator_client
from tests.support.ports import free_port
from tests.support.servers import on_every_server
from tests.support.waiting import eventually


async def followed(stack, directory, binary, primary, replicas=1):
    """Start a Sentinel, and return its port and a link that follows its failovers."""
    port = await stack.enter_async_context(sentinel(directory, binary, port_of(primary)))
    await watched_with_a_replica(port, "", replicas=replicas)
    link = link_to(f"redis+sentinel://:{PASSWORD}@127.0.0.1:{port}/main")
    await stack.enter_async_context(link.access.sentinels.following())
    return port, link


async def reached(link):
    """Return the identity of the server that a link reaches, once a failover lets it."""

    async def ask():
        with contextlib.suppress(UnavailableError):
            async with connected(link) as client:
                return (await preflight(client)).run_id
        return None

    return await eventually(ask)


class TestSentinel:
    """A link asks Sentinel for the primary at each connect."""

    @on_every_server
    @pytest.mark.parametrize("password", ["", PASSWORD], ids=["open", "password"])
    @pytest.mark.asyncio
    async def test_finds_the_primary_and_after_a_failover_the_new_one(
        self, tmp_path, binary, password
    ):
        async with contextlib.AsyncExitStack() as stack:
            first, second = await pair(stack, tmp_path, binary)
            watcher = await stack.enter_async_context(
                sentinel(tmp_path / "s", binary, port_of(first), password)
            )
            link = link_to(f"redis+sentinel://:{PASSWORD}@127.0.0.1:{watcher}/main")
            async with connected(link) as client:
                assert (await preflight(client)).run_id == await run_id(first)
            await watched_with_a_replica(watcher, password)
            await kill_primary(first, [watcher], password)
            deadline = time.monotonic() + PATIENCE_S
            while True:
                try:
                    client = await link.connect()
                    break
                except UnavailableError:
                    assert time.monotonic() < deadline
                    await asyncio.sleep(0.05)
            assert (await preflight(client)).run_id == await run_id(second)
            await client.ask("SET", KEY, 1)
            await client.aclose()

    @on_every_server
    @pytest.mark.parametrize(
        ("url", "password"),
        [
            ("ann:pw@{host}/main", PASSWORD),  # that of the server, without its user
            ("ann:pw@{host}/main?sentinel_password=own", "own"),
        ],
        ids=["requirepass", "own"],
    )
    @pytest.mark.asyncio
    async def test_a_user_of_the_server_is_unknown_to_a_sentinel(
        self, tmp_path, binary, url, password
    ):
        async with contextlib.AsyncExitStack() as stack:
            server = await stack.enter_async_context(started(tmp_path / "1", binary))
            async with connected(link_to(server.url)) as client:
                rights = ("on", f">{PASSWORD}", ">pw", "~*", "+@all")
                await client.ask("ACL", "SETUSER", "ann", *rights)
            port = await stack.enter_async_context(
                sentinel(tmp_path / "s", binary, port_of(server), password)
            )
            secret = url.format(host=f"127.0.0.1:{port}")
            if password == PASSWORD:
                secret = secret.replace("pw", PASSWORD)
            async with connected(link_to(f"redis+sentinel://{secret}")) as client:
                assert await client.ask("ACL", "WHOAMI") == "ann"

    @on_every_server
    @pytest.mark.asyncio
    async def test_a_promoted_server_is_used_while_the_old_primary_accepts_writes(
        self, tmp_path, binary
    ):
        """A second replica, which hangs, keeps the Sentinel from demoting the old primary."""
        async with contextlib.AsyncExitStack() as stack:
            first, second = await pair(stack, tmp_path, binary)
            third = await replica(stack, tmp_path / "3", binary, first, "replica-priority 0")
            port, link = await followed(stack, tmp_path / "s", binary, first, replicas=2)
            line = await link.connect()
            assert (await preflight(line)).run_id == await run_id(first)
            os.kill(third.pid, signal.SIGSTOP)
            stack.callback(os.kill, third.pid, signal.SIGCONT)
            async with operator_client(f"redis://127.0.0.1:{port}") as client:
                await client.execute_command("SENTINEL", "SET", "main", "failover-timeout", 600_000)
                await client.execute_command("SENTINEL", "FAILOVER", "main")
                async with asyncio.timeout(PATIENCE_S):
                    await line.lost
                assert await reached(link) == await run_id(second)
                assert "failover_in_progress" in (await client.sentinel_master("main"))["flags"]
            async with connected(link_to(first.url)) as old:
                assert (await preflight(old)).role == "primary"
            await line.aclose()

    @on_every_server
    @pytest.mark.asyncio
    async def test_a_primary_gets_no_writes_from_the_moment_when_another_is_selected(
        self, tmp_path, binary
    ):
        """The selected replica hangs. What the old primary still accepts would be lost."""
        async with contextlib.AsyncExitStack() as stack:
            first, second = await pair(stack, tmp_path, binary)
            port, link = await followed(stack, tmp_path / "s", binary, first)
            line = await link.connect()
            async with operator_client(f"redis://127.0.0.1:{port}") as client:
                await client.execute_command("SENTINEL", "SET", "main", "failover-timeout", 600_000)
                os.kill(second.pid, signal.SIGSTOP)
                stack.callback(os.kill, second.pid, signal.SIGCONT)
                await client.execute_command("SENTINEL", "FAILOVER", "main")
            async with asyncio.timeout(PATIENCE_S):
                await line.lost
            with pytest.raises(UnavailableError, match="try again in a moment"):
                await link.connect()
            os.kill(second.pid, signal.SIGCONT)
            assert await reached(link) == await run_id(second)
            await line.aclose()

    @on_every_server
    @pytest.mark.asyncio
    async def test_a_hung_one_of_three_costs_nothing(self, tmp_path, binary):
        async with contextlib.AsyncExitStack() as stack:
            server = await stack.enter_async_context(started(tmp_path / "1", binary))
            good = [
                await stack.enter_async_context(
                    sentinel(tmp_path / f"s{n}", binary, port_of(server))
                )
                for n in range(2)
            ]
            hung = socket.create_server(("127.0.0.1", 0))
            stack.callback(hung.close)
            hosts = [hung.getsockname()[1], *good]
            hosts = ",".join(f"127.0.0.1:{port}" for port in hosts)
            link = link_to(f"redis+sentinel://:{PASSWORD}@{hosts}/main", timeout_s=20)
            begin = time.monotonic()
            async with connected(link) as client:
                assert await client.ask("PING")
            assert time.monotonic() - begin < 5

    @on_every_server
    @pytest.mark.asyncio
    async def test_one_hung_of_two_leaves_time_for_the_other(self, tmp_path, binary):
        async with contextlib.AsyncExitStack() as stack:
            server = await stack.enter_async_context(started(tmp_path / "1", binary))
            good = await stack.enter_async_context(
                sentinel(tmp_path / "s", binary, port_of(server))
            )
            hung = socket.create_server(("127.0.0.1", 0))
            stack.callback(hung.close)
            hosts = f"127.0.0.1:{hung.getsockname()[1]},127.0.0.1:{good}"
            link = link_to(f"redis+sentinel://:{PASSWORD}@{hosts}/main", timeout_s=4)
            async with connected(link) as client:
                assert await client.ask("PING")

    @on_every_server
    @pytest.mark.asyncio
    async def test_a_server_that_is_not_the_primary_is_refused(self, tmp_path, binary):
        async with contextlib.AsyncExitStack() as stack:
            server = await stack.enter_async_context(started(tmp_path / "1", binary))
            port = await stack.enter_async_context(
                sentinel(tmp_path / "s", binary, port_of(server))
            )
            async with connected(link_to(server.url)) as client:
                await client.ask("REPLICAOF", "127.0.0.1", 1)
            with pytest.raises(UnavailableError, match="is not a primary, although the Sentinels"):
                await link_to(f"redis+sentinel://:{PASSWORD}@127.0.0.1:{port}/main").connect()

    @on_every_server
    @pytest.mark.asyncio
    async def test_an_unknown_service_is_named(self, tmp_path, binary):
        async with contextlib.AsyncExitStack() as stack:
            server = await stack.enter_async_context(started(tmp_path / "1", binary))
            port = await stack.enter_async_context(
                sentinel(tmp_path / "s", binary, port_of(server))
            )
            with pytest.raises(ConfigError, match="do not watch a service 'other'"):
                await link_to(f"redis+sentinel://:{PASSWORD}@127.0.0.1:{port}/other").connect()

    @pytest.mark.asyncio
    async def test_no_sentinel_at_all(self):
        with pytest.raises(UnavailableError, match="refused the connection"):
            await link_to(f"redis+sentinel://127.0.0.1:{free_port()}/main").connect()

    @pytest.mark.asyncio
    async def test_hung_sentinels_cost_the_timeout(self):
        with socket.create_server(("127.0.0.1", 0)) as hung:
            begin = time.monotonic()
            port = hung.getsockname()[1]
            with pytest.raises(UnavailableError, match="did not answer in time"):
                await link_to(f"redis+sentinel://127.0.0.1:{port}/main", 0.4).connect()
            assert time.monotonic() - begin < 5

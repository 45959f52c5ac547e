"""Servers and proxies that are not quite Redis."""

import contextlib

import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis.preflight import preflight, problems
from peerupgrade.errors import ConfigError, NotFoundError, UnavailableError
from peerupgrade.runtime.visitor import Visitor
from tests.support.operator_client import url_without
from tests.support.server import answering
from tests.support.store_link import link_to

pytestmark = pytest.mark.asyncio


@pytest.mark.parametrize(
    ("pong", "error", "text"),
    [
        (b"+PONG\r\n", ConfigError, "twemproxy"),
        (b"-NOAUTH Authentication required\r\n", ConfigError, "twemproxy"),
        (b"-ERR max number of clients reached\r\n", UnavailableError, "maxclients"),
        (b"", UnavailableError, "closed"),
    ],
)
async def test_a_proxy_without_hello_is_told_from_a_server_that_is_down(pong, error, text):
    async def serve(reader, writer):
        if b"HELLO" not in await reader.read(1000) and pong:
            writer.write(pong)
            await reader.read(1000)
        writer.close()

    async with answering(serve) as port:
        with pytest.raises(error, match=text):
            await link_to(f"redis://127.0.0.1:{port}", "a").connect()


@pytest.mark.parametrize("cuts", [1, 2])
@pytest.mark.parametrize("recovers", [False, True])
async def test_a_connection_that_is_cut_after_ping_is_only_an_outage(cuts, recovers):
    answers_by_connection = iter([0, *[1] * cuts])

    async def serve(reader, writer):
        answers = next(answers_by_connection, 2 if recovers else 0)
        while await reader.read(1000) and answers:
            writer.write(b"-NOAUTH Authentication required\r\n")
            answers -= 1
        writer.close()

    async with answering(serve) as port:
        with pytest.raises(UnavailableError, match="closed the connection"):
            await link_to(f"redis://127.0.0.1:{port}", "a").connect()


@pytest.mark.parametrize("denied", [(), ("info", "config")])
async def test_volatile_eviction_is_only_a_warning_and_secrecy_is_no_flaw(denied, tmp_path):
    extra = ["maxmemory 64mb", "maxmemory-policy volatile-lru"]
    async with EmbeddedServer(tmp_path, extra_config=extra) as server:
        link = link_to(await url_without(server.url, *denied), "a")
        async with contextlib.aclosing(await link.connect()) as line:
            flaws = problems(await preflight(line))
    assert [flaw.level for flaw in flaws] == ([] if denied else ["warning"])
    assert all("evict the master's lock" in flaw.text for flaw in flaws)


async def test_a_full_server_evicts_a_lock_before_a_cache(tmp_path):
    extra = ["maxmemory 8mb", "maxmemory-policy volatile-ttl", "appendonly no"]
    async with (
        EmbeddedServer(tmp_path, extra_config=extra) as server,
        contextlib.aclosing(await link_to(server.url, "a").connect()) as line,
    ):
        await line.ask("SET", "record", 1)
        await line.ask("SET", "lock", 1, "EX", 3600)
        for number in range(500):
            await line.ask("SET", f"cache:{number}", "x" * 100_000, "EX", 86_400)
        assert (await line.ask("GET", "record"), await line.ask("GET", "lock")) == ("1", None)


async def test_a_command_says_why_no_cluster_can_form(tmp_path):
    async with EmbeddedServer(tmp_path) as server:
        with pytest.raises(NotFoundError, match=r"no cluster 'a'; .* XADD for streams"):
            async with Visitor(await url_without(server.url, "xadd"), "a"):
                pass

"""A node beside failovers that leave its connections open, and what it logs about its store."""

import asyncio
import logging
from contextlib import AsyncExitStack, suppress

import pytest
import pytest_asyncio
import redis

from peerupgrade import ConfigError, Node, PeerUpgradeError, Settings, UnavailableError
from peerupgrade.adapters.embedded.binary import find_server
from peerupgrade.adapters.redis.client import StoreClient
from tests.adapters import topologies
from tests.adapters.topologies import PASSWORD, link_to, port_of
from tests.support.operator_client import operator_client
from tests.support.ports import free_port
from tests.support.proxy import Proxy
from tests.support.waiting import WAIT_S, eventually, until

pytestmark = pytest.mark.asyncio
ASKS = ("+hello", "+sentinel|master", "+sentinel|get-master-addr-by-name")


@pytest_asyncio.fixture
async def stack():
    async with AsyncExitStack() as stack:
        yield stack


async def run(url, *command):
    async with operator_client(url) as client:
        return await client.execute_command(*command)


def made(url, **settings):
    usual = {"installed": "1.0", "ephemeral": True, "quarantine_s": 0, "bake_s": 0}
    node = Node(Settings(store=url, **usual | settings))
    node.collection("notes").format("1.0")
    return node


def warnings(caplog):
    texts = [record.message for record in caplog.records if record.levelno >= logging.WARNING]
    return [text for text in texts if "Waiting for" not in text]


async def behind_one_address(stack, directory):
    """Return a primary, its replica, a proxy that leads to the primary, and the proxy's URL."""
    old, new = await topologies.pair(stack, directory, find_server())
    proxy = await stack.enter_async_context(Proxy(("127.0.0.1", port_of(old))))
    return old, new, proxy, f"redis://:{PASSWORD}@127.0.0.1:{proxy.port}"


async def test_a_node_that_only_reads_leaves_a_demoted_primary(stack, tmp_path):
    old, new, proxy, url = await behind_one_address(stack, tmp_path)
    node = await stack.enter_async_context(made(url))
    notes = node.collection("notes")

    async def reads():
        with suppress(UnavailableError):
            return [record.value async for record in notes.scan()], (await notes.get("k")).value
        return None

    async def fails():
        return await reads() is None

    await notes.put("k", "before")
    await eventually(lambda: run(new.url, "KEYS", "*notes*"))
    assert await reads() == (["before"], "before")
    await run(new.url, "REPLICAOF", "NO", "ONE")
    await run(old.url, "REPLICAOF", "127.0.0.1", free_port())
    await eventually(fails)
    for _ in range(3):  # new connections still lead to the old primary
        assert await fails()
    proxy.target = ("127.0.0.1", port_of(new))
    assert await eventually(reads) == (["before"], "before")
    assert (await run(old.url, "INFO", "clients"))["connected_clients"] == 1


async def test_older_connections_follow_one_that_reaches_another_primary(stack, tmp_path):
    _, new, proxy, url = await behind_one_address(stack, tmp_path)
    link = link_to(url)

    async def connected():
        client = StoreClient(link, timeout_s=30)
        stack.push_async_callback(client.aclose)
        async with client.use("ask") as connection:
            await connection.ask("PING")
            return connection

    first, second = await connected(), await connected()
    assert not first.lost.done()
    await run(new.url, "REPLICAOF", "NO", "ONE")  # and nobody demotes the old one
    proxy.target = ("127.0.0.1", port_of(new))
    third = await connected()
    await until(lambda: first.lost.done() and second.lost.done())
    assert not third.lost.done()


async def watched(stack, directory, *rights):
    """Return a primary, its replica, their Sentinel's URL, and the URL for a user with `rights`."""
    old, new = await topologies.pair(stack, directory, binary := find_server())
    port = await stack.enter_async_context(
        topologies.sentinel(directory / "sentinel", binary, port_of(old))
    )
    await topologies.watched_with_a_replica(port, "")
    sentinel = f"redis://127.0.0.1:{port}"
    await run(sentinel, "ACL", "SETUSER", "shop", "on", ">own", "resetchannels", *rights)
    await run(sentinel, "SENTINEL", "SET", "main", "failover-timeout", 600_000)
    login = "sentinel_username=shop&sentinel_password=own"
    return old, new, sentinel, f"redis+sentinel://:{PASSWORD}@127.0.0.1:{port}/main?{login}"


@pytest.mark.parametrize(
    "rights",
    [
        ASKS,
        pytest.param(("+@all",), marks=pytest.mark.trial),
        pytest.param(("+@all", "&+switch-master"), marks=pytest.mark.trial),
    ],
    ids=["no command", "no channels", "one channel"],
)
async def test_a_user_that_may_not_subscribe_loses_no_write(stack, tmp_path, rights, caplog):
    _, new, sentinel, url = await watched(stack, tmp_path, *rights)
    node = await stack.enter_async_context(made(url))
    notes, acknowledged = node.collection("notes"), []

    async def write(prefix):
        for number in range(10**6):
            with suppress(PeerUpgradeError):
                await notes.put(key := f"{prefix}{number}", number)
                acknowledged.append(key)
            await asyncio.sleep(0.005)

    async def is_promoted():
        with suppress(redis.ConnectionError):  # the promotion closes all connections
            return (await run(new.url, "INFO", "replication"))["role"] == "master"

    writers = [asyncio.create_task(write(prefix)) for prefix in "abc"]
    await until(lambda: len(acknowledged) > 30)
    await run(sentinel, "SENTINEL", "FAILOVER", "main")
    await eventually(is_promoted)
    before = len(acknowledged)
    await until(lambda: len(acknowledged) > before + 30)
    for writer in writers:
        writer.cancel()
    await asyncio.wait(writers)
    async with made(new.url) as reader:
        assert len(await reader.collection("notes").get_many(acknowledged)) == len(acknowledged)

    (warning,) = [text for text in warnings(caplog) if "Sentinel at" in text]
    (finding,) = [one for one in await node.operations.doctor() if one.subject == "Sentinel"]
    assert finding.hint in warning
    remedy = finding.hint.partition(": ")[2].replace("'", "").replace("NAME", "shop")
    await run(sentinel, *remedy.split())
    assert "Sentinel" not in {finding.subject for finding in await node.operations.doctor()}


async def test_a_user_that_may_not_ask_for_the_primary_is_told(stack, tmp_path):
    *_, url = await watched(stack, tmp_path, "+hello", "+sentinel|get-master-addr-by-name")
    with pytest.raises(ConfigError, match=r"to ask for the primary.*sentinel\|master"):
        await link_to(url).connect()


async def test_a_sentinel_that_cannot_be_followed_is_named_once(stack, tmp_path, caplog):
    server = await stack.enter_async_context(topologies.started(tmp_path / "1", find_server()))
    sentinel = topologies.sentinel(tmp_path / "sentinel", find_server(), port_of(server))
    hosts = (
        f"127.0.0.1:{await stack.enter_async_context(sentinel)},127.0.0.1:{(dead := free_port())}"
    )
    # A Sentinel without a password accepts any.
    async with made(f"redis+sentinel://:{PASSWORD}@{hosts}/main?sentinel_password=any") as node:
        (finding,) = [one for one in await node.operations.doctor() if one.subject == "Sentinel"]
        await asyncio.sleep(2.5)  # it is tried again
    assert f"{dead}/main/0 refused the connection" in finding.text
    # On a busy machine, the store itself may answer late.
    logged = [text for text in warnings(caplog) if "does not answer within" not in text]
    assert logged == [f"{finding.text}; {finding.hint}"]


REFUSALS = {
    "full": ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
    "read-only": ("REPLICAOF 127.0.0.1 {unused}", "REPLICAOF NO ONE"),
    "no replicas": ("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0"),
}


@pytest.mark.parametrize("starts_in_it", [False, True])
@pytest.mark.parametrize("refusal", REFUSALS)
async def test_a_refusal_is_logged_once_per_outage(stack, tmp_path, refusal, starts_in_it, caplog):
    server = await stack.enter_async_context(topologies.started(tmp_path, find_server()))
    begin, end = (text.format(unused=free_port()).split() for text in REFUSALS[refusal])
    node = made(server.url, lock_ttl_s=1.0)

    async def is_refused_often():
        counts = await run(server.url, "INFO", "commandstats")
        return (
            counts.get("cmdstat_evalsha", {}).get("calls", 0)
            + (counts.get("cmdstat_hello", {}).get("calls", 0) // 2)
            > 14
        )

    async def has_recovered():
        return node.status().ready and not (await node.operations.report()).blockers

    for outage in (1,) if starts_in_it else (1, 2):
        if starts_in_it:
            await run(server.url, *begin)
        if outage == 1:
            await stack.enter_async_context(node)
        await run(server.url, *begin)
        await run(server.url, "CONFIG", "RESETSTAT")
        node.installed_changed(f"1.{outage}")
        await eventually(is_refused_often, interval_s=0.5)
        await run(server.url, *end)
        await node.wait_settled(f"1.{outage}", timeout_s=WAIT_S)
        await eventually(has_recovered)
        about_store = [text for text in warnings(caplog) if str(port_of(server)) in text]
        kinds = [text.partition(":")[0].rpartition(" ")[2] for text in about_store]
        assert kinds.count("writes") == outage, about_store
        assert len(about_store) <= outage + starts_in_it, about_store


async def test_a_stop_does_not_blame_the_store_for_a_subscription(stack, tmp_path, caplog):
    server = await stack.enter_async_context(topologies.started(tmp_path, find_server()))
    async with made(server.url) as node:
        reports = node.operations.follow()
        await anext(reports)
        await anext(reports)
    await asyncio.sleep(0.1)
    await reports.aclose()
    assert warnings(caplog) == []


async def test_a_subscription_that_is_refused_later_is_logged(stack, tmp_path, caplog):
    server = await stack.enter_async_context(topologies.started(tmp_path, find_server()))
    await stack.enter_async_context(made(server.url))
    await run(server.url, "ACL", "SETUSER", "default", "-subscribe")
    await run(server.url, "CLIENT", "KILL", "TYPE", "pubsub")
    await until(lambda: any("permissions" in text for text in warnings(caplog)))

"""Single servers, Sentinels and Redis Clusters for tests, and links to them."""

import asyncio
import contextlib
import signal
import socket
import subprocess
import time

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.preflight import preflight
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.errors import ConfigError
from tests.support.operator_client import operator_client
from tests.support.ports import free_port
from tests.support.waiting import until

PATIENCE_S = 30.0
PASSWORD = "s3cret"
KEY = "{demo}record"


def link_to(url, timeout_s=2.0):
    return RedisLink(parse_store_url(url), timeout_s=timeout_s, slot_key=KEY)


@contextlib.asynccontextmanager
async def connected(link, **options):
    client = await link.connect(**options)
    try:
        yield client
    finally:
        await client.aclose()


@contextlib.asynccontextmanager
async def started(directory, binary, *extra, tcp=True, password=PASSWORD):
    async with EmbeddedServer(
        directory, binary=binary, tcp=tcp, password=password, extra_config=extra
    ) as server:
        yield server


def port_of(server):
    return int(server.url.rpartition(":")[2].partition("/")[0])


@contextlib.asynccontextmanager
async def sentinel(directory, binary, primary_port, password="", epoch=0, *, peers=()):
    """Start a Sentinel that starts no failover before `kill_primary`; `password`: its own."""
    directory.mkdir()
    port = free_port()
    lines = [
        f"port {port}",
        "bind 127.0.0.1",
        f"dir {directory}",
        f"sentinel monitor main 127.0.0.1 {primary_port} 1",
        f"sentinel auth-pass main {PASSWORD}",
        "sentinel down-after-milliseconds main 600000",
        "sentinel failover-timeout main 2000",
        f"sentinel config-epoch main {epoch}",
        *(f"sentinel known-sentinel main 127.0.0.1 {peer} {peer:040}" for peer in peers),
        *([f"requirepass {password}"] if password else []),
    ]
    config = directory / "sentinel.conf"
    config.write_text("\n".join(lines) + "\n")
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen([binary.path, str(config), "--sentinel"], stdout=log, stderr=log)
    try:
        await until(lambda: listens(port))
        yield port
    finally:
        process.send_signal(signal.SIGCONT)
        process.terminate()
        process.wait(10)


_REPLICATES = (f"masterauth {PASSWORD}", "repl-diskless-sync-delay 0")


async def pair(stack, directory, binary):
    """Start a primary and its replica, which can change places."""
    first = await stack.enter_async_context(started(directory / "1", binary, *_REPLICATES))
    return first, await replica(stack, directory / "2", binary, first)


async def replica(stack, directory, binary, primary, *extra):
    """Start one more replica."""
    follow = f"replicaof 127.0.0.1 {port_of(primary)}"
    return await stack.enter_async_context(started(directory, binary, *_REPLICATES, follow, *extra))


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


async def run_id(server):
    async with connected(link_to(server.url)) as client:
        return (await preflight(client)).run_id


def _sentinel_client(port, password):
    secret = f":{password}@" if password else ""
    return operator_client(f"redis://{secret}127.0.0.1:{port}")


async def kill_primary(primary, sentinel_ports, password):
    """Kill a primary, and let its Sentinels notice that soon."""
    for port in sentinel_ports:
        async with _sentinel_client(port, password) as client:
            await client.execute_command("SENTINEL", "SET", "main", "down-after-milliseconds", 300)
    await primary.kill()


async def watched_with_a_replica(port, password, replicas=1):
    """Wait until the Sentinel can fail over."""
    async with _sentinel_client(port, password) as client:
        deadline = time.monotonic() + PATIENCE_S
        while True:
            found = await client.sentinel_slaves("main")
            if [one["master-link-status"] for one in found] == ["ok"] * replicas:
                return
            assert time.monotonic() < deadline, "the Sentinel has found the replica"
            await asyncio.sleep(0.05)


def cluster_url(node):
    return f"redis+cluster://:{PASSWORD}@127.0.0.1:{port_of(node)}"


@contextlib.asynccontextmanager
async def cluster_node(directory, binary, *extra):
    """Start a server, and yield it with the port of its bus, which may be taken before Redis 7."""
    if binary.version >= (7,):
        bus = free_port()
        async with started(directory, binary, *extra, f"cluster-port {bus}") as node:
            yield node, bus
        return
    async with contextlib.AsyncExitStack() as stack:
        for attempt in range(10):
            try:
                node = await stack.enter_async_context(
                    started(directory / str(attempt), binary, *extra)
                )
                break
            except ConfigError as error:
                if "Address already in use" not in str(error):
                    raise
        yield node, port_of(node) + 10_000


@contextlib.asynccontextmanager
async def cluster(directory, binary, ranges, *, healthy=True):
    """Start a Redis Cluster with one node for each range of slots."""
    async with contextlib.AsyncExitStack() as stack:
        extra = ["cluster-enabled yes", f"masterauth {PASSWORD}"]
        nodes = []
        for number, slots in enumerate(ranges):
            node, bus = await stack.enter_async_context(
                cluster_node(directory / str(number), binary, *extra)
            )
            nodes.append((node, bus))
            async with operator_client(node.url) as client:
                await client.execute_command("CLUSTER", "ADDSLOTS", *range(slots[0], slots[1] + 1))
                await client.execute_command("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
        async with operator_client(nodes[0][0].url) as client:
            for node, bus in nodes[1:]:
                await client.execute_command("CLUSTER", "MEET", "127.0.0.1", port_of(node), bus)
        deadline = time.monotonic() + PATIENCE_S
        for node, _ in nodes:
            while healthy:
                async with operator_client(node.url) as client:
                    state = await client.execute_command("CLUSTER INFO")
                if state["cluster_state"] == "ok":
                    break
                assert time.monotonic() < deadline, state
                await asyncio.sleep(0.05)
        yield [node for node, _ in nodes]

"""Sets up a load test: a store, and a cluster of real nodes in several worker processes."""

from __future__ import annotations

import asyncio
import logging
import os
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from secrets import randbits, token_hex
from typing import Any

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.errors import redis_errors
from peerupgrade.adapters.redis.keys import Keys, slot_of
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.lock import RedisLockServer
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.core.messages.locks import AcquireLock
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.lab.loadtest.processes import WorkerProcess, ask_all, shared, workers

_log = logging.getLogger(__name__)

ALONE_MAX = 20  # up to this size, each node has its own process
PROCESSES = 2
_CONNECTIONS_MAX = 20_000
_FORMED_S, _FORMED_EACH_S = 60.0, 0.1
_POLL_S = 0.1
_POLLS_PER_CHECK = 10
_PINGS = 9
_LOCK_TRIES = 20
_TIMEOUT_S = 10.0
_MEMORY = "/dev/shm"  # noqa: S108 - temporary directories are made in it
_DISK = "/var/tmp"  # noqa: S108 - unlike /tmp, it is kept on a disk by convention


def parent_directory(*, on_disk: bool) -> str | None:
    """Return the directory for the files of a load test, or None for the default temporary one.

    The directory is on a disk if `on_disk` is set, and otherwise in memory. The result is None if
    it is not writable. Only small clusters belong on a disk. Hundreds of nodes that share one disk
    wait for each other's writes, which the nodes of a real cluster never do.
    """
    wanted = _DISK if on_disk else _MEMORY
    return wanted if os.access(wanted, os.W_OK) else None


def is_in_memory(path: Path) -> bool:
    """True if a file is kept in memory rather than on a disk."""
    return path.is_relative_to(_MEMORY)


@dataclass(frozen=True, slots=True)
class StoreFacts:
    """The resource use and the limits of a Redis server, as its INFO command reports them.

    Attributes:
        connections, connections_max: The number of open connections, and their limit.
        memory_bytes, memory_max_bytes: The used memory, and its limit or 0 without one.
        cpu_s: The CPU time of the server so far.
    """

    connections: int
    connections_max: int
    memory_bytes: int
    memory_max_bytes: int
    cpu_s: float


@dataclass(frozen=True, slots=True)
class StorePlace:
    """The Redis server of a load test, and a directory for the state of its nodes.

    Attributes:
        url: The URL of the store.
        home: The directory for the state of the nodes.
        server: The server that the test has started, or None for an existing store.
        mark: The prefix of the names of all clusters of this test.
    """

    url: str
    home: Path
    server: EmbeddedServer | None
    mark: str = field(default_factory=lambda: f"load-{token_hex(4)}")

    def new_cluster(self) -> str:
        """Return a new, unique cluster name for the load test.

        All these names have the same Redis Cluster hash slot, so all keys of the test are on one
        server.
        """
        slot = slot_of(self.mark)
        names = (f"{self.mark}-{number:x}" for number in count(randbits(32)))
        return next(name for name in names if slot_of(name) == slot)

    def _link(self) -> RedisLink:
        url, slot_key = parse_store_url(self.url), Keys(self.mark).record
        return RedisLink(url, timeout_s=_TIMEOUT_S, slot_key=slot_key)

    @asynccontextmanager
    async def connection(self, doing: str = "measure the store") -> AsyncIterator[StoreConnection]:
        """Open a connection to the Redis server that has the keys of the test's clusters.

        `doing` describes the purpose in error messages.

        Raises:
            UnavailableError, ConfigError: The server does not answer, or refuses the connection.
        """
        link = self._link()
        async with aclosing(await link.connect()) as connection:
            with redis_errors(link.url, doing):
                yield connection

    async def check_writes(self) -> None:
        """Check that the store accepts writes, with an empty write that changes nothing.

        Raises:
            UnavailableError, ConfigError: The store refuses writes.
        """
        async with self.connection("write to the store") as connection:
            await connection.ask("SETRANGE", Keys(self.mark).probe, 0, "")

    async def no_master_s(self, lock_ttl_s: float) -> float:
        """Return the seconds until a master can be elected; 0 unless the store has just started.

        A server that has just started may refuse the master's lock for as long as such a lock
        lasts, which is `lock_ttl_s`.
        """
        lock = RedisLockServer(self._link(), self.mark, ttl_s=lock_ttl_s, is_store=False)
        # One token for all tries, because one without an answer may still have taken the lock.
        request = AcquireLock(token_hex(16), ttl_ms=1)
        async with aclosing(lock):
            for _ in range(_LOCK_TRIES):  # a busy store misses the short time limit of a lock
                reply = await lock.call(request)
                if reply.answered:
                    break
        return reply.remaining_ms / 1000

    async def round_trip_s(self) -> float:
        """Measure the median round-trip time of a PING to the store, in seconds."""
        took_s = []
        async with self.connection() as connection:
            for _ in range(_PINGS):
                began_s = time.perf_counter()
                await connection.ask("PING")
                took_s.append(time.perf_counter() - began_s)
        return statistics.median(took_s)

    async def facts(self) -> StoreFacts:
        """Read the store's current connections, memory and CPU time."""
        async with self.connection() as connection:
            text = "".join(
                [await connection.ask("INFO", section) for section in ("clients", "memory", "cpu")]
            )
        info = dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
        return StoreFacts(
            connections=int(info["connected_clients"]),
            connections_max=int(info.get("maxclients", 0)),
            memory_bytes=int(info["used_memory"]),
            memory_max_bytes=int(info.get("maxmemory", 0)),
            cpu_s=float(info["used_cpu_user"]) + float(info["used_cpu_sys"]),
        )

    async def sent_bytes(self) -> int:
        """Return how many bytes the store's server has sent since it was started."""
        async with self.connection() as connection:
            text: str = await connection.ask("INFO", "stats")
        return int(text.partition("total_net_output_bytes:")[2].split()[0])

    async def clean(self) -> None:
        """Delete all keys of the load test from the store, or log which ones are left."""
        pattern = f"pu:{{{self.mark}*"
        cursor = "0"
        try:
            async with self.connection("delete the keys of the test") as connection:
                while True:
                    cursor, keys = await connection.ask(
                        "SCAN", cursor, "MATCH", pattern, "COUNT", 1000
                    )
                    if keys:
                        await connection.ask("UNLINK", *keys)
                    if cursor == "0":
                        return
        except PeerUpgradeError as error:
            _log.warning(
                "the keys '%s' are left in the store; delete them later: %s", pattern, error.message
            )


@asynccontextmanager
async def store_place(url: str, *, on_disk: bool = False) -> AsyncIterator[StorePlace]:
    """Provide a load test's store: the one at `url` or, if that is empty, a new server.

    At the end, an existing store has no key of the test left. The state of the nodes and of a new
    server is kept in memory, unless `on_disk` is set.

    Raises:
        UnavailableError, ConfigError: The store does not answer, or refuses writes.
    """
    async with AsyncExitStack() as stack:
        parent = parent_directory(on_disk=on_disk)
        folder = tempfile.TemporaryDirectory(prefix="peerupgrade-load-", dir=parent)
        home = Path(stack.enter_context(folder))
        if url:
            place = StorePlace(url, home, None)
            await place.check_writes()
            stack.push_async_callback(place.clean)
            yield place
            return
        extra = [f"maxclients {_CONNECTIONS_MAX}", "tcp-backlog 4096"]
        server = EmbeddedServer(home / "store", tcp=True, extra_config=extra)
        await stack.enter_async_context(server)
        yield StorePlace(server.url, home, server)


@dataclass(frozen=True, slots=True)
class Crowd:
    """The nodes of a load test, and the worker processes in which they run.

    The last node in `names` is upgraded last, which makes all nodes switch to the new version. The
    test measures how long that switch takes.
    """

    names: Sequence[str]
    workers: Sequence[WorkerProcess]
    place: StorePlace

    async def ask(self, do: str, **what: Any) -> list[Any]:
        """Call the method named `do` in all worker processes, and return their results.

        `what` has the method's keyword arguments.
        """
        return await ask_all(self.workers, do, **what)

    async def install(self, names: Sequence[str], version: str, quiet_s: float = 0.0) -> float:
        """Install a version on the named nodes, a group at a time.

        Return the monotonic time at which the last group got the version. Each worker process waits
        `quiet_s` seconds before it answers, so as not to disturb the switch that is being measured.
        """
        async with self.limit(f"were admitted with {version}"):
            moments = [
                await worker.ask("install", names=own, version=version, quiet_s=quiet_s)
                for worker in self.workers
                if (own := [name for name in worker.names if name in names])
            ]
        return float(max(moments))

    async def all_operate(self, version: str) -> None:
        """Wait until all nodes of the load test are serving, and behave as `version`."""

        async def reached() -> bool:
            return all(
                operating == version for share in await self.ask("operating") for operating in share
            )

        await self.until(reached, f"operate at {version}")

    async def complete(self, version: str) -> None:
        """Wait until all nodes of the load test know that the upgrade to `version` is complete."""

        async def reached() -> bool:
            return all(await self.ask("complete", version=version))

        await self.until(reached, f"know that {version} is complete")

    async def marks(self, version: str) -> dict[str, dict[str, float]]:
        """Return each node's event times for the switch to a version, by node and event name.

        An event is a stage of the switch, such as "received" or "confirmed". The times are seconds
        on the monotonic clock.
        """
        return {
            k: v for share in await self.ask("marks", version=version) for k, v in share.items()
        }

    async def until(self, reached: Callable[[], Awaitable[bool]], what: str) -> None:
        """Poll until `reached()` is true; `what` describes that condition in the error.

        Raises:
            UnavailableError: A node cannot continue.
            RuntimeError: It took too long.
        """
        async with self.limit(what):
            for number in count(1):
                if await reached():
                    return
                await asyncio.sleep(_POLL_S)
                if number % _POLLS_PER_CHECK == 0:
                    await self.ask("check")

    @asynccontextmanager
    async def limit(self, what: str) -> AsyncIterator[None]:
        """Raise `RuntimeError` if the block outlasts a limit that grows with the cluster's size.

        `what` completes the message "not all of N nodes ... in time".
        """
        try:
            async with asyncio.timeout(_FORMED_S + _FORMED_EACH_S * len(self.names)):
                yield
        except TimeoutError:
            raise RuntimeError(f"not all of {len(self.names)} nodes {what} in time") from None


@asynccontextmanager
async def gathered(
    place: StorePlace,
    count: int,
    processes: int = PROCESSES,
    *,
    whole: bool = False,
    module: str = "peerupgrade.lab.loadtest.worker",
) -> AsyncIterator[Crowd]:
    """Start the worker processes of a load test, and yield them before they run any nodes.

    Args:
        place: The store and the directory of the test.
        count: The number of nodes.
        processes: The number of processes that share the nodes.
        whole: Whether the nodes have all features, including gossip and an HTTP server. In a small
            cluster, each such node gets a process of its own.
        module: The Python module that each process runs.
    """
    names = [f"n{number:04}" for number in range(count)]
    alone = whole and count <= ALONE_MAX
    shares = shared(names, count if alone else min(processes, count))
    async with workers(module, shares) as made:
        yield Crowd(names, made, place)


async def begin(
    crowd: Crowd, worker: WorkerProcess, names: Sequence[str], cluster: str, **settings: Any
) -> None:
    """Create and start the named nodes in one worker process of a load test."""
    asked = {
        "installed": "1.0",
        "whole": False,
        "at_once": False,
        "home": str(crowd.place.home / cluster),
    }
    asked |= {"store": crowd.place.url, "cluster": cluster, **settings}
    await worker.ask("make", names=list(names), **asked)


async def form(crowd: Crowd, **settings: Any) -> str:
    """Start all nodes of a load test as a new cluster at version 1.0, and return its name.

    This returns once all nodes are serving. `settings` apply to every node.
    """
    cluster = crowd.place.new_cluster()
    settings["bootstrap_expect"] = len(crowd.names)
    async with crowd.limit("were admitted"):
        await asyncio.gather(
            *(begin(crowd, worker, worker.names, cluster, **settings) for worker in crowd.workers)
        )
    await crowd.all_operate("1.0")
    return cluster

"""The cluster of a load test: real nodes in several worker processes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import count
from typing import Any

from peerupgrade.lab.loadtest.processes import WorkerProcess, ask_all, shared, workers
from peerupgrade.lab.loadtest.store import StorePlace

ALONE_MAX = 20  # up to this size, each node has its own process
PROCESSES = 2
_FORMED_S, _FORMED_EACH_S = 60.0, 0.1
_POLL_S = 0.1
_POLLS_PER_CHECK = 10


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

"""The cluster of a load test: real nodes in several worker processes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from math import inf
from typing import Any

from peerupgrade.errors import UnavailableError
from peerupgrade.loadtest.processes import Marks, WorkerProcess, ask_all, shared, workers
from peerupgrade.loadtest.store import OUTAGE_S, StorePlace

ALONE_MAX = 20  # up to this size, each node has its own process
PROCESSES = 2
_FORMED_EACH_S, _GOSSIPING_EACH_S = 0.1, 1.0
_POLL_S = 0.1
_RAISE_S = 15.0
_POLLS_PER_CHECK = 10


def quiet_s(nodes: int) -> float:
    """Return how long the test leaves switching nodes alone, so that it does not slow them down."""
    return 0.2 + nodes / 2_000


@dataclass(frozen=True, slots=True)
class Crowd:
    """The nodes of a load test, and the worker processes in which they run.

    The last node in `names` is upgraded last, which makes all nodes switch to the new version. The
    test measures how long that switch takes. `formed_with` has the arguments of `begin` with which
    the cluster was formed.
    """

    names: Sequence[str]
    workers: Sequence[WorkerProcess]
    place: StorePlace
    formed_with: dict[str, Any] = field(default_factory=dict)

    @property
    def gossips(self) -> bool:
        """True if the nodes gossip."""
        return bool(self.formed_with.get("whole"))

    @property
    def quiet_s(self) -> float:
        """The result of `quiet_s` for this cluster."""
        return quiet_s(len(self.names))

    @property
    def patience_s(self) -> float:
        """How long a raise may take, which allows for two elections and for a lease to end."""
        waits_s = 2 * self.formed_with.get("lock_ttl_s", 0) + self.formed_with.get("lease_s", 0)
        return float(_RAISE_S + waits_s + _FORMED_EACH_S * len(self.names))

    @property
    def recovery_s(self) -> float:
        """How much longer anything may take if the store restarts or fails over."""
        return float(OUTAGE_S + self.formed_with.get("quarantine_s", 0) + self.patience_s)

    @property
    def clock_error_s(self) -> float:
        """The largest possible error of a time that was read from a worker's clock."""
        return max(worker.error_s for worker in self.workers)

    def worker_of(self, name: str) -> WorkerProcess:
        """Return the process of a node."""
        return next(worker for worker in self.workers if name in worker.names)

    async def lead(self, name: str) -> None:
        """Make a node the master."""

        async def leads() -> bool:
            return any(await self.ask("lead", name=name))

        await self.until(leads, f"let {name} be master")

    async def gossip_agrees(self) -> None:
        """Wait until all nodes know each other by gossip, and have the same news of each other."""
        known: dict[str, list[int]] = {}

        async def agrees() -> bool:
            for share in await self.ask("rosters"):
                known.update(share)
            rosters = {(size, digest) for size, digest in known.values()}
            return len(rosters) == 1 and rosters.pop()[0] >= len(self.names)

        if self.gossips and not await self.reaches(agrees, 2 * self.patience_s):
            name = min(known, key=known.__getitem__)
            raise UnavailableError(
                f"gossip has not settled: {name} on {self.worker_of(name).host} reaches"
                f" {known[name][0]} of {len(self.names)} nodes",
                hint="let the hosts reach each other on all UDP and TCP ports; if they do, or if"
                " there is only one, it is overloaded, so use fewer nodes or more hosts",
            )

    async def ask(self, do: str, **what: Any) -> list[Any]:
        """Call the method named `do` in all worker processes, and return their results."""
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
        await self.until(partial(self.all, "operate_at", version=version), f"operate at {version}")

    async def all(self, question: str, **what: Any) -> bool:
        """Return whether all worker processes answer a question with yes."""
        return all(await self.ask(question, **what))

    async def marks(self, version: str) -> Marks:
        """Return `NodeWorker.marks` of all nodes, on the monotonic clock of this process."""
        shares = zip(self.workers, await self.ask("marks", version=version), strict=True)
        return {k: v for worker, share in shares for k, v in worker.on_own_clock(share).items()}

    async def until(self, reached: Callable[[], Awaitable[bool]], what: str) -> None:
        """Poll until `reached()` is true; `what` describes that condition in the error.

        Raises:
            UnavailableError: A node cannot continue.
            RuntimeError: It took too long.
        """
        async with self.limit(what):
            await self.reaches(reached, inf)

    async def reaches(self, reached: Callable[[], Awaitable[bool]], within_s: float) -> bool:
        """Poll until `reached()` is true, or return False after `within_s`."""
        end_s, polls = time.monotonic() + within_s, count(1)
        while not await reached():
            if time.monotonic() > end_s:
                return False
            await asyncio.sleep(_POLL_S)
            if next(polls) % _POLLS_PER_CHECK == 0:
                await self.ask("check")
        return True

    @asynccontextmanager
    async def limit(self, what: str) -> AsyncIterator[None]:
        """Raise `RuntimeError` if the block outlasts a limit that grows with the cluster's size.

        `what` completes the message "not all of N nodes ... in time".
        """
        each_s = _GOSSIPING_EACH_S if self.gossips else _FORMED_EACH_S
        try:
            async with asyncio.timeout(self.recovery_s + each_s * len(self.names)):
                yield
        except TimeoutError:
            silent = (f"{one.names[0]} on {one.host}" for one in self.workers if one.owes_answer)
            awaited = "".join(f"; the worker of {worker} has not answered" for worker in silent)
            late = f"not all of {len(self.names)} nodes {what} in time"
            raise RuntimeError(late + awaited) from None


@asynccontextmanager
async def gathered(
    place: StorePlace,
    count: int,
    processes: int = PROCESSES,
    *,
    whole: bool = False,
    module: str = "peerupgrade.loadtest.worker",
) -> AsyncIterator[Crowd]:
    """Start worker processes that run `module`, for `count` nodes that `form` creates later.

    With `whole`, the nodes will gossip and serve HTTP. In a small cluster, each node then gets its
    own process.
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
    home = crowd.place.home  # on another host, the worker removes the directory itself
    asked = {
        "installed": "1.0",
        "whole": False,
        "at_once": False,
        "home": str(
            home.with_name(f"peerupgrade-{cluster}") if worker.host.name else home / cluster
        ),
    }
    asked |= {"store": crowd.place.url, "cluster": cluster, **settings}
    await worker.ask("make", names=list(names), **asked)


async def form(crowd: Crowd, **settings: Any) -> str:
    """Start a new cluster at 1.0 with these settings, and return its name once all nodes serve."""
    cluster = crowd.place.new_cluster()
    settings["bootstrap_expect"] = len(crowd.names)
    crowd.formed_with.update(settings, cluster=cluster)
    async with crowd.limit("were admitted"):
        await asyncio.gather(
            *(begin(crowd, worker, worker.names, cluster, **settings) for worker in crowd.workers)
        )
    await crowd.all_operate("1.0")
    await crowd.ask("endure_outages")
    return cluster

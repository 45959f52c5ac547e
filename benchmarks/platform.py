"""Deploys an application on a small platform of containers, with and without ephemeral nodes.

Each replica is a pair of containers, one with a node and one without. Both meet the same events and
get the same requests. Like a load balancer, the platform sends no requests to a replica that it
stops, kills or has frozen.

The node is made by the guide's recipe. Environment variables give it the changes of each release,
and shorten the lease, the quarantine and the bake time, so that a run takes minutes, not hours. A
run has each kind of deploy once. With `--trials 45`, each kind follows each kind of fault.
"""

from __future__ import annotations

import asyncio
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import aclosing
from dataclasses import dataclass, field
from itertools import cycle
from math import inf
from pathlib import Path

from benchmarks.containers import Container, Host
from benchmarks.frame import Figures, Goal, Run, note
from benchmarks.platform_app import UNREADABLE
from peerupgrade.adapters.embedded.server import EmbeddedServer

ABOUT = "deploys of containers under faults: failed requests, with a node and without one"
LASTS = "about 5 minutes"
TAKES = ("trials",)
GOALS = (
    Goal("additional_failed_requests", at_most=0.0),
    Goal("needs_of_an_operator", at_most=0.0),
    Goal("unreadable_formats", at_most=0.0),
    Goal("changes_activated_wrongly", at_most=0.0),
    Goal("changes_held_up_by_deploys", at_most=0.0),
)
_RAPID_DEPLOYS = 4
_LEASE_S, _BAKE_S, _ACTIVE_S = 4.0, 12.0, 120.0
_CRASH_S = 2.0  # how long a container of a crashing release lives
_SILENCE_S = 2 * _LEASE_S  # of a frozen process, or of the store
_RECONNECT_S = 3.0  # an outage lasts until the nodes have tried the store again
_FIGURES = (
    *("requests", "failed_requests_without_node", "additional_failed_requests"),
    *("failed_collection_requests_in_outage", "failed_gates_of_starts_in_outage"),
    *("needs_of_an_operator", "unreadable_formats", "changes_activated", "rollbacks"),
    *("crashes", "changes_activated_wrongly", "changes_held_up_by_deploys"),
)


@dataclass(eq=False)
class _Replica:
    gated: Container
    plain: Container
    has_joined: bool  # False: it started in an outage that is not over

    def __iter__(self) -> Iterator[Container]:
        return iter((self.gated, self.plain))


@dataclass
class _Platform:
    host: Host
    store: EmbeddedServer
    changes: list[str] = field(default_factory=list)  # of the release that is deployed
    serving: list[_Replica] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    outage_until_s: float = 0.0
    routing: asyncio.Lock = field(default_factory=asyncio.Lock)
    servers: Iterator[str] = field(default_factory=lambda: cycle(("uvicorn", "gunicorn")))

    # --- requests ---------------------------------------------------------------------------------

    async def send_requests(self) -> None:
        for number, path in enumerate(cycle(("/page", "/gate", "/note"))):
            async with self.routing:
                await self._ask(self.serving[number // 3 % len(self.serving)], path)
            await asyncio.sleep(0.02)

    async def _ask(self, replica: _Replica, path: str) -> None:
        began_s = time.monotonic()
        (status, text), (plain, _) = await asyncio.gather(*(one.ask(path) for one in replica))
        in_outage = began_s < self.outage_until_s
        self.counts["requests"] += 1
        self.counts["failed_requests_without_node"] += plain != 200
        if status == UNREADABLE:
            self._fault("unreadable_formats", text)
        elif status == 200 or plain != 200:
            replica.has_joined |= path == "/gate"
        elif in_outage and path == "/note":
            self.counts["failed_collection_requests_in_outage"] += 1
        elif in_outage and path == "/gate" and not replica.has_joined:
            self.counts["failed_gates_of_starts_in_outage"] += 1
        else:
            self._fault("additional_failed_requests", f"{path}: {status} {text}")

    def _fault(self, figure: str, detail: str) -> None:
        self.counts[figure] += 1
        note(f"{figure}: {detail}")

    # --- containers -------------------------------------------------------------------------------

    async def start(self, changes: list[str], *, is_broken: bool = False) -> bool:
        """Start a replica, and return whether it gets requests."""
        settings = {"store": self.store.url, "changes": changes}
        settings |= {"lease_s": _LEASE_S, "bake_s": _BAKE_S, "quarantine_s": 2}
        server = next(self.servers)
        pair = [await self.host.run(one, server, is_broken=is_broken) for one in (settings, {})]
        replica = _Replica(pair[0], pair[1], has_joined=self.outage_until_s < inf)
        started = await asyncio.gather(*(one.has_started() for one in replica))
        if all(started):
            self.serving.append(replica)
        elif any(started):
            self._fault("needs_of_an_operator", replica.gated.log.read_text()[-500:])
        return all(started)

    async def _take_oldest(self) -> _Replica:
        if len(self.serving) == 1:
            raise RuntimeError("only one replica is left, because the others did not start")
        async with self.routing:
            return self.serving.pop(0)

    async def _stop_oldest(self) -> None:
        await asyncio.gather(*(one.stop() for one in await self._take_oldest()))

    async def _roll(self, changes: list[str]) -> None:
        for _ in range(len(self.serving)):
            if await self.start(changes):
                await self._stop_oldest()

    @property
    def _with_change(self) -> list[str]:
        return [*self.changes, f"change-{len(self.changes) + 1}"]

    async def _crash(self, changes: list[str], duration_s: float) -> None:
        """Beside the stable replicas, start one again and again, and kill it soon after."""
        until_s = time.monotonic() + duration_s
        while time.monotonic() < until_s and await self.start(changes):
            await asyncio.sleep(_CRASH_S)
            async with self.routing:
                replica = self.serving.pop()
            await asyncio.gather(*(one.kill() for one in replica))
            self.counts["crashes"] += 1

    async def _newest_active(self) -> str:
        status, name = await self.serving[0].gated.ask("/gate")
        return name if status == 200 else ""

    async def _wait_active(self) -> None:
        deadline_s = time.monotonic() + _ACTIVE_S
        while await self._newest_active() != self.changes[-1]:
            if time.monotonic() > deadline_s:
                self._fault("needs_of_an_operator", f"{self.changes[-1]} does not become active")
                return
            await asyncio.sleep(0.5)
        self.counts["changes_activated"] = len(self.changes)

    # --- deploys ----------------------------------------------------------------------------------

    async def deploy(self) -> None:
        await self._roll(self.changes)

    async def deploy_change(self) -> None:
        self.changes = self._with_change
        await self._roll(self.changes)
        await self._wait_active()

    async def deploy_crash_loop(self) -> None:
        """A release keeps crashing for much longer than the bake time, and is rolled back."""
        changes = self._with_change
        await self._roll(changes)
        await self._crash(changes, 3 * _BAKE_S)
        if await self._newest_active() == changes[-1]:
            self._fault("changes_activated_wrongly", f"{changes[-1]} passes in a crash loop")
            self.changes = changes
            return
        await self._roll(self.changes)
        self.counts["rollbacks"] += 1

    async def deploy_hotfix(self) -> None:
        """A release crashes in its bake time, and is replaced by a fix with the same changes."""
        self.changes = self._with_change
        await self._roll(self.changes)
        await self._crash(self.changes, _BAKE_S)
        await self._roll(self.changes)
        await self._wait_active()

    async def deploy_and_revert(self) -> None:
        """A change is undone with `git revert`, and another one takes its place in the list."""
        await self._roll([*self.changes, "reverted"])
        await self._roll(self.changes)
        self.counts["rollbacks"] += 1
        await self.deploy_change()

    async def deploy_rapidly(self) -> None:
        """Each deploy brings a change, and follows before the bake time of the last has passed."""
        first = len(self.changes)
        for _ in range(_RAPID_DEPLOYS):
            self.changes = self._with_change
            await asyncio.gather(self._roll(self.changes), asyncio.sleep(0.75 * _BAKE_S))
        if await self._newest_active() not in self.changes[first:]:
            self._fault("changes_held_up_by_deploys", f"{self.changes[first]} is not active yet")
        await self._wait_active()

    async def deploy_and_roll_back(self) -> None:
        await self._roll(self.changes)
        await self._roll(self.changes)
        self.counts["rollbacks"] += 1

    async def deploy_change_and_roll_back(self) -> None:
        await self._roll(self._with_change)
        await self._roll(self.changes)
        self.counts["rollbacks"] += 1

    async def deploy_broken_release(self) -> None:
        await self.start(self._with_change, is_broken=True)

    # --- faults -----------------------------------------------------------------------------------

    async def scale(self) -> None:
        if await self.start(self.changes):
            await self._stop_oldest()

    async def kill(self) -> None:
        await asyncio.gather(*(one.kill() for one in await self._take_oldest()))
        await self.start(self.changes)

    async def freeze(self) -> None:
        replica = await self._take_oldest()
        for one in replica:
            one.send(signal.SIGSTOP)
        await asyncio.sleep(_SILENCE_S)
        waking = asyncio.create_task(self._ask(replica, "/note"))
        await asyncio.sleep(0.2)
        for one in replica:
            one.send(signal.SIGCONT)
        await waking
        self.serving.append(replica)

    async def lose_store(self) -> None:
        self.outage_until_s = inf
        await self.store.stop()
        await asyncio.gather(self.scale(), asyncio.sleep(_SILENCE_S))
        await self._bring_store_back()

    async def restart_store(self) -> None:
        self.outage_until_s = inf
        await self.store.kill()
        await self._bring_store_back()

    async def _bring_store_back(self) -> None:
        await self.store.start()
        self.outage_until_s = time.monotonic() + _RECONNECT_S


_DEPLOY_KINDS = (
    *(_Platform.deploy_change, _Platform.deploy_change_and_roll_back, _Platform.deploy),
    *(_Platform.deploy_broken_release, _Platform.deploy_and_roll_back),
    *(_Platform.deploy_crash_loop, _Platform.deploy_hotfix),
    *(_Platform.deploy_and_revert, _Platform.deploy_rapidly),
)
_FAULTS = (
    *(_Platform.lose_store, _Platform.kill, _Platform.freeze),
    *(_Platform.restart_store, _Platform.scale),
)


async def run(run: Run) -> Figures:
    with tempfile.TemporaryDirectory(prefix="peerupgrade-bench-") as directory:
        async with (
            EmbeddedServer(Path(directory, "store"), tcp=True) as store,
            aclosing(Host(Path(directory))) as host,
            asyncio.TaskGroup() as tasks,
        ):
            platform = _Platform(host, store)
            if not all(await asyncio.gather(platform.start([]), platform.start([]))):
                raise RuntimeError("the first containers do not start")
            client = tasks.create_task(platform.send_requests())
            deploys = run.trials(len(_DEPLOY_KINDS))
            for number in run.each(deploys, "deploying"):
                await _DEPLOY_KINDS[number % len(_DEPLOY_KINDS)](platform)
                # The two lengths have no common divisor, so each round makes other pairs.
                await _FAULTS[number % len(_FAULTS)](platform)
            client.cancel()
    return {"deploys": deploys, **{name: platform.counts[name] for name in _FIGURES}}

"""Worker process with real nodes that can also cause faults, and plain subscribers."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from redis.asyncio import Redis

from benchmarks.agents import memory_mib
from benchmarks.shared_records import read_once, share_records
from peerupgrade.adapters.ports import Bus, Store
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.agent.agent_node import AgentNode
from peerupgrade.api.metrics import metrics_text
from peerupgrade.core.messages.broadcasts import Broadcast, RecordChanged
from peerupgrade.core.messages.replies import Done, Reply
from peerupgrade.core.messages.requests import Commit, Request
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.rollout.commands import StartRollout
from peerupgrade.lab.loadtest.marks import BusFilter, noted
from peerupgrade.lab.loadtest.worker import NodeWorker, run_nodes
from peerupgrade.runtime.driving.driver import Ports
from peerupgrade.runtime.node import Node
from peerupgrade.runtime.program.turn_callbacks import TurnContext
from peerupgrade.settings import Settings


@dataclass(slots=True)
class Faults:
    """Faults of one node.

    Attributes:
        ignored: version whose records are ignored if they arrive by pub/sub.
        after: committed step -> function to call afterwards.
    """

    ignored: str = ""
    after: dict[str, Callable[[], None]] = field(default_factory=dict)


class FaultyStore:
    """A store whose commits cause faults."""

    def __init__(self, store: Store, faults: Faults) -> None:
        self._store, self._faults = store, faults
        self.history, self.refusal, self.aclose = store.history, store.refusal, store.aclose
        self.send_to_master = store.send_to_master
        self.read_notes, self.write_notes = store.read_notes, store.write_notes

    async def call(self, request: Request) -> Reply:
        """See `ports`."""
        reply = await self._store.call(request)
        if isinstance(request, Commit) and isinstance(reply, Done):
            cause = self._faults.after.pop(request.kind, None)
            if cause is not None:
                cause()
        return reply


class DeafBus(BusFilter):
    """Pub/sub that can ignore records."""

    def __init__(self, bus: Bus, faults: Faults) -> None:
        super().__init__(bus)
        self._faults = faults

    def pass_on(self, receive: Callable[[Broadcast], None], message: Broadcast) -> None:
        """See `BusFilter`."""
        is_record = isinstance(message, RecordChanged)
        if not is_record or str(message.record.acting) != self._faults.ignored:
            receive(message)


_FAULTS: defaultdict[str, Faults] = defaultdict(Faults)  # by the name of the node


@asynccontextmanager
async def _faulty(settings: Settings) -> AsyncIterator[tuple[Ports, list[RedisLink]]]:
    async with noted(settings) as (ports, links):
        faults = _FAULTS[settings.name]
        store, bus = FaultyStore(ports.store, faults), DeafBus(ports.bus, faults)
        yield replace(ports, store=store, bus=bus), links


def ended_file(pid: int) -> Path:
    """Return the file in which a process records when it received SIGTERM."""
    return Path(tempfile.gettempdir(), f"peerupgrade-bench-ended-{pid}")


STEPS = ("drain", "install", "verify", "undrain")


def _installing(settings: Settings, *, commands: bool, install_s: float) -> AgentNode:
    """Make a node like one of an agent, so rollouts can upgrade it.

    Its steps are commands that do nothing, or only the installation, which takes `install_s`.
    """
    node, installed = (
        AgentNode(settings, connect=partial(noted, read=read_once)),
        settings.installed,
    )

    async def read() -> tuple[str, str]:
        return installed, settings.lowest_supported

    async def run(context: TurnContext) -> None:
        nonlocal installed
        if commands:
            process = await asyncio.create_subprocess_exec("true")
            await process.wait()
        if context.step == "install":
            if install_s:
                await asyncio.sleep(install_s)
            installed = context.version

    node.read_installed_with(read)
    for step in STEPS if commands else ("install",):
        node.on_turn(step)(run)
    return node


class Worker(NodeWorker):
    """Operations of the process."""

    connect = staticmethod(_faulty)

    def __init__(self) -> None:
        super().__init__()
        self._make_node = super().make_node
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self._on_sigterm)
        self._ending: asyncio.Task[None] | None = None
        self._listening: list[asyncio.Task[None]] = []
        self._received_s: list[float] = []

    def _on_sigterm(self) -> None:
        """Stop all nodes, which stay members that are away, then end the process."""
        began_s = time.monotonic()
        self._ending = asyncio.create_task(self._end(began_s))

    async def _end(self, began_s: float) -> None:
        await asyncio.gather(*(node.stop(leave=False) for node in self.nodes.values()))
        ended_file(os.getpid()).write_text(str(began_s))
        os._exit(0)

    def make_node(self, settings: Settings) -> Node:
        """See `NodeWorker`."""
        return self._make_node(settings)

    async def install_by_rollouts(self, commands: bool, install_s: float = 0.0) -> int:
        """Let rollouts upgrade the nodes that are made later; see `_installing`."""
        share_records()
        self._make_node = partial(_installing, commands=commands, install_s=install_s)
        return 0

    async def start_rollout(self, name: str, version: str, percent: int) -> int:
        """Start a rollout in which a percentage of the nodes may be down, at least one."""
        strategy = Strategy(budget_percent=percent)
        command = StartRollout(parse_version(version), "benchmark", strategy=strategy)
        await self.nodes[name].operations.run_command(command)
        return 0

    async def epoch(self, name: str) -> int:
        """Return how often the cluster has had another master."""
        record = self.nodes[name].status().record
        return record.epoch if record is not None else 0

    async def metrics_s(self, name: str) -> tuple[float, float]:
        """Return how long a node needs to export its metrics, and how long it computes for that."""
        began_s, cpu_s = time.perf_counter(), time.thread_time()
        metrics_text(self.nodes[name].operations)
        return time.perf_counter() - began_s, time.thread_time() - cpu_s

    async def stop(self, name: str) -> int:
        """Let a node leave the cluster."""
        await self.nodes.pop(name).stop(leave=True)
        return 0

    async def vitals(self) -> dict[str, float]:
        """Return the resource usage of the process."""
        traffic = [
            one for node in self.nodes.values() if (one := node.operations.traffic()) is not None
        ]
        return {
            "cpu_s": time.process_time(),
            "memory_mib": memory_mib([os.getpid()]),
            "files": len(os.listdir("/proc/self/fd")),  # noqa: PTH208 - pathlib opens one more
            "tasks": len(asyncio.all_tasks()),
            "packets": sum(one.sent for one in traffic),
            "bytes": sum(one.sent_bytes for one in traffic),
        }

    # --- faults -----------------------------------------------------------------------------------

    async def without_faults(self) -> int:
        """Spare the nodes that are made later the time that their faults take."""
        self.connect = noted
        return 0

    async def ignore_record(self, version: str) -> int:
        """Ignore records of a version that arrive by pub/sub; "": ignore none."""
        for name in self.nodes:
            _FAULTS[name].ignored = version
        return 0

    async def after(self, step: str, kill: str, pid: int) -> int:
        """Send a signal to a process as soon as a node here has committed a step."""
        number = signal.Signals[kill]
        for name in self.nodes:
            _FAULTS[name].after = {step: partial(os.kill, pid, number)}
        return 0

    async def resign(self) -> float:
        """Let the master resign if it is here; return the time."""
        began_s = time.monotonic()
        await asyncio.gather(*(node.operations.resign() for node in self.nodes.values()))
        return began_s

    # --- subscribers with redis-py ----------------------------------------------------------------

    async def subscribe(self, store: str, channel: str, count: int) -> int:
        """Start subscribers, written as in any application."""
        ready = [asyncio.Event() for _ in range(count)]
        self._listening = [asyncio.create_task(self._listen(store, channel, one)) for one in ready]
        await asyncio.gather(*(one.wait() for one in ready))
        gc.freeze()  # otherwise the nodes would be slower beside them
        return count

    async def _listen(self, store: str, channel: str, ready: asyncio.Event) -> None:
        async with Redis.from_url(store, protocol=2) as client, client.pubsub() as pubsub:
            await pubsub.subscribe(channel)
            async for message in pubsub.listen():
                if message["type"] == "message":
                    self._received_s.append(time.monotonic())
                else:
                    ready.set()

    async def received(self) -> list[float]:
        """Return when the subscribers received a message, since the last call."""
        received_s, self._received_s = self._received_s, []
        return received_s


if __name__ == "__main__":
    run_nodes(Worker)

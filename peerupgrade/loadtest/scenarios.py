"""The scenarios of the load test: what happens around the upgrade of the last node.

A scenario only causes a fault; `upgrade.py` measures and checks the raise. Faults hit nodes at the
beginning of `Crowd.names`, and the node at its end is upgraded last. If a fault affects a whole
process, as a kill does, the first worker process runs only the nodes that it should hit.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from math import ceil
from signal import SIGKILL, Signals
from typing import ClassVar

from peerupgrade.loadtest.crowd import Crowd, begin
from peerupgrade.loadtest.processes import Marks

SLOW_S, CUT_S = 0.5, 1.0


class Scenario:
    """The scenario without a fault, and the base of all others.

    Attributes:
        about: What happens, as a sentence.
        struck: What the fault does to a node, for a sentence such as "3 nodes were slow".
    """

    name: ClassVar = "steady"
    about: ClassVar = "Nothing goes wrong; the nodes are upgraded in turn."
    struck: ClassVar = ""

    def apart(self, _nodes: int) -> int:
        """Return how many of the first nodes need a process of their own."""
        return 0

    def master(self, crowd: Crowd) -> str:
        """Return the node that should be master before the last upgrade."""
        return crowd.names[-2]

    async def prepare(self, crowd: Crowd, version: str) -> None:
        """Set the fault up, when only the last node still lacks the version."""

    async def upgrade_last(self, crowd: Crowd, version: str) -> None:
        """Upgrade the last node."""
        await crowd.install(crowd.names[-1:], version, crowd.quiet_s)

    async def finish(self, _crowd: Crowd, _version: str) -> Marks:
        """End the fault, and return any further marks, such as those of nodes that have left."""
        return {}


class MasterLast(Scenario):
    """The master restarts last, so the raise needs an election first."""

    name = "master-last"
    about = "The master is the last node to restart, as in every rollout."
    struck = "restarted as master"

    def master(self, crowd: Crowd) -> str:
        """Return the last node."""
        return crowd.names[-1]

    async def upgrade_last(self, crowd: Crowd, version: str) -> None:
        """Stop the last node, and start it with the new version."""
        last = crowd.names[-1]
        await crowd.worker_of(last).ask("restart", name=last, version=version)
        await asyncio.sleep(crowd.quiet_s)


@dataclass
class MasterKilled(Scenario):
    """The master fails after it has committed `step`, or before the raise if that is empty.

    A raise waits for a member that is down until its lease ends, and by default it has none. So
    the process is started again, as a supervisor would.
    """

    name = "master-killed"
    about = "The master's process is killed during the raise, and started again."
    struck = "killed as master"

    step: str = "floor"
    signal: Signals = SIGKILL
    failed_s: float | None = field(default=None, init=False)

    def apart(self, _nodes: int) -> int:
        """Give the master its own process, because that process is killed."""
        return 1

    def master(self, crowd: Crowd) -> str:
        """Return the first node."""
        return crowd.names[0]

    async def prepare(self, crowd: Crowd, version: str) -> None:
        """Tell the master after which commit it will fail."""
        await crowd.ask("arm", names=crowd.names[:1], version=version, last_step=self.step)

    async def upgrade_last(self, crowd: Crowd, version: str) -> None:
        """Upgrade the last node, and bring the master back once it has failed."""
        worker, within_s = crowd.workers[0], crowd.patience_s if self.step else 0.0
        fail = worker.ask("fail", name=crowd.names[0], number=self.signal, within_s=within_s)
        install = crowd.install(crowd.names[-1:], version)
        at_s, _ = await asyncio.gather(fail, install) if self.step else (await fail, await install)
        self.failed_s = None if at_s is None else at_s - worker.offset_s
        if self.failed_s is not None:
            await self.bring_back(crowd, version)

    async def bring_back(self, crowd: Crowd, version: str) -> None:
        """Start the master's process again."""
        worker = crowd.workers[0]
        await worker.process.wait()
        await worker.start()
        await worker.compare_clocks()
        await worker.ask("endure_outages")
        await worker.ask("expect", last=crowd.names[-1], version=version)
        await begin(crowd, worker, worker.names, **crowd.formed_with, installed=version)

    async def finish(self, crowd: Crowd, version: str) -> Marks:
        """Return when the master failed, when the next one was elected, and when it was back."""
        if self.failed_s is None:
            return {}
        shares = zip(crowd.workers, await crowd.ask("masters"), strict=True)
        claims_s = [at - one.offset_s for one, share in shares for at in share.values() if at]
        marks = {
            "struck": self.failed_s,
            "elected": min((at_s for at_s in claims_s if at_s > self.failed_s), default=None),
            "returned": (await crowd.marks(version))[crowd.names[0]].get("admitted"),
        }
        return {crowd.names[0]: {what: at_s for what, at_s in marks.items() if at_s}}


@dataclass
class LostBroadcast(Scenario):
    """A `share` of the nodes must learn the new version by gossip."""

    name = "lost-broadcast"
    about = (
        "A tenth of the nodes lose the store after acknowledging the raise, and learn the version"
        f" from their peers. Each gets the store back {CUT_S:g} s after its switch."
    )
    struck = "cut off from the store"

    share: float = 0.1

    async def prepare(self, crowd: Crowd, version: str) -> None:
        """Choose nodes from all over the cluster, as a faulty network switch would."""
        names = crowd.names if self.share == 1 else crowd.names[: -2 : round(1 / self.share)]
        await crowd.ask("arm", names=names, version=version, cut_s=CUT_S)


@dataclass
class SlowNodes(Scenario):
    """A slow callback delays its own node, but a blocked event loop delays every node."""

    name = "slow-nodes"
    about = (
        f"One node in fifty needs {SLOW_S:g} s longer: for its callback in the first raise, for a"
        " blocked event loop in the second, and so on."
    )
    struck = "slowed down"

    _raises: int = 0

    def apart(self, nodes: int) -> int:
        """Give the slow nodes their own process, so that they block no others."""
        return max(1, nodes // 50)

    async def prepare(self, crowd: Crowd, version: str) -> None:
        """Make the nodes of the first worker slow."""
        worker, self._raises = crowd.workers[0], self._raises + 1
        fault = {"callback_s" if self._raises % 2 else "block_s": SLOW_S}
        await worker.ask("arm", names=worker.names, version=version, **fault)


class Churn(Scenario):
    """Short-lived nodes, called visitors, come and go. They are checked, but not timed."""

    name = "churn"
    about = "Further nodes with the new release keep joining and leaving."
    struck = "added and removed"

    def apart(self, _nodes: int) -> int:
        """Leave only one ordinary node in the process that runs the visitors."""
        return 1

    async def prepare(self, crowd: Crowd, version: str) -> None:
        """Begin the churn, with one visitor at a time for every fifty nodes."""
        at_once = ceil(len(crowd.names) / 50)
        await crowd.workers[0].ask("begin_churn", version=version, at_once=at_once)
        await asyncio.sleep(SLOW_S)

    async def finish(self, crowd: Crowd, version: str) -> Marks:
        """End the churn, and return the marks of the visitors."""
        worker = crowd.workers[0]
        visitors = await worker.ask("end_churn", version=version, within_s=crowd.recovery_s)
        for marks in visitors.values():
            marks["struck"] = marks["admitted"]
        return worker.on_own_clock(visitors)


SCENARIOS: dict[str, type[Scenario]] = {
    kind.name: kind
    for kind in (Scenario, MasterLast, MasterKilled, LostBroadcast, SlowNodes, Churn)
}

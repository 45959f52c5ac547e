"""Worker process with several real nodes, each with its own connections and state.

Each is a `Node`, as in any application, but its connections and disk record the times of important
events. Exchanging packets with other nodes (gossip) and serving HTTP are optional, so that one
machine can run a thousand nodes without them.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from peerupgrade.adapters.redis.errors import NO_FREE_CONNECTION
from peerupgrade.core.model.receipts import is_anonymous
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import UnavailableError
from peerupgrade.loadtest.marks import NOTES, NodeTimes, noted
from peerupgrade.loadtest.processes import run_worker
from peerupgrade.loadtest.store import OUTAGE_S
from peerupgrade.loadtest.two_phase import BareNodes
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.resources.connections import Connect
from peerupgrade.settings import Settings

_PORTION = 50  # so many nodes of one process are started or upgraded at a time
_GROUPS = 15  # the gossiping nodes of one process are upgraded in this many groups
_BETWEEN_S = 0.01
_FAILING_S = 5.0  # a store that does not answer for a shorter time may only be busy


class NodeWorker:
    """Runs many nodes in one process of a load test; the parent process calls its methods.

    Attributes:
        connect: Opens the connections of each node.
        nodes: The nodes of this process, by name.
    """

    connect: Connect = staticmethod(noted)

    def __init__(self) -> None:
        self.nodes: dict[str, Node] = {}
        self._bare: BareNodes
        self._last = self._version = ""  # the node and the version of the expected upgrade
        self._to_switch: set[str] = set()
        self._busy_s = (0.0, 0.0)  # when the upgrade was expected, and when all nodes had switched
        self._endures_s = 0.0  # for how long the store may fail
        self._failing_s: float | None = None  # when the store first failed in this upgrade
        self._failure = ""  # the message of its latest failure
        self._witness = ""  # the node that notes the outages
        self._outage_s = 0.0  # the total length of the outages that have ended in this upgrade
        self._down_s: float | None = None  # when the current outage began

    async def make(
        self,
        names: list[str],
        home: str,
        installed: str,
        whole: bool,
        at_once: bool,
        **settings: Any,
    ) -> int:
        """Create and start the named nodes, and return the id of this process.

        Unless `whole` is set, the nodes neither gossip nor serve HTTP. Unless `at_once` is set,
        they start in groups, each after the previous group was admitted. Each keeps its state in a
        subdirectory of `home`.
        """
        settings, self._witness = {"quarantine_s": 0.0} | settings, names[-1]
        if not whole:
            settings |= {"gossip": "", "listen": ""}
        for name in names:
            self.nodes[name] = self.noted_node(
                Settings(
                    name=name,
                    installed=installed,
                    state_dir=str(Path(home, name)),
                    **settings,
                )
            )
        # The garbage collector would scan the objects of all nodes, a cost that no real agent has.
        gc.disable()
        try:
            portion = len(names) if at_once else 1 if whole else _PORTION
            for at in range(0, len(names), portion):
                some = names[at : at + portion]
                await asyncio.gather(*(self._begin(self.nodes[name], whole) for name in some))
                if not at_once:
                    await self._until_all(lambda notes: bool(notes.admitted_s), some)
        finally:
            gc.freeze()  # as an agent does
            gc.enable()
        return os.getpid()

    def make_node(self, settings: Settings) -> Node:
        """Create a node whose connections record the times of events."""
        return Node(settings, connect=self.connect)

    def noted_node(self, settings: Settings) -> Node:
        """Create a node, and note when it switches, and when it hears of the last upgrade."""
        node, name = self.make_node(settings), settings.name
        internals, notes = internals_of(node), NOTES[name]
        operating: Version | None = None
        heard = ""

        def look() -> None:
            nonlocal operating, heard
            connected = internals.process.lifetime.connected
            assert connected is not None
            core = connected.core
            if core.membership.operating is not operating:
                operating = core.membership.operating
                if (version := node.operating) is not None and node.is_active(version):
                    self._switched(name, version)
            if heard != self._version and core.gossip is not None and name != self._last:
                heartbeat = core.gossip.roster.heartbeats.get(self._last)
                if heartbeat and heartbeat.number and heartbeat.installed == self._version:
                    notes.mark(heard := self._version, "heard")

        node.on_acting(lambda version, _previous: notes.mark(version, "called"))
        internals.after_input.append(look)
        if name == self._witness:
            internals.after_input.append(partial(self._note_outage, node))
        return node

    def _note_outage(self, node: Node) -> None:
        """Note when a node loses its store, and when the members have verified it again."""
        connected = internals_of(node).process.lifetime.connected
        assert connected is not None
        own, failing_s = connected.core.membership, connected.ports.bus.failing_s
        is_formed = own.persisted_state.record is not None
        if failing_s or own.store_failure or (is_formed and own.view and not own.view.verified):
            self._down_s = self._down_s or time.monotonic() - failing_s
        elif self._down_s and own.view:
            self._outage_s += time.monotonic() - self._down_s
            self._down_s = None

    async def outage_s(self) -> float:
        """Return for how long the store was unusable since the previous upgrade."""
        return self._outage_s + (time.monotonic() - self._down_s if self._down_s else 0.0)

    async def endure_outages(self) -> None:
        """From now on, wait if the store fails. Until it has worked once, a failure is an error."""
        self._endures_s = OUTAGE_S

    async def is_store_anonymous(self) -> bool:
        """Return whether the store hides its identity."""
        view = internals_of(self.nodes[self._witness]).membership.view
        return view is not None and is_anonymous(view.identity)

    def _switched(self, name: str, version: str) -> None:
        NOTES[name].mark(version, "switched")
        if version == self._version and name in self._to_switch:
            self._to_switch.remove(name)
            if not self._to_switch:
                self._busy_s = (self._busy_s[0], _busy_so_far_s())

    async def expect(self, last: str, version: str) -> None:
        """Get ready to measure the raise that follows the upgrade of the node `last`."""
        self._last, self._version, self._to_switch = last, version, set(self.nodes)
        self._busy_s = (_busy_so_far_s(), 0.0)

    async def has_converged(self) -> bool:
        """Return whether all nodes of this process have seen the expected upgrade to its end."""
        for name, node in self.nodes.items():
            marks = NOTES[name].marks[self._version]
            has_heard = "heard" in marks or name == self._last or not node.settings.gossip
            if not (has_heard and "switched" in marks and "confirmed" in marks):
                return False
        return await self.complete(self._version)

    async def busy_s(self) -> float:
        """Return how long this process computed or waited for a processor in the expected raise."""
        return max(0.0, self._busy_s[1] - self._busy_s[0])

    async def active(self, version: str) -> list[str]:
        """Return the nodes whose gate for a version is open."""
        return [name for name, node in self.nodes.items() if node.is_active(version)]

    async def rosters(self) -> dict[str, tuple[int, int]]:
        """Return how many nodes each node reaches by gossip, and a hash of its news of them."""
        cores = {name: internals_of(node).connected.core for name, node in self.nodes.items()}
        rosters = {name: core.witness.roster for name, core in cores.items()}
        return {name: (len(roster.present), roster.digest) for name, roster in rosters.items()}

    async def why(self) -> str:
        """Return what the cluster itself names as the reasons for which the upgrade waits."""
        if any(NOTES[name].lacks_replicas for name in self.nodes):
            return "The store's replicas do not confirm the master's decisions; see min_replicas."
        if self._failing_s:
            return f"A node has reported: {self._failure}."
        if self._last not in self.nodes:
            return ""
        report = await self.nodes[self._last].operations.report()
        reasons = "; ".join(blocker.evidence for blocker in report.blockers[:3])
        return f"The cluster says: {reasons}." if reasons else ""

    async def doctor(self) -> list[str]:
        """Return what `peerupgrade doctor` finds wrong with the servers."""
        findings = await next(iter(self.nodes.values())).operations.doctor()
        return [f"{one.subject}: {one.text}" for one in findings if one.level != "ok"]

    async def clock_s(self) -> float:
        """Return the time on the monotonic clock."""
        return time.monotonic()

    async def _begin(self, node: Node, whole: bool) -> None:
        await node.start()
        if whole:
            await node.serve()

    async def _until_all(self, reached: Callable[[NodeTimes], bool], names: list[str]) -> None:
        for name in names:
            while not reached(NOTES[name]):
                await asyncio.sleep(_BETWEEN_S)
                await self._check(self.nodes[name])

    async def check(self) -> None:
        """Raise the `PeerUpgradeError` of any node that cannot continue."""
        for node in self.nodes.values():
            await self._check(node)

    async def _check(self, node: Node) -> None:
        operations = node.operations
        if not operations.live():
            raise await node.wait_ended()
        status = operations.status()
        causes = (
            operations.driver.store_refusal,
            status.store_unreachable_s > _FAILING_S and status.store_failure,
            status.quorum_lost_s > _FAILING_S and operations.ports.locks[0].failure,
        )
        if cause := next(filter(None, causes), None):
            self._failing_s, self._failure = self._failing_s or time.monotonic(), str(cause)
            is_full = NO_FREE_CONNECTION in self._failure  # more tries would lock other clients out
            if is_full or time.monotonic() >= self._failing_s + self._endures_s:
                raise UnavailableError(self._failure)

    async def operate_at(self, version: str) -> bool:
        """Return whether all nodes of this process serve, and behave as `version`."""
        return all(node.operating == version for node in self.nodes.values())

    async def complete(self, version: str) -> bool:
        """Return whether all nodes of this process know that the upgrade to `version` is done."""
        records = [node.status().record for node in self.nodes.values()]
        return all(
            record is not None and str(record.data) == version and record.upgrade is None
            for record in records
        )

    async def install(self, names: list[str], version: str, quiet_s: float = 0.0) -> float:
        """Install a version on the named nodes, a group at a time.

        Return the monotonic time at which the last group got the version. Without groups, many
        nodes on one machine would delay each other until the store seems dead. The method returns
        only after `quiet_s` seconds, because its caller would take processor time from the switch
        that is being measured.
        """
        # A node that gossips tells all others of its upgrade, so only few go at a time.
        portion = 1 + len(names) // _GROUPS if self.nodes[names[0]].settings.gossip else _PORTION
        for at in range(0, len(names), portion):
            some = names[at : at + portion]
            if at:
                await asyncio.sleep(_BETWEEN_S)
            began_s = time.monotonic()
            for name in some:
                NOTES[name].mark(version, "upgraded")
                self.nodes[name].installed_changed(version)
            if len(names) > portion:
                await self._until_all(lambda notes: "admitted" in notes.marks[version], some)
        await asyncio.sleep(quiet_s)
        return began_s

    async def marks(self, version: str) -> dict[str, dict[str, float]]:
        """Return the monotonic times of a switch, by node and by event, such as "confirmed"."""
        return {name: NOTES[name].marks[version] for name in self.nodes}

    async def forget(self) -> None:
        """Delete the event times that this process has recorded for all versions."""
        for notes in NOTES.values():
            notes.marks.clear()
        self._outage_s, self._failing_s = 0.0, None

    async def masters(self) -> dict[str, float]:
        """Return the monotonic time at which each node last became master, or 0 if never."""
        return {name: NOTES[name].claimed_s for name in self.nodes}

    async def calls(self) -> dict[str, int]:
        """Return how many requests of each kind this process's nodes have sent to the store."""
        return dict(sum((notes.calls for notes in NOTES.values()), Counter()))

    async def cpu_s(self) -> float:
        """Return the CPU time of the process."""
        return time.process_time()

    # --- the minimal nodes for comparison ---------------------------------------------------------

    async def start_bare(self, store: str, cluster: str, nodes: int, home: str) -> None:
        """Start one minimal node for each real node here; `nodes` counts those of all processes."""
        if hasattr(self, "_bare"):
            await self._bare.aclose()
        self._bare = BareNodes(store, cluster, nodes)
        await self._bare.start(len(self.nodes), Path(home, str(os.getpid())))
        gc.freeze()  # or scanning their objects would slow the real nodes down

    async def raise_bare(self) -> float:
        """Lead all minimal comparison nodes through one switch; return its monotonic start time."""
        return await self._bare.raise_all()

    async def switched_bare(self) -> list[float]:
        """Return the monotonic time at which each minimal comparison node last switched."""
        return self._bare.switched_s()


def _busy_so_far_s() -> float:
    """Return for how long this process has computed or, on Linux, waited for a processor."""
    with suppress(OSError):
        return time.process_time() + int(Path("/proc/self/schedstat").read_text().split()[1]) / 1e9
    return time.process_time()


def run_nodes(make: type[NodeWorker]) -> None:
    """Run as a worker process of a load test."""
    logging.getLogger("peerupgrade").setLevel(logging.ERROR)  # a thousand nodes log the same
    run_worker(make)


if __name__ == "__main__":
    run_nodes(NodeWorker)

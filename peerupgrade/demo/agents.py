"""The cluster of the demo: on each node an agent, which runs the service.

The agents are real ones, and do all the work of an upgrade. The home directory of a node contains
the installed version (VERSION), and a file while the load balancer leaves the node out (drained).
"""

from __future__ import annotations

import asyncio
import os
import shlex
import sys
import time
from collections.abc import Callable, Mapping
from itertools import count
from pathlib import Path

from aiohttp import ClientError, ClientSession

from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.api.client import Client
from peerupgrade.api.discovery import find
from peerupgrade.api.structs.members import Member
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.testing.child import Child

OLD, NEW = "1.0", "2.0"
_POLL_S = 0.05
_WATCH_S = 0.2
_DRAIN_S = 0.2  # the requests in progress take a few milliseconds
_STOP_S = 10.0
_LOG_LINES = 5


class DemoError(PeerUpgradeError):
    """When: the demo cannot continue. State after: it ends all its processes.

    What to do: follow the hint.
    """


class DemoNode:
    """One node of the demo cluster: an agent, and the web service that it runs.

    Attributes:
        agent: The process of the agent.
        member: The agent's entry in the cluster's list of members, as it was last read.
        is_ready: Whether the service said that it accepts requests when the demo last polled it.
        is_killed: Whether the agent was killed on purpose.
        requests: The number of requests that were sent to the node.
    """

    def __init__(self, home: Path) -> None:
        home.mkdir()
        self.name = home.name
        self.home = home
        self.agent = Child(f"the agent of {self.name}", home / "log")
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.member = Member()
        self.is_ready = self.is_killed = False
        self.requests = 0

    def install(self, version: str) -> None:
        """Install a version on this demo node by writing its VERSION file."""
        (self.home / "VERSION").write_text(version, encoding="ascii")

    async def drain(self) -> None:
        """Take this node out of the demo's load balancer, and wait for requests in progress."""
        (self.home / "drained").touch()
        await asyncio.sleep(_DRAIN_S)

    def undrain(self) -> None:
        """Let the demo's load balancer send requests to this node again."""
        (self.home / "drained").unlink(missing_ok=True)

    @property
    def is_available(self) -> bool:
        """Whether the demo's load balancer may send this node a request."""
        return self.is_ready and self.is_in_rotation

    @property
    def is_in_rotation(self) -> bool:
        """Whether this node is neither drained nor killed, whatever its service last said."""
        return not self.is_killed and not (self.home / "drained").exists()

    def options(self, cluster: str, nodes: int) -> Mapping[str, str]:
        """Return the command-line options of this node's agent, in a cluster of `nodes` nodes."""
        service = [sys.executable, "-m", "peerupgrade.demo.service"]
        version, drained = (shlex.quote(str(self.home / name)) for name in ("VERSION", "drained"))
        beside = {"run-listen": f"127.0.0.1:{self.port}"}
        balanced = {
            "drain-command": _shell(f"touch {drained}; sleep {_DRAIN_S}"),
            "undrain-command": f"rm -f {drained}",
        }
        return {
            "name": self.name,
            "cluster": cluster,
            "state-dir": str(self.home / "state"),
            "bootstrap-expect": str(nodes),
            "quarantine-s": "1",
            "stop-timeout-s": "3",
            "healthy-after-s": "0.3",
            # Without a probe, the agent would undrain a service that does not listen yet.
            "health-url": f"{self.url}/readyz",
            "health-interval-s": "0.2",
            "installed-command": f"cat {version}",
            "run": f"{shlex.join(service)} {{version}} {cluster} {shlex.quote(str(self.home))}"
            f" {self.port}",
            "install-command": _shell(f"echo $PEERUPGRADE_VERSION >{version}"),
            **(beside if nodes == 1 else balanced),
        }

    def check(self) -> None:
        """Raise `DemoError` if the agent has ended unexpectedly."""
        if self.agent.status is not None and not self.is_killed:
            log = self.agent.text().splitlines()
            raise DemoError(
                f"{self.agent.name} has ended with status {self.agent.status}",
                hint=" | ".join(log[-_LOG_LINES:]) or "its log is empty",
            )


def _shell(script: str) -> str:
    return f"sh -c {shlex.quote(script)}"


class DemoCluster:
    """All nodes of the demo, and the load balancer in front of them.

    Attributes:
        blockers: Why the upgrade has not finished, as the cluster itself explains it.
        master: The name of the member that is master, or "" if there is none.
        pids: The process ids of all agents that were started.
    """

    def __init__(self, home: Path, store_url: str, session: ClientSession, nodes: int) -> None:
        self.name = f"demo-{os.getpid()}"
        self.nodes = [DemoNode(home / f"n{number}") for number in range(1, nodes + 1)]
        self.blockers: list[str] = []
        self.master = ""
        self.pids: list[int] = []
        self._store_url = store_url
        self._session = session
        self._turns = count()

    async def start(self) -> None:
        """Start all nodes, and wait until their services accept requests."""
        for node in self.nodes:
            node.install(OLD)
            await self.start_agent(node)
        await self.until(
            lambda: all(node.is_available for node in self.nodes), "all services accept requests"
        )

    async def start_agent(self, node: DemoNode) -> None:
        """Start the agent of a node."""
        argv = [sys.executable, "-m", "peerupgrade", "node"]
        for option, value in node.options(self.name, len(self.nodes)).items():
            argv += [f"--{option}", value]
        await node.agent.launch(argv, os.environ | {"PEERUPGRADE_STORE": self._store_url})
        self.pids.append(node.agent.process.pid)

    async def stop(self) -> None:
        """Stop all agents, which stop their services."""
        await asyncio.gather(*(node.agent.end_all(_STOP_S) for node in self.nodes))

    def client(self) -> Client:
        """Make a client for any running agent, or raise `DemoError`."""
        alive = {node.name for node in self.nodes if not node.is_killed}
        for running in find():
            if running.cluster == self.name and running.name in alive:
                return Client(running.url, running.token)
        raise DemoError("no agent is running")

    def next_node(self) -> DemoNode:
        """Choose the node for the next request, as a load balancer does."""
        available = [node for node in self.nodes if node.is_available or len(self.nodes) == 1]
        # The next node can be drained before a poll has shown that the previous one is back.
        available = available or [node for node in self.nodes if node.is_in_rotation]
        if not available:
            raise DemoError("no node accepts requests")
        return available[next(self._turns) % len(available)]

    async def until(self, reached: Callable[[], bool], what: str, within_s: float = 60.0) -> None:
        """Poll until `reached()`; raise `DemoError` after `within_s`, or if an agent has ended."""
        deadline_s = time.monotonic() + within_s
        while not reached():
            for node in self.nodes:
                node.check()
            if time.monotonic() > deadline_s:
                hint = "; ".join(self.blockers) or "the cluster reports no blockers"
                raise DemoError(f"not reached within {within_s:g} s: {what}", hint=hint)
            await asyncio.sleep(_POLL_S)

    async def watch(self) -> None:
        """Keep the nodes' readiness and entries, the master and the blockers up to date."""
        while True:
            await asyncio.gather(*map(self._probe, self.nodes))
            try:
                client = self.client()
                members = {member.name: member for member in (await client.members()).members}
                why = await client.why()
            except PeerUpgradeError:
                pass  # the cluster is forming, or the agent has just ended
            else:
                self.blockers = [blocker.evidence for blocker in why.blockers or ()]
                self.master = next((name for name, each in members.items() if each.master), "")
                for node in self.nodes:
                    node.member = members.get(node.name, Member())
            await asyncio.sleep(_WATCH_S)

    async def _probe(self, node: DemoNode) -> None:
        try:
            async with self._session.get(f"{node.url}/readyz") as response:
                node.is_ready = response.status == 200
        except (ClientError, TimeoutError):
            node.is_ready = False

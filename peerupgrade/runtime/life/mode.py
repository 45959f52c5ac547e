"""Everything in which a standalone node differs from a node of a cluster, as one interface.

`clustered.py` and `standalone.py` implement it, and `declaration.py` chooses between them. A test
may change the mode of an existing node, so callers look it up at each use.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, Protocol, TypeVar

from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.messages.inputs import InstalledChanged
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import DataRequest, Origin
from peerupgrade.core.model.versions import Version
from peerupgrade.core.peers.peer import Peer
from peerupgrade.runtime.forks.family import Children
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.program.gate_state import GateState
from peerupgrade.runtime.resources.connections import Connect
from peerupgrade.settings import Settings

_T = TypeVar("_T")


class NodeProcess(Protocol):
    """The part of `Process` that a mode uses."""

    @property
    def has_started(self) -> bool:
        """True if the node has connected in this process, and has not begun to stop."""

    def connected(self) -> ConnectedNode:
        """Return the connected node, or raise `UnavailableError`."""

    def status(self) -> NodeStatus:
        """Return the status of the connected node."""


class Mode(Protocol):
    """Where a node gets its answers from: from its cluster, or from itself.

    Attributes:
        connect: Opens the ports at each start.
        has_cluster: Whether the node shares its versions and its data with other processes.
    """

    connect: Connect
    has_cluster: bool

    # --- starts and forks -------------------------------------------------------------------------

    def effective_settings(self, given: Settings) -> Settings:
        """Return the settings with which the node starts."""

    async def prepare_to_join(self, steps: Iterable[Callable[[], Awaitable[None]]]) -> None:
        """Do what has to be done before a cluster learns of the node."""

    def new_children(self) -> Children | None:
        """Return a link through which forked processes follow the node; None if they do not."""

    def after_fork(self) -> None:
        """Make this object usable in a forked child."""

    # --- versions ---------------------------------------------------------------------------------

    def gate_state(self, published: GateState) -> GateState:
        """Return the state by which gates answer, given the one that a lifetime has published."""

    def status(self, process: NodeProcess, name: str) -> NodeStatus:
        """Answer `Node.status`."""

    async def peers(self, process: NodeProcess) -> tuple[Peer, ...]:
        """Answer `Node.peers`."""

    def must_wait(self, process: NodeProcess, version: Version | None = None) -> bool:
        """Return False if the node serves, and has reached `version`, even without a start."""

    def installed_changed(self, change: InstalledChanged) -> None:
        """Note that another version is installed."""

    # --- collections ------------------------------------------------------------------------------

    async def call(self, process: NodeProcess, request: DataRequest) -> Reply:
        """Read or write a collection, in any event loop."""

    def writer(self, process: NodeProcess) -> tuple[Origin, Version] | None:
        """Return what `Access.current_writer` describes."""

    def run_sync(self, process: NodeProcess, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine as `Node.run_sync` describes."""

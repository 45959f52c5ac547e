"""The usual mode of a node: it answers with what it has learnt from its cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, TypeVar

from peerupgrade.adapters.posix import IS_POSIX
from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.membership.serving import serving_behaviour
from peerupgrade.core.messages.inputs import InstalledChanged
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import DataRequest, Origin
from peerupgrade.core.model.versions import Version
from peerupgrade.core.peers.peer import Peer
from peerupgrade.runtime.forks.family import Children
from peerupgrade.runtime.life.mode import NodeProcess
from peerupgrade.runtime.life.peer_watch import read_peers
from peerupgrade.runtime.program.gate_state import GateState
from peerupgrade.runtime.program.switches import switching_to
from peerupgrade.runtime.resources.connections import Connect
from peerupgrade.settings import Settings

_T = TypeVar("_T")


class Clustered:
    """The `Mode` of a node that belongs to a cluster."""

    has_cluster = True

    def __init__(self, connect: Connect) -> None:
        self.connect = connect

    def effective_settings(self, given: Settings) -> Settings:
        """Return the settings as they are."""
        return given

    async def prepare_to_join(self, steps: Iterable[Callable[[], Awaitable[None]]]) -> None:
        """Run the steps in their order."""
        for step in steps:
            await step()

    def new_children(self) -> Children | None:
        """Return a link for forked processes, on systems that can fork."""
        return Children() if IS_POSIX else None

    def after_fork(self) -> None:
        """Do nothing, because all state is in the lifetime, which a fork replaces."""

    def gate_state(self, published: GateState) -> GateState:
        """Return the published state."""
        return published

    def status(self, process: NodeProcess, _name: str) -> NodeStatus:
        """Return the status of the connected node."""
        return process.status()

    async def peers(self, process: NodeProcess) -> tuple[Peer, ...]:
        """Return the list that the node keeps from the store and from gossip."""
        return await read_peers(process.connected())

    def must_wait(self, _process: NodeProcess, _version: Version | None = None) -> bool:
        """Return True, because only the cluster can end a wait."""
        return True

    def installed_changed(self, change: InstalledChanged) -> None:
        """Do nothing, because the core keeps the versions."""

    async def call(self, process: NodeProcess, request: DataRequest) -> Reply:
        """Send the request to the store."""
        connected = process.connected()
        return await connected.inside(connected.ports.store.call(request))

    def writer(self, process: NodeProcess) -> tuple[Origin, Version] | None:
        """Return the member and its operating version; None if it may not write now."""
        connected = process.connected()
        # The origin is read first. If the node switches in between, the store refuses the write.
        membership = connected.core.membership
        origin = membership.origin
        behaviour = serving_behaviour(membership, connected.ports.clock.now_s())
        is_alive = connected.driver.failure is None
        if is_alive and (writer := _writer_in_switch(membership)):
            return writer
        return (origin, behaviour.version) if is_alive and behaviour and origin else None

    def run_sync(self, process: NodeProcess, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine in the node's event loop."""
        try:
            connected = process.connected()
        except BaseException:
            work.close()
            raise
        return connected.inside_sync(work)


def _writer_in_switch(membership: Membership) -> tuple[Origin, Version] | None:
    """Return how an `on_acting` callback writes; None for any other caller.

    Other writes wait for the end of the switch, which waits for the callback. Every member can read
    the acting version's format, and the store refuses the write if that version has changed (R8).
    """
    version, record = switching_to.get(), membership.persisted_state.record
    if version is None or record is None or record.acting != version:
        return None
    if not (membership.registered and membership.switch.switching):
        return None
    name, incarnation = membership.config.id, membership.incarnation
    return Origin(name, incarnation, record.generation, record.raised_revision), version

"""What the other parts of this package may do with a node, beyond what its program may do.

The public methods of `Node` are for the author of a program. The agent, the temporary node of a
command and the deprecated methods need more: they feed inputs to the node's decision logic, and
change the node's role. They all do so through `Internals`, and use no other private attribute of
the node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from peerupgrade.api.listener import Listener
from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.membership.session import Membership
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import Input, InstalledChanged
from peerupgrade.core.node import NodeCore
from peerupgrade.runtime.driving.driver import Driver, Ports
from peerupgrade.runtime.driving.event_log import Events
from peerupgrade.runtime.driving.waiters import Waiters
from peerupgrade.runtime.life.conditions import NodeConditions
from peerupgrade.runtime.operators.receivers import Notifying
from peerupgrade.runtime.operators.serving import Listening
from peerupgrade.runtime.program.application import Application
from peerupgrade.runtime.program.turn_callbacks import ReadInstalled
from peerupgrade.runtime.program.version_reader import VersionReader

if TYPE_CHECKING:
    from peerupgrade.runtime.operators.operations import Operations


@dataclass(frozen=True, slots=True)
class Started:
    """The parts of a node that exist only once it has started, such as its connections."""

    process: int
    loop: asyncio.AbstractEventLoop
    core: NodeCore
    ports: Ports
    driver: Driver
    waiters: Waiters
    conditions: NodeConditions
    operations: Callable[[], Operations]  # loads them on first use; see `on_demand`


@dataclass(slots=True)
class Role:
    """Options that set a special node, such as an agent's, apart from one embedded in a program.

    The node reads these options at each start.

    Attributes:
        joins: Whether the node becomes a member, and does not only watch the cluster.
        has_own_program: Whether the program runs in this process. It is False for an agent.
        continues: Whether this agent has replaced another one in the same process.
        takes_over: Whether a new release of the program starts beside the one that serves.
        has_lasting_switches: Whether a switch to another acting version alters something that
            outlives the node, such as a database.
        supervision: How the health of a program that the node's agent runs is judged.
        receivers: Who is sent notifications.
        read_store: Reads the URL of the store again, in case its password has changed.
    """

    joins: bool = True
    has_own_program: bool = True
    continues: bool = False
    takes_over: bool = False
    has_lasting_switches: bool = False
    supervision: Supervision | None = None
    receivers: tuple[Notifying, ...] = ()
    read_store: Callable[[], str] | None = None


class Internals:
    """Access to a node's inner parts for the rest of this package; programs do not use it.

    Attributes:
        application: Everything that the program has registered with the node, such as callbacks.
        served: The node's HTTP server; None until it listens.
        listener: Open sockets for that server; None if it opens its own.
        after_start: Functions that are called at the end of each start.
        after_input: Functions that are called whenever the state of the node may have changed.
    """

    def __init__(
        self,
        application: Application,
        versions: VersionReader,
        events: Events,
        started: Callable[[], Started],
    ) -> None:
        self.application = application
        self.versions = versions
        self.role = Role()
        self.served: Listening | None = None
        self.listener: Listener | None = None
        self.after_start: list[Callable[[], None]] = []
        self.after_input: list[Callable[[], None]] = []
        self._events = events
        self._started = started

    @property
    def started(self) -> Started:
        """The parts that exist only once the node has started, such as its connections.

        Raises:
            UnavailableError: The node was not started in this process.
        """
        return self._started()

    @property
    def membership(self) -> Membership:
        """What the started node knows about itself and its cluster."""
        return self.started.core.membership

    def feed(self, event: Input) -> None:
        """Give the started node's decision logic one input, and perform the actions it asks for."""
        self.started.driver.feed(event)

    def publish(self, event: Emit) -> None:
        """Add an event to the log and to the event stream."""
        self._events.publish(event, self.membership.record)

    async def wait_until(self, reached: Callable[[], bool]) -> None:
        """Wait for a condition, which is tested whenever the node's state may have changed."""
        await self.started.waiters.until(reached)

    def read_installed_with(self, read: ReadInstalled) -> None:
        """Set the function that reports the node's installed and lowest supported versions."""

        async def read_versions() -> InstalledChanged:
            return self.versions.installed(*await read())

        self.application.turns.read_with(read_versions)

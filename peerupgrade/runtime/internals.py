"""What the other parts of this package may do with a node, beyond what its program may do.

The public methods of `Node` are for the author of a program. The agent and the temporary node of a
command need more: they feed inputs to the node's decision logic, and change the node's role. Both
do so through `Internals`, and use no other private attribute of the node.
"""

from __future__ import annotations

from collections.abc import Callable

from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import (
    Input,
    InstalledChanged,
)
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.versions import Version
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.life.data_access import data_access
from peerupgrade.runtime.life.declaration import Declaration
from peerupgrade.runtime.life.mode import Mode
from peerupgrade.runtime.life.process import Process
from peerupgrade.runtime.operators.serving import Listening
from peerupgrade.runtime.program.hook_callbacks import Register
from peerupgrade.runtime.program.turn_callbacks import ReadInstalled


class Internals:
    """Access to a node's inner parts for the rest of this package; programs do not use it.

    The attributes are described in `life/declaration.py` and `life/process.py`.
    """

    def __init__(self, declared: Declaration, process: Process) -> None:
        self.application = declared.application
        self.versions = declared.versions
        self.role = declared.role
        self.before_join = declared.before_join
        self.after_input = declared.after_input
        self.answers, self.work = declared.answers, declared.work
        self.process = process
        self.data_access = data_access(declared, process)
        self._declared = declared

    @property
    def mode(self) -> Mode:
        """The object that answers for the node, from its cluster or as a standalone node."""
        return self._declared.mode

    @property
    def served(self) -> Listening | None:
        """The node's HTTP server; None until it listens."""
        return self.process.lifetime.served

    @property
    def installed(self) -> Version:
        """The release that the node was made with, which is known in a forked child, too."""
        return self._declared.config.installed

    @property
    def lowest(self) -> Version:
        """The oldest version that the `installed` release supports."""
        return self._declared.config.lowest

    @property
    def connected(self) -> ConnectedNode:
        """The node's connections; raises `UnavailableError` before its start in this process."""
        return self.process.connected()

    @property
    def membership(self) -> Membership:
        """What the started node knows about itself and its cluster."""
        return self.connected.core.membership

    @property
    def lacks_answers(self) -> bool:
        """True while a gate with a migration has no answer, so that a worker should begin no job.

        A client repeats a request that has failed, but most queues would lose such a job.
        """
        return self.process.gate_state().lacks_answers(self.process.lifetime.guards.now_s())

    def expect_reported_startup(self) -> None:
        """Do the same as `Node.expect_startup`, and promise to report a successful startup."""
        self._declared.startup.begin(is_integrated=True)
        self.process.startup_changed()

    def repeatable_migration(self, version: str, name: str, *, last: bool = False) -> Register:
        """Like `Node.migration`, for a function that looks up what is left to do.

        It runs again without an operator if the store has lost its progress.
        """
        added = self.process.lifetime.hook_registered
        return self.application.hooks.register(
            HookPhase.MIGRATION, version, name, added, last=last, is_repeatable=True
        )

    def feed(self, event: Input) -> None:
        """Give the started node's decision logic one input, and perform the actions it asks for."""
        self.connected.driver.feed(event)

    def publish(self, event: Emit) -> None:
        """Add an event to the log and to the event stream."""
        self.process.lifetime.events.publish(event, self.membership.record)

    async def wait_until(self, reached: Callable[[], bool]) -> None:
        """Wait for a condition, which is tested whenever the node's state may have changed."""
        await self.connected.waiters.until(reached)

    def read_installed_with(self, read: ReadInstalled) -> None:
        """Set the function that reports the node's installed and lowest supported versions."""

        async def read_versions() -> InstalledChanged:
            return self.versions.installed(*await read())

        self.application.turns.read_with(read_versions)

"""The node of an agent: it also follows the program that the agent runs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace

from peerupgrade.agent.commands.command_runs import ask_program
from peerupgrade.agent.config.reload import DETAILS, TOKENS
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.output.output_log import OUTPUT_LOG
from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import (
    DetailsChanged,
    ProgramChanged,
    ProgramState,
)
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.connections import Connect, open_ports
from peerupgrade.runtime.failing_commands import report_failing_commands
from peerupgrade.runtime.node import Node
from peerupgrade.runtime.program.application import LookUp
from peerupgrade.runtime.program.calling import call
from peerupgrade.runtime.program.hook_callbacks import HookOfCommand
from peerupgrade.runtime.program.turn_callbacks import ReadInstalled, RunStep, TurnContext
from peerupgrade.runtime.receivers import Notifying
from peerupgrade.settings import Settings

ReadLabels = Callable[[], Awaitable[Mapping[str, str]]]
_LABELS_S = 30.0  # between two looks at labels whose values change
_RELEASE_S = 0.1  # for the release of the lock, whose reply nobody waits for


class AgentNode(Node):
    """A node beside a program.

    Args:
        settings: of the node.
        continues: as in `NodeConfig`.
        read_store: reads the URL of the store again, in case its password has changed.
        connect: as for `Node`.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        continues: bool = False,
        read_store: Callable[[], str] | None = None,
        connect: Connect = open_ports,
    ) -> None:
        super().__init__(settings, connect=connect)
        role = self._internals.role
        role.has_own_program, role.continues, role.read_store = False, continues, read_store
        self._internals.application.output = OUTPUT_LOG.newer
        self._internals.after_start.append(self._start_tasks)
        self._read_labels: ReadLabels | None = None
        self._read: Mapping[str, str] = {}  # labels with the values that were read last

    def supervise(self, supervision: Supervision) -> None:
        """Announce that the agent runs the program, and reports its state by `program_changed`."""
        self._internals.role.supervision = supervision

    def let_releases_take_over(self) -> None:
        """Announce that a new release starts beside the one that serves."""
        self._internals.role.takes_over = True

    def remember_switches(self) -> None:
        """Announce that a switch must be repeated after a restart, until it has succeeded."""
        self._internals.role.has_lasting_switches = True

    def program_changed(self, state: ProgramState, how: str = "") -> None:
        """Report that the program was started, has exited, or was stopped on purpose.

        Args:
            state: its new state.
            how: description of an exit.
        """
        self._internals.feed(ProgramChanged(state, how))

    def notify(self, receivers: tuple[Notifying, ...]) -> None:
        """Set who is told what operators should know."""
        self._internals.role.receivers = receivers

    def _start_tasks(self) -> None:
        started = self._internals.started

        def look_up() -> Iterable[ConfigError]:
            return self._internals.application.look_up(str(self.status().installed))

        report = report_failing_commands(self.settings.name, started.ports.store, look_up)
        started.driver.spawn(report)
        if self._read_labels is not None:
            started.driver.spawn(self._keep_labels_current())

    def read_installed_with(self, read: ReadInstalled) -> None:
        """Set the function that reads the installed and the lowest supported version."""
        self._internals.read_installed_with(read)

    def on_every_raise(self, phase: HookPhase, hook: HookOfCommand) -> None:
        """Set the hook of a phase for every version that the cluster rises to."""
        self._internals.application.hooks.register_command(phase, hook)

    def ask_lowest_supported_with(self, ask: Callable[[str], Awaitable[str]]) -> None:
        """Set the function that returns the lowest version that any release supports."""
        self._internals.application.lowest_supported_by = ask

    def known_record(self) -> ClusterRecord | None:
        """Return the newest cluster record that this node knows."""
        return self._internals.membership.record

    def look_up_with(self, look_up: LookUp) -> None:
        """Set the function that finds commands which cannot run in an upgrade."""
        self._internals.application.look_up = look_up

    def read_labels_with(self, read: ReadLabels) -> None:
        """Set the function that reads labels whose values change."""
        self._read_labels = read

    async def update_labels(self) -> None:
        """Read the labels whose values change, and report them.

        Raises:
            ConfigError: one cannot be read, or its value is too long or not valid text.
        """
        assert self._read_labels is not None
        found = await self._read_labels()
        if found != self._read:
            changed = replace(self.settings, labels={**self.settings.labels, **found})
            self._internals.feed(DetailsChanged(labels=changed.shown_labels))
            self._read = found

    async def _keep_labels_current(self) -> None:
        """Keep the labels up to date, because plans and options of commands read them."""
        while True:
            with suppress(ConfigError):  # the prepare step of the next rollout reports it
                await self.update_labels()
            await asyncio.sleep(_LABELS_S)

    def change_settings(self, settings: Settings, changed: Collection[str]) -> None:
        """Apply changed settings to the running node, as far as it can.

        Args:
            settings: with the changes.
            changed: their names.

        Raises:
            ConfigError: the tokens cannot be read; they have not changed.
        """
        served = self._internals.served
        if TOKENS & set(changed) and served is not None:
            served.change_tokens(settings)
        if DETAILS & set(changed):
            address = settings.address or (served.address if served else "")
            labels = {**settings.shown_labels, **self._read}
            self._internals.feed(DetailsChanged(address, labels))
            self.settings = replace(self.settings, labels=settings.labels, address=settings.address)

    @property
    def is_drained(self) -> bool:
        """True while an upgrade takes the node out of service, from the drain step on.

        A drain step that reports a wait has not begun to do so.
        """
        progress = self._internals.membership.persisted_state.turn_progress
        if progress is None or progress.state is not TurnState.RUNNING:
            return False
        waits = progress.step is TurnStep.DRAIN and progress.note
        return progress.step in (TurnStep.DRAIN, TurnStep.LEAVE) and not waits

    @property
    def is_returning(self) -> bool:
        """True while the node waits to be admitted again at the end of its upgrade."""
        progress = self._internals.membership.disk.newest.turn_progress
        return progress is not None and progress.step is TurnStep.RETURN and not progress.is_over

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback()` whenever the state of the node may have changed."""
        self._internals.after_input.append(callback)

    async def wait_admitted(self) -> None:
        """Wait until the store has admitted or refused the node."""
        await self._internals.wait_until(lambda: self.status().state is not NodeState.STARTING)

    async def disconnect(self) -> float:
        """Hand mastership over, and disconnect without leaving the cluster or being away.

        Returns:
            The end of the node's lease, by the node's clock; 0: it has none.
        """
        if await self.operations.resign():
            await asyncio.sleep(_RELEASE_S)
        deadline_s = self._internals.membership.lease.deadline_s if self.settings.lease_s else 0.0
        await self.kill()
        return deadline_s

    def log_event(self, event: EventName, detail: str, sentence: str) -> None:
        """Add an event to the log and to the event stream."""
        self._internals.publish(Emit(event, detail, sentence))


async def read_labels(settings: AgentSettings) -> dict[str, str]:
    """Return the labels that the commands print now.

    Raises:
        ConfigError: a command failed, or printed nothing.
    """
    found = {}
    for name, command in settings.label_commands.items():
        setting, timeout_s = f"label_commands.{name}", settings.step_timeout_s
        value = await ask_program(setting, command, timeout_s=timeout_s, answer="the value")
        found[name] = " ".join(value.split())
    return found


def with_labels(node: AgentNode, prepare: RunStep | None) -> RunStep:
    """Extend the prepare step: first the node gets the labels that its commands print.

    The master takes no node down before all have prepared, so it knows the labels by then.
    """

    async def run(context: TurnContext) -> str | None:
        await node.update_labels()
        return None if prepare is None else await call(prepare, context)

    return run

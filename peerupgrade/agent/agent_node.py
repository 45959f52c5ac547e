"""The node inside an agent, which also tracks the state of the agent's program."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace

import msgspec

from peerupgrade.agent.commands.command_runs import ask_program
from peerupgrade.agent.config.reload import DETAILS, TOKENS
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.output.output_log import OUTPUT_LOG
from peerupgrade.api.listener import Listener
from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import (
    DetailsChanged,
    ProcessSeen,
    ProgramChanged,
    ProgramState,
)
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import LastStart
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.rollout.interruptions import Ending
from peerupgrade.errors import ConfigError, PeerUpgradeError
from peerupgrade.runtime.node import Node
from peerupgrade.runtime.operators.failing_commands import report_failing_commands
from peerupgrade.runtime.operators.receivers import Notifying
from peerupgrade.runtime.program.application import LookUp
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.health_checks import Probe
from peerupgrade.runtime.program.hook_callbacks import HookOfCommand
from peerupgrade.runtime.program.turn_callbacks import ReadInstalled, RunStep, TurnContext
from peerupgrade.runtime.resources.connections import Connect, open_ports
from peerupgrade.settings import Settings

ReadLabels = Callable[[], Awaitable[Mapping[str, str]]]
_LABELS_S = 30.0  # between two runs of the label commands
_RELEASE_S = 0.1  # time for the master's lock to be released; the reply is not awaited


class AgentNode(Node):
    """The node inside an agent, which represents a program that runs as another process.

    Args:
        continues: Whether the program is already running, because an earlier agent started it.
        read_store: Reads the URL of the store again, in case its password has changed.
        connect: Opens the node's connections. Tests replace it.

    Attributes:
        drains_to_stop: Whether the agent has begun to drain the program, in order to stop.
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
        self._read_labels: ReadLabels | None = None
        self._read: Mapping[str, str] = {}  # labels with the values that were read last
        self.drains_to_stop = False

    def supervise(self, supervision: Supervision) -> None:
        """Tell the node, before it starts, that the agent runs the program itself.

        The agent must then report each start and exit with `program_changed`. `supervision` says
        how long the program must run to count as healthy.
        """
        self._internals.role.supervision = supervision

    def let_releases_take_over(self) -> None:
        """Tell the node, before it starts, that a new release starts while the old one serves."""
        self._internals.role.takes_over = True

    def remember_switches(self) -> None:
        """Tell the node, before it starts, that each switch of its version has a lasting effect.

        That is so if the agent runs a command at each switch, which may change a database, for
        example. The node then repeats a failed or interrupted switch until it succeeds, even after
        a restart of the agent.
        """
        self._internals.role.has_lasting_switches = True

    def let_catch_up(self) -> None:
        """Let the node install the cluster's release by itself if it has missed a rollout."""
        self._internals.role.catches_up = True

    def add_probe(self, probe: Probe, probing: Probing) -> None:
        """Add a probe of the program's health, before the node starts."""
        self._internals.application.health_checks.register(probe, probing)

    def note_version_probe(self) -> None:
        """Tell the node, before it starts, that a probe asks the program for its release."""
        self._internals.role.asks_version = True

    def rely_on_probes(self) -> None:
        """Tell the node, before it starts, that only probes can judge a restarted program."""
        self._internals.role.relies_on_probes = True

    def note_own_starts(self) -> None:
        """Tell the node, before it starts, that the agent or a built-in step starts the program."""
        self._internals.role.starts_program = True

    def join_with(self, last_start: LastStart | None) -> None:
        """Tell the node, before it starts, with which release the program was last started."""
        self._internals.role.last_start = last_start

    def program_started(self, last_start: LastStart | None) -> None:
        """Report with which release the program was last started."""
        self._report_process(last_start=last_start)

    def report_probes_miss(self, all_miss: bool) -> None:
        """Report whether no probe would reach a new release before its takeover."""
        self._report_process(probes_miss=all_miss)

    def _report_process(self, **changes: object) -> None:
        process = self._internals.membership.process
        self._internals.feed(ProcessSeen(msgspec.structs.replace(process, **changes)))

    def note_pod_replacement(self) -> None:
        """Tell the node, before it starts, that its install step replaces its pod."""
        self._internals.role.replaces_pod = True

    def note_prepare_only_checks(self) -> None:
        """Tell the node, before it starts, that its prepare step cannot bring a release back."""
        self._internals.role.prepare_only_checks = True

    def note_install_ending(self, ending: Ending) -> None:
        """Tell the next agent how the running install step ends."""
        self._internals.application.turns.endings.note(ending)

    def listen_with(self, listener: Listener) -> None:
        """Let `serve` use sockets that are already open, instead of opening its own."""
        self._internals.role.listener = listener

    def notify(self, receivers: tuple[Notifying, ...]) -> None:
        """Set the receivers of notifications, such as a webhook or a command."""
        self._internals.role.receivers = receivers

    def program_changed(self, state: ProgramState, how: str = "") -> None:
        """Report that the program was started, has exited, or was stopped on purpose.

        After an exit, `how` describes it, for example "exited with status 1".
        """
        self._internals.feed(ProgramChanged(state, how))

    async def start(self) -> None:
        """Start the node, and the tasks that only an agent has."""
        await super().start()
        connected = self._internals.connected

        def look_up() -> Iterable[ConfigError]:
            return self._internals.application.look_up(str(self.status().installed))

        report = report_failing_commands(self.settings.name, connected.ports.store, look_up)
        connected.driver.spawn(report)
        if self._read_labels is not None:
            connected.driver.spawn(self._keep_labels_current())

    def read_installed_with(self, read: ReadInstalled) -> None:
        """Set the function that reads the installed and the lowest supported version."""
        self._internals.read_installed_with(read)

    def on_every_raise(self, phase: HookPhase, hook: HookOfCommand) -> None:
        """Register a hook that runs in this phase of every raise."""
        self._internals.application.hooks.register_command(phase, hook)

    def ask_lowest_supported_with(self, ask: Callable[[str], Awaitable[str]]) -> None:
        """Set the function that returns the oldest version a given release is compatible with."""
        self._internals.application.lowest_supported_by = ask

    def known_record(self) -> ClusterRecord | None:
        """Return the newest cluster record that this node knows, or None if it has none."""
        return self._internals.membership.record

    def look_up_with(self, look_up: LookUp) -> None:
        """Set the function that checks whether the configured upgrade commands can be run here.

        `look_up` gets the version to upgrade to, and returns an error for each unusable command.
        """
        self._internals.application.look_up = look_up

    def read_labels_with(self, read: ReadLabels) -> None:
        """Set the function that runs the configured commands which print the node's labels."""
        self._read_labels = read

    async def reload_labels(self) -> None:
        """Run the labels' commands and report changes; raise `ConfigError` for an unusable one."""
        assert self._read_labels is not None
        labels = await self._read_labels()
        if labels != self._read:
            changed = replace(self.settings, labels={**self.settings.labels, **labels})
            self._internals.feed(DetailsChanged(labels=changed.shown_labels))
            self._read = labels

    async def _keep_labels_current(self) -> None:
        """Regularly refresh the node's labels: key-value pairs by which upgrades select nodes."""
        while True:
            with suppress(ConfigError):  # the prepare step of the next rollout reports it
                await self.reload_labels()
            await asyncio.sleep(_LABELS_S)

    def change_settings(self, settings: Settings, changed: Collection[str]) -> None:
        """Apply the tokens, labels and shown address among the `changed` settings.

        If the new tokens cannot be read, this raises `ConfigError`, and the old ones stay in force.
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
        """True while an upgrade is taking this node out of service, so that it must get no work.

        That begins with the upgrade's drain step. But while this step reports that it is waiting,
        for example for Kubernetes to allow an eviction, the node still serves and the result is
        False. It is also True once the agent drains the program in order to stop.
        """
        if self.drains_to_stop:
            return True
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

    def stops_program_first(self) -> bool:
        """True if the node's turn replaces a broken program, which nothing should start beside."""
        progress = self._internals.membership.disk.newest.turn_progress
        return progress is not None and progress.stops_first

    @property
    def is_in_running_turn(self) -> bool:
        """True if a step of the node's turn is running, or the turn has taken it out of service."""
        progress = self._internals.membership.disk.newest.turn_progress
        if progress is None:
            return False
        return progress.state is TurnState.RUNNING or progress.is_out_of_service

    @property
    def tries_release(self) -> bool:
        """True if the node's turn installs a release that may be bad, as in an upgrade."""
        progress = self._internals.membership.disk.newest.turn_progress
        if progress is None or progress.kind.keeps_version:
            return False
        return not progress.is_restoring and progress.undo_began is None

    async def has_slot_of_operator(self) -> bool:
        """True if the store says that an operator or a script has this node's slot."""
        with suppress(PeerUpgradeError):
            reply = await self._internals.connected.ports.store.call(ReadSnapshot())
            if isinstance(reply, SnapshotRead):
                slot = reply.snapshot.slots.get(self.settings.name)
                return slot is not None and not slot.rollout_id
        return False

    async def wait_undrain_due(self) -> bool:
        """Wait until a program that awaits the undrain step of its start is healthy; return True.

        Return False as soon as a rollout has drained the node, which then decides when to undrain.
        """
        membership, prober = self._internals.membership, self._internals.connected.core.prober

        def is_in_turn() -> bool:
            progress = membership.persisted_state.turn_progress
            return progress is not None and progress.state is not TurnState.ENDED

        await self._internals.wait_until(
            lambda: is_in_turn() or prober.is_only_drained(membership.now_s)
        )
        return not is_in_turn()

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback()` whenever the state of the node may have changed."""
        self._internals.after_input.append(callback)

    async def wait_admitted(self) -> None:
        """Wait until the store has admitted or refused the node."""
        await self._internals.wait_until(lambda: self.status().state is not NodeState.STARTING)

    async def disconnect(self) -> float:
        """Resign and disconnect, but remain a serving member, while the agent is replaced.

        Return the end of the lease on the node's clock, or 0 without a lease.
        """
        if await self.operations.resign():
            await asyncio.sleep(_RELEASE_S)
        deadline_s = self._internals.membership.lease.deadline_s if self.settings.lease_s else 0.0
        await self.kill()
        return deadline_s

    def log_event(self, event: EventName, detail: str, sentence: str) -> None:
        """Add an event to the log and to the event stream; see `NodeEvent`."""
        self._internals.publish(Emit(event, detail, sentence))


async def read_labels(settings: AgentSettings) -> dict[str, str]:
    """Run the commands of `label_commands`, and return their output by label name.

    Raises:
        ProgramError: A command failed or printed nothing.
        TimeLimitError: A command took longer than `step_timeout_s`.
    """
    labels = {}
    for name, command in settings.label_commands.items():
        setting, timeout_s = f"label_commands.{name}", settings.step_timeout_s
        value = await ask_program(setting, command, timeout_s=timeout_s, answer="the value")
        labels[name] = " ".join(value.split())
    return labels


def with_labels(node: AgentNode, prepare: RunStep | None) -> RunStep:
    """Wrap the prepare step of an upgrade, so that it first refreshes the node's labels.

    No node is taken down before all have run the prepare step, so the master chooses by current
    labels.

    `prepare` is None if no such step is configured. The returned step then only refreshes the
    labels.
    """

    async def run(context: TurnContext) -> str | None:
        await node.reload_labels()
        return None if prepare is None else await call_step(prepare, context)

    return run

"""Connects a node's core, which makes decisions but does no I/O, to the real world.

The core takes an input (a reply, a message, a timer) and returns effects, such as "call the store".
The driver performs the effects. Inputs are handled one at a time, in the event loop. Each effect
that has to wait runs in a task of its own, and its result is a later input. No decisions are made
here.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from random import SystemRandom
from typing import Any

from peerupgrade.adapters.ports import Bus, Clock, Disk, LockServer, Store, Transport
from peerupgrade.adapters.refusal_log import RefusalLog
from peerupgrade.adapters.threads import running_loop
from peerupgrade.base.telemetry.tracing import span
from peerupgrade.core.explain.rollout_timeline import StepTimes
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    MasterHeartbeat,
    MemberChanged,
    MemberMessage,
    RollCalled,
)
from peerupgrade.core.messages.locks import LockReply
from peerupgrade.core.messages.packets import Packet
from peerupgrade.core.messages.replies import Failed, Reply
from peerupgrade.core.messages.requests import ControlRead, Request
from peerupgrade.core.model.chance import Rng
from peerupgrade.core.model.events import EventName
from peerupgrade.core.node import NodeCore
from peerupgrade.errors import ConfigError, PeerUpgradeError
from peerupgrade.runtime.collections.remote_rehearsal import answer_orders
from peerupgrade.runtime.driving.cleaning import with_clean_texts
from peerupgrade.runtime.driving.disk_writer import DiskWriter, Writer
from peerupgrade.runtime.driving.raise_log import RaiseLog
from peerupgrade.runtime.program.application import Application, ApplicationRunner
from peerupgrade.runtime.program.guards import Guards
from peerupgrade.runtime.program.master_jobs import MasterJobRunner
from peerupgrade.runtime.program.tasks import Kept, Tasks

log = logging.getLogger("peerupgrade")

_TICK_S = 0.5
_CANCELLED = Failed("it was cancelled")
_UNANSWERED = LockReply(granted=False, answered=False)


@dataclass(frozen=True, slots=True)
class Ports:
    """Everything through which one node reaches the outside: its connections, disk and clock.

    Attributes:
        is_new_cluster: Whether it is certain that no node has saved state for this cluster.
        is_store_intact: Whether the nodes run the store themselves, and it was last shut down
            cleanly, so that it has lost no writes.
        store_place: The location of the store, without secrets.
        refusals: Logs that the store refuses writes, also for its lock.
    """

    store: Store
    locks: Sequence[LockServer]
    bus: Bus
    disk: Disk
    clock: Clock
    transport: Transport | None = None  # None: the node does not gossip
    writer: Writer = field(default_factory=DiskWriter)
    rng: Rng = field(default_factory=SystemRandom)
    is_new_cluster: bool = False
    store_place: str = ""
    is_store_intact: bool = False
    refusals: RefusalLog = field(default_factory=RefusalLog)


class Driver:
    """Runs a node's decision logic (its core): gives it inputs, and performs the I/O it asks for.

    `on_input` is called after every input, with the events that the input has caused.

    Attributes:
        on_tick: Is called after timers and the master's heartbeats, at most twice a second. Routine
            checks thus need no timer of their own, and do not delay the messages of a raise.
        stopped: An event that is set once the node has stopped.
        failure: The error that stopped the node; None if it stopped on request or still runs.
        store_refusal: The store's last refusal of a write; None once it accepts writes again.
    """

    def __init__(
        self,
        core: NodeCore,
        ports: Ports,
        application: Application,
        guards: Guards,
        on_input: Callable[[Sequence[effects.Emit]], None],
        *,
        stop_timeout_s: float = 0.0,
    ) -> None:
        self._core = core
        self._ports = ports
        self.tasks = Tasks(self._fail_between_inputs)
        lease_s = min(core.lock.ttl_s, core.config.lease_s or core.lock.ttl_s)
        self.runner = ApplicationRunner(
            application, ports.store, self.feed, self.tasks, guards, lease_s=lease_s
        )
        self._jobs = MasterJobRunner(lambda: application.master_jobs, self.feed, stop_timeout_s)
        self._raises = RaiseLog(ports.store, self.spawn)
        self._steps = StepTimes()
        self._application = application
        self._measured = application.measured
        self._on_input = on_input
        self.on_tick: Callable[[], None] = lambda: None
        self._next_tick_s = -inf
        self._timers: dict[effects.Timer, asyncio.TimerHandle] = {}
        self._lock_calls: set[asyncio.Task[None]] = set()
        self._members_subscription: Kept | None = None
        self._member_messages: list[MemberMessage] = []  # received in this loop iteration
        self._last_save: asyncio.Future[None] | None = None
        self._emitted: list[effects.Emit] = []
        self._performers = self._make_performers()
        self._loop = asyncio.get_running_loop()
        self.stopped = asyncio.Event()
        self.failure: BaseException | None = None
        self.store_refusal: Failed | None = None

    # --- life -------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the node; the event loop must be running."""
        self.feed(inputs.Start())
        self._subscribe(members=False)

    async def wait_stopped(self) -> None:
        """Wait until the node has stopped."""
        await self.stopped.wait()

    async def finish_lock_calls(self) -> None:
        """Wait until the lock servers have answered the requests so far, or have failed to."""
        if self._lock_calls:
            await asyncio.wait(self._lock_calls)

    async def close(self) -> None:
        """Cancel the node's timers and tasks, and wait until the tasks have ended."""
        self.stopped.set()
        self._jobs.stop_all()
        for timer in self._timers.values():
            timer.cancel()
        await self.tasks.close()
        if self._last_save is not None:
            await asyncio.wait([self._last_save])  # the file must not be closed during a write
        self._ports.writer.close()

    def feed(self, event: inputs.Input) -> None:
        """Give the core an input and perform its effects; another thread only schedules that."""
        if self.stopped.is_set():
            return
        if running_loop() is not self._loop:
            self._loop.call_soon_threadsafe(self.feed, event)
            return
        event = with_clean_texts(event)
        try:
            for effect in self._core.handle(self._ports.clock.now_s(), event):
                self._performers.get(type(effect), self.runner.perform)(effect)
        except Exception as error:  # noqa: BLE001 - the caller is a timer or a socket, which would ignore it
            self._fail(error)
        emitted = tuple(self._emitted)
        self._emitted.clear()
        self._on_input(emitted)

    def receive_packet(self, packet: Packet, _source: str) -> None:
        """Give the node's decision logic a gossip packet."""
        self.feed(inputs.PacketReceived(packet))

    def _fail(self, error: BaseException) -> None:
        """Stop the node because of an error."""
        self.failure = error
        self._jobs.stop_all()
        if not isinstance(error, PeerUpgradeError):
            log.critical(
                "The node stops because of an internal error. Please report this bug.",
                exc_info=error,
            )
        elif self._core.membership.switch.last is not None:  # no start waits to raise the error
            log.error("The node has failed, and admits no more work: %s", error)
        self.stopped.set()

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task that is cancelled when the node ends. An error in it stops the node."""
        return self.tasks.spawn(work)

    def _fail_between_inputs(self, error: BaseException) -> None:
        self._fail(error)
        self._on_input([])

    # --- effects ----------------------------------------------------------------------------------

    def _make_performers(self) -> Mapping[type[effects.Effect], Callable[[Any], object]]:
        """Return the handler of each effect that runs no callback of the application."""
        return {
            effects.CallStore: self._begin_store_call,
            effects.CallLock: self._begin_lock_call,
            effects.SetTimer: self._set_timer,
            effects.Persist: self._persist,
            effects.WatchMembers: self._watch_members,
            effects.RunMasterJob: self._jobs.run,
            effects.StopMasterJob: lambda effect: self._jobs.stop(effect.name),
            effects.SendPacket: self._send_packet,
            effects.SendToMaster: lambda effect: self._ports.store.send_to_master(effect.message),
            effects.Operate: lambda effect: self._emitted.append(_operating_event(effect)),
            effects.Emit: self._emitted.append,
            effects.Stopped: lambda _: self.stopped.set(),
        }

    def _send_packet(self, effect: effects.SendPacket) -> None:
        assert self._ports.transport is not None, "only a node with a transport gossips"
        self._ports.transport.send(effect.to, effect.packet)

    def _begin_store_call(self, call: effects.CallStore) -> None:
        lost = inputs.StoreReplied(call.requester, call.call, _CANCELLED, self._ports.clock.now_s())
        self.tasks.spawn(self._call_store(call), partial(self.feed, lost))

    def _begin_lock_call(self, call: effects.CallLock) -> None:
        lost = inputs.LockReplied(call.server, call.round, _UNANSWERED)
        task = self.tasks.spawn(self._call_lock(call), partial(self.feed, lost))
        self._lock_calls.add(task)
        task.add_done_callback(self._lock_calls.discard)

    async def _call_store(self, call: effects.CallStore) -> None:
        asked_s, kind = self._ports.clock.now_s(), type(call.request).__name__
        try:
            with span(f"store {kind}"):
                reply = await self._ports.store.call(self._steps.add_to(call.request))
        except PeerUpgradeError as error:
            if not self._core.membership.retries_config_errors:
                raise  # the settings have never worked: fail instead of retrying forever
            reply = Failed.from_error(error)
            if isinstance(error, ConfigError) and self.store_refusal is None:
                log.error("The node cannot use its store: %s", error)  # noqa: TRY400 - it says all
                self.store_refusal = reply
        self._measured.store[kind].add(self._ports.clock.now_s() - asked_s)
        self._note_refusal(call.request, reply)
        self.feed(inputs.StoreReplied(call.requester, call.call, reply, asked_s))

    def _note_refusal(self, request: Request, reply: Reply) -> None:
        """Remember and log that the store refuses writes.

        The refusal is forgotten once the store accepts a write. A successful read does not count,
        because a store that refuses writes still answers reads.
        """
        if isinstance(reply, Failed):
            if reply.refused and reply != self.store_refusal:
                self.store_refusal = reply
                self._ports.refusals.refused(type(request), reply)
            return
        self._ports.refusals.succeeded(type(request))
        if not isinstance(request, ControlRead):
            self.store_refusal = None

    async def _call_lock(self, call: effects.CallLock) -> None:
        asked_s = self._ports.clock.now_s()
        try:
            reply = await self._ports.locks[call.server].call(call.request)
        except PeerUpgradeError as error:
            log.warning("Lock server %d cannot vote for a master: %s", call.server, error)
            reply = _UNANSWERED
        self._measured.lock[str(call.server)].add(self._ports.clock.now_s() - asked_s)
        self.feed(inputs.LockReplied(call.server, call.round, reply))

    def _set_timer(self, effect: effects.SetTimer) -> None:
        old = self._timers.pop(effect.timer, None)
        if old is not None:
            old.cancel()
        delay_s = max(0.0, effect.at_s - self._ports.clock.now_s())
        fired = inputs.TimerFired(effect.timer, effect.token)
        self._timers[effect.timer] = self._loop.call_later(delay_s, self._tick, fired)

    def _tick(self, event: inputs.Input) -> None:
        self.feed(event)
        now_s = self._ports.clock.now_s()
        if now_s >= self._next_tick_s and not self.stopped.is_set():
            self._next_tick_s = now_s + _TICK_S
            self.on_tick()

    def _persist(self, effect: effects.Persist) -> None:
        state = effect.state
        self._last_save = save = self._loop.create_future()
        self._ports.writer.submit(
            partial(self._ports.disk.save, state),
            partial(self._persisted, state, save, self._ports.clock.now_s()),
        )

    def _persisted(
        self,
        state: effects.PersistedState,
        save: asyncio.Future[None],
        began_s: float,
        error: Exception | None,
    ) -> None:
        save.set_result(None)
        self._measured.persist.add(self._ports.clock.now_s() - began_s)
        match error:
            case None:
                self.feed(inputs.Persisted(state))
            case OSError():
                self.feed(inputs.PersistFailed(error.strerror or str(error)))
            case _:
                self._fail_between_inputs(error)

    def _watch_members(self, effect: effects.WatchMembers) -> None:
        if self._members_subscription is not None:
            self._members_subscription.cancel()
            self._members_subscription = None
        if effect.on:
            self._members_subscription = self._subscribe(members=True)

    def _subscribe(self, *, members: bool) -> Kept:
        def receive(message: Broadcast) -> None:
            now_s = self._ports.clock.now_s()
            if self._core.master.epoch or not members:  # otherwise only the list of peers listens
                self._raises.receive(now_s, message)
            if members and isinstance(message, MemberMessage):
                self._collect(now_s, message)
                return
            if self._member_messages:
                self._feed_member_messages()
            feed = self._tick if isinstance(message, MasterHeartbeat) else self.feed
            feed(inputs.BroadcastReceived(message, members))
            if isinstance(message, RollCalled) and (formats := self._application.formats):
                self.spawn(answer_orders(self._core.config.id, self._ports.store, formats))

        return self.tasks.keep(partial(self._ports.bus.listen, receive, members=members))

    def _collect(self, now_s: float, message: MemberMessage) -> None:
        """Queue a member's message, to handle all messages of one loop iteration as a single input.

        This saves work while the acting version rises, when the master receives several messages
        from each member.

        `now_s` is when the message arrived, on the node's clock.
        """
        if self._core.master.epoch and isinstance(message, MemberChanged) and message.member:
            self._steps.member_changed(now_s, message.member)
        if not self._member_messages:
            self._loop.call_soon(self._feed_member_messages)
        self._member_messages.append(message)

    def _feed_member_messages(self) -> None:
        messages, self._member_messages = self._member_messages, []
        if messages:
            self.feed(inputs.MemberMessagesReceived(tuple(messages)))


def _operating_event(effect: effects.Operate) -> effects.Emit:
    if effect.version is None:
        sentence = f"This node has stopped serving ({effect.reason})."
        return effects.Emit(EventName.SUSPENDED, effect.reason, sentence)
    at = f"at {effect.version}"
    return effects.Emit(EventName.OPERATES, at, f"This node operates {at}.")

"""A node of the cluster, for embedding in asyncio programs.

    async with peerupgrade.Node(settings) as node:
        if node.is_active("2.0"):
            ...

The node runs in the application's own event loop.
"""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import os
import re
import secrets
import socket
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import cache, partial
from math import inf
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

from msgspec.structs import replace

from peerupgrade import __version__
from peerupgrade.adapters.addresses import loopback_id, resolve
from peerupgrade.adapters.advertising import follows_store
from peerupgrade.adapters.gossip import GossipLink
from peerupgrade.compat.node import OldNode, old_arguments
from peerupgrade.core.data.pace import Pace
from peerupgrade.core.explain.node_status import NodeStatus, node_status
from peerupgrade.core.explain.notifications import USUAL_EVENTS
from peerupgrade.core.gossip.machine import GossipConfig
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.health import Probing, Supervision
from peerupgrade.core.membership.serving import (
    UNKNOWN,
    is_held_out,
    last_behaviour,
    serving_behaviour,
)
from peerupgrade.core.membership.session import Membership
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import DetailsChanged, Resign, SetAway, Stop
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import Origin, Request
from peerupgrade.core.model.checks import Check
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.networks import network_of
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.core.node import MastershipConfig, NodeCore
from peerupgrade.data.collection import Access, Collection
from peerupgrade.data.types import TYPES_LEVEL
from peerupgrade.errors import ConfigError, SuspendedError, UnavailableError
from peerupgrade.ports import Transport
from peerupgrade.runtime.driving.driver import Driver, Ports
from peerupgrade.runtime.driving.event_log import Events
from peerupgrade.runtime.driving.waiters import Waiters, finishes_within
from peerupgrade.runtime.forks.fork_memory import ForkMemory
from peerupgrade.runtime.internals import Internals, Started
from peerupgrade.runtime.life.conditions import NodeConditions
from peerupgrade.runtime.life.lifetime import NodeThread, StopAtEnd
from peerupgrade.runtime.life.reachable import start_reachable
from peerupgrade.runtime.life.startup import Startup
from peerupgrade.runtime.operators.on_demand import notifier_class, operations_class, server_class
from peerupgrade.runtime.operators.receivers import Notifying, OnNotification
from peerupgrade.runtime.operators.serving import serve
from peerupgrade.runtime.process_id import KNOWN_PROCESS_ID, remember_process_id
from peerupgrade.runtime.program.application import Application
from peerupgrade.runtime.program.calling import check_callback
from peerupgrade.runtime.program.guards import (
    Gates,
    Guards,
    Operation,
    Steady,
    current_operation,
    running_loop,
)
from peerupgrade.runtime.program.health_checks import HealthCheck
from peerupgrade.runtime.program.hook_callbacks import Register
from peerupgrade.runtime.program.switches import OnActing
from peerupgrade.runtime.program.turn_callbacks import IsStepDone, RunStep
from peerupgrade.runtime.program.upgrade_checks import Measure
from peerupgrade.runtime.program.version_reader import VersionReader, supported
from peerupgrade.runtime.resources.connections import Connect, open_ports, place_of
from peerupgrade.settings import Settings, WorkerSettings, check_name
from peerupgrade.wording.secrecy import keep_secret, masked

if TYPE_CHECKING:
    from peerupgrade.runtime.operators.operations import Operations

log = logging.getLogger("peerupgrade")

_DEFAULT_PROBING = Probing()
# A stopped worker stays a member this long, so that its successor can join before the version
# rises. It is the time that gunicorn allows for a start.
_LINGER_S = 30.0
_HURRIED_STOP_S = 2.0  # for a process whose successor waits while the store is down
# The running nodes that this process has inherited through a fork. They are kept referenced,
# because closing their connections would disturb the parent process.
_INHERITED: list[object] = []

_T = TypeVar("_T")
# Decorators return a function as it is, also for type checkers.
_OnActing = TypeVar("_OnActing", bound=OnActing)
_HealthCheck = TypeVar("_HealthCheck", bound=HealthCheck)
_Measure = TypeVar("_Measure", bound=Measure)
_OnNotification = TypeVar("_OnNotification", bound=OnNotification)
_RunStep = TypeVar("_RunStep", bound=RunStep)


class Node(OldNode):
    """One member of a cluster, embedded in a Python program.

    Use it as an asynchronous context manager, or call `start` and `stop`. Register data formats and
    callbacks before it starts. It can be started again after it was stopped, also in another event
    loop.

    Args:
        settings: The node's name, cluster, installed version and other settings.
        connect: The function that opens the node's connections. Tests replace it to stay in memory.

    Raises:
        ConfigError: A setting is missing or wrong, or the versions contradict each other.
    """

    def __init__(self, settings: Settings, *, connect: Connect = open_ports) -> None:
        if not isinstance(settings, Settings):
            raise ConfigError(
                f"a node got {settings!r:.100} as its settings",
                hint='give Settings(name="a", installed="1.0")',
            )
        keep_secret(settings.token)
        self.settings = self._given = settings
        self._connect = connect
        self._versions = VersionReader(settings)
        self._config = _config(settings, self.scheme)
        self._application = Application(
            settings.name, settings.cluster, self._parse, self._config.installed
        )
        self._resources = AsyncExitStack()
        self._http = AsyncExitStack()
        self._waiters = Waiters()
        self._events = Events(settings.name)
        self._internals = Internals(
            self._application, self._versions, self._events, lambda: self._parts
        )
        self._is_running = False
        self._started: Started | None = None
        self._has_warned = False
        self._gates_scheme = self.scheme  # by which the remembered answers of gates were computed
        self._lacks_types = False  # the cluster was last seen below the protocol level for them
        self._expects_startup = False
        self._startup: Startup | None = None
        self._stop_at_end: StopAtEnd | None = None
        self._thread: NodeThread | None = None
        self._forking = threading.Lock()
        self._fork_memory = ForkMemory() if settings.ephemeral else None

    # --- start and stop ---------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        """Start the node, and wait until the cluster has admitted it and it may serve."""
        await self.start()
        try:
            await self.wait_operating()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Stop the node."""
        await self.stop()

    async def start(self) -> None:
        """Connect the node and ask the cluster to admit it, without waiting for the answer.

        Raises:
            ConfigError: The node is already running, its state directory is in use, or no server
                can be started.
            DiskError: The state directory cannot be written.
            DataError: The node's persisted state cannot be read.
        """
        if self._is_running:
            raise ConfigError(
                f"node {self.settings.name!r} is already running", hint="stop it first"
            )
        self._is_running = True
        self._application.guards = Guards(asyncio.get_running_loop())
        try:
            await self._start()
        except BaseException:
            self._is_running = False
            await self._resources.aclose()
            raise

    async def _start(self) -> None:
        if self.settings.ephemeral:  # not earlier, because the process may have been forked since
            self._rename(_generated_name(self._given.name))
        has_startup, self._expects_startup = self._expects_startup, False
        role = self._internals.role
        # An import blocks the event loop, so after this point it could make the store seem silent.
        if self.settings.listen and not self._serves_on_demand:
            server_class()
        if role.receivers:
            notifier_class()
        more = () if role.read_store is None else (role.read_store,)
        connecting = self._connect(self.settings, *more)
        ports, links = await self._resources.enter_async_context(connecting)
        core = await self._make_core(ports, has_startup=has_startup)
        if self._fork_memory is not None and (told := self._fork_memory.recall()):
            core.membership.receive_peer_record(told)  # it has no effects before the start
        driver = Driver(core, ports, self._application, self._after_input)
        self._application.guards.now_s, waiters = ports.clock.now_s, self._waiters

        @cache
        def operations() -> Operations:
            return operations_class()(
                cluster=self.settings.cluster,
                versions=self._versions,
                core=core,
                driver=driver,
                ports=ports,
                links=links,
                application=self._application,
                waiters=waiters,
                event_log=self._events,
                receivers=role.receivers,
            )

        conditions = NodeConditions(core, driver, self._waiters, ports, self.settings)
        self._startup = Startup(driver.feed, ports.clock.now_s) if has_startup else None
        place = remember_process_id(), asyncio.get_running_loop()
        self._started = Started(*place, core, ports, driver, self._waiters, conditions, operations)
        driver.start()
        if self._startup is not None and self._application.switches.has_callbacks:
            operates = partial(self._waiters.until, lambda: core.membership.operating is not None)
            driver.spawn(self._startup.limit(operates))
        for wanted in role.receivers:
            driver.spawn(notifier_class()(wanted, operations()).run())
        if ports.transport is not None:
            await ports.transport.start(driver.receive_packet)
        if isinstance(ports.transport, GossipLink) and follows_store(self.settings):
            driver.spawn(_register_gossip(ports.transport, driver, core.config.gossip))
        if core.config.has_own_program:
            self._stop_at_end = StopAtEnd(self.stop, self.settings.stop_timeout_s)
        for callback in self._internals.after_start:
            callback()

    @property
    def _serves_on_demand(self) -> bool:
        """Whether the HTTP server is loaded only when its first client connects.

        That is so for most embedded nodes. Agents, and the temporary nodes of commands, load it at
        once, because they exist to answer requests. So does a node that installs releases, because
        an installation may replace the server's files.
        """
        role = self._internals.role
        return role.joins and role.has_own_program and not self._application.turns.installs

    def _rename(self, name: str) -> None:
        self.settings = dataclasses.replace(self.settings, name=name)
        self._config = replace(self._config, id=name)
        self._application.name = self._events.node = name

    async def _make_core(self, ports: Ports, *, has_startup: bool) -> NodeCore:
        settings, application, role = self.settings, self._application, self._internals.role
        gossiping = await self._gossip_config(ports.transport)
        config = replace(
            self._config,
            joins=role.joins,
            has_own_program=role.has_own_program,
            continues=role.continues,
            takes_over=role.takes_over,
            has_lasting_switches=role.has_lasting_switches,
            collections={name: formats.versions for name, formats in application.formats.items()},
            steps={} if settings.observer else application.hooks.versions,
            installs=application.turns.installs,
            restarts=application.turns.restarts,
            prepares=application.turns.prepares,
            gossip=gossiping.address if gossiping else "",
            loopback=loopback_id(),
            is_new_cluster=ports.is_new_cluster,
            is_store_intact=ports.is_store_intact,
            store=ports.store_place,
        )
        state = ports.disk.load()
        if state.store and state.store == place_of(settings.moved_from):
            state = replace(state, store="")
        return NodeCore(
            config=config,
            lock=MastershipConfig(len(ports.locks), settings.lock_ttl_s),
            initial_state=state,
            rng=ports.rng,
            pace=Pace(full=settings.conversion_pace == "full"),
            probing=application.health_checks.probing,
            supervision=Supervision(healthy_after_s=0.0) if has_startup else role.supervision,
            checks=application.upgrade_checks.all,
            gossiping=gossiping,
        )

    async def _gossip_config(self, transport: Transport | None) -> GossipConfig | None:
        if transport is None:
            return None
        address, join = transport.address, tuple(await resolve(self.settings.join))
        return GossipConfig(address, join, network=network_of(address, loopback_id()))

    def expect_startup(self) -> None:
        """Keep the acting version from rising until the application has finished starting.

        This lasts from the node's next `start` until `startup_done` is called. A release that fails
        in its own startup then cannot cause the cluster to refuse the previous release. The node
        can be used meanwhile. The program's health checks must also pass before the acting version
        rises. The integrations call this method for you.
        """
        self._expects_startup = True

    def startup_done(self) -> None:
        """Report that the application has started, so that the acting version may rise again.

        After a call of `expect_startup`, the node keeps the acting version from rising until this
        report. An application also counts as started once it waits for a new version to become
        active, which could otherwise never happen.
        """
        if self._startup is not None:
            self._startup.end()

    def start_in_thread(self) -> None:
        """Start the node in a background thread, and wait until it may serve.

        This is for programs without asyncio, which mark their requests with `guard_sync`. The node
        stops when the process exits. If the node is ephemeral (made for a short-lived container), a
        forked process starts its own node on first use.

        Raises:
            PeerUpgradeError: Any error of `start`, `wait_operating` or `serve`.
        """
        if self._thread is not None and self._thread.process != os.getpid():
            self._leave_parent()

        self._thread = NodeThread(partial(start_reachable, self))

    def stop_thread(self) -> None:
        """Stop a node that was started with `start_in_thread`, and end its thread.

        A process needs this only if it runs no exit handlers.
        """
        thread = self._thread
        if thread is not None and thread.process == os.getpid():
            self._thread = None
            asyncio.run_coroutine_threadsafe(self.stop(), self._parts.loop).result()
            thread.close()

    def _leave_parent(self) -> None:
        """In a forked process, forget the running node that was inherited from the parent."""
        _INHERITED.append(vars(self).copy())
        self._resources, self._http, self._waiters = AsyncExitStack(), AsyncExitStack(), Waiters()
        self._is_running = False

    def _follow_fork(self) -> None:
        """Start a new node in a forked process, which has not inherited the parent's node thread.

        This is done only for ephemeral nodes, which have no fixed name and no disk.
        """
        if self._thread is None or self._thread.process == os.getpid():
            return
        # The node's own callbacks may ask a gate while it starts.
        is_starting = self._started is not None and self._started.loop is running_loop()
        if self.settings.ephemeral and not is_starting:
            with self._forking:
                if self._thread.process != os.getpid():
                    self.start_in_thread()

    async def serve(self) -> str:
        """Serve the HTTP API until the node stops, so that operators can reach the started node.

        Returns:
            The URL, or "" if the setting `listen` is empty.

        Raises:
            ConfigError: The address cannot be used.
        """
        if not self.settings.listen:
            return ""
        view, on_demand = self._parts.operations, self._serves_on_demand
        opened = self._internals.listener
        served = await serve(self.settings, view, self._http, on_demand=on_demand, listener=opened)
        self._internals.served = served
        if not self.settings.address:
            self._parts.driver.feed(DetailsChanged(address=served.address))
        return served.url

    async def stop(self, *, leave: bool | None = None) -> None:
        """Stop the node: finish running operations, hand over the master role, and disconnect.

        Args:
            leave: Whether the node leaves the cluster. If not, it stays a member that is marked as
                away (not serving). The default is the setting `on_stop`.
        """
        started = self._started
        if started is None or not self._is_running or started.conditions.is_stopping:
            return
        self._refuse_operations(started)
        if leave is None:
            leave = self.settings.on_stop == "leave"
        try:
            await self._dismiss_stop_at_end()
            await self._http.aclose()
            await self._sign_off(started, leave)
        finally:
            await started.driver.close()
            await self._resources.aclose()
            self._is_running = False

    async def kill(self) -> None:
        """Stop the node without leaving the cluster, as if its process had died; for tests."""
        started = self._started
        if started is not None and self._is_running:
            self._refuse_operations(started)
            await self._dismiss_stop_at_end()
            await self._http.aclose()
            await started.driver.close()
            await self._resources.aclose()
            self._is_running = False

    def _refuse_operations(self, started: Started) -> None:
        started.conditions.is_stopping = True
        self._application.guards.steady = None

    async def _dismiss_stop_at_end(self) -> None:
        pending, self._stop_at_end = self._stop_at_end, None
        if pending is not None:
            await pending.dismiss()

    async def _sign_off(self, started: Started, leave: bool) -> None:
        """Wait for running requests and jobs, then tell the store that the node is stopping.

        With `leave` the node ends its membership; otherwise it stays a member that is marked as
        away. Both steps together may take `stop_timeout_s`.
        """
        timeout_s, now_s = self.settings.stop_timeout_s, started.ports.clock.now_s
        deadline_s = now_s() + timeout_s
        started.driver.feed(Resign())
        membership = started.core.membership
        # A member that is away is kept even after its lease has ended. So a leaving node with a
        # lease is not marked as away, or it would stay a member if it were killed during the drain.
        if not (leave and self.settings.lease_s):
            started.driver.feed(SetAway(True))
        if not await finishes_within(self._application.guards.drained(None), timeout_s):
            oldest = self._application.guards.oldest(None, self.settings.name)
            log.warning(
                "%s: This node stops although operations still run after %.0f s (stop_timeout_s)."
                " The oldest is %s.",
                *(self.settings.name, timeout_s, oldest),
            )
        started.driver.feed(Stop(leave))
        if membership.config.ephemeral or membership.config.linger_ms:
            await finishes_within(started.driver.wait_stopped(), _HURRIED_STOP_S)
            if membership.store_failed_s is not None:
                log.info(
                    "%s: The store is down, so this node stops without leaving.", self.settings.name
                )
                return
        if not await finishes_within(started.driver.wait_stopped(), max(1.0, deadline_s - now_s())):
            log.warning(
                "%s: The store did not confirm the stop, so the node is still a member and holds"
                " back upgrades. Start it again, or run: peerupgrade exclude %s --confirm-stopped",
                self.settings.name,
                self.settings.name,
            )

    # --- state ------------------------------------------------------------------------------------

    @property
    def acting(self) -> str | None:
        """The cluster's acting version as far as this node knows, or None until there is one.

        The node may not have switched to that version yet, so use `is_active` to decide what it may
        do.
        """
        self._follow_fork()
        self._note_poll(self._config.installed)
        record = self._started and self._started.core.membership.newest_record
        return str(record.acting) if record and record.acting else None

    @property
    def operating(self) -> str | None:
        """The version that this node behaves as now.

        It is None if the node may not serve, or does not know the acting version yet.
        """
        self._note_poll(self._config.installed)
        behaviour = self._behaviour()
        return str(behaviour.version) if behaviour and behaviour is not UNKNOWN else None

    def _behaviour(self) -> Behaviour | None:
        self._follow_fork()
        if self._started is None:
            return None
        # The clock decides whether the lease has expired, because its timer may be late (R6).
        now_s = self._started.ports.clock.now_s() if self.settings.lease_s else 0.0
        return serving_behaviour(self._started.core.membership, now_s)

    def _note_poll(self, wanted: Version) -> None:
        """Count a call of `is_active` that polls for a new version while the application starts.

        The acting version does not rise during the startup, so an application that polls for
        `wanted` at that time would wait for ever. After enough calls, the startup therefore counts
        as finished.
        """
        if self._startup is None or self._startup.is_over or self._started is None:
            return
        operating = self._started.core.membership.operating
        if operating is not None and operating < wanted <= self._config.installed:
            self._startup.note_poll()

    def is_active(
        self, version: str, *, provisional: bool = False, fallback: bool | None = None
    ) -> bool:
        """Check whether this node may write and send what `version` introduced.

        The answer does not change during a request or job that is marked with `guard`. A node that
        has had to stop serving keeps its last answer.

        Args:
            version: The release that introduced the new behaviour.
            provisional: Pass True if the new behaviour stores nothing, so that it can be taken
                back. It is then also active during the probation: an optional trial period before
                the acting version rises.
            fallback: The answer of a node in a short-lived container that has started while the
                store is down, and does not know the acting version yet.

        Raises:
            VersionError: The version cannot be read.
            UnavailableError: The answer is not known, and there is no fallback.
        """
        # A gate is asked on every request, so the usual case calls no other method.
        operation, guards = current_operation(), self._application.guards
        if operation is not None and operation.guards is guards:
            gates = operation.gates
        else:
            steady = guards.steady
            gates = steady.gates if steady and steady.process == KNOWN_PROCESS_ID[0] else None
        if gates is not None and not provisional:
            return gates[version]
        return self._answer(self._parse(version), provisional=provisional, fallback=fallback)

    def _answer(self, wanted: Version, *, provisional: bool, fallback: bool | None) -> bool:
        """Return whether the version `wanted` is active, without using the cached answers.

        This is the slow path of `is_active`, which is correct in any state of the node. With
        `provisional`, a version also counts while it is on trial, before the acting version rises.
        `fallback` is the answer of a node in a short-lived container that does not know the acting
        version yet.
        """
        behaviour = self._application.guards.current or self._behaviour()
        self._warn_if_elsewhere()
        self._note_poll(wanted)
        if behaviour is None and self._started is not None:
            behaviour = last_behaviour(self._started.core.membership)
        if behaviour is None or behaviour is UNKNOWN:
            return self.settings.ephemeral and self._answer_unknown(wanted, fallback)
        newest = behaviour.provisional if provisional else None
        return (newest or behaviour.version) >= wanted

    def _answer_unknown(self, wanted: Version, fallback: bool | None) -> bool:
        """Answer `is_active` for a node that does not know the acting version yet.

        The result is True if `wanted` is at most the node's lowest supported version, and False if
        it is newer than the installed one. In between, the result is `fallback`; without one,
        `UnavailableError` is raised.
        """
        if wanted <= self._config.lowest or wanted > self._config.installed:
            return wanted <= self._config.lowest
        if fallback is not None:
            return fallback
        raise UnavailableError(
            f"this node has not joined its cluster yet, so it does not know whether {wanted} is"
            " active",
            hint=f"start it and its store, or write is_active({wanted.text!r}, fallback=False)",
        )

    def _warn_if_elsewhere(self) -> None:
        """Warn once if the node does not run in this process, as in a forked WSGI worker."""
        started = self._started
        if self._has_warned or (started is not None and started.process == os.getpid()):
            return
        self._has_warned = True
        if started is None:
            log.warning(
                "node %s was not started in this process, so `is_active` is False whatever the"
                " cluster acts at: start the node first, or run an agent beside the program",
                self.settings.name,
            )
        else:
            log.warning(
                "node %s runs in the process from which this one was forked, so `is_active` never"
                " changes here: ask it there, or start another node in this process",
                self.settings.name,
            )

    @asynccontextmanager
    async def guard(self, name: str = "") -> AsyncIterator[str]:
        """Mark a request or job as one operation, and yield the version that it uses throughout.

        The node tells the cluster that it has switched to a newer version only once all operations
        of the older one have ended. No operation may take longer than the setting `guard_max_s`. A
        guard inside another one is part of the same operation, and has its version.

        Args:
            name: The name that `peerupgrade why` shows if the operation delays an upgrade.

        Yields:
            The version. It is "" if a node in a short-lived container serves before it knows the
            acting version.

        Raises:
            SuspendedError: The node may not serve now. If its process was frozen for longer than
                its lease (a membership that expires unless it is renewed), it first waits a moment
                to be admitted again.
        """
        guards = self._application.guards
        operation = guards.begin_if_steady(name)
        if operation is None:
            if self._must_wait_for_return():
                await self._inside(self._parts.conditions.wait_returned())
            guards, operation = self._begin_operation(name)
        try:
            yield str(operation.behaviour.version)
        finally:
            guards.end(operation)

    @contextmanager
    def guard_sync(self, name: str = "") -> Iterator[str]:
        """Mark a request or job in synchronous code, so that it keeps one version throughout.

        Use it with `with` or as a decorator. It yields that version, and the node tells the cluster
        that it has switched to a newer one only after the block has ended. It is the synchronous
        form of `guard`, which has the details.
        """
        guards = self._application.guards
        operation = guards.begin_if_steady(name)
        if operation is None:
            if self._must_wait_for_return() and running_loop() is not self._parts.loop:
                returned = self._parts.conditions.wait_returned()
                asyncio.run_coroutine_threadsafe(returned, self._parts.loop).result()
            guards, operation = self._begin_operation(name)
        try:
            yield str(operation.behaviour.version)
        finally:
            guards.end(operation)

    def _must_wait_for_return(self) -> bool:
        self._follow_fork()
        started = self._started
        if started is None or not self._is_running or not started.conditions.may_be_returning:
            return False
        is_alive = started.process == os.getpid() and started.loop.is_running()
        return is_alive and self._application.guards.current is None

    def _begin_operation(self, name: str) -> tuple[Guards, Operation]:
        """Begin a request or job that keeps one version, whatever state the node is in.

        This is the slow path, for when the node's cached state cannot be used. Return the operation
        together with the `Guards` object that tracks it.
        """
        guards = self._application.guards
        outer = guards.current
        if outer is not None:
            return guards, guards.begin(outer, name)
        while True:
            behaviour = self._behaviour_for_operation()
            operation = guards.begin(behaviour, name)
            # The node's thread may have switched meanwhile, without waiting for this operation.
            if self._behaviour() == behaviour:
                return guards, operation
            guards.end(operation)

    def _behaviour_for_operation(self) -> Behaviour:
        behaviour, started = self._behaviour(), self._started
        if behaviour is None or started is None or started.conditions.is_stopping:
            reason = started.core.membership.reason if started is not None else "it was not started"
            if started is not None and started.conditions.is_stopping:
                reason = "it is stopping"
            raise SuspendedError(
                f"node {self.settings.name!r} does not operate: {reason or 'its lease has expired'}"
            )
        return behaviour

    @property
    def is_running(self) -> bool:
        """True from the start of the node until it has stopped."""
        return self._is_running

    def status(self) -> NodeStatus:
        """Return this node's state, such as its versions and whether it serves.

        The store is not asked.
        """
        started = self._parts
        return node_status(started.core, started.ports.clock.now_s())

    @property
    def operations(self) -> Operations:
        """The interface for operators, with reports about the cluster and commands to it.

        Raises:
            UnavailableError: The node was never started.
        """
        return self._parts.operations()

    @property
    def scheme(self) -> Scheme:
        """The rules by which the cluster parses and compares versions."""
        return self._versions.scheme

    def _parse(self, version: str) -> Version:
        return self.scheme.parse(version)

    @property
    def _parts(self) -> Started:
        self._follow_fork()
        if self._started is None:
            raise UnavailableError(
                f"node {self.settings.name!r} was not started", hint="await node.start() first"
            )
        if self._started.process != os.getpid():
            raise UnavailableError(
                f"node {self.settings.name!r} runs in the process from which this one was forked",
                hint="ask it there, or start another node in this process",
            )
        return self._started

    async def _inside(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine in the node's event loop, to which its connections are bound."""
        loop = self._parts.loop
        if asyncio.get_running_loop() is loop:
            return await work
        if not loop.is_running():
            work.close()
            raise UnavailableError(
                f"the event loop in which node {self.settings.name!r} was started has ended",
                hint="run the node and its program in one event loop",
            )
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))

    # --- waiting ----------------------------------------------------------------------------------

    async def wait_operating(self, *, patient: bool = False) -> None:
        """Wait until the cluster has admitted this node, or the node may serve without the store.

        Args:
            patient: Whether to keep waiting while the installed version is older than the acting
                version.

        Raises:
            RefusedError: The cluster does not admit the node; the hint says what to change.
            UnavailableError: The store was unreachable for `start_timeout_s`, or has restarted and
                waits for a member that does not answer.
            ConfigError: The store rejects the credentials.
        """
        timeout_s = self.settings.start_timeout_s or None
        await self._inside(self._parts.conditions.wait_operating(timeout_s, patient=patient))

    async def wait_settled(self, version: str, timeout_s: float | None = None) -> None:
        """Wait until every member has confirmed that it behaves as `version` or a newer one.

        Raises:
            TimeoutError: The wait took longer than `timeout_s`.
            RefusedError: This node was excluded meanwhile.
        """
        wanted = self._parse(version)

        def is_settled(record: ClusterRecord) -> bool:
            return record.acting is not None and record.acting >= wanted and record.is_settled

        await self._wait_record(is_settled, f"every member operates at {wanted}", timeout_s)

    async def wait_migrated(self, version: str, timeout_s: float | None = None) -> None:
        """Wait until all shared data is in the format of `version` or a newer one.

        Raises:
            TimeoutError: The wait took longer than `timeout_s`.
            RefusedError: This node was removed from the cluster meanwhile.
        """
        wanted = self._parse(version)

        def is_migrated(record: ClusterRecord) -> bool:
            return record.data is not None and record.data >= wanted

        await self._wait_record(is_migrated, f"all data is migrated to {wanted}", timeout_s)

    async def _wait_record(
        self, reached: Callable[[ClusterRecord], bool], goal: str, timeout_s: float | None
    ) -> None:
        record = self._parts.core.membership.record
        if record is None or not reached(record):
            self.startup_done()  # or the startup would wait for itself
        await self._inside(self._parts.conditions.wait_record(reached, goal, timeout_s))

    async def wait_ended(self) -> BaseException:
        """Wait until the node has failed or was excluded, and return the error."""
        return await self._inside(self._parts.conditions.wait_ended())

    # --- shared data ------------------------------------------------------------------------------

    def collection(self, name: str, *, plain: bool = False) -> Collection:
        """Return the collection of shared data that has this name.

        A collection is a key-value set of records that all nodes can read and write. Register its
        formats before the node starts.

        Args:
            name: The name, which is the same on all nodes.
            plain: Write and read dates, decimals and UUIDs as strings, and tuples and sets as
                lists, as older releases of peerupgrade (before protocol level 3) did. Once any call
                has passed True, this applies to the collection for good.

        Raises:
            ConfigError: The name cannot be used.
        """
        collections = self._application.collections
        if name not in collections:
            check_name("collection", name)
            latency = self._application.latency
            access = Access(
                self._call_store,
                self._current_writer,
                latency,
                self._parse,
                self._keeps_types,
                self._catch_up,
                self._write_obstacle,
            )
            collections[name] = Collection(name, access)
        collections[name].formats.is_plain |= plain
        return collections[name]

    async def _call_store(self, request: Request) -> Reply:
        return await self._inside(self._parts.ports.store.call(request))

    async def _catch_up(self, refused: Origin | None, reason: str) -> bool:
        started = self._parts
        if not self._is_running:
            return False
        return await self._inside(started.conditions.wait_writable(refused, reason))

    def _write_obstacle(self) -> str:
        membership = self._parts.core.membership
        return masked(membership.store_failure) or membership.reason

    def _keeps_types(self) -> bool:
        record = self._started.core.membership.record if self._started is not None else None
        return record is not None and record.level >= TYPES_LEVEL

    def _current_writer(self) -> tuple[Origin, Version] | None:
        behaviour = self._behaviour()
        origin = self._parts.core.membership.origin
        return (origin, behaviour.version) if behaviour and origin is not None else None

    # --- callbacks --------------------------------------------------------------------------------

    def on_acting(self, callback: _OnActing) -> _OnActing:
        """Decorator: call `callback(version, previous)` before the node switches to a version.

        This includes the first version (`previous` is None) and each time that the node resumes
        serving. If the callback fails, the node stays at the previous version, reports the error
        and retries. The callback may be asynchronous.

        Raises:
            ConfigError: The argument is not a function.
        """
        self._application.switches.on_acting(callback)
        return callback

    def before(self, version: str, *, name: str = "") -> Register:
        """Decorator: run `hook(context)` once before the acting version rises to `version`.

        The hook is the decorated function. The master runs it, and the acting version is held back
        until it succeeds. If the master fails, the next one continues from the last checkpoint that
        the hook has saved with `context.save`.

        Args:
            version: The release that needs the hook. The hook also runs if the acting version skips
                this version.
            name: The name under which progress is stored. The default is the name of the function.

        Raises:
            ConfigError: The name cannot be used, or another hook of the version has it.
        """
        return self._application.hooks.register(HookPhase.BEFORE, version, name)

    def migration(self, version: str, *, name: str = "", last: bool = False) -> Register:
        """Decorator: run `hook(context)` once after all members have switched to `version`.

        The hook is the decorated function. Use it to convert data that is kept outside
        `Node.collection`, whose records are converted automatically. Pausing that conversion also
        pauses the hook. The data version, which promises that no data in an older format is left,
        rises only after the hook has succeeded. The master runs the hook. If the master fails, the
        next one continues from the last checkpoint that the hook has saved.

        Args:
            version: The release that needs the migration.
            name: The name under which progress is stored. The default is the name of the function.
            last: Whether to run it after all other migrations of the version, because it removes
                old data.
        """
        return self._application.hooks.register(HookPhase.MIGRATION, version, name, last=last)

    @old_arguments(look="is_done")
    def on_turn(
        self, step: str, *, is_done: IsStepDone | None = None
    ) -> Callable[[_RunStep], _RunStep]:
        """Decorator: run `callback(context)` for one step when a rollout upgrades this node.

        A rollout upgrades one node after the other. The steps are `drain`, `install`, `restart`,
        `verify` and `undrain`. Before them, `prepare` runs on all nodes while they serve; it may be
        repeated. The callback may be asynchronous, and may return a text for operators. If it
        fails, the rollout pauses. Without a callback for `install`, an operator installs the
        version.

        Args:
            step: The name of the step.
            is_done: A function that tells whether the step was completed, if the process has ended
                during it. With True the upgrade continues with the next step, with False the step
                runs again, and with None an operator decides. By default, `install` is done if the
                version is installed, `restart` is done if this process has started since, and
                `verify` runs again.

        Raises:
            ConfigError: There is no such step, or it already has a callback.
        """

        def register(run: _RunStep) -> _RunStep:
            self._application.turns.register(step, run, is_done)
            return run

        return register

    def on_refused_password(self, read_store: Callable[[], str]) -> Callable[[], str]:
        """Decorator: get a new store URL from `read_store()` if the store refuses the password.

        This lets you change the password, or use tokens that expire, while the program runs.
        Register the function before the node starts.

        Raises:
            ConfigError: The argument is not a function.
        """
        check_callback("on_refused_password", read_store)
        self._internals.role.read_store = read_store
        return read_store

    def on_health(self, check: _HealthCheck, probing: Probing = _DEFAULT_PROBING) -> _HealthCheck:
        """Decorator: call `check()` regularly to find out whether the program is healthy.

        The program is unhealthy if the check raises an error, returns False or times out. The check
        may be asynchronous. A rollout, which upgrades one node after the other, takes only healthy
        nodes, and continues once the upgraded node is healthy. If that node is unhealthy, the
        rollout reacts as configured, for example by pausing.

        Args:
            check: The callback. Several can be registered.
            probing: The interval and thresholds, which must be the same for all checks of a node.

        Raises:
            ConfigError: Another check has a different `probing`.
        """
        self._application.health_checks.register(check, probing)
        return check

    def on_check(self, check: Check) -> Callable[[_Measure], _Measure]:
        """Decorator: judge an upgrade by the number that `measure(node)` returns.

        The number, such as an error rate, is measured regularly after this node was upgraded. The
        upgrade of the cluster continues once the mean of enough samples is within the bounds that
        `check` sets. A mean outside these bounds is treated like a failed health check. The
        callback may be asynchronous. It gets the name of this node, or that of another one to
        compare with.

        Raises:
            ConfigError: The check has no bound, or another check has the same name.
        """

        def register(measure: _Measure) -> _Measure:
            self._application.upgrade_checks.register(check, measure)
            return measure

        return register

    def on_notification(
        self,
        callback: _OnNotification,
        *,
        events: Sequence[str] = USUAL_EVENTS,
        blocked_s: float = 600.0,
    ) -> _OnNotification:
        """Decorator: call `callback(notification)` for events that operators should know of.

        The master calls it, so the program is told once and not on every node. If the callback
        fails or takes longer than a minute, it is retried for up to a day, without delaying newer
        notifications. If the master dies meanwhile, the next master takes over, and may deliver a
        notification a second time with the same `id`. The callback may be asynchronous.

        Args:
            callback: A function that takes a `peerupgrade.Notification`.
            events: The events to report: `blocked`, and changes in the history, such as `raised` or
                `rollout-paused`.
            blocked_s: How long something must hold back the upgrade to count as `blocked`.

        Raises:
            ConfigError: The callback is not a function, another one is already registered, or there
                is no such event.
        """
        if self._internals.role.receivers:
            raise ConfigError(
                "on_notification already has a callback", hint="let one function call the others"
            )
        self._internals.role.receivers = (Notifying(callback, events, blocked_s),)
        return callback

    def installed_changed(self, installed: str, lowest_supported: str | None = None) -> None:
        """Report that another version is installed on this node now.

        `lowest_supported` is the oldest version that the new release supports. By default, the
        setting of that name applies.

        Raises:
            ConfigError: A version cannot be read, or the two contradict each other. Nothing changes
                then.
        """
        lowest = lowest_supported or self.settings.lowest_supported
        self._parts.driver.feed(self._versions.installed(installed, lowest))

    # --- after each input -------------------------------------------------------------------------

    def _after_input(self, emitted: Sequence[Emit]) -> None:
        has_data = self._application.collections
        if emitted or has_data:
            assert self._started is not None
            record = self._started.core.membership.record
            for event in emitted:
                self._events.publish(event, record)
            if has_data and (record is None or not record.is_converting):
                self._application.latency.set_baseline()
            if has_data and record is not None and record.acting is not None:
                self._note_types(record.level >= TYPES_LEVEL)
        if self._started is not None:
            self._application.guards.steady = self._steady(self._started)
            self._started.conditions.log_trouble()
            self._tell_later_workers(self._started.core.membership)
        self._waiters.notify()
        for callback in self._internals.after_input:
            callback()

    def _steady(self, started: Started) -> Steady | None:
        """Return a summary of the node's state, from which `is_active` can answer quickly.

        The summary is valid until that state changes. Return None if the node is not serving
        normally, or belongs to an agent. Each call of `is_active` then evaluates the node's full
        state.
        """
        membership = started.core.membership
        if not membership.config.has_own_program:  # an agent has no gates, and many inputs
            return None
        # During the startup, gates take the slow path, which counts how often they are asked.
        is_starting = self._startup is not None and not self._startup.is_over
        if membership.operating is None or is_starting or started.conditions.is_stopping:
            return None
        behaviour = Behaviour(membership.operating, membership.provisional)
        if behaviour != last_behaviour(membership):  # the answers would change if the lease ended
            return None
        known = self._application.guards.steady
        gates = known.gates if known is not None else None
        if gates is None or gates.behaviour != behaviour or self._gates_scheme is not self.scheme:
            gates, self._gates_scheme = Gates(behaviour, self._parse), self.scheme
        until_s = membership.lease.deadline_s if membership.lease.duration_s else inf
        return Steady(gates, started.process, until_s)

    def _tell_later_workers(self, membership: Membership) -> None:
        if self._fork_memory is None:
            return
        if membership.operating is not None:
            self._fork_memory.keep(membership.record)
        elif is_held_out(membership):
            self._fork_memory.keep(None)

    def _note_types(self, keeps_types: bool) -> None:
        """Log when shared data begins to store values such as dates with their types, not as text.

        `keeps_types` says whether values are stored in that way now. They are only once every node
        has a release of peerupgrade that supports it, so a test on one node cannot show the change.
        """
        lacked_types, self._lacks_types = self._lacks_types, not keeps_types
        if lacked_types and keeps_types:
            for collection in self._application.collections.values():
                collection.announce_types()


def internals_of(node: Node) -> Internals:
    """Return a node's interface for the rest of this package; programs do not use it."""
    return node._internals  # noqa: SLF001 - this function is the one way to it from outside


async def _register_gossip(link: GossipLink, driver: Driver, first: str) -> None:
    """Register a gossip address that is found only after the start, as when DNS was down."""
    if (address := await link.routed_address()) != first:
        driver.feed(DetailsChanged(gossip=address))


def _config(settings: Settings, scheme: Scheme) -> NodeConfig:
    installed, lowest = supported(scheme, settings.installed, settings.lowest_supported)
    linger_s = (settings.lease_s or _LINGER_S) if isinstance(settings, WorkerSettings) else 0.0
    return NodeConfig(
        id=settings.name,
        installed=installed,
        lowest=lowest,
        scheme=scheme.text,
        release=__version__,
        lease_s=settings.lease_s,
        lease_margin_s=settings.guard_max_s,
        address=settings.address,
        zone=settings.zone,
        labels=settings.shown_labels,
        bootstrap_expect=settings.bootstrap_expect,
        partitions=settings.partitions,
        quarantine_s=settings.quarantine_s,
        bake_ms=round(settings.bake_s * 1000),
        linger_ms=round(linger_s * 1000),
        ephemeral=settings.ephemeral,
        observes=settings.observer,
    )


def _generated_name(prefix: str) -> str:
    """Return a unique node name, made of the prefix or the host name, and random characters."""
    host = re.sub(r"[^A-Za-z0-9.-]", "", socket.gethostname()).lstrip(".-")
    return (
        f"{(prefix or host or 'node').encode()[:63].decode(errors='ignore')}-{secrets.token_hex(4)}"
    )

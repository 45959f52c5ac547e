"""A node of the cluster, for embedding in asyncio programs.

    async with peerupgrade.Node(settings) as node:
        if node.is_active("2.0"):
            ...

This module has the public methods. What they declare is kept in `life/declaration.py`, and whatever
belongs to one start in one process is in `life/lifetime.py`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from peerupgrade.base.wording.secrecy import keep_secret
from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.explain.notifications import USUAL_EVENTS
from peerupgrade.core.membership.serving import (
    UNKNOWN,
)
from peerupgrade.core.model.checks import Check
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.core.model.versions import Version
from peerupgrade.core.peers.peer import Peer
from peerupgrade.core.raising.startup import Sign
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.collections.authors import authorship
from peerupgrade.runtime.collections.collection import Collection
from peerupgrade.runtime.internals import Internals
from peerupgrade.runtime.life.declaration import Declaration
from peerupgrade.runtime.life.gatekeeper import Gatekeeper
from peerupgrade.runtime.life.guard import Guard
from peerupgrade.runtime.life.peer_watch import watch_peers
from peerupgrade.runtime.life.process import Process
from peerupgrade.runtime.life.reachable import start_reachable
from peerupgrade.runtime.operators.receivers import Notifying, OnNotification
from peerupgrade.runtime.program.calling import check_callback
from peerupgrade.runtime.program.health_checks import HealthCheck
from peerupgrade.runtime.program.hook_callbacks import Register
from peerupgrade.runtime.program.master_jobs import MasterJob
from peerupgrade.runtime.program.peers import PeerUpdate
from peerupgrade.runtime.program.switches import OnActing
from peerupgrade.runtime.program.turn_callbacks import IsStepDone, RunStep, StepName
from peerupgrade.runtime.program.upgrade_checks import Measure
from peerupgrade.runtime.resources.connections import Connect, open_ports
from peerupgrade.settings import Settings, check_name
from peerupgrade.tricks.exit_status import is_failure
from peerupgrade.tricks.own_end import note_own_end
from peerupgrade.tricks.stop_signals import ToldToStopError

if TYPE_CHECKING:
    from peerupgrade.runtime.operators.operations import Operations

_DEFAULT_PROBING = Probing()

_T = TypeVar("_T")
# Decorators return a function as it is, also for type checkers.
_OnActing = TypeVar("_OnActing", bound=OnActing)
_HealthCheck = TypeVar("_HealthCheck", bound=HealthCheck)
_MasterJob = TypeVar("_MasterJob", bound=MasterJob)
_Measure = TypeVar("_Measure", bound=Measure)
_OnNotification = TypeVar("_OnNotification", bound=OnNotification)
_RunStep = TypeVar("_RunStep", bound=RunStep)


class Node:
    """One member of a cluster, embedded in a Python program.

    Use it as an asynchronous context manager, or call `start` and `stop`. It can be started again
    after it was stopped, also in another event loop.

    Register data formats and callbacks before it starts, or in the application's startup. Later
    ones take effect, too, but the node logs an error if their upgrade has gone by meanwhile.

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
        self._declared = Declaration(settings, connect)
        self._replaced_settings: list[Settings] = []
        self._application = self._declared.application
        self._process = Process(self._declared, partial(start_reachable, self))
        self._gatekeeper = Gatekeeper(self._declared, self._process)
        self._internals = Internals(self._declared, self._process)

    @property
    def settings(self) -> Settings:
        """The node's settings. Those of an ephemeral node get a new name at each start."""
        return self._declared.settings

    @settings.setter
    def settings(self, settings: Settings) -> None:
        replaced = self.settings
        self._apply_settings(settings)
        self._replaced_settings.append(replaced)

    @settings.deleter
    def settings(self) -> None:
        """Take back the last assignment, which is how `mock.patch.object` ends."""
        if self._replaced_settings:
            self._apply_settings(self._replaced_settings.pop())

    def _apply_settings(self, settings: Settings) -> None:
        # A test's stand-in for the settings changes nothing but this attribute.
        changes_mode = getattr(settings, "standalone", None) is self._declared.mode.has_cluster
        if changes_mode and self.is_running:
            raise ConfigError(
                "the setting standalone cannot change while the node runs", hint="stop it first"
            )
        self._declared.settings = settings
        if changes_mode:
            self._declared.choose_mode()
            self._process.reset()

    # --- start and stop ---------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        """Start the node, and wait until the cluster has admitted it and it may serve."""
        await start_reachable(self, serves=False)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Stop the node."""
        self._process.lifetime.has_crashed |= is_failure(error)
        await self.stop()

    async def start(self) -> None:
        """Connect the node and ask the cluster to admit it, without waiting for the answer.

        Raises:
            ConfigError: The node is already running, its state directory is in use, or no server
                can be started.
            DiskError: The state directory cannot be written.
            DataError: The node's persisted state cannot be read.
            UnavailableError: SIGTERM or SIGINT has ended a wait, as for a database.
        """
        async with self._declared.startup.stoppable(applies=self._declared.role.has_own_program):
            await self._process.start()

    def expect_startup(self) -> None:
        """Keep the acting version from rising until the application has finished starting.

        This lasts until `startup_done` is called, within the limits described there, or until the
        node stops. Call it before the node starts if you can. A release that fails meanwhile does
        not lock the previous one out. The node can already be used. The program's health checks
        must also pass before the acting version rises. Meanwhile, its peers do not see the node as
        `operating`. The integrations do all this for you.
        """
        self._declared.startup.begin()
        self._process.startup_changed()

    def startup_done(self) -> None:
        """Report that the application has started, so that the acting version may rise again.

        Without this report, a startup ends when it waits in `wait_settled` or `wait_migrated`, or
        when it has kept asking gates for 20 seconds at the new version. If it seems to wait for
        that version in another way, the version rises after 20 seconds, while migrations wait.
        """
        self._declared.startup.see(Sign.REPORTED)
        self._process.startup_changed()

    async def announce_shutdown(self) -> None:
        """Tell the peers to stop calling this program, and end its master jobs.

        Call this before you close your server. The node keeps working until it is stopped, so
        requests can still finish. `stop` and the integrations for aiohttp and ASGI do this for you.
        """
        await self._process.announce_shutdown()

    def start_in_thread(self) -> None:
        """Start the node in a background thread, and wait until it may serve.

        This is for programs without asyncio, which mark their requests with `guard_sync`. The node
        stops when the process exits. If it runs already, the call does nothing. Under uWSGI without
        `--lazy-apps`, the call returns at once, and the node starts in each worker.

        Raises:
            PeerUpgradeError: Any error of `start`, `wait_operating` or `serve`.
            SystemExit: SIGTERM or SIGINT has arrived during the wait.
        """
        self._process.start_in_thread()

    def stop_thread(self) -> None:
        """Stop a node that was started with `start_in_thread`, and end its thread.

        A process needs this only if it runs no exit handlers.
        """
        self._process.stop_thread()

    def run_sync(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine of the node from synchronous code, and return its result.

        For example: `node.run_sync(notes.get("monday"))`. Unlike `asyncio.run`, this needs no event
        loop in the caller's thread, so it is also safe under gevent.

        Raises:
            UnavailableError: The node does not run in this process.
            ConfigError: The caller runs in the node's own event loop, and must use `await`.
        """
        return self._declared.mode.run_sync(self._process, work)

    async def serve(self) -> str:
        """Serve the HTTP API until the node stops, so that operators can reach the started node.

        Returns:
            The URL, or "" if the setting `listen` is empty or the node is standalone.

        Raises:
            ConfigError: The address cannot be used.
        """
        if not self._declared.effective_settings.listen:
            return ""
        connected = self._process.connected()
        return await connected.inside(self._process.lifetime.serve(connected))

    async def stop(self, *, leave: bool | None = None) -> None:
        """Stop the node: finish running operations, hand over the master role, and disconnect.

        Args:
            leave: Whether the node leaves the cluster. If not, it stays a member that is marked as
                away (not serving). The default is the setting `on_stop`. With True, no raise
                waits for the node's return.
        """
        note_own_end()
        lifetime = self._process.lifetime
        await lifetime.in_own_loop(lifetime.stop(leave=leave))

    async def kill(self) -> None:
        """Stop the node without leaving the cluster, as if its process had died; for tests."""
        lifetime = self._process.lifetime
        await lifetime.in_own_loop(lifetime.kill())

    # --- state ------------------------------------------------------------------------------------

    @property
    def acting(self) -> str | None:
        """The cluster's acting version as far as this node knows, or None until there is one.

        The node may not have switched to that version yet, so use `is_active` to decide what it may
        do.
        """
        return self._gatekeeper.gate_state().acting

    @property
    def operating(self) -> str | None:
        """The version that this node behaves as now.

        It is None if the node may not serve, or does not know the acting version yet.
        """
        behaviour = self._gatekeeper.behaviour()
        return str(behaviour.version) if behaviour and behaviour != UNKNOWN else None

    def is_active(
        self, version: str, *, provisional: bool = False, fallback: bool | None = None
    ) -> bool:
        """Check whether this node may write and send what `version` introduced.

        The answer does not change during a request or job that is marked with `guard`. A node that
        has lost its store keeps its last answers, except that it does not call a gate closed once
        the migration of that version may have begun.

        Args:
            version: The release that introduced the new behaviour.
            provisional: Pass True if the new behaviour stores nothing, so that it can be taken
                back. It is then also active during the probation: an optional trial period before
                the acting version rises.
            fallback: The answer of a node that has started, but does not know the acting version
                yet, as when the store is down. It suits only a gate whose two answers are always
                safe, and so none that guards a write.

        Raises:
            VersionError: The version cannot be read.
            UnansweredGateError: The node does not know the answer now.
            UnavailableError: The node was not started in this process.
        """
        gates = self._process.lifetime.guards.gates()
        # The answers to a master job are noted, so it does not get them from the cache.
        if gates is not None and not provisional and authorship.get() is None:
            try:
                return gates[version]
            except KeyError:  # the answer has expired
                pass
        wanted = self.scheme.parse(version)
        is_open = self._gatekeeper.is_active(wanted, provisional=provisional, fallback=fallback)
        self._application.master_jobs.note_gate(wanted, is_open=is_open)
        return is_open

    def guard(self, name: str = "") -> Guard:
        """Mark a request or job as one operation, and yield the version that it uses throughout.

        Use it with `async with` or as a decorator.

        The node tells the cluster that it has switched to a newer version only once all operations
        of the older one have ended, however long they take. Only if the node loses its lease does
        the cluster wait no more than `guard_max_s` for them. A guard inside another one is part of
        the same operation, and has its version.

        Args:
            name: The name that `peerupgrade why` shows if the operation delays an upgrade.

        Yields:
            The version. It is "" if an ephemeral node serves before it knows the acting version.

        Raises:
            SuspendedError: The node may not serve now. If its process was frozen for longer than
                its lease, it first waits a moment to be admitted again.
        """
        return Guard(self._gatekeeper, name, awaits=True)

    def guard_sync(self, name: str = "") -> Guard:
        """Mark a request or job in synchronous code, so that it keeps one version throughout.

        Use it with `with` or as a decorator. It yields that version, and the node tells the cluster
        that it has switched to a newer one only after the block has ended. It is the synchronous
        form of `guard`, which has the details. A decorated `async def` or generator is guarded from
        its first step to its end.
        """
        return Guard(self._gatekeeper, name)

    @property
    def is_running(self) -> bool:
        """True from the start of the node until it has stopped."""
        return self._process.is_running

    def status(self) -> NodeStatus:
        """Return this node's state, such as its versions and whether it serves.

        The store is not asked. Unlike `node.acting`, the versions in the result are no strings, so
        compare them as in `str(node.status().acting) == "1.0"`.
        """
        return self._declared.mode.status(self._process, self._declared.config.id)

    async def peers(self) -> tuple[Peer, ...]:
        """Return the other nodes of the cluster, except observers, in the order of their names.

        Call only those that are `operating`. The first call reads the store. From then on, the node
        keeps the list current, so you can ask for it before each message.

        Raises:
            UnavailableError: The node has not started, or knows of no peer while the store is down.
        """
        startup, connected = self._declared.startup, self._process.lifetime.connected
        if startup.is_pending and connected is not None:
            now_s = connected.ports.clock.now_s()
            startup.asked_for_peers(now_s, is_own=startup.is_caller)
            if startup.is_shutting_down and startup.is_caller and startup.waits_for_peers(now_s):
                raise ToldToStopError
        return await self._declared.mode.peers(self._process)

    def watch_peers(self) -> AsyncIterator[PeerUpdate]:
        """Yield the result of `peers` now and after each change, until the started node stops.

        Each result also tells who has `joined`, `left` or `changed`. A slow reader gets all changes
        since its previous result at once.
        """
        return watch_peers(self._process.connected(), self._declared.startup)

    def update_labels(self, labels: Mapping[str, str | None]) -> None:
        """Set some of the node's labels, before its start or while it runs. None removes a label.

        Raises:
            ConfigError: A label is not text, or there are too many or too long ones. Nothing
                changes then.
            UnavailableError: The node runs in the process from which this one was forked.
        """
        if self._process.followed is not None and self.is_running:
            self._process.connected()
        self._declared.update_labels(labels)
        self._process.lifetime.labels_changed()

    @property
    def operations(self) -> Operations:
        """The interface for operators, with reports about the cluster and commands to it.

        Raises:
            UnavailableError: The node was never started.
        """
        return self._process.connected().operations()

    @property
    def scheme(self) -> Scheme:
        """The rules by which the cluster parses and compares versions."""
        return self._declared.versions.scheme

    # --- waiting ----------------------------------------------------------------------------------

    async def wait_operating(self, *, patient: bool = False) -> None:
        """Wait until the cluster has admitted this node, or the node may serve without the store.

        If the node is alone with a newer release, and has nothing to wait for, the acting version
        has risen by then.

        Args:
            patient: Whether to keep waiting while the installed version is older than the acting
                version.

        Raises:
            RefusedError: The cluster does not admit the node; the hint says what to change.
            UnavailableError: The store was unreachable for `start_timeout_s`, or has restarted and
                waits for a member that does not answer. Or SIGTERM or SIGINT has ended the start.
            ConfigError: The store rejects the credentials.
        """
        if not self._declared.mode.must_wait(self._process):
            return
        connected = self._process.connected()
        startup, lifetime = self._declared.startup, self._process.lifetime
        # An agent has handlers of its own, and a worker calls this before each job.
        is_start = startup.is_caller and self._declared.role.has_own_program
        is_job = patient and connected.core.membership.operating is not None
        async with startup.stoppable(applies=is_start and not is_job):
            await connected.inside(lifetime.wait_operating(connected, patient=patient))

    async def wait_settled(self, version: str, timeout_s: float | None = None) -> None:
        """Wait until every member has confirmed that it behaves as `version` or a newer one.

        Raises:
            TimeoutError: The wait took longer than `timeout_s`.
            RefusedError: This node was excluded meanwhile.
        """
        wanted = self.scheme.parse(version)

        def is_settled(record: ClusterRecord) -> bool:
            return record.acting is not None and record.acting >= wanted and record.is_settled

        await self._wait_record(wanted, is_settled, f"every member operates at {wanted}", timeout_s)

    async def wait_migrated(self, version: str, timeout_s: float | None = None) -> None:
        """Wait until all shared data is in the format of `version` or a newer one.

        Raises:
            TimeoutError: The wait took longer than `timeout_s`.
            RefusedError: This node was removed from the cluster meanwhile.
        """
        wanted = self.scheme.parse(version)

        def is_migrated(record: ClusterRecord) -> bool:
            return record.data is not None and record.data >= wanted

        await self._wait_record(
            wanted, is_migrated, f"all data is migrated to {wanted}", timeout_s, Sign.WAITS_FOR_DATA
        )

    async def _wait_record(
        self,
        wanted: Version,
        reached: Callable[[ClusterRecord], bool],
        goal: str,
        timeout_s: float | None,
        sign: Sign = Sign.WAITS_FOR_VERSION,
    ) -> None:
        if not self._declared.mode.must_wait(self._process, wanted):
            return
        connected = self._process.connected()
        record, startup = connected.core.membership.record, self._declared.startup
        is_in_startup, must_wait = startup.is_pending, record is None or not reached(record)
        if is_in_startup and must_wait:
            startup.see(sign)
            self._process.startup_changed()
        try:
            async with startup.stoppable(
                applies=must_wait and (is_in_startup or startup.is_caller)
            ):
                waiting = connected.conditions.wait_record(wanted, reached, goal, timeout_s)
                await connected.inside(waiting)
            self._application.master_jobs.note_gate(wanted, is_open=True)
        finally:
            if is_in_startup:
                startup.wait_ended(connected.ports.clock.now_s(), has_waited=must_wait)

    async def wait_ended(self) -> BaseException:
        """Wait until the node has failed or was excluded, and return the error.

        Its guards then refuse all work, until it is stopped and started again.
        """
        connected = self._process.connected()
        return await connected.inside(connected.conditions.wait_ended())

    # --- shared data ------------------------------------------------------------------------------

    def collection(self, name: str, *, plain: bool = False) -> Collection:
        """Return the collection of shared data that has this name.

        A collection is a key-value set of records that all nodes can read and write.

        Args:
            name: The name, which is the same on all nodes.
            plain: Write and read dates, decimals and UUIDs as strings, and tuples and sets as
                lists. Once any call has passed True, this applies to the collection for good.

        Raises:
            ConfigError: The name cannot be used.
        """
        collections = self._application.collections
        if name not in collections:
            check_name("collection", name)
            collections[name] = Collection(name, self._internals.data_access)
        collections[name].formats.is_plain |= plain
        return collections[name]

    # --- callbacks --------------------------------------------------------------------------------

    def on_acting(self, callback: _OnActing) -> _OnActing:
        """Decorator: call `callback(version, previous)` before the node switches to a version.

        This includes the first version (`previous` is None) and each time that the node resumes
        serving. If the callback fails, the node stays at the previous version, reports the error
        and retries. The callback may be asynchronous, and writes to collections in the format of
        `version`. If the node serves already, a new callback is soon called for its version.

        Raises:
            ConfigError: The argument is not a function.
        """
        self._application.switches.on_acting(callback)
        self._process.lifetime.registered()
        return callback

    @overload
    def while_master(self, job: _MasterJob, *, name: str = "") -> _MasterJob: ...
    @overload
    def while_master(self, *, name: str = "") -> Callable[[_MasterJob], _MasterJob]: ...
    def while_master(self, job: MasterJob | None = None, *, name: str = "") -> Any:
        """Decorator: run `await job(epoch)` on one node at a time, the master if it has the job.

        The job begins after the application's startup. It is cancelled before another node can
        begin it, and before this node is drained, set away or stopped. If it fails, that is logged,
        and it runs again after a pause, or on another node. If it returns, it runs again after the
        next election, or when the node switches to a newer version.

        A process that is frozen or blocks its event loop cannot cancel the job in time. Collections
        refuse its writes then. `epoch` is higher on each new node, so a database can do the same.

        Args:
            job: The decorated function.
            name: The name by which the cluster knows the job. The default is the name of the
                function, with its class. Jobs with the same name are one job.

        Raises:
            ConfigError: The job is not an `async def` with one argument, or its name is taken.
        """
        if job is None:
            return lambda job: self.while_master(job, name=name)
        self._application.master_jobs.register(job, name)
        self._process.lifetime.registered()
        return job

    def before(self, version: str, *, name: str = "") -> Register:
        """Decorator: run `hook(context)` once before the acting version rises to `version`.

        The hook is the decorated function. The master runs it, and the acting version is held back
        until it succeeds. If the master fails, the next one continues from the last checkpoint that
        the hook has saved with `context.save`. A plain `def` hook runs in a thread.

        Args:
            version: The release that needs the hook. The hook also runs if the acting version skips
                this version.
            name: The name under which progress is stored. The default is the name of the function.

        Raises:
            ConfigError: The name cannot be used, or another hook of the version has it.
        """
        return self._application.hooks.register(HookPhase.BEFORE, version, name, self._hook_added)

    def migration(self, version: str, *, name: str = "", last: bool = False) -> Register:
        """Decorator: run `hook(context)` once after all members have switched to `version`.

        The hook is the decorated function. Use it to convert data that is kept outside
        `Node.collection`, whose records are converted automatically. Pausing that conversion also
        pauses the hook. The data version, which promises that no data in an older format is left,
        rises only after the hook has succeeded. The master runs the hook. If the master fails, the
        next one continues from the last checkpoint that the hook has saved. A plain `def` hook runs
        in a thread.

        Args:
            version: The release that needs the migration.
            name: The name under which progress is stored. The default is the name of the function.
            last: Whether to run it after all other migrations of the version, because it removes
                old data.
        """
        return self._application.hooks.register(
            HookPhase.MIGRATION, version, name, self._hook_added, last=last
        )

    def _hook_added(self, hook: HookState) -> None:
        self._process.lifetime.hook_registered(hook)

    def on_turn(
        self, step: StepName, *, is_done: IsStepDone | None = None
    ) -> Callable[[_RunStep], _RunStep]:
        """Decorator: run `callback(context)` for one step when a rollout upgrades this node.

        A rollout upgrades one node after the other. The steps are `drain`, `install`, `restart`,
        `verify` and `undrain`. Before them, `prepare` runs on all nodes while they serve; it may be
        repeated. The callback may be asynchronous, and may return a text for operators. If it
        fails, the rollout rolls back or pauses. Without a callback for `install`, an operator
        installs the version.

        Args:
            step: The name of the step.
            is_done: A function that tells whether the step was completed, if the process has ended
                during it. With True the upgrade continues with the next step, with False the step
                runs again, and with None an operator decides. By default, `verify` runs again, and
                `restart` is done if this process has started since. `install` is done if the
                callback has ended the process itself and the new version has started. Otherwise it
                runs again, and is done if the process ends in it once more with the new version.

        Raises:
            ConfigError: There is no such step, or it already has a callback.
        """

        def register(run: _RunStep) -> _RunStep:
            self._application.turns.register(step, run, is_done)
            self._process.lifetime.registered()
            return run

        return register

    def on_refused_password(self, read_store: Callable[[], str]) -> Callable[[], str]:
        """Decorator: get a new store URL from `read_store()` if the store refuses the password.

        This lets you change the password, or use tokens that expire, while the program runs.
        If the function fails, it is asked again later.

        Raises:
            ConfigError: The argument is not a function.
        """
        check_callback("on_refused_password", read_store)
        self._declared.role.read_store = read_store
        self._process.lifetime.registered()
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
        self._process.lifetime.registered(probing)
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
            self._process.lifetime.registered()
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
            blocked_s: How long the cluster must need an operator to count as `blocked`.

        Raises:
            ConfigError: The callback is not a function, another one is already registered, or there
                is no such event.
        """
        if self._declared.role.receivers:
            raise ConfigError(
                "on_notification already has a callback", hint="let one function call the others"
            )
        self._declared.role.receivers = (Notifying(callback, events, blocked_s),)
        self._process.lifetime.registered()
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
        driver = self._process.connected().driver
        change = self._declared.versions.installed(installed, lowest)
        self._declared.mode.installed_changed(change)
        driver.feed(change)


def internals_of(node: Node) -> Internals:
    """Return a node's interface for the rest of this package; programs do not use it."""
    return node._internals  # noqa: SLF001 - this function is the one way to it from outside

"""Holds the code that the application has registered with its node, and runs it when it is due."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import TypeAlias, assert_never

from peerupgrade.adapters.ports import Store
from peerupgrade.api.node_output import OutputLine
from peerupgrade.base.telemetry.measurements import Measurements
from peerupgrade.base.telemetry.tracing import span
from peerupgrade.base.wording.foreign_text import clean_text, error_text, message_of
from peerupgrade.core.messages.effects import (
    ConvertDocuments,
    FinishOperations,
    MeasureChecks,
    RunHooks,
    RunProbes,
    RunTurnStep,
    StopHooks,
    StopTurnStep,
    Switch,
    TurnStepOrder,
)
from peerupgrade.core.messages.inputs import (
    ChecksMeasured,
    DocumentsConverted,
    HooksDone,
    HooksFailed,
    Input,
    OperationsFinished,
    StepOutcome,
    StillRunning,
    Switched,
    SwitchFailed,
    TurnStepEnded,
    TurnStepWaits,
)
from peerupgrade.core.messages.requests import Author
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.core.raising.schema_bake import announcement
from peerupgrade.errors import ConfigError, PeerUpgradeError
from peerupgrade.runtime.collections import round_trips
from peerupgrade.runtime.collections.authors import become_author
from peerupgrade.runtime.collections.collection import Collection
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.collections.latency import LatencyMeter
from peerupgrade.runtime.program.databases import Database
from peerupgrade.runtime.program.guards import Guards
from peerupgrade.runtime.program.health_checks import HealthChecks
from peerupgrade.runtime.program.hook_callbacks import Hooks
from peerupgrade.runtime.program.hook_thread import HookThread
from peerupgrade.runtime.program.master_jobs import RegisteredJobs
from peerupgrade.runtime.program.put_backs import PutBacks
from peerupgrade.runtime.program.switches import SwitchCallbacks
from peerupgrade.runtime.program.tasks import Kept, Tasks
from peerupgrade.runtime.program.turn_callbacks import TurnCallbacks
from peerupgrade.runtime.program.upgrade_checks import UpgradeChecks

log = logging.getLogger("peerupgrade")

LookUp: TypeAlias = Callable[[str], Iterable[ConfigError]]
ReadOutput: TypeAlias = Callable[[int, int], Sequence[OutputLine]]
ApplicationEffect: TypeAlias = (
    Switch
    | FinishOperations
    | RunHooks
    | StopHooks
    | RunTurnStep
    | StopTurnStep
    | RunProbes
    | MeasureChecks
    | ConvertDocuments
)


class Application:
    """Everything that the application has registered with its node, such as its callbacks.

    Attributes:
        switches: The callbacks that run before the node behaves as another version.
        turns: The callbacks for the steps of this node's upgrade, such as install and restart.
        backlogs: The names of the collections in which a `Backlog` records jobs.
        put_backs: The queued jobs that this worker has lately put back.
        oldest_in_children: Returns the name and the age in seconds of the oldest operation in the
            forked processes, if their pool knows it.
        intakes: For a backlog, a function that names the queues from which this process takes jobs.
        latency: The latency of the application's own requests for shared data.
        measured: The node's metrics.
        look_up: Returns an error for each of the agent's commands that could not run in an upgrade
            to the given version.
        lowest_supported_by: Asks an agent's command for the oldest version that a release supports.
        output: Returns lines that the agent's program and upgrade steps have printed.
    """

    def __init__(
        self, name: str, cluster: str, parse: Callable[[str], Version], installed: Version
    ) -> None:
        self.name = name
        self.cluster = cluster
        self._installed = installed
        self.switches = SwitchCallbacks()
        self.hooks = Hooks(parse)
        self.master_jobs = RegisteredJobs(self)
        self.turns = TurnCallbacks(installed)
        self.health_checks = HealthChecks()
        self.upgrade_checks = UpgradeChecks()
        self.put_backs = PutBacks()
        self.oldest_in_children: Callable[[], tuple[str, float] | None] = lambda: None
        self.collections: dict[str, Collection] = {}
        self.backlogs: set[str] = set()
        self.intakes: dict[str, Callable[[], Iterable[str]]] = {}
        self.databases: list[Database] = []
        self.latency = LatencyMeter()
        self.measured = Measurements()
        self.look_up: LookUp = lambda _version: ()
        self.lowest_supported_by: Callable[[str], Awaitable[str]] | None = None
        self.output: ReadOutput = lambda _newer_than, _count: ()

    @property
    def has_process_callbacks(self) -> bool:
        """True if there are callbacks that concern the process in which they run."""
        return self.switches.has_callbacks or self.health_checks.probing is not None

    @property
    def steps(self) -> Mapping[str, frozenset[Version]]:
        """The hooks and databases, as the node announces them in `Member.steps`."""
        return {**self.hooks.versions, **self.hooks.names, **self.announced_databases}

    @property
    def announced_databases(self) -> Mapping[str, frozenset[Version]]:
        """The part of `steps` that an observer has, too, because it may use the old schema."""
        keys = (announcement(database.name, database.fingerprint) for database in self.databases)
        # Nobody reads this version, but a key that has none would not be sent to the store.
        return dict.fromkeys(keys, frozenset([self._installed]))

    @property
    def formats(self) -> Mapping[str, Formats]:
        """The registered data formats of each collection, by the collection's name."""
        collections = self.collections.copy()  # another thread may add one
        return {name: collection.formats for name, collection in collections.items()}


_PATIENCE_S, _REPEAT_S = 3.0, 60.0
_CHANGE_VERSION = (TurnStep.INSTALL, TurnStep.RESTART)


class ApplicationRunner:
    """Runs the application's callbacks on behalf of the node's decision logic.

    `feed` passes each callback's result back to that logic. The progress of hooks is saved in
    `store`. `lease_s` is described at `HookThread`.
    """

    def __init__(
        self,
        application: Application,
        store: Store,
        feed: Callable[[Input], None],
        tasks: Tasks,
        guards: Guards,
        *,
        lease_s: float = inf,
    ) -> None:
        self._application = application
        self._store = store
        self._feed = feed
        self._tasks = tasks
        self._guards = guards
        self._hook_thread = HookThread(lease_s)
        self._switching = asyncio.Lock()
        self._told: tuple[Version, int] | None = None  # the last version, and to how many callbacks
        self._running_hooks = asyncio.Lock()
        self._hooks: Kept | None = None
        self._hooks_failed: HooksFailed | None = None
        self._turn_step: asyncio.Task[tuple[StepOutcome, str]] | None = None
        self._stop_note = ""

    def perform(self, effect: ApplicationEffect) -> None:
        """Start or cancel application code, as the node's decision logic has asked; do not wait."""
        match effect:
            case Switch():
                self._tasks.keep(partial(self._switch, effect))
            case FinishOperations(behaviour, attempt):
                # Threads and forks learn the new behaviour only at the end of this input. So the
                # first look for operations of the old one must come later.
                # mutant: steady before drain
                asyncio.get_running_loop().call_soon(self._begin_finishing, behaviour, attempt)
            case RunHooks():
                self._hooks = self._tasks.keep(partial(self._run_hooks, effect))
            case StopHooks():
                if self._hooks is not None:
                    self._hooks.cancel()
            case RunTurnStep(order):
                self._tasks.spawn(self._run_turn_step(order))
            case StopTurnStep(note):
                if self._turn_step is not None:
                    self._stop_note = note
                    self._turn_step.cancel()
            case RunProbes() | MeasureChecks():
                self._tasks.keep(partial(self._monitor, effect))
            case ConvertDocuments():
                asyncio.get_running_loop().call_soon(self._convert, effect)
            case _:
                assert_never(effect)

    async def finish_hook_thread(self) -> None:
        """Wait for a hook that runs in a thread, or the next master would run it a second time."""
        if self._hooks is not None and self._hook_thread.unreported:  # mutant: hook at stop
            await self._hook_thread.wait_idle()
            await self._hooks.wait()

    async def tell_version(self) -> None:
        """Call the `on_acting` callbacks that were registered after the node's last switch."""
        while True:
            try:
                async with self._switching:
                    if self._told is not None:
                        version, told = self._told
                        told = await self._application.switches.run(version, None, told)
                        self._told = version, told
                    return
            except Exception as error:  # noqa: BLE001 - callbacks may raise anything
                _log_failure("an on_acting callback", error)
            await asyncio.sleep(_PATIENCE_S)

    async def tell_version_again(self) -> None:
        """Repeat the `on_acting` callbacks for the node's last switch, until they succeed."""
        async with self._switching:
            if self._told is not None:
                self._told = self._told[0], 0
        await self._tasks.keep(self.tell_version).wait()

    async def _switch(self, effect: Switch) -> None:
        async with self._switching:  # callbacks for two versions never run at the same time
            began_s = time.perf_counter()
            try:
                with span("on_acting", version=str(effect.version)):
                    told = await self._application.switches.run(effect.version, effect.previous)
                self._told = effect.version, told
            except Exception as error:  # noqa: BLE001 - callbacks may raise anything
                _log_failure(f"a callback for {effect.version}", error)
                self._feed(SwitchFailed(effect.attempt, _one_line(error)))
            else:
                self._application.measured.callbacks.add(time.perf_counter() - began_s)
                self._feed(Switched(effect.attempt))

    def _begin_finishing(self, behaviour: Behaviour, attempt: int) -> None:
        if self._guards.have_finished(behaviour):
            self._feed(OperationsFinished(attempt))
        elif not self._tasks.is_closed:
            self._tasks.keep(partial(self._finish_operations, behaviour, attempt))

    async def _finish_operations(self, behaviour: Behaviour, attempt: int) -> None:
        guards, patience_s = self._guards, _PATIENCE_S
        while not guards.have_finished(behaviour):
            with suppress(TimeoutError):
                async with asyncio.timeout(patience_s):
                    await guards.wait_finished(behaviour)
                    break
            name, in_children = self._application.name, self._application.oldest_in_children()
            operation = clean_text(guards.oldest(behaviour, name, in_children))
            if patience_s == _PATIENCE_S:
                log.warning("%s, holds back the upgrade", operation)
            self._feed(StillRunning(attempt, operation))
            patience_s = _REPEAT_S  # so that operators see how long it lasts
        self._feed(OperationsFinished(attempt))

    async def _run_hooks(self, effect: RunHooks) -> None:
        job, epoch = effect.job, effect.epoch
        become_author(self._application, Author("", epoch))
        async with self._running_hooks:  # a hook never runs twice at the same time on one node
            try:
                with span(f"steps {job.phase}", version=str(job.upto), epoch=epoch):
                    await self._application.hooks.run(effect, self._store, self._hook_thread)
            except Exception as error:  # noqa: BLE001 - hooks may raise anything
                failed = HooksFailed(job, epoch, _one_line(error))
                if failed != self._hooks_failed:  # the master tries again every second
                    _log_failure(f"a hook ({job.phase}) for {job.upto}", error)
                self._hooks_failed = failed
                self._feed(failed)
            else:
                self._feed(HooksDone(job, epoch))

    async def _run_turn_step(self, order: TurnStepOrder) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._stop_note = "the step has cancelled itself"
        self._turn_step = asyncio.get_running_loop().create_task(self._turn_step_outcome(order))
        try:
            outcome, note = await self._turn_step
        except asyncio.CancelledError:
            if task.cancelling():  # the node stops
                raise
            outcome, note = StepOutcome.FAILED, self._stop_note
        except Exception as error:  # noqa: BLE001 - callbacks may raise anything
            is_told = isinstance(error, PeerUpgradeError) and log.isEnabledFor(logging.INFO)
            if not is_told:  # otherwise the event of the step says the same
                _log_failure(f"the step {order.progress.step}", error)
            outcome, note = StepOutcome.FAILED, _one_line(error)
        finally:
            self._turn_step = None
        try:  # a failed step may have installed something, too
            installed = await self._application.turns.read()
            if installed is not None:
                self._feed(installed)
        except Exception as error:  # noqa: BLE001 - callbacks may raise anything
            _log_failure("reading the installed version", error)
            # Only the steps that change the version fail for this. A node whose version cannot be
            # read can still be drained, because that installation is about to be replaced.
            if outcome is not StepOutcome.FAILED and order.progress.step in _CHANGE_VERSION:
                outcome, note = StepOutcome.FAILED, _one_line(error)
        self._feed(TurnStepEnded(order, outcome, note))

    async def _turn_step_outcome(self, order: TurnStepOrder) -> tuple[StepOutcome, str]:
        began_s = time.perf_counter()
        if order.progress.step in _CHANGE_VERSION:
            await self._guards.wait_finished(None)
        work = order.progress
        trace = f"{self._application.cluster} {work.turn} {work.before} {work.version}"
        try:
            with span(f"{work.step}", trace=trace, version=str(work.version), attempt=work.attempt):
                return await self._application.turns.run(
                    order, lambda reason: self._feed(TurnStepWaits(order, reason))
                )
        finally:
            steps = self._application.measured.steps
            steps[order.progress.step].add(time.perf_counter() - began_s)

    async def _monitor(self, effect: RunProbes | MeasureChecks) -> None:
        application = self._application
        if isinstance(effect, RunProbes):
            self._feed(await application.health_checks.probed(effect.call))
        else:
            samples = await application.upgrade_checks.measure(effect.node, effect.others)
            self._feed(ChecksMeasured(effect.call, samples))

    def _convert(self, effect: ConvertDocuments) -> None:
        """Convert a batch of documents. It is small enough to block the event loop only briefly."""
        started_s = time.perf_counter()
        formats = self._application.collections[effect.collection].formats
        with span("convert", collection=effect.collection, records=len(effect.documents)):
            converted = round_trips.convert_all(
                formats, effect.documents, effect.target, effect.lossy
            )
        took_s = time.perf_counter() - started_s
        self._application.measured.converted[effect.collection] += len(converted)
        latency = self._application.latency.take()
        self._feed(DocumentsConverted(effect.call, converted, took_s, latency))


def _log_failure(what: str, error: Exception) -> None:
    """Log a failure, with a traceback unless it is one of peerupgrade's own errors."""
    trace = None if isinstance(error, PeerUpgradeError) else error
    log.warning("%s failed: %s", what, _one_line(error), exc_info=trace)


def _one_line(error: Exception) -> str:
    return message_of(error) if isinstance(error, PeerUpgradeError) else error_text(error)

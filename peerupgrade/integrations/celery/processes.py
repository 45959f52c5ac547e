"""Starts the node in a worker or a beat, and keeps them from working while it may not serve.

Every `celery` command imports the application, so nothing starts at that time. A worker starts the
node in a bootstep, before its pool forks. The children of the pool then follow that node.
"""

from __future__ import annotations

import atexit
import logging
import signal
import time
from contextlib import suppress
from typing import Any

from celery import Celery, bootsteps, signals
from celery.exceptions import WorkerShutdown
from celery.worker import state

from peerupgrade.errors import PeerUpgradeError
from peerupgrade.integrations.celery.put_back import PutBack
from peerupgrade.integrations.celery.records import Records
from peerupgrade.integrations.celery.tasks import NO_ANSWERS, Tasks
from peerupgrade.runtime.node import Node, internals_of

_log = logging.getLogger("peerupgrade")

_LOOK_S = 0.5


class Processes:
    """The bootsteps and the receivers that tie a node to the processes of one application."""

    def __init__(self, app: Celery, node: Node, tasks: Tasks, records: Records) -> None:
        self._app, self._node, self._tasks, self._records = app, node, tasks, records
        self._internals = internals_of(node)
        self._put_back = PutBack(app, node, records)
        self._is_worker = self._is_paused = False

    def connect(self) -> None:
        """Add the bootsteps to the application, and receive its signals."""
        start_worker, watch, put_back = self._start_worker, self._watch, self._put_back

        class StartNode(bootsteps.Step):
            def create(self, worker: Any) -> None:
                start_worker(worker)

        class WatchNode(bootsteps.StartStopStep):
            requires = ("celery.worker.consumer.tasks:Tasks",)
            _timer: Any = None

            def create(self, consumer: Any) -> None:
                put_back.attach(consumer)

            # Celery calls this method again for each new connection to the broker.
            def start(self, consumer: Any) -> None:
                # The timer may have a thread of its own, which must not use the connection.
                self._timer = consumer.timer.call_repeatedly(
                    _LOOK_S, consumer.call_soon, (watch, consumer)
                )

            def stop(self, _consumer: Any) -> None:
                if self._timer is not None:
                    self._timer.cancel()
                put_back.release()

            shutdown = stop

        self._app.steps["worker"].add(StartNode)
        self._app.steps["consumer"].add(WatchNode)
        signals.beat_init.connect(self._start_beat, weak=False, dispatch_uid=id(self))

    def _start_worker(self, worker: Any) -> None:
        is_spawned = getattr(worker, "pool_start_method", "fork") != "fork"
        if is_spawned and not self._node.settings.standalone:
            raise SystemExit(
                "The children of this worker could not follow its node, because they would not be"
                " forked. Remove the setting worker_pool_start_method."
            )
        self._is_worker = True
        self._tasks.connect()
        for task in self._app.tasks.values():
            self._tasks.guard(task)
            self._put_back.watch(task)
        self._internals.application.oldest_in_children = _oldest_task
        self._internals.expect_reported_startup()
        self._start("celery worker")
        self._records.serve_children()
        signals.worker_process_init.connect(self._start_child)
        signals.worker_ready.connect(self._report_startup)

    def _start_child(self, **_: Any) -> None:
        self._records.become_child()

    def _report_startup(self, sender: Any, **_: Any) -> None:
        if sender.app is self._app:
            self._node.startup_done()
            self._stop_before_restart()

    def _stop_before_restart(self) -> None:
        """Let the node leave its cluster before the worker restarts itself at SIGHUP.

        Celery's handler registers an exit handler that closes all files and replaces the process.
        The latest exit handler runs first, so the node's own would never run.
        """
        restart = signal.getsignal(signal.SIGHUP) if hasattr(signal, "SIGHUP") else None
        if not callable(restart):
            return

        def restart_and_stop(*args: Any) -> None:
            restart(*args)
            atexit.register(self._node.stop_thread)

        with suppress(ValueError):  # a worker in another thread gets no signals
            signal.signal(signal.SIGHUP, restart_and_stop)

    def _start_beat(self, sender: Any, **_: Any) -> None:
        # In `worker --beat`, the worker has already joined under the node's name. So the beat can
        # start a node of its own only if that node is ephemeral.
        if sender.app is self._app and (self._node.settings.ephemeral or not self._is_worker):
            self._start("celery beat")
            if not self._is_worker:
                signals.before_task_publish.disconnect(self._end_refused_beat)
                signals.before_task_publish.connect(self._end_refused_beat)

    def _start(self, program: str) -> None:
        if not self._internals.process.has_started:
            self._internals.role.program = program
        try:
            self._node.start_in_thread()
        except PeerUpgradeError as error:
            raise SystemExit(f"This {program} cannot join its cluster: {error}") from None

    def _end_refused_beat(self, **_: Any) -> None:
        if error := self._lasting_error():
            _log.error("This celery beat ends, because it may not serve: %s", error)
            raise SystemExit(1)

    def _watch(self, consumer: Any) -> None:
        """Let a worker fetch tasks only while it may serve, and end it if it is refused."""
        if consumer.task_consumer is None:  # it is shutting down
            return
        if error := self._lasting_error():
            _log.error("This celery worker ends, because it may not serve: %s", error)
            raise WorkerShutdown(1)
        self._put_back.send_due()
        was_paused, self._is_paused = self._is_paused, not self._may_serve()
        if self._is_paused:
            # This is repeated in every round, because a new connection starts consuming again.
            consumer.task_consumer.cancel()
            if not was_paused:
                reason = self._internals.process.gate_state().reason
                reason = NO_ANSWERS if self._internals.lacks_answers else reason
                _log.warning("This worker takes no tasks while its node may not serve: %s", reason)
        elif was_paused:
            consumer.task_consumer.consume()
            _log.warning("This worker takes tasks again.")

    def _may_serve(self) -> bool:
        process = self._internals.process
        gate_state = process.gate_state()
        behaviour = gate_state.behaviour(process.lifetime.guards.now_s())
        return gate_state.is_running and behaviour is not None and not self._internals.lacks_answers

    def _lasting_error(self) -> BaseException | None:
        connected = self._internals.process.lifetime.connected
        return None if connected is None or self._may_serve() else connected.conditions.dismissal()


def _oldest_task() -> tuple[str, float] | None:
    """Return the name and the age in seconds of the task that has run for the longest time."""
    with suppress(
        RuntimeError, ValueError
    ):  # the worker's thread has changed the set, or it is empty
        began_s, name = min(
            (request.time_start, f"task {request.name}[{request.id}]")
            for request in tuple(state.active_requests)
            if request.time_start
        )
        return name, time.time() - began_s
    return None

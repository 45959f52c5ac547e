"""Labels each task with the version of its sender, and runs it as one guarded operation.

Theory of operation: Celery only logs what a receiver of a signal raises, and then runs the task
anyway. The one documented place that can keep a task from running is its handler `before_start`.
So the guard begins there, and ends with the signal `task_postrun`.

Most tasks are acknowledged before they run, and the broker cannot take them back. So a task is put
back as Celery retries one: the same message is sent again.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
from weakref import WeakValueDictionary

from celery import Task, signals, states
from celery.exceptions import Ignore, Reject, TimeLimitExceeded

from peerupgrade.core.data.open_jobs import is_newer_job
from peerupgrade.errors import PeerUpgradeError, UnansweredGateError, UnavailableError
from peerupgrade.integrations.backlog import KEY, VERSION
from peerupgrade.integrations.celery.records import Records
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.answers import SERVER_ERROR

_log = logging.getLogger("peerupgrade")

NO_ANSWERS = "without its store, it cannot answer the gate of a change that has a migration"
_OK = 200
# The pause before a task is put back. Until the worker has stopped consuming, it may fetch the same
# task again at once.
_PUT_BACK_S = 0.2


@dataclass
class _Run:
    """One delivery of a task to this process.

    `followers` are read at its start, because some releases of Celery remove the next task from the
    request's chain before they send it.
    """

    task: Task
    request: Any
    headers: dict[str, str]
    followers: frozenset[str]
    guard: ExitStack = field(default_factory=ExitStack)
    is_sent_again: bool = False


_current: ContextVar[_Run | None] = ContextVar("peerupgrade_celery_run", default=None)


class Tasks:
    """The receivers of Celery's signals about tasks."""

    def __init__(self, node: Node, records: Records) -> None:
        self._node, self._records = node, records
        self._received = WeakValueDictionary[str, Any]()  # in the main process of a worker
        self._has_warned = False

    def connect(self) -> None:
        """Connect to Celery's signals, and replace the receivers of any earlier `Tasks` object.

        The signals do not say which application they belong to, so only one object may receive
        them.
        """
        for signal, receiver in (
            (signals.before_task_publish, self._label),
            (signals.after_task_publish, self._confirm),
            (signals.task_received, self._note_received),
            (signals.task_postrun, self._end),
            (signals.task_failure, self._end_killed),
            (signals.task_revoked, self._end_revoked),
            (signals.task_unknown, self._end_unreadable),
            (signals.task_rejected, self._end_unreadable),
        ):
            signal.disconnect(dispatch_uid=__name__)
            signal.connect(receiver, weak=False, dispatch_uid=__name__)

    # --- sending ----------------------------------------------------------------------------------

    def _label(self, sender: str, headers: dict[str, Any], **_: Any) -> None:
        self._records.withdraw()
        run, due_in_s = _current.get(), _due_in_s(headers)
        if run is not None and (sender, headers.get("id")) == (run.task.name, run.request.id):
            run.is_sent_again = True
            headers.update(run.headers)
            self._records.renew(run.headers, due_in_s)
        # The main process of a worker retries a task whose child process has died.
        elif headers.get("retries") and VERSION in headers:
            self._records.renew(_own_headers(headers), due_in_s)
        else:
            for name in (VERSION, KEY):  # the sender may have copied the headers of another task
                headers.pop(name, None)
            with ExitStack() as stack:
                if (version := self._version_to_send(sender, run, stack)) is not None:
                    headers[VERSION] = version
                    headers.update(self._records.add(sender, version, due_in_s))

    def _confirm(self, **_: Any) -> None:
        self._records.confirm()

    def _version_to_send(self, name: str, run: _Run | None, stack: ExitStack) -> str | None:
        # The arguments of a later task in a chain or chord were written by the first sender.
        if run is not None and name in run.followers:
            return run.headers.get(VERSION)
        try:
            return stack.enter_context(self._node.guard_sync(f"sending {name}"))
        except PeerUpgradeError:
            gate_state = internals_of(self._node).process.gate_state()
            if gate_state.last is not None:
                # A node that may not serve still behaves as its last version, and so do its gates.
                return gate_state.last.version.text
            if not self._has_warned:
                self._has_warned = True
                _log.warning(
                    "The task %s is sent without a version, so no upgrade will wait for it. The"
                    " node of this process does not serve (%s). Call node.start_in_thread() first.",
                    *(name, gate_state.reason),
                )
            return None

    # --- running ----------------------------------------------------------------------------------

    def guard(self, task: Task) -> None:
        """Let each run of a task begin with a guard, before the task's own `before_start`."""
        own = type(task).before_start

        def before_start(task: Task, *args: Any, **given: Any) -> Any:
            run = _current.get()
            # One registered task may be a subclass of another, and so come here twice.
            if not task.request.is_eager and (run is None or run.request is not task.request):
                self._begin(task)
            return own(task, *args, **given)

        setattr(type(task), "before_start", before_start)  # noqa: B010 - Celery asks the class

    def _begin(self, task: Task) -> None:
        request = task.request
        headers = _own_headers({**vars(request), **(request.headers or {})})
        run = _Run(task, request, headers, frozenset(_followers(task)))
        _current.set(run)
        try:
            self._check_not_too_new(run.headers.get(VERSION, ""))
            run.guard.enter_context(self._node.guard_sync(f"task {task.name}"))
            # This is the last moment: a task that has begun may have had effects, so it can only
            # fail.
            if internals_of(self._node).lacks_answers:
                raise UnansweredGateError(NO_ANSWERS)
        except PeerUpgradeError as error:
            _log.warning("The task %s[%s] is put back: %s", task.name, request.id, error)
            time.sleep(_PUT_BACK_S)
            if task.acks_late:
                raise Reject(str(error), requeue=True) from None
            task.signature_from_request().apply_async()
            raise Ignore from None

    def _check_not_too_new(self, sent_under: str) -> None:
        """Raise `UnavailableError` if a task shows that this worker has missed a raise.

        An ephemeral node serves without the store, and so cannot learn that it would be refused.
        A node that reaches the store does run such a task, which is then left from a downgrade.
        """
        internals = internals_of(self._node)
        process, installed = internals.process, internals.installed
        state = process.gate_state()
        is_cut_off = state.acting is None or process.lifetime.guards.now_s() >= state.lease_until_s
        if is_cut_off and is_newer_job(self._node.scheme.text, sent_under, installed):
            raise UnavailableError(
                f"it was sent under {sent_under}, this worker has only {installed}, and the"
                " store does not answer"
            )

    def _end(self, task: Task, state: str | None, retval: object, **_: Any) -> None:
        run = _current.get()
        if run is None or run.request is not task.request:
            return
        _current.set(None)
        with run.guard:
            self._records.withdraw()
            # A retry is not counted. As a success, it would hide a task that fails at every
            # attempt.
            if state in (states.SUCCESS, states.FAILURE) and not run.is_sent_again:
                is_expected = state == states.SUCCESS or isinstance(retval, tuple(task.throws))
                self._count(_OK if is_expected else SERVER_ERROR)
            # Without a state, the process is being ended, and its parent deals with the record in
            # `_end_killed`.
            if state is not None and not run.is_sent_again and not _is_requeued(task, retval):
                self._records.remove(run.headers)

    def _count(self, status: int) -> None:
        # The task is counted as begun only at its end. A request that takes minutes counts as hung,
        # but a task may well take that long.
        answers = internals_of(self._node).answers
        answers.begin()
        answers.count(status)

    # --- tasks that the main process of a worker ends ---------------------------------------------

    def _note_received(self, request: Any, **_: Any) -> None:
        self._received[request.id] = request

    def _end_killed(self, sender: Task, task_id: str, exception: Exception, **_: Any) -> None:
        """End a task whose process has died, or was killed at the time limit."""
        if _current.get() is not None or isinstance(exception, Reject):
            return  # `_end` handles a task that ran in this process, or was rejected
        if (request := self._received.pop(task_id, None)) is None:
            return
        self._count(SERVER_ERROR)
        is_acked = getattr(sender, "acks_on_timeout", sender.acks_on_failure_or_timeout)
        if is_acked or not (sender.acks_late and isinstance(exception, TimeLimitExceeded)):
            self._records.remove(_own_headers(request.message.headers))

    def _end_revoked(self, request: Any, **_: Any) -> None:
        self._records.remove(_own_headers({**vars(request), **(request.headers or {})}))

    def _end_unreadable(self, message: Any, **_: Any) -> None:
        """End a task that the worker has discarded, as it does if its release lacks that task."""
        self._count(SERVER_ERROR)
        self._records.remove(_own_headers(message.headers or {}))


def _own_headers(headers: Mapping[str, Any]) -> dict[str, str]:
    return {name: headers[name] for name in (VERSION, KEY) if isinstance(headers.get(name), str)}


def _due_in_s(headers: Mapping[str, Any]) -> float:
    with suppress(TypeError, ValueError):
        return datetime.fromisoformat(headers.get("eta", "")).timestamp() - time.time()
    return 0.0


def _is_requeued(task: Task, result: object) -> bool:
    return isinstance(result, Reject) and bool(result.requeue and task.acks_late)


def _followers(task: Task) -> Iterator[str]:
    """Yield the names of the tasks that a running task's message carries, such as its chain."""
    request = task.request
    left = [request.chain, request.chord, request.callbacks, request.errbacks]
    if task.name.startswith("celery."):  # such as the task that waits for a chord
        left += [request.args, request.kwargs]
    while left:
        match left.pop():
            case Mapping() as signature:
                if isinstance(name := signature.get("task"), str):
                    yield name
                left += signature.values()
            case list() | tuple() as several:
                left += several
            case _:
                pass

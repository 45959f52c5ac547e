"""Puts tasks back into their queue, from the main process of a worker.

Theory of operation: Celery discards a task with an unknown name before any signal or handler could
keep it. So each message passes `PutBack` first, which takes out the misfits (`misfits.py`). They
reach no pool, so they count neither as work nor as failures, and keep their records.

A misfit that must wait is held here, unacknowledged, so the broker restores it if the worker dies.
A countdown would not do: whichever worker fetches such a message holds it, so that a newer worker
would wait, too, and quorum queues need further exchanges for it. The worker fetches another message
for each one that it holds, but only up to a limit. The rest stay in the queue for a newer worker.

A task that has reached the pool is put back if the node may not serve. It is then rejected with
`AGAIN`, and the main process, which still has the message, sends it again.
"""

from __future__ import annotations

import logging
import os
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import pairwise
from math import inf
from typing import Any
from weakref import WeakKeyDictionary

from celery import Celery, Task
from celery.utils.imports import symbol_by_name
from celery.worker import state
from celery.worker.control import control_command, nok, ok

from peerupgrade.base.wording.quoting import shell_arguments, shell_word
from peerupgrade.core.data.open_jobs import is_newer_job
from peerupgrade.core.model.member import PutBackJobs
from peerupgrade.integrations.celery.fit import fits, name_and_id
from peerupgrade.integrations.celery.records import Records
from peerupgrade.integrations.celery.resending import Queues, Resender
from peerupgrade.integrations.celery.runs import due_in_s, own_headers
from peerupgrade.integrations.job_records import VERSION
from peerupgrade.integrations.misfits import DELAY_S, DISCARD_S, Misfits, delay_after
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.put_backs import PutBacks

_log = logging.getLogger("peerupgrade")

AGAIN = "peerupgrade-put-back"  # as the `requeue` of a `Reject`
_EXTRA_PREFETCH_MAX = 20


@dataclass
class _Held:
    """A message that waits to be sent again. `done` acknowledges it, if that is still needed."""

    message: Any
    queue: str
    due_s: float
    done: Callable[[], None] | None
    has_come_round: bool = False


class PutBack:
    """The messages that one worker puts back."""

    def __init__(self, app: Celery, node: Node, records: Records) -> None:
        self._app, self._node, self._records = app, node, records
        self._too_new = PutBacks()  # only for their pace, because the store cannot be told
        self._misfits, self._resender = Misfits(node), Resender(app)
        self._held, self._queues = deque[_Held](), Queues()
        self._discards_until_s: dict[tuple[str, str], float] = {}
        self._consumer: Any = None
        self._extra_prefetch = 0

    def attach(self, consumer: Any) -> None:
        """Let every message that a worker's consumer receives pass this object first."""
        create_handler, self._consumer = consumer.create_task_handler, consumer

        def create_task_handler(*args: Any, **given: Any) -> Callable[[Any], None]:
            handle = create_handler(*args, **given)

            def receive(message: Any) -> None:
                self._queues.learn(consumer.task_consumer, message)
                if not self._takes(message):
                    handle(message)

            return receive

        setattr(consumer, "create_task_handler", create_task_handler)  # noqa: B010 - a listed trick
        _of_consumer[consumer] = self

    def watch(self, task: Task) -> None:
        """Put back each request of a task that is rejected with `AGAIN`."""
        put_back, base = self._put_back_request, symbol_by_name(task.Request)

        def reject(request: Any, requeue: object = False) -> None:
            if requeue != AGAIN or not put_back(request):
                base.reject(request, bool(requeue))

        task.Request = type(base.__name__, (base,), {"reject": reject})

    def _takes(self, message: Any) -> bool:
        """Deal with a message that this worker must not run, and return whether it was one."""
        version = self._misfits.version_of(message.headers, lambda: fits(self._app, message))
        reason = why_too_new(self._node, message.headers)
        if version is None and not reason:
            return False
        if (queue := self._queues.name_of(message)) is None:
            return False  # every other worker has got its own copy of a broadcast
        name, task_id = name_and_id(message)
        if version is None:
            since_s = self._too_new.note(task_id, PutBackJobs("", "", ""), time.monotonic())
            if since_s == inf:
                _log.warning("The task %s[%s] is put back: %s", name, task_id, reason)
            self._put_back(message, queue, delay_after(since_s))
            return True
        is_discarded = time.monotonic() < self._discards_until_s.get((name, version), -inf)
        if is_discarded:
            self.discard(name, version)  # the order lasts until a long queue is empty
        if is_discarded or task_id in state.revoked or _has_expired(message):
            self._discard(message, name, task_id)
            return True
        self._records.add_if_late(own_headers(message.headers), due_in_s(message.headers))
        command = f"celery -A {_app_name()} control {peerupgrade_discard.__name__}"
        advice = f"run: {command} {shell_arguments(name, version)}"
        self._put_back(message, queue, self._misfits.note(task_id, name, version, advice))
        return True

    def _put_back(self, message: Any, queue: str, delay_s: float) -> None:
        acknowledge = partial(message.ack_log_error, _log, self._consumer.connection_errors)
        held = _Held(message, queue, time.monotonic() + delay_s, acknowledge, bool(delay_s))
        if delay_s or not self._send(held):
            self._held.append(held)
            self._adjust_prefetch()

    def _put_back_request(self, request: Any) -> bool:
        if (queue := self._queues.name_of(request.message)) is None:
            return False
        done = None if request.acknowledged else request.acknowledge
        if not self._send(held := _Held(request.message, queue, 0.0, done)):
            self._held.append(held)
        return True

    def send_due(self) -> None:
        """Send the messages that are due. The consumer's thread calls this regularly."""
        while self._held and self._held[0].due_s <= time.monotonic():
            if not self._send(self._held[0]):
                break
            self._held.popleft()
        self._adjust_prefetch()

    def release(self) -> None:
        """Leave the held messages to the broker, because the consumer's connection ends."""
        for _ in range(len(self._held)):
            # The broker cannot restore a message that has been acknowledged.
            if (held := self._held.popleft()).done is None and not self._send(held):
                self._held.append(held)
        self._extra_prefetch = 0
        self._resender.close()

    def _send(self, held: _Held) -> bool:
        try:
            self._resender.send(held.message, held.queue, gives_way=held.has_come_round)
        except Exception as error:  # noqa: BLE001 - each transport has its own errors
            _log.warning("A task cannot be put back yet, so this worker keeps it: %r", error)
            held.due_s = time.monotonic() + DELAY_S
            return False
        if held.done is not None:
            held.done()
        return True

    def _adjust_prefetch(self) -> None:
        wanted, qos = min(len(self._held), _EXTRA_PREFETCH_MAX), self._consumer.qos
        if wanted > self._extra_prefetch:
            qos.increment_eventually(wanted - self._extra_prefetch)
        elif wanted < self._extra_prefetch:
            qos.decrement_eventually(self._extra_prefetch - wanted)
        self._extra_prefetch = wanted

    def discard(self, name: str, version: str) -> None:
        """Discard the misfits of this name and version, until none has come for a while."""
        self._discards_until_s[name, version] = time.monotonic() + DISCARD_S

    def _discard(self, message: Any, name: str, task_id: str) -> None:
        _log.warning(
            "The task %s[%s] is not put back: it was discarded or has expired.", name, task_id
        )
        message.ack()
        self._misfits.forget(task_id)
        self._records.remove(own_headers(message.headers))
        with suppress(Exception):  # a result backend that is down must not end the worker
            self._app.backend.mark_as_revoked(task_id, "discarded")


_of_consumer = WeakKeyDictionary[Any, PutBack]()


@control_command(args=[("name", str), ("version", str)], signature="<name> <version>")  # type: ignore[untyped-decorator]
def peerupgrade_discard(panel: Any, name: str, version: str) -> Any:
    """Discard the tasks of this name and version that the workers put back."""
    if (put_back := _of_consumer.get(panel.consumer)) is None:
        return nok("this worker has no node")
    put_back.discard(name, version)
    return ok(f"discarding the tasks {name} of {version} that this worker cannot run")


def why_too_new(node: Node, headers: Mapping[str, Any]) -> str:
    """Return a reason if a task shows that this worker has missed a raise, or else "".

    An ephemeral node serves without the store, and so cannot learn that it would be refused.
    A node that reaches the store does run such a task, which is then left from a downgrade.
    """
    internals, sent_under = internals_of(node), str(headers.get(VERSION, ""))
    process, installed = internals.process, internals.installed
    gates = process.gate_state()
    is_cut_off = gates.acting is None or process.lifetime.guards.now_s() >= gates.lease_until_s
    if not (is_cut_off and is_newer_job(node.scheme.text, sent_under, installed)):
        return ""
    return (
        f"it was sent under {sent_under}, this worker has only {installed}, and the store does"
        " not answer"
    )


def _has_expired(message: Any) -> bool:
    with suppress(TypeError, ValueError):
        return datetime.fromisoformat(message.headers.get("expires")).timestamp() < time.time()
    return False


def _app_name() -> str:
    """Return what this worker was given as its application, quoted for a shell."""
    for word, following in pairwise([*sys.argv[1:], ""]):
        for option in ("--app=", "--app", "-A"):
            if word.startswith(option):
                return shell_word(word.removeprefix(option) or following)
    return shell_word(os.environ.get("CELERY_APP", "APP"))

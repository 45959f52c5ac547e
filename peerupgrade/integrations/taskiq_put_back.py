"""Takes the misfits (`misfits.py`) out of the messages that a taskiq worker receives.

Theory of operation: taskiq drops a job with an unknown name before any middleware sees it, so this
filters what the broker yields. A message that needs an acknowledgement is held during its delay,
and acknowledged once the new one is sent. A Redis list has forgotten its message, which a kill
would therefore lose. So that message is sent again at once, and the worker pauses instead.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Any

from taskiq import AckableMessage, AsyncBroker, TaskiqMessage
from taskiq.utils import maybe_awaitable
from taskiq_dependencies import DependencyGraph

from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.misfits import DELAY_S, Misfits, can_take
from peerupgrade.integrations.redis_queues import discard_advice, is_discarded
from peerupgrade.runtime.node import Node

_log = logging.getLogger("peerupgrade")

_WITHOUT_REDIS = "deploy a task of that name which takes their arguments, and does nothing"

Received = bytes | AckableMessage


class PutBack:
    """The messages that one worker puts back. Make it before anything else wraps `broker.kick`.

    Args:
        redis: Returns a context manager with a client, if the broker keeps its queues in Redis.
    """

    def __init__(
        self,
        node: Node,
        backlog: Backlog | None,
        broker: AsyncBroker,
        redis: Callable[[], Any] | None,
    ) -> None:
        self._misfits, self._backlog, self._redis = Misfits(node), backlog, redis
        self._broker, self._kick = broker, broker.kick
        self._sending = set[asyncio.Task[None]]()
        self._stops, self._one_at_a_time = asyncio.Event(), asyncio.Lock()

    async def filter(self, received: AsyncGenerator[Received]) -> AsyncGenerator[Received]:
        """Yield the messages that this worker may take."""
        self._stops, self._one_at_a_time = asyncio.Event(), asyncio.Lock()  # for this event loop
        async with aclosing(received):
            async for message in received:
                if (misfit := await self._misfit(message)) is None:
                    yield message
                    continue
                job, version = misfit
                pool = getattr(self._broker, "connection_pool", None)
                advice = discard_advice(pool, job.task_name, version)
                delay_s = self._misfits.note(
                    job.task_id, job.task_name, version, advice if self._redis else _WITHOUT_REDIS
                )
                is_held = isinstance(message, AckableMessage)
                sending = asyncio.create_task(self._send(message, job, version, delay_s * is_held))
                self._sending.add(sending)
                sending.add_done_callback(self._sending.discard)
                # A pause would strand the rest of a stream's batch if the worker stopped in it.
                if not is_held:
                    await asyncio.wait([sending])
                    await asyncio.sleep(delay_s)

    async def finish(self) -> None:
        """Send the held messages now, because the worker stops."""
        self._stops.set()
        if self._sending:
            await asyncio.wait(self._sending)

    async def _misfit(self, message: Received) -> tuple[TaskiqMessage, str] | None:
        # Any other broker may be a broadcast, and the workers that can run a job would repeat it.
        if self._redis is None and not isinstance(message, AckableMessage):
            return None
        try:
            job = self._broker.formatter.loads(_data(message))
            version = self._misfits.version_of(job.labels, lambda: self._fits(job))
        except Exception:  # noqa: BLE001 - taskiq reports a message or task that it cannot read
            return None
        if version is not None:
            return job, version
        if self._backlog is not None and self._broker.find_task(job.task_name) is None:
            await self._backlog.remove(job.labels)  # taskiq drops the job, and tells no middleware
        return None

    def _fits(self, job: TaskiqMessage) -> bool:
        if (task := self._broker.find_task(job.task_name)) is None:
            return False
        function = task.original_func
        injected = {
            dependency.param_name: None
            for user, dependencies in DependencyGraph(function).dependencies.items()
            if user.dependency is function
            for dependency in dependencies
        }
        return can_take(function, job.args, injected | job.kwargs)

    async def _send(
        self, message: Received, job: TaskiqMessage, version: str, delay_s: float
    ) -> None:
        while True:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._stops.wait(), delay_s)
            try:
                async with self._one_at_a_time:
                    await self._send_or_discard(message, job, version)
            except Exception as error:  # noqa: BLE001 - each broker has its own errors
                _log.warning("The job %s cannot be put back yet: %r", job.task_id, error)
                if not self._stops.is_set():
                    delay_s = DELAY_S
                    continue
            return

    async def _send_or_discard(self, message: Received, job: TaskiqMessage, version: str) -> None:
        is_unwanted = False
        if self._redis is not None:
            async with self._redis() as client:
                is_unwanted = await is_discarded(client, job.task_name, version)
        if not is_unwanted:
            again = self._broker.formatter.dumps(job)
            again.message = _data(message)
            # The job has waited for its own delay already.
            again.labels = {k: v for k, v in again.labels.items() if k not in ("delay", "x_delay")}
            await self._kick(again)
        else:
            _log.warning("The job %s[%s] is discarded, as ordered.", job.task_name, job.task_id)
            self._misfits.forget(job.task_id)
            if self._backlog is not None:
                await self._backlog.remove(job.labels)
        if isinstance(message, AckableMessage):
            acknowledge: Callable[[], Awaitable[None] | None] = message.ack
            await maybe_awaitable(acknowledge())


def _data(message: Received) -> bytes:
    return message.data if isinstance(message, AckableMessage) else message

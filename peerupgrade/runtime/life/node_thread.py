"""The thread in which a node runs beside synchronous code."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextvars import ContextVar

from peerupgrade.adapters.threads import ThreadPerCall, has_green_threads, start_thread
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.program.greenlets import Greenlets

_current: ContextVar[NodeThread | None] = ContextVar("peerupgrade_thread", default=None)


class NodeThread:
    """A daemon thread with an event loop, which runs until `close` is called or its start fails.

    Attributes:
        started: Has the outcome of the start.
        ended: Is done once the event loop is closed.
    """

    def __init__(self) -> None:
        self.started = Future[None]()
        self.ended = Future[None]()
        self._closed = Future[None]()
        # gunicorn's master waits in a way that lets no other greenlet run.
        is_master = servers.is_gunicorn() and not servers.is_worker()
        self._greenlets = Greenlets() if has_green_threads() and not is_master else None

    @property
    def is_caller(self) -> bool:
        """True in the node's own callbacks, and in what they hand to `asyncio.to_thread`."""
        return _current.get() is self

    def begin(self, start: Callable[[], Awaitable[None]]) -> None:
        """Start the thread, and run `start` in its event loop, without waiting."""
        try:
            start_thread("peerupgrade", lambda: self._work(start))
        except RuntimeError as error:
            self._end(error)

    def close(self) -> None:
        """Let the event loop end, also during the start, without waiting."""
        self._closed.cancel()

    def _work(self, start: Callable[[], Awaitable[None]]) -> None:
        _current.set(self)
        try:
            asyncio.run(self._run(start))
        except BaseException as error:  # noqa: BLE001 - the waiting thread raises it
            self._end(error)

    def _end(self, error: BaseException) -> None:
        self.ended.set_result(None)
        if not self.started.done():
            self.started.set_exception(error)

    async def _run(self, start: Callable[[], Awaitable[None]]) -> None:
        if self._greenlets is not None:
            self._greenlets.install()
        elif has_green_threads():  # `asyncio.to_thread` would only get a greenlet of this thread
            asyncio.get_running_loop().set_default_executor(ThreadPerCall())
        task, closed = asyncio.current_task(), asyncio.wrap_future(self._closed)
        assert task is not None
        closed.add_done_callback(lambda _: task.cancel())
        await start()
        self.started.set_result(None)
        await closed  # ends by its cancellation

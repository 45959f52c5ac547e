"""Runs a node in a background thread, and stops a node that its program has left running.

A node that is not stopped stays a member, and holds back every upgrade. Programs end in two ways
without a call of `stop`. `asyncio.run` cancels all tasks and waits for them, so a task of the node
stops it then. An event loop in a daemon thread, or one that was never closed, is still usable when
the interpreter exits.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, wait
from typing import Any, TypeAlias

_Work: TypeAlias = Callable[[], Coroutine[Any, Any, None]]

_CLOSE_S = 5.0  # for the connections and an embedded store, after the stop itself
# This time is left to a program that was cancelled, too, and stops the node in its own way.
_OWN_STOP_S = 0.05


class StopAtEnd:
    """Stops a node automatically when its event loop or its process ends.

    A call of `dismiss` cancels this.
    """

    def __init__(self, stop: _Work, timeout_s: float) -> None:
        self._stop, self._timeout_s = stop, timeout_s
        self._process, self._loop = os.getpid(), asyncio.get_running_loop()
        self._dismissed = asyncio.Event()
        self._task = self._loop.create_task(self._watch_loop())
        atexit.register(self._at_exit)

    async def dismiss(self) -> None:
        """Cancel the automatic stop at exit, because the program is stopping the node itself."""
        atexit.unregister(self._at_exit)
        self._dismissed.set()
        if self._task is not asyncio.current_task():
            await asyncio.wait([self._task])

    async def _watch_loop(self) -> None:
        try:
            await self._dismissed.wait()
        except asyncio.CancelledError:
            await asyncio.sleep(_OWN_STOP_S)
            if not self._dismissed.is_set():
                await self._stop()
            raise

    def _at_exit(self) -> None:
        loop = self._loop
        if os.getpid() != self._process or loop.is_closed():
            return
        if loop.is_running():
            stopping = asyncio.run_coroutine_threadsafe(self._stop(), loop)
            wait([stopping], self._timeout_s + _CLOSE_S)  # a blocked loop must not keep the process
        else:
            loop.run_until_complete(self._stop())


class NodeThread:
    """A daemon thread with an event loop, in which a node runs beside synchronous code.

    The constructor runs the asynchronous function `start` in that loop, and waits for it to end.
    The loop then keeps running until `close` is called.

    Raises:
        PeerUpgradeError: Whatever `start` raises. The thread has ended in that case.
    """

    def __init__(self, start: _Work) -> None:
        self.process = os.getpid()
        self._closed = Future[None]()
        started = Future[None]()
        self._thread = threading.Thread(
            target=lambda: asyncio.run(self._run(start, started)), name="peerupgrade", daemon=True
        )
        self._thread.start()
        started.result()

    async def _run(self, start: _Work, started: Future[None]) -> None:
        try:
            await start()
        except BaseException as error:  # noqa: BLE001 - the waiting thread raises it
            started.set_exception(error)
        else:
            started.set_result(None)
            await asyncio.wrap_future(self._closed)

    def close(self) -> None:
        """End the event loop, and wait for the thread."""
        self._closed.set_result(None)
        self._thread.join()

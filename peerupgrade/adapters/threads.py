"""Threads of the operating system, which work in any Python process.

The usual ways to get a thread fail where applications live:

- gevent turns `threading.Thread` into a greenlet. If an event loop runs in one, all other greenlets
  see that loop as running, and Django then refuses every query.
- Python closes all thread pools when the main thread ends, which is before other threads end and
  before exit handlers run. asyncio can then no longer look up a host name.
- A forked process inherits a pool without its threads, so work that is queued there never runs.

So there is no pool here. Each call gets a real thread, which takes about 0.1 ms to start.
"""

from __future__ import annotations

import asyncio
import socket
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, InvalidStateError, ThreadPoolExecutor, wait
from contextlib import suppress
from contextvars import ContextVar, copy_context
from importlib import import_module
from queue import Empty, SimpleQueue
from typing import Any, Generic, ParamSpec, TypeVar

from peerupgrade.errors import ConfigError

_P = ParamSpec("_P")
_T = TypeVar("_T")

# In a thread for which an event loop waits, the function that ends that wait.
_let_loop_run: ContextVar[Callable[[], None]] = ContextVar("peerupgrade_hold", default=lambda: None)


def has_green_threads() -> bool:
    """Return True if gevent has replaced the threads of this process by greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def refuse_eventlet() -> None:
    """Raise `ConfigError` if eventlet has replaced the threads of this process by greenlets.

    The node's event loop would run in one of them, and so seem to run in all the others.
    """
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise ConfigError(
            "a node cannot run under eventlet, because it needs a real thread",
            hint="use gevent, as in `celery worker --pool gevent` or `gunicorn -k gevent`",
        )


def unpatched(module: str, name: str) -> Any:
    """Return something of the standard library as it was before gevent replaced it."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey.get_original(module, name) if monkey else getattr(import_module(module), name)


def start_thread(name: str, work: Callable[[], object]) -> None:
    """Run `work` in a new thread, which does not keep the process from ending.

    Raises:
        RuntimeError: No thread can be started, as in the exit handlers of Python 3.12.
    """

    def work_and_free_hub() -> None:
        try:
            work()
        finally:  # gevent gives each thread a loop with open files, and never closes it
            sys.modules["gevent"].get_hub().destroy(destroy_loop=True)

    if has_green_threads():
        unpatched("_thread", "start_new_thread")(work_and_free_hub, ())
    else:
        threading.Thread(target=work, name=name, daemon=True).start()


class ThreadPerCall(ThreadPoolExecutor):
    """An executor without a pool. It has this base class because asyncio accepts no other."""

    def submit(self, fn: Callable[_P, _T], /, *args: _P.args, **kwargs: _P.kwargs) -> Future[_T]:
        """Begin a call. It is made in this thread only if no other can be started."""
        future = Future[_T]()
        future.set_running_or_notify_cancel()

        def work() -> None:
            try:
                future.set_result(fn(*args, **kwargs))
            except BaseException as error:  # noqa: BLE001 - whoever waits raises it
                future.set_exception(error)

        self._begin(work)
        return future

    def _begin(self, work: Callable[[], None]) -> None:
        try:
            start_thread("peerupgrade-call", work)
        except RuntimeError:
            work()


def in_thread(function: Callable[..., _T], *args: object) -> asyncio.Future[_T]:
    """Call a function in a new thread, with the caller's context variables."""
    loop = asyncio.get_running_loop()
    return loop.run_in_executor(ThreadPerCall(1), copy_context().run, function, *args)


async def import_in_thread(module: str) -> None:
    """Load a module in a thread, so that a following `import` does not stall the event loop."""
    if module not in sys.modules:
        await in_thread(import_module, module)


def in_thread_alone(function: Callable[[], _T], hold_s: float) -> asyncio.Future[_T]:
    """Call a function in a new thread, and let nothing else run in this event loop at first.

    The loop goes on after `hold_s`, or as soon as the function ends or calls `let_loop_run`.
    """
    loop, context, released = asyncio.get_running_loop(), copy_context(), Future[None]()

    def release() -> None:
        with suppress(InvalidStateError):
            released.set_result(None)

    context.run(_let_loop_run.set, release)

    def work() -> _T:
        try:
            return context.run(function)
        finally:
            release()

    def hold() -> None:
        wait_done(released, hold_s)

    if lend := getattr(loop, "lend_thread", None):  # the loop of the test kit
        return loop.run_in_executor(lend(hold, release), context.run, function)
    running = loop.run_in_executor(ThreadPerCall(1), work)
    hold()
    return running


def let_loop_run() -> None:
    """End the wait of `in_thread_alone` for the caller, which is about to wait for that loop."""
    _let_loop_run.get()()


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the event loop of this thread; None in synchronous code."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


async def in_loop(loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, _T]) -> _T:
    """Run a coroutine in a given event loop, which may be that of another thread."""
    if asyncio.get_running_loop() is loop:
        return await work
    let_loop_run()
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))


def wait_done(future: Future[Any], timeout_s: float | None = None) -> None:
    """Block until another thread has completed a future. Other greenlets run meanwhile."""
    if future.done() or not has_green_threads():
        wait([future], timeout_s)
        return
    # gevent's locks can miss a release by another thread until their own thread next wakes up.
    waiting, waking = socket.socketpair()

    def wake(_future: object) -> None:
        with waking, suppress(OSError):
            waking.send(b".")

    with waiting, suppress(TimeoutError):
        waiting.settimeout(timeout_s)
        future.add_done_callback(wake)
        waiting.recv(1)


class Mailbox(Generic[_T]):
    """Passes one value from a thread to another, faster than a future does."""

    def __init__(self) -> None:
        self._queue = SimpleQueue[_T]()
        self._future = Future[_T]() if has_green_threads() else None  # see `wait_done`
        self.put = self._queue.put if self._future is None else self._future.set_result

    def take(self, timeout_s: float) -> _T | None:
        """Wait for the value, and return it; None if it has not come in time."""
        if self._future is not None:
            wait_done(self._future, timeout_s)
            return self._future.result() if self._future.done() else None
        with suppress(Empty):
            return self._queue.get(timeout=timeout_s)
        return None


def result_of(future: Future[_T]) -> _T:
    """Block until another thread has completed a future, and return its result."""
    wait_done(future)
    return future.result()

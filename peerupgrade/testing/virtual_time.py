"""An event loop that never waits: its clock jumps to the next timer."""

from __future__ import annotations

import asyncio
import selectors
import threading
from collections.abc import Callable
from concurrent.futures import Future
from math import inf, ulp
from typing import Any

from peerupgrade.adapters.threads import ThreadPerCall
from peerupgrade.core.messages.inputs import TimerFired

_Call = Callable[[], None]

_IO_S = 0.001  # real time that sockets and threads get before the clock jumps
_LONG_S = 60.0
_OWN_FILES = 1  # by which threads wake the loop


class JumpingSelector(selectors.DefaultSelector):
    """A selector that gives its event loop virtual time, by moving a clock instead of waiting.

    Attributes:
        now_s: The loop's clock.
        threads: The number of calls that run in threads. The clock stands still until they end.
        before_jump: Functions that are called before the clock jumps. An error from one ends the
            loop.
    """

    now_s = 0.0
    threads = 0
    before_jump: tuple[Callable[[], None], ...] = ()

    @property
    def has_sockets(self) -> bool:
        """True if the event loop waits for files other than its own."""
        return len(self.get_map()) > _OWN_FILES

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Return the files that are ready. If none is, move the clock to the next timer."""
        ready = super().select(0)
        if ready or (timeout is not None and timeout <= 0):
            return ready
        if self.threads:
            return super().select(_IO_S)
        if self.has_sockets:
            ready = super().select(timeout if timeout is None else _IO_S)
        if not ready:
            self.rest(timeout)
        return ready

    def rest(self, timeout_s: float | None) -> None:
        """Move the virtual clock forward by the time that the event loop wants to sleep.

        If `timeout_s` is None, no timer is left. The test could then never continue, so this raises
        `RuntimeError`.
        """
        if timeout_s is None:
            raise RuntimeError("the test waits for something that can never happen")
        for check in self.before_jump:
            check()
        self.now_s += timeout_s


class _Deferring(ThreadPerCall):
    """An executor that hands each call to a function, which chooses its thread."""

    def __init__(
        self, take: Callable[[Callable[[], None]], None], has_ended: threading.Event
    ) -> None:
        super().__init__(1)
        self._take, self._has_ended = take, has_ended

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Defer a call. The event is set before the event loop can learn of its result."""
        future = super().submit(fn, *args, **kwargs)
        future.add_done_callback(lambda _: self._has_ended.set())
        return future

    def _begin(self, work: Callable[[], None]) -> None:
        self._take(work)


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """An event loop with virtual time: `asyncio.sleep(3600)` only moves its clock by an hour.

    Use it as `asyncio.Runner(loop_factory=VirtualTimeLoop)`.

    Args:
        selector: The selector that keeps the clock. By default the loop makes its own.

    Attributes:
        main: The task for which the loop runs, such as a test.
        last_long_timer_s: When the last timer of a minute or longer was set, apart from those
            of the nodes themselves.
    """

    def __init__(self, selector: JumpingSelector | None = None) -> None:
        self._jumping = selector or JumpingSelector()
        self.main: asyncio.Task[Any] | None = None
        self.last_long_timer_s = 0.0
        self._long_timers: list[tuple[float, asyncio.TimerHandle]] = []  # with when they were set
        self._borrowers: list[tuple[_Call, _Call, _Call, threading.Event]] = []
        super().__init__(self._jumping)

    def run_until_complete(self, future: Any) -> Any:
        """Run the loop until a coroutine or future is done, and keep its task in `self.main`."""
        awaited = asyncio.ensure_future(future, loop=self)
        self.main = awaited if isinstance(awaited, asyncio.Task) else None
        return super().run_until_complete(awaited)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        """Set a timer, and remember it if it lasts a minute or longer.

        The check for stuck tests uses these long timers to tell whether a test is only waiting.
        """
        timer, now_s = super().call_at(when, callback, *args, context=context), self.time()
        if when >= now_s + _LONG_S:
            # A node with a long lease sets such timers for ever, which says nothing about the test.
            if not (args and isinstance(args[0], TimerFired)):
                self.last_long_timer_s = now_s
            if len(self._long_timers).bit_count() == 1:  # seldom enough for many timers
                self._long_timers = [
                    entry for entry in self._long_timers if self._is_pending(entry[1])
                ]
            self._long_timers.append((now_s, timer))
        return timer

    def has_long_timer(self, *, set_before_s: float) -> bool:
        """True if a pending timer of a minute or longer was set before the time `set_before_s`."""
        return any(
            at_s < set_before_s and self._is_pending(timer) for at_s, timer in self._long_timers
        )

    def _is_pending(self, timer: asyncio.TimerHandle) -> bool:
        return not timer.cancelled() and self.time() < timer.when() < inf

    def watch(self, check: Callable[[], None]) -> None:
        """Call `check` before each jump of the clock. An error from it ends the run of the loop."""
        if check not in self._jumping.before_jump:
            self._jumping.before_jump += (check,)

    def time(self) -> float:
        """Return the virtual time in seconds, from 0 on."""
        # asyncio runs the timers that are due before the time plus this resolution. After 194 days
        # its own nanosecond is lost in that sum, and a timer that is due now would never run.
        self._clock_resolution = max(1e-9, ulp(self._jumping.now_s))
        return self._jumping.now_s

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        """Run a function in a thread; virtual time stands still meanwhile."""
        future = super().run_in_executor(executor, func, *args)
        self._jumping.threads += 1

        def end(_: asyncio.Future[Any]) -> None:
            self._jumping.threads -= 1

        future.add_done_callback(end)
        return future

    def lend_thread(self, hold: Callable[[], None], release: Callable[[], None]) -> ThreadPerCall:
        """Return an executor that runs a plain hook in the thread of the test.

        The hook then sees the test's connections and transactions. It may also wait for the node or
        the test, so once `hold` returns, the loop runs in another thread until the hook has ended.
        `release` makes `hold` return.
        """
        ended = threading.Event()
        return _Deferring(lambda work: self._borrowers.append((work, hold, release, ended)), ended)

    def _run_once(self) -> None:
        """Run one iteration of asyncio's loop, and then the hooks. No task is running by then."""
        self._iterate()
        while self._borrowers:
            work, hold, release, has_ended = self._borrowers.pop(0)
            self._jumping.threads += 1  # the clock must not jump before the loop is back
            asyncio._set_running_loop(None)  # noqa: SLF001 - documented for authors of loops
            deputy = ThreadPerCall(1).submit(self._deputise, hold, has_ended)
            try:
                work()
            finally:
                has_ended.set()
                release()
                deputy.exception()  # waits
                self._jumping.threads -= 1
                self._move_here()
            deputy.result()

    def _deputise(self, hold: Callable[[], None], has_ended: threading.Event) -> None:
        hold()
        self._move_here()
        while not has_ended.is_set():
            self._iterate()
            while self._borrowers:  # the test's thread is taken
                ThreadPerCall(1).submit(self._borrowers.pop(0)[0])

    def _iterate(self) -> None:
        super()._run_once()  # type: ignore[misc]

    def _move_here(self) -> None:
        self._thread_id = threading.get_ident()
        asyncio._set_running_loop(self)  # noqa: SLF001

    async def shutdown_default_executor(self, *args: Any) -> None:
        """Wait for the executor's threads to end. Virtual time stands still meanwhile."""
        self._jumping.threads += 1
        try:
            await super().shutdown_default_executor(*args)
        finally:
            self._jumping.threads -= 1

"""Stops a node that its program has left running.

A node that is not stopped stays a member, and holds back every upgrade. Programs end in two ways
without a call of `stop`. An event loop in a daemon thread, or one that was never closed, is still
usable when the interpreter exits. And `asyncio.run` cancels all tasks and waits for them, so a task
of the node can stop it then.

Programs cancel all tasks, too, and then save their work in `finally` blocks. So the node stops only
after the other cancelled tasks have ended, and not at all if the program may go on after them.
"""

from __future__ import annotations

import asyncio
import atexit
import sys
from collections.abc import Coroutine
from typing import Any, Protocol

from peerupgrade.adapters.threads import wait_done
from peerupgrade.runtime.program.tasks import AGAIN_S
from peerupgrade.tricks.exit_status import is_failure
from peerupgrade.tricks.peeking import error_of

_CLOSE_S = 5.0  # for the connections and an embedded store, after the stop itself
_TASK_NAME = "peerupgrade-stop-at-end"


class _Stop(Protocol):
    def __call__(self, *, has_failed: bool) -> Coroutine[Any, Any, None]: ...


class _Dismissal(asyncio.Future[None]):
    """A future that remembers who has cancelled it."""

    cancelled_by: asyncio.Task[Any] | None = None
    is_from_outside = True  # whether the loop had stopped, as at the end of `asyncio.run`

    def cancel(self, msg: Any = None) -> bool:
        self.cancelled_by = asyncio.current_task(self.get_loop())
        self.is_from_outside = not self.get_loop().is_running()
        return super().cancel(msg)


class StopAtEnd:
    """Stops a node when its event loop or its process ends, unless `dismiss` is called first."""

    def __init__(self, stop: _Stop, timeout_s: float) -> None:
        self._stop, self._timeout_s = stop, timeout_s
        self._loop, self._owner = asyncio.get_running_loop(), asyncio.current_task()
        self._is_dismissed = False
        self._watch()
        atexit.register(self._at_exit)
        # A child of `multiprocessing` runs only that module's own exit handlers. It discards those
        # from the time when it imported the program, and then calls the handlers for forks.
        if util := sys.modules.get("multiprocessing.util"):
            util.register_after_fork(self, StopAtEnd._stop_with_child)
            self._stop_with_child()

    def _stop_with_child(self) -> None:
        util = sys.modules["multiprocessing.util"]
        if not self._is_dismissed and util.process.parent_process() is not None:
            util.Finalize(None, self._at_exit, exitpriority=-1)

    def disown(self) -> None:
        """Keep a forked process from stopping its parent's node at its exit.

        The exit handler stays registered, and so keeps the inherited lifetime from being collected.
        Closing its sockets here would remove them from the selector that both processes share.
        """
        self._is_dismissed = True

    async def dismiss(self) -> None:
        """Cancel the automatic stop, because the node is being stopped."""
        self._is_dismissed = True
        atexit.unregister(self._at_exit)
        if not self._dismissal.done():
            self._dismissal.set_result(None)
            await asyncio.wait([self._task])

    def _watch(self) -> None:
        self._dismissal = _Dismissal(loop=self._loop)
        watching = self._watch_loop()
        watching.send(None)  # a task that is cancelled before its first step never enters its `try`
        # A task factory, such as Sentry's, could not wrap a coroutine that has begun.
        self._task = asyncio.Task(watching, loop=self._loop, name=_TASK_NAME)

    def _watch_later(self) -> None:
        """Watch again soon. The program may be about to wait for every task that exists."""

        def watch(_ended: object = None) -> None:
            if not self._is_dismissed and self._task.done():
                self._watch()

        self._loop.call_later(AGAIN_S, watch)
        for task in filter(None, (self._owner, self._dismissal.cancelled_by)):
            task.add_done_callback(watch)  # the event loop may end with it

    async def _watch_loop(self) -> None:
        try:
            await asyncio.sleep(0)
            await self._dismissal
        except asyncio.CancelledError:
            if not self._dismissal.done():  # so that `dismiss` does not wait for this task
                self._dismissal.set_result(None)
            owner, by = self._owner, self._dismissal.cancelled_by
            ends_owner = by is not None and by is not owner and owner and owner.cancelling()
            is_end = self._dismissal.is_from_outside or ends_owner
            if is_end:
                await self._wait_for_cancelled_tasks()
            if self._is_dismissed:
                raise
            if is_end and (owner is None or owner.done()):
                await self._stop(has_failed=is_failure(error_of(owner)))
            else:
                self._watch_later()
            raise

    async def _wait_for_cancelled_tasks(self) -> None:
        # The task that cancels, and those of other nodes, may in turn be waiting for this one.
        others = asyncio.all_tasks() - {self._dismissal.cancelled_by}
        ending = [task for task in others if task.cancelling()]
        if ending := [task for task in ending if task.get_name() != _TASK_NAME]:
            await asyncio.wait(ending, timeout=self._timeout_s)

    def _at_exit(self) -> None:
        loop = self._loop
        if self._is_dismissed or loop.is_closed():
            return
        util = sys.modules.get("multiprocessing.util")
        if util and not util.is_exiting() and util.process.active_children():
            # Its own exit handler has yet to wait for the children, which follow this node.
            util.Finalize(None, self._at_exit, exitpriority=-1)
            return
        # An interactive shell keeps its last error, too, although it has gone on after it.
        has_failed = is_failure(sys.exception() or getattr(sys, "last_value", None))
        stopping = self._stop(has_failed=has_failed and not hasattr(sys, "ps1"))
        if loop.is_running():  # a blocked loop must not keep the process from ending
            wait_done(asyncio.run_coroutine_threadsafe(stopping, loop), self._timeout_s + _CLOSE_S)
        else:
            loop.run_until_complete(stopping)

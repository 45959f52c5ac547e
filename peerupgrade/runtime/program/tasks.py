"""The tasks of a node, which survive a program that cancels every task of its event loop.

Such a program still uses its node afterwards, for example to save its position. It may also wait
for the cancelled tasks, so they must end. Their work is therefore begun again in new tasks.

A signal handler that raises `SystemExit` or `KeyboardInterrupt` ends whichever task happens to run.
That counts as a cancellation, too. If it counted as a failure, the node could not sign off.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, TypeAlias

from peerupgrade.base.boundary import is_from_signal
from peerupgrade.runtime.collections.authors import without_author

_Work: TypeAlias = Coroutine[Any, Any, None]

AGAIN_S = 1.0  # most programs that cancel all tasks have stopped their node by then


def was_interrupted(task: asyncio.Task[None]) -> bool:
    """Return True if a task that has ended was cancelled, or was ended by a signal handler."""
    # A callback that calls `sys.exit` itself has failed, and its node must stay a member.
    return task.cancelled() or is_from_signal(task.exception())


class Kept:
    """Work that is begun again if anything but `cancel` interrupts it."""

    def __init__(self, tasks: Tasks, work: Callable[[], _Work]) -> None:
        self._tasks, self._work = tasks, work
        self._is_wanted = True
        self._task = tasks.spawn(work(), self._begin_later)

    def cancel(self) -> None:
        """End the work for good."""
        self._is_wanted = False
        self._task.cancel()

    async def wait(self) -> None:
        """Wait until the work is completed, or is no longer wanted."""
        await asyncio.wait([self._task])
        while was_interrupted(self._task) and self._is_wanted and not self._tasks.is_closed:
            await asyncio.sleep(AGAIN_S)
            await asyncio.wait([self._task])

    def _begin_later(self) -> None:
        # A program may cancel all tasks of its loop, but work such as health checks must go on.
        if self._is_wanted:  # mutant: kept task
            self._task.get_loop().call_later(AGAIN_S, self._begin_again)

    def _begin_again(self) -> None:
        if self._is_wanted and not self._tasks.is_closed:
            self._task = self._tasks.spawn(self._work(), self._begin_later)


class Tasks:
    """The tasks that end with a node. `fail` is called with the error of any of them."""

    def __init__(self, fail: Callable[[BaseException], None]) -> None:
        self._fail, self._loop = fail, asyncio.get_running_loop()
        self._running: set[asyncio.Task[None]] = set()
        self.is_closed = False

    def spawn(
        self, work: _Work, if_cancelled: Callable[[], None] | None = None
    ) -> asyncio.Task[None]:
        """Start a task. `if_cancelled` is called if it is cancelled while the node goes on."""
        task = without_author(self._loop.create_task, work)
        self._running.add(task)
        task.add_done_callback(partial(self._ended, if_cancelled))
        return task

    def keep(self, work: Callable[[], _Work]) -> Kept:
        """Start work that can safely be repeated, and see to it that it is completed."""
        return Kept(self, work)

    def _ended(self, if_cancelled: Callable[[], None] | None, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if was_interrupted(task):
            if if_cancelled is not None and not self.is_closed:
                if_cancelled()
        elif (error := task.exception()) is not None:
            self._fail(error)

    async def close(self) -> None:
        """Cancel all tasks, and wait until they have ended."""
        self.is_closed = True
        while self._running:
            for task in self._running:
                task.cancel()
            await asyncio.wait(self._running)

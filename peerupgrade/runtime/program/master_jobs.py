"""Runs the program's master jobs. `core/mastership/master_jobs.py` decides when they may run."""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, TypeAlias

from peerupgrade.base.backoff import Backoff
from peerupgrade.base.wording.foreign_text import error_text
from peerupgrade.core.messages.effects import RunMasterJob
from peerupgrade.core.messages.inputs import Input, MasterJobEnded, MasterJobExited
from peerupgrade.core.messages.requests import Author
from peerupgrade.core.model.sources import Source
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.collections.authors import become_author, current_author
from peerupgrade.runtime.program.calling import call, check_callback
from peerupgrade.runtime.program.guards import current_operation
from peerupgrade.runtime.program.sources import sources_of
from peerupgrade.runtime.program.tasks import was_interrupted

MasterJob: TypeAlias = Callable[[int], Awaitable[Any]]

_log = logging.getLogger("peerupgrade")

_RETRY = Backoff(1.0, 30.0)  # before a failed job runs again
_PATIENCE_S_MIN = 10.0  # until a job that has not ended is cancelled again


class RegisteredJobs(dict[str, MasterJob]):
    """The master jobs of the application `owner`, by name.

    A test sets `on_error` to learn of their failures. `closed_gates` has the pairs of a running job
    and a version whose gate it has last found closed.
    """

    def __init__(self, owner: object) -> None:
        self.owner = owner
        self.sources: tuple[Source, ...] = ()
        self.closed_gates: set[tuple[str, Version]] = set()
        self.on_error: Callable[[BaseException], None] = lambda _error: None

    def note_gate(self, version: Version, *, is_open: bool) -> None:
        """Remember a gate's answer if the caller is a job, which may return because of it."""
        author = current_author(self.owner)
        if author is not None and author.job:
            change = self.closed_gates.discard if is_open else self.closed_gates.add
            change((author.job, version))

    def take_closed_gates(self, job: str) -> frozenset[Version]:
        """Return the versions whose gates a job has last found closed, and forget them."""
        own = {pair for pair in self.closed_gates.copy() if pair[0] == job}
        self.closed_gates -= own
        return frozenset(version for _, version in own)

    def register(self, job: MasterJob, name: str = "") -> None:
        """Add a job under `name` or its function's name, as `Node.while_master` describes."""
        check_callback("while_master", job)
        if not isinstance(name, str):
            raise ConfigError(
                f"the name of a master job, {name!r:.100}, is not text", hint="write it in quotes"
            )
        own = getattr(getattr(job, "func", job), "__qualname__", type(job).__name__)
        is_named, name = bool(name), name or own.rpartition("<locals>.")[2]
        if not _is_usable(job):
            raise ConfigError(
                f"the master job {name!r} must be asynchronous, and take the epoch as its argument",
                hint="define it as in `async def job(epoch: int) -> None`",
            )
        if self.setdefault(name, job) != job:
            raise ConfigError(
                f"the node already has a master job named {name!r}",
                hint="register each job once, or give each its own name with `name=`",
            )
        if not is_named:
            self.sources = tuple(sorted({*self.sources, *sources_of(name, job)}))


def _is_usable(job: MasterJob) -> bool:
    try:
        inspect.signature(job, follow_wrapped=False).bind(0)
    except TypeError:
        return False
    return any(map(inspect.iscoroutinefunction, (job, inspect.unwrap(job), type(job).__call__)))


class MasterJobRunner:
    """Runs each job in a task, repeats it after a failure, and tells the node how it ends.

    The tasks are not among the node's own, so a job that refuses to end cannot keep the node from
    closing.
    """

    def __init__(
        self,
        jobs: Callable[[], RegisteredJobs],
        feed: Callable[[Input], None],
        stop_s: float,
    ) -> None:
        self._jobs, self._feed, self._loop = jobs, feed, asyncio.get_running_loop()
        self._patience_s = max(stop_s, _PATIENCE_S_MIN)
        self._wanted: set[str] = set()
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._timers: dict[str, asyncio.TimerHandle] = {}

    def run(self, order: RunMasterJob) -> None:
        """Start a job."""
        self._wanted.add(order.name)
        _log.info("Starting the master job %r with epoch %d.", order.name, order.epoch)
        self._start(order.name, order.epoch, _RETRY.first_s)

    def stop(self, name: str) -> None:
        """Cancel a job, unless that has been done."""
        if name not in self._wanted:
            return
        self._wanted.remove(name)
        if timer := self._timers.pop(name, None):
            timer.cancel()
        if name in self._tasks:
            _log.info("Cancelling the master job %r.", name)
            self._cancel(name)
        else:
            self._loop.call_soon(self._feed, MasterJobEnded(name))

    def stop_all(self) -> None:
        """Cancel all jobs."""
        for name in sorted(self._wanted):
            self.stop(name)

    def _start(self, name: str, epoch: int, pause_s: float) -> None:
        task = self._tasks[name] = self._loop.create_task(self._work(name, epoch), name=name)
        task.add_done_callback(partial(self._task_ended, name, epoch, pause_s, self._loop.time()))

    async def _work(self, name: str, epoch: int) -> None:
        await asyncio.sleep(0)  # an eager task would begin while the node handles an input
        current_operation.set(None)  # that input may have come from a request
        become_author(self._jobs().owner, Author(name, epoch))
        await call(self._jobs()[name], epoch)

    def _task_ended(
        self, name: str, epoch: int, pause_s: float, began_s: float, task: asyncio.Task[None]
    ) -> None:
        del self._tasks[name]
        if timer := self._timers.pop(name, None):
            timer.cancel()
        closed_gates = self._jobs().take_closed_gates(name)
        is_interrupted = was_interrupted(task)
        error = None if is_interrupted else task.exception()
        if error is not None:
            self._jobs().on_error(error)
        if name not in self._wanted:
            if error is not None:
                _log.error("The master job %r has failed while it ended.", name, exc_info=error)
            self._feed(MasterJobEnded(name))
            return
        ran_s = self._loop.time() - began_s
        pause_s = _RETRY.first_s if ran_s > _RETRY.longest_s else pause_s
        if error is not None:
            failed = "The master job %r has failed, and will run again in %.0f s."
            _log.error(failed, name, pause_s, exc_info=error)
        elif is_interrupted:  # some programs cancel all tasks, and go on
            error = asyncio.CancelledError("the program has cancelled the job's task")
        if error is not None:
            again = partial(self._start, name, epoch, _RETRY.after(pause_s))
            self._timers[name] = self._loop.call_later(pause_s, again)
        told = "" if error is None else _told(error)
        self._feed(MasterJobExited(name, told, ran_s, pause_s, closed_gates))

    def _cancel(self, name: str) -> None:
        self._tasks[name].cancel()
        self._timers[name] = self._loop.call_later(self._patience_s, self._cancel_again, name)

    def _cancel_again(self, name: str) -> None:
        _log.warning(
            "The master job %r still runs %.0f s after it was cancelled, so it is cancelled again."
            " Let asyncio.CancelledError pass, or raise stop_timeout_s if it needs longer to end.",
            *(name, self._patience_s),
        )
        self._cancel(name)


def _told(error: BaseException) -> str:
    """Return an error as one line that other nodes may show."""
    return " ".join(error_text(error).split())

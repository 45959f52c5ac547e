"""Keeps the `Backlog` from synchronous code, without letting the store fail or stall a task.

Theory of operation: all writes run in the node's event loop. A child of the pool has no such loop,
so it asks its parent. That way a worker is one member of the cluster, however many children it
starts and kills.

The caller waits for each write, because a record must exist before a worker can delete it. If the
store is down or slow, the caller goes on without it. Records that are left over for that reason
are deleted when the store returns, since each would hold an upgrade back for a day.

For the same reason, a record must not outlast a send that has failed. Celery has no signal for
such a failure. So a send counts as failed if its thread goes on without having confirmed it.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
import threading
from collections import deque
from collections.abc import Coroutine
from typing import Any, TypeVar

from msgspec import Struct, json

from peerupgrade.adapters.threads import running_loop
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.errors import PeerUpgradeError, UnavailableError
from peerupgrade.integrations.backlog import KEY, VERSION, Backlog
from peerupgrade.runtime.forks.relay import Relay
from peerupgrade.runtime.node import Node, internals_of

_log = logging.getLogger("peerupgrade")

_WRITE_S = 2.0  # the longest delay of a task by the store
_RELAY_S = _WRITE_S + 3.0
_AGAIN_S = 1.0
_PROBLEM_CHARS_MAX = 400

_T = TypeVar("_T")


class _Write(Struct):
    """A change of the backlog.

    Without a `key`, it adds a record. With a `key` and a `version`, it renews that record. With a
    `key` alone, it deletes the record.
    """

    key: str = ""
    version: str | None = None
    due_in_s: float = 0.0


class _Outcome(Struct):
    key: str = ""
    problem: str = ""


class Records:
    """The backlog of one application, for any of its threads and processes."""

    def __init__(self, node: Node, backlog: Backlog | None) -> None:
        self._node, self._backlog = node, backlog
        self._relay: Relay | None = None
        self._is_child = self._has_warned = False
        self._unconfirmed: dict[tuple[int, int], str] = {}  # keys by process and thread
        self._withdraws_at_exit = False
        self._left_over = deque[str]()
        self._cleaning: asyncio.Task[None] | None = None
        self._running = set[asyncio.Task[Any]]()

    def serve_children(self) -> None:
        """In a worker whose node has started, prepare to write for the children of its pool."""

        async def answer(request: bytes) -> bytes:
            return json.encode(await self._perform(json.decode(request, type=_Write)))

        if self._backlog is not None and not self._node.settings.standalone:
            self._relay = Relay(internals_of(self._node).connected.loop, answer)

    def become_child(self) -> None:
        """Leave all writes to the parent of this process."""
        self._is_child = True

    def add(self, name: str, version: str, due_in_s: float) -> dict[str, str]:
        """Record a task that is about to be sent, and return the headers that it needs for that.

        The same thread must call `confirm` once the broker has the task.
        """
        outcome = self._write(_Write(version=version, due_in_s=due_in_s))
        if outcome.problem and not self._has_warned:
            _log.warning(
                "The task %s is sent without a record in the backlog, so no upgrade will wait for"
                " it. The same applies to further tasks until this problem ends: %s",
                *(name, outcome.problem),
            )
        self._has_warned = bool(outcome.problem)
        if not outcome.key:
            return {}
        self._unconfirmed[_sender()] = outcome.key
        if not self._withdraws_at_exit:
            self._withdraws_at_exit = True
            # Exit handlers run in reverse order, so this late one runs before the node stops.
            atexit.register(self._withdraw_all)
        return {KEY: outcome.key}

    def confirm(self) -> None:
        """Keep the record that this thread has added last, because its task was sent."""
        self._unconfirmed.pop(_sender(), None)

    def withdraw(self) -> None:
        """Delete the record that this thread has added last, unless it was confirmed."""
        if key := self._unconfirmed.pop(_sender(), None):
            self._write(_Write(key))

    def _withdraw_all(self) -> None:
        for (process, _), key in tuple(self._unconfirmed.items()):
            if process == os.getpid():
                self._write(_Write(key))

    def renew(self, headers: dict[str, str], due_in_s: float) -> None:
        """Keep the record of a task that will be delivered again."""
        if KEY in headers and VERSION in headers:
            self._write(_Write(headers[KEY], headers[VERSION], due_in_s))

    def remove(self, headers: dict[str, str]) -> None:
        """Delete the record of a task that will not be delivered again."""
        if KEY in headers:
            self._write(_Write(headers[KEY]))

    def _write(self, write: _Write) -> _Outcome:
        # A standalone node has no upgrades that could wait for a task.
        if self._backlog is None or self._node.settings.standalone:
            return _Outcome()
        try:
            if self._is_child and self._relay is not None:
                reply = self._relay.ask(json.encode(write), _RELAY_S)
                return json.decode(reply, type=_Outcome)
            if internals_of(self._node).connected.loop is running_loop():
                return _Outcome(
                    problem="sending blocks the event loop in which the node runs; call"
                    " node.start_in_thread() before the server starts"
                )
            return self._node.run_sync(self._perform(write))
        except (OSError, PeerUpgradeError) as error:
            return _Outcome(problem=str(error))

    # --- in the node's event loop -----------------------------------------------------------------

    async def _perform(self, write: _Write) -> _Outcome:
        assert self._backlog is not None
        if write.version is None:
            await asyncio.wait([self._spawn(self._remove(write.key))], timeout=_WRITE_S)
            return _Outcome()
        if failure := self._store_failure():
            return _Outcome(problem=failure[:_PROBLEM_CHARS_MAX])
        if write.key:
            headers = {KEY: write.key, VERSION: write.version}
            renewal = self._spawn(self._backlog.fail(headers, due_in_s=write.due_in_s))
            await asyncio.wait([renewal], timeout=_WRITE_S)
            return _Outcome()
        try:
            return _Outcome(await self._add(write.version, write.due_in_s))
        except PeerUpgradeError as error:
            return _Outcome(problem=str(error)[:_PROBLEM_CHARS_MAX])

    async def _add(self, version: str, due_in_s: float) -> str:
        assert self._backlog is not None

        def withdraw(late: asyncio.Task[dict[str, str]]) -> None:
            if not late.cancelled() and late.exception() is None:
                self._remove_later(late.result()[KEY])

        adding = self._spawn(self._backlog.add(version, due_in_s=due_in_s))
        is_done = False
        try:  # a signal may interrupt the caller, as when beat is stopped
            is_done = bool((await asyncio.wait([adding], timeout=_WRITE_S))[0])
        finally:
            if not is_done:
                adding.add_done_callback(withdraw)
        if not is_done:
            raise UnavailableError(f"the store has not answered within {_WRITE_S:g} s")
        return adding.result()[KEY]

    async def _remove(self, key: str) -> None:
        if not await self._has_removed(key):
            self._remove_later(key)

    async def _has_removed(self, key: str) -> bool:
        assert self._backlog is not None
        return not self._store_failure() and await self._backlog.remove({KEY: key})

    def _remove_later(self, key: str) -> None:
        async def clean() -> None:
            while self._left_over:
                if await self._has_removed(self._left_over[0]):
                    self._left_over.popleft()
                else:
                    await asyncio.sleep(_AGAIN_S)

        self._left_over.append(key)
        if self._cleaning is None or self._cleaning.done():
            self._cleaning = self._spawn(clean())

    def _store_failure(self) -> str:
        return masked(internals_of(self._node).membership.store_failure)

    def _spawn(self, work: Coroutine[Any, Any, _T]) -> asyncio.Task[_T]:
        task = asyncio.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return task


def _sender() -> tuple[int, int]:
    return os.getpid(), threading.get_ident()

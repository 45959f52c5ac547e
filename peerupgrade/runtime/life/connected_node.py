"""A node that has connected, and how other threads and event loops run their work in it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar

from peerupgrade.adapters.threads import in_loop, let_loop_run, running_loop, wait_done
from peerupgrade.core.node import NodeCore
from peerupgrade.errors import ConfigError, UnavailableError
from peerupgrade.runtime.driving.driver import Driver, Ports
from peerupgrade.runtime.driving.waiters import Waiters
from peerupgrade.runtime.life.conditions import NodeConditions

if TYPE_CHECKING:
    from peerupgrade.runtime.operators.operations import Operations

_T = TypeVar("_T")

_LOOK_S = 0.5


@dataclass(frozen=True, slots=True)
class ConnectedNode:
    """The parts of a node that exist only once it has opened its connections."""

    loop: asyncio.AbstractEventLoop
    core: NodeCore
    ports: Ports
    driver: Driver
    waiters: Waiters
    conditions: NodeConditions
    operations: Callable[[], Operations]  # loads them on first use; see `on_demand`

    def _check_loop(self, work: Coroutine[Any, Any, Any]) -> None:
        """Discard `work` and raise `UnavailableError` if the node's event loop has ended."""
        if not self.loop.is_running():
            work.close()
            raise self._loop_ended()

    def _loop_ended(self) -> UnavailableError:
        return UnavailableError(
            f"the event loop in which node {self.core.config.id!r} was started has ended",
            hint="run the node and its program in one event loop",
        )

    async def inside(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine in the node's event loop, to which its connections are bound."""
        self._check_loop(work)
        return await in_loop(self.loop, work)

    def inside_sync(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine in the node's event loop, and block this thread until it has ended."""
        self._check_loop(work)
        if running_loop() is self.loop:
            work.close()
            raise ConfigError(
                "run_sync was called in the event loop of the node, which would wait for itself",
                hint="use await in an `async def` function",
            )
        let_loop_run()
        try:
            running = asyncio.run_coroutine_threadsafe(work, self.loop)
        except RuntimeError:
            work.close()
            raise self._loop_ended() from None
        try:
            while not running.done() and not self.loop.is_closed():  # a closing loop drops work
                wait_done(running, _LOOK_S)
        finally:
            if not self.loop.is_closed():
                running.cancel()  # the caller may have been interrupted, as by a time limit
        if running.cancelled() or not running.done():
            raise self._loop_ended()
        return running.result()

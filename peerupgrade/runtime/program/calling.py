"""Calls the application's callbacks in the event loop, through `base/boundary.py`."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TypeVar, TypeVarTuple

from peerupgrade.base.boundary import boundary
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.blocked_loop import watching_loop
from peerupgrade.runtime.program.greenlets import uses_greenlets

_Ts = TypeVarTuple("_Ts")
_T = TypeVar("_T")


def check_callback(what: str, callback: object) -> None:
    """Raise `ConfigError` unless the decorator named `what` was applied to a function."""
    if not callable(callback):
        raise ConfigError(
            f"{what} got {callback!r:.100} instead of a function",
            hint=f"write @node.{what} directly above `def` or `async def`",
        )


@asynccontextmanager
async def answering_within(timeout_s: float) -> AsyncIterator[None]:
    """Raise `TimeoutError` if a block takes too long, even if it could not be interrupted."""
    loop, late = asyncio.get_running_loop(), TimeoutError(f"no answer within {timeout_s:g} s")
    deadline_s = loop.time() + timeout_s
    try:
        async with asyncio.timeout_at(deadline_s) as limit:
            yield
    except Exception:
        if not limit.expired():
            raise
    if limit.expired() or loop.time() > deadline_s:
        raise late


async def call(callback: Callable[[*_Ts], Awaitable[_T] | _T], *args: *_Ts) -> _T:
    """Call a callback, asynchronous or not, and return its result."""
    with watching_loop(), boundary():
        return await _result(callback, *args)


async def call_step(callback: Callable[[*_Ts], Awaitable[_T] | _T], *args: *_Ts) -> _T:
    """Call a callback that may end the process in order to have it restarted."""
    with watching_loop(), boundary(may_exit=True):
        return await _result(callback, *args)


async def _result(callback: Callable[[*_Ts], Awaitable[_T] | _T], *args: *_Ts) -> _T:
    if uses_greenlets() and not inspect.iscoroutinefunction(callback):
        result = await asyncio.to_thread(boundary()(lambda: callback(*args)))
    else:
        result = callback(*args)
    return await result if inspect.isawaitable(result) else result

"""Calls a test's release function, and yields the program that it returns."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncContextDecorator,
    AsyncExitStack,
    ContextDecorator,
    asynccontextmanager,
)
from inspect import iscoroutine
from typing import Any

from peerupgrade.runtime.node import Node
from peerupgrade.testing.reach import Reach


@asynccontextmanager
async def running(release: Callable[..., Any], *arguments: object) -> AsyncIterator[Any]:
    """Yield the program of a release, which may be an async function or a context manager.

    A program that merely happens to be a context manager is not entered, because an ordinary
    function may return a client, or the node itself.
    """
    program = release(*arguments)
    if iscoroutine(program):
        program = await program
    is_meant = isinstance(release, type) or isinstance(
        program, AsyncContextDecorator | ContextDecorator
    )
    async with AsyncExitStack() as stack:
        entered = None
        if is_meant and isinstance(program, AbstractAsyncContextManager):
            entered = await stack.enter_async_context(program)
        elif is_meant and isinstance(program, AbstractContextManager):
            entered = stack.enter_context(program)
        yield program if entered is None else entered


def of_rolling(
    release: Callable[..., Any], shared: dict[str, Any], reach: Reach
) -> Callable[[Node], Any]:
    """Turn a release of `rolling` into one for `Cluster.start`."""

    def start(node: Node) -> AbstractAsyncContextManager[Any]:
        reach.watch(node)
        return running(release, node, shared)

    return start

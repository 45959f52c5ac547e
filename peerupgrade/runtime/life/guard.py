"""Lets `Node.guard` and `Node.guard_sync` decorate any kind of function.

The call of a coroutine function or a generator function only makes an object, and the body runs
later. The decorators of `contextlib` would have ended the operation by then.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator, Iterator
from functools import wraps
from typing import Any, TypeVar, cast

from peerupgrade.core.membership.serving import UNKNOWN
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.life.gatekeeper import Gatekeeper
from peerupgrade.runtime.program.guards import Guards, Operation, current_operation

_Function = TypeVar("_Function", bound=Callable[..., Any])


class Guard:
    """Marks a block, or each call of a function, as one operation.

    With `awaits`, a decorated plain function is taken to return something to await.
    """

    __slots__ = ("_awaits", "_begun", "_gatekeeper", "_name")
    _begun: tuple[Guards, Operation]

    def __init__(self, gatekeeper: Gatekeeper, name: str, *, awaits: bool = False) -> None:
        self._gatekeeper, self._name, self._awaits = gatekeeper, name, awaits

    @property
    def operation(self) -> Operation:
        """The operation of a block that has been entered."""
        return self._begun[1]

    def __enter__(self) -> str:
        if (begun := self._gatekeeper.begin_if_steady(self._name)) is None:
            self._gatekeeper.wait_returned_sync()
        return self._begin(begun)

    async def __aenter__(self) -> str:
        if (begun := self._gatekeeper.begin_if_steady(self._name)) is None:
            await self._gatekeeper.wait_returned()
        return self._begin(begun)

    def _begin(self, begun: tuple[Guards, Operation] | None) -> str:
        if hasattr(self, "_begun"):
            if begun is not None:
                begun[0].end(begun[1])
            raise ConfigError("one guard is used for two blocks", hint="call node.guard() for each")
        self._begun = begun or self._gatekeeper.begin(self._name)
        behaviour = self._begun[1].behaviour
        return "" if behaviour == UNKNOWN else behaviour.version.text

    def __exit__(self, *_error: object) -> None:
        guards, operation = self._begun
        if operation.guards is not None:
            guards.end(operation)

    async def __aexit__(self, *_error: object) -> None:
        self.__exit__()

    def __del__(self) -> None:
        """End an operation whose block was entered by hand and then abandoned."""
        if hasattr(self, "_begun"):
            self.__exit__()

    def __call__(self, function: _Function) -> _Function:
        """Decorate a function, so that it stays of the kind by which frameworks call it."""
        if inspect.isasyncgenfunction(function):
            guarded = self._around_async_generator(function)
        elif inspect.isgeneratorfunction(function):
            guarded = self._around_generator(function)
        elif inspect.iscoroutinefunction(function) or self._awaits:
            guarded = self._around_coroutine(function)
        else:
            guarded = self._around_call(function)
        return cast("_Function", wraps(function)(guarded))

    def _another(self) -> Guard:
        return Guard(self._gatekeeper, self._name)

    def _around_call(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def guarded(*args: Any, **given: Any) -> Any:
            with self._another():
                result = function(*args, **given)
            # Another decorator may have hidden the kind of the function.
            if inspect.iscoroutine(result):
                return self._around_coroutine(lambda: result)()
            if inspect.isasyncgen(result):
                return self._around_async_generator(lambda: result)()
            if inspect.isgenerator(result) and _is_unbegun(result, function):
                return self._around_generator(lambda: result)()
            return result

        return guarded

    def _around_coroutine(self, function: Callable[..., Any]) -> Callable[..., Any]:
        async def guarded(*args: Any, **given: Any) -> Any:
            async with self._another():
                return await function(*args, **given)

        return guarded

    # A generator has no context of its own, and a server may take each step in another thread. So
    # its operation is the current one only during a step, and never that of the caller.

    def _around_generator(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def guarded(*args: Any, **given: Any) -> Generator[Any, Any, Any]:
            inner, context = function(*args, **given), _Context()
            with context, self._another():
                step, sent = inner.send, None
                while True:
                    try:
                        value = step(sent)
                    except StopIteration as end:
                        return end.value
                    try:
                        with context:
                            step, sent = inner.send, (yield value)
                    except BaseException as error:  # noqa: BLE001 - it is meant for the generator
                        step, sent = inner.throw, error

        return guarded

    def _around_async_generator(self, function: Callable[..., Any]) -> Callable[..., Any]:
        async def guarded(*args: Any, **given: Any) -> AsyncGenerator[Any, Any]:
            inner, context = function(*args, **given), _Context()
            with context:
                async with self._another():
                    step, sent = inner.asend, None  # codespell:ignore
                    while True:
                        try:
                            value = await step(sent)
                        except StopAsyncIteration:
                            return
                        try:
                            with context:
                                step, sent = inner.asend, (yield value)  # codespell:ignore
                        except GeneratorExit:  # the event loop may have closed `inner` already
                            await inner.aclose()
                            raise
                        except BaseException as error:  # noqa: BLE001 - it is meant for `inner`
                            step, sent = inner.athrow, error

        return guarded


class _Stream:
    """Continues the caller's operation while a server reads the body of its response.

    A guarded generator would not do, because its operation begins only with its first step, and the
    node may switch before that. This one ends with the body, or when that is closed or dropped.
    """

    def __init__(self, guard: Guard, chunks: Any) -> None:
        self._guard, self._chunks, self._context = guard, chunks, _Context()
        with self._context:
            guard.__enter__()

    def close(self) -> None:
        """End the operation. The response closes the original body itself."""
        with self._context:
            self._guard.__exit__()


class GuardedStream(_Stream, Iterator[Any]):
    """The chunks of an iterator, which are produced inside the operation that has made it."""

    def __next__(self) -> Any:
        try:
            with self._context:
                return next(self._chunks)
        except BaseException:
            self.close()
            raise


class GuardedAsyncStream(_Stream, AsyncIterator[Any]):
    """The same as `GuardedStream`, for an asynchronous iterator."""

    async def __anext__(self) -> Any:
        try:
            with self._context:
                return await anext(self._chunks)
        except BaseException:
            self.close()
            raise


def _is_unbegun(generator: Generator[Any, Any, Any], function: Callable[..., Any]) -> bool:
    """Return True if a generator is the whole body of a function, and not a mere result of it."""
    is_body = inspect.isgeneratorfunction(inspect.unwrap(function))
    return is_body and inspect.getgeneratorstate(generator) == inspect.GEN_CREATED


class _Context:
    """Swaps the current operation between a generator and its caller, at both ends of a block."""

    def __init__(self) -> None:
        self._other = current_operation.get()

    def __enter__(self) -> None:
        other, self._other = self._other, current_operation.get()
        current_operation.set(other)

    def __exit__(self, *_error: object) -> None:
        self.__enter__()

"""Keeps the deprecated methods and arguments of `Node` working, with warnings about new names."""

from __future__ import annotations

import functools
import inspect
import logging
from collections.abc import Awaitable, Callable
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from peerupgrade.adapters.compat.names import warn
from peerupgrade.base.boundary import boundary
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import DetailsChanged, Input
from peerupgrade.core.messages.requests import ReleaseHold, Resolve, SetHold

_Function = TypeVar("_Function", bound=Callable[..., Any])


def old_arguments(**names: str) -> Callable[[_Function], _Function]:
    """Decorator: with `old="new"`, pass the argument `old` on as `new`, with a warning."""

    def accept(function: _Function) -> _Function:
        @functools.wraps(function)
        def call(*args: Any, **given: Any) -> Any:
            for old, new in names.items():
                if old in given:
                    warn(f"the argument {old}", new)
                    given[new] = given.pop(old)
            return function(*args, **given)

        signature = inspect.signature(function)
        known = signature.parameters
        old = (known[new].replace(name=old) for old, new in names.items())
        every = signature.replace(parameters=[*known.values(), *old])
        call.__signature__ = every  # type: ignore[attr-defined]
        return call  # type: ignore[return-value]

    return accept


def _called(old: str, new: str) -> Any:
    """Make a deprecated method that warns, and then calls `new`, which may be a dotted path."""

    def call(self: object, *args: Any, **given: Any) -> Any:
        warn(f"Node.{old}", new)
        return attrgetter(new)(self)(*args, **given)

    return call


def _awaited(old: str, new: str) -> Any:
    """Make a deprecated asynchronous method that warns, and then awaits its replacement."""

    async def call(self: object, *args: Any, **given: Any) -> Any:
        warn(f"Node.{old}", new)
        return await attrgetter(new)(self)(*args, **given)

    return call


class _Internals(Protocol):
    """The part of a node's internal interface that the deprecated methods of `Node` use."""

    after_input: list[Callable[[], None]]

    def feed(self, event: Input) -> None: ...

    def publish(self, event: Emit) -> None: ...

    def read_installed_with(self, read: Callable[[], Awaitable[tuple[str, str]]]) -> None: ...


class _OldMethods:
    """The deprecated methods of `Node`, which remain for programs written for older releases."""

    _internals: _Internals

    change = _awaited("change", "operations.submit")
    doctor = _awaited("doctor", "operations.doctor")
    ended = _awaited("ended", "wait_ended")
    events = _called("events", "operations.events")
    exclude = _awaited("exclude", "operations.exclude")
    gossip = _called("gossip", "operations.gossip")
    history = _awaited("history", "operations.history")
    ledger = _awaited("ledger", "operations.report")
    live = _called("live", "operations.live")
    migrated = _awaited("migrated", "wait_migrated")
    operating_now = _awaited("operating_now", "wait_operating")
    rehearse = _awaited("rehearse", "operations.rehearse")
    resign = _awaited("resign", "operations.resign")
    set_away = _awaited("set_away", "operations.set_away")
    settled = _awaited("settled", "wait_settled")
    steer = _awaited("steer", "operations.run_command")
    traffic = _called("traffic", "operations.traffic")
    wait_newer = _awaited("wait_newer", "operations.wait_newer")

    async def pause(self, by: str, reason: str) -> None:
        """Pause the conversion of shared data."""
        await self.change(SetHold(by, reason, kind="pause"))

    async def resume(self, by: str) -> None:
        """Resume the conversion of shared data."""
        await self.change(ReleaseHold(by, kind="pause"))

    async def resolve(self, collection: str, key: str, verdict: str, by: str) -> int:
        """Retry, skip or delete documents whose conversion has failed; return their number.

        `verdict` is "retry", "skip" or "delete". An empty `key` means all such documents of the
        collection. `by` names the operator in the cluster's history.
        """
        count: int = (await self.change(Resolve(collection, key, verdict, by))).count
        return count

    def installed_by(self, read: Callable[[], Awaitable[tuple[str, str]]]) -> None:
        """Set the function that reads the installed and the lowest supported version."""
        self._internals.read_installed_with(read)

    def reached_at(self, address: str) -> None:
        """Set the address of this node that other nodes and operators are shown."""
        self._internals.feed(DetailsChanged(address=address))

    def tell(self, event: Any, detail: str) -> None:
        """Add an event to the node's log and event stream. This method is deprecated."""
        self._internals.publish(Emit(event, detail, f"{event} {detail}"))

    def watch(self, watcher: Callable[[], None]) -> None:
        """Call a function whenever the state of the node may have changed."""

        def watch() -> None:
            try:
                with boundary():
                    watcher()
            except Exception:
                logging.getLogger("peerupgrade").exception("The function of `Node.watch` failed.")

        self._internals.after_input.append(watch)

    def __dir__(self) -> list[str]:
        """Keep the old methods out of the completions of shells, notebooks and debuggers."""
        old = {name for name in vars(_OldMethods) if not name.startswith("_")}
        return [name for name in super().__dir__() if name not in old]


if TYPE_CHECKING:

    class OldNode:
        """The base of `Node` for type checkers, which hides deprecated methods from new code."""

else:

    class OldNode(_OldMethods):
        """The base class that gives `Node` its deprecated methods at run time."""


class _SavesProgress(Protocol):
    """The methods by which the deprecated `StepContext` methods save a migration's progress."""

    async def save(self, **changes: Any) -> None: ...

    async def save_failure(self, error: Exception) -> None: ...


class OldStepContext:
    """The deprecated methods of the object that an application's migration gets as argument.

    They record the migration's start, success or failure, which the node now does itself.
    """

    _progress: _SavesProgress

    async def begun(self) -> None:
        """Record in the store, for operators, that a hook has started."""
        await self._progress.save()

    async def finished(self) -> None:
        """Record in the store that this hook has succeeded."""
        await self._progress.save(finished=True, failure="")

    async def failed(self, error: Exception) -> None:
        """Record in the store why this hook has failed, for operators."""
        await self._progress.save_failure(error)

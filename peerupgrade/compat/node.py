"""Old names of what a node offers to its program; methods and arguments warn with the new name."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable
from dataclasses import field, make_dataclass
from operator import attrgetter
from typing import Any, TypeVar

import msgspec
from msgspec import NODEFAULT

from peerupgrade.compat.names import warn
from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.membership.health import Probing
from peerupgrade.core.messages.inputs import DetailsChanged
from peerupgrade.core.messages.requests import ReleaseHold, Resolve, SetHold
from peerupgrade.core.model.record import ClusterRecord

_Function = TypeVar("_Function", bound=Callable[..., Any])


def old_arguments(**names: str) -> Callable[[_Function], _Function]:
    """Decorator: also accept keyword arguments under their old names: `old="new"`."""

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
    """Make a method with an old name; the new one may be that of an attribute."""

    def call(self: object, *args: Any, **given: Any) -> Any:
        warn(f"Node.{old}", new)
        return attrgetter(new)(self)(*args, **given)

    return call


def _awaited(old: str, new: str) -> Any:
    """Make an asynchronous method, otherwise as `_called`."""

    async def call(self: object, *args: Any, **given: Any) -> Any:
        warn(f"Node.{old}", new)
        return await attrgetter(new)(self)(*args, **given)

    return call


class OldNode:
    """Methods that only older releases of `Node` document."""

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
        """Decide about parked records, and return their number."""
        count: int = (await self.change(Resolve(collection, key, verdict, by))).count
        return count

    def installed_by(self: Any, read: Callable[[], Awaitable[tuple[str, str]]]) -> None:
        """Set the function that reads the installed and the lowest supported version."""

        async def read_versions() -> Any:
            return self._versions.installed(*await read())

        self._application.turns.read_with(read_versions)

    def reached_at(self: Any, address: str) -> None:
        """Set the address that other nodes are shown."""
        self._parts.driver.feed(DetailsChanged(address=address))

    def tell(self: Any, event: str, detail: str) -> None:
        """Publish an event."""
        self._events.publish(event, detail, self.status().record)

    def watch(self: Any, watcher: Callable[[], None]) -> None:
        """Call a function whenever the state of the node may have changed."""
        notify = self._waiters.notify

        def notify_all() -> None:
            notify()
            watcher()

        self._waiters.notify = notify_all


class OldStepContext:
    """Methods that only older releases of `StepContext` document. The node calls them itself."""

    async def begun(self: Any) -> None:
        """Show that the step runs."""
        await self._progress.save()

    async def finished(self: Any) -> None:
        """Save that the step has succeeded."""
        await self._progress.save(finished=True, failure="")

    async def failed(self: Any, error: Exception) -> None:
        """Show why the step has failed."""
        await self._progress.save_failure(error)


# --- values ---------------------------------------------------------------------------------------

_ATTRIBUTES = {
    NodeStatus: {"master_silent_s": "since_heartbeat_s", "store_silent_s": "store_unreachable_s"},
    ClusterRecord: {"raising": "is_raising", "settled": "is_settled", "before": "prepared"},
}
for _kind, _names in _ATTRIBUTES.items():
    for _old, _new in _names.items():
        setattr(_kind, _old, property(attrgetter(_new)))

# These were dataclasses, so `dataclasses.replace` and the like work with them.
for _kind in (Probing, NodeStatus):
    _fields = [
        (one.name, one.type, field() if one.default is NODEFAULT else field(default=one.default))
        for one in msgspec.structs.fields(_kind)
    ]
    _like = make_dataclass(_kind.__name__, _fields)
    _kind.__dataclass_fields__ = _like.__dataclass_fields__  # type: ignore[attr-defined]

"""Tells a middleware of the events for which taskiq calls none.

A broker has no reference to the objects that create and delete its schedules. So when a broker gets
our middleware, and not before, hooks are added to `AsyncKicker`, `CreatedSchedule` and
`TaskiqScheduler`. For any other broker they only call the original method.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable
from copy import copy
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from taskiq import AsyncBroker, BrokerMessage, TaskiqScheduler

if TYPE_CHECKING:
    from taskiq.kicker import AsyncKicker


def on_failed_send(broker: AsyncBroker, failed: Callable[[BrokerMessage], Awaitable[None]]) -> None:
    """Call `failed` with each message that this broker cannot send."""
    send = broker.kick

    async def kick(message: BrokerMessage) -> None:
        try:
            await send(message)
        except Exception:
            await failed(message)
            raise

    broker.kick = kick  # type: ignore[method-assign]


def filter_received(broker: AsyncBroker, keep: Callable[[Any], Any]) -> None:
    """Let a worker get only the messages that the generator `keep` yields from the broker's own."""
    listen = broker.listen
    broker.listen = lambda: keep(listen())  # type: ignore[method-assign]


@functools.cache  # once for all brokers
def add_schedule_hooks(kind: type) -> None:
    """Call `scheduling` and `unschedule` of each middleware of a class, and set its `sources`."""
    from taskiq.kicker import AsyncKicker
    from taskiq.scheduler.created_schedule import CreatedSchedule

    unschedule, start = CreatedSchedule.unschedule, TaskiqScheduler.startup

    @functools.wraps(unschedule)
    async def unschedule_and_forget(self: CreatedSchedule[Any], /, *args: Any, **kw: Any) -> None:
        await unschedule(self, *args, **kw)
        middleware = _middleware_of(self.kicker.broker, kind)
        if middleware and (due := self.task.time) and seconds_until(due) > 0:  # or it may be sent
            await middleware.unschedule(self.task.labels)

    @functools.wraps(start)
    async def start_with_sources(self: TaskiqScheduler, /, *args: Any, **kw: Any) -> None:
        if middleware := _middleware_of(self.broker, kind):
            middleware.sources = self.sources
        await start(self, *args, **kw)

    CreatedSchedule.unschedule = unschedule_and_forget  # type: ignore[assignment, method-assign]
    TaskiqScheduler.startup = start_with_sources  # type: ignore[assignment, method-assign]
    for name in ("schedule_by_time", "schedule_by_cron", "schedule_by_interval"):
        if hasattr(AsyncKicker, name):  # taskiq 0.11 has no intervals
            setattr(AsyncKicker, name, _labelled(getattr(AsyncKicker, name), kind))


def _labelled(schedule: Callable[..., Awaitable[Any]], kind: type) -> Callable[..., Awaitable[Any]]:
    """Wrap a scheduling method of taskiq's `AsyncKicker`, so that it labels jobs with a version."""

    @functools.wraps(schedule)
    async def run(kicker: AsyncKicker[Any, Any], /, *args: Any, **kw: Any) -> Any:
        middleware = _middleware_of(kicker.broker, kind)
        if middleware is None:
            return await schedule(kicker, *args, **kw)
        at = inspect.signature(schedule).bind(kicker, *args, **kw).arguments.get("time")
        async with middleware.scheduling(kicker.task_name, kicker.labels, at) as labels:
            labelled = copy(kicker)  # its other jobs must not get these labels
            labelled.labels = {**kicker.labels, **labels}
            created = await schedule(labelled, *args, **kw)
        created.kicker = kicker
        return created

    return run


def _middleware_of(broker: AsyncBroker, kind: type) -> Any:
    return next((added for added in broker.middlewares if isinstance(added, kind)), None)


def seconds_until(at: datetime) -> float:
    """Return how soon a scheduled job is due."""
    due = at if at.tzinfo is not None else at.replace(tzinfo=UTC)  # as taskiq reads it
    return (due - datetime.now(UTC)).total_seconds()

"""Connects a node to the message consumers and producers of FastStream, for all of its brokers.

broker = KafkaBroker(url, middlewares=[node_middleware(node, Backlog(node))])
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import copy
from functools import partial
from inspect import getsource
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

from faststream import AckPolicy, BaseMiddleware, ContextRepo, PublishCommand, StreamMessage
from faststream.exceptions import AckMessage, HandlerException, IgnoredException
from faststream.message import AckStatus

from peerupgrade.integrations.attempts import Attempt
from peerupgrade.integrations.backlog import Backlog, QueuedJobs, guard_job, headers_of_new_job
from peerupgrade.integrations.job_records import VERSION
from peerupgrade.integrations.redis_queues import waiting_in_list, waiting_in_stream
from peerupgrade.integrations.tested_versions import parameters, require
from peerupgrade.integrations.workers import announce_sender, announce_worker
from peerupgrade.runtime.node import Node

if TYPE_CHECKING:
    from faststream.redis import RedisBroker

_SUBSCRIBER = "handler_"  # the key under which the context has the subscriber of a message


def node_middleware(node: Node, backlog: Backlog | None = None) -> Callable[..., BaseMiddleware]:
    """Return a FastStream middleware that handles each message at one version throughout.

    The middleware also labels each outgoing message with its sender's version, in the header
    `peerupgrade-version`.

    Args:
        node: A node that runs as long as the application. Start it in the `lifespan`.
        backlog: Records the unfinished messages, so that an upgrade can wait for the old ones. The
            messages of a batch are then sent one by one. By default, no messages are recorded.

    Raises:
        ConfigError: This release of FastStream has changed something that the backlog needs.
    """
    if backlog is not None:
        names = (_SUBSCRIBER, "ack_policy")
        require("faststream", {name: partial(_subscribers_use, name) for name in names})
    announce_sender(node, backlog)
    return partial(_Middleware, node=node, backlog=backlog)


def _subscribers_use(name: str) -> bool:
    """Return True if the source code of FastStream's subscribers still contains `name`.

    The integration relies on such undocumented names. The source is searched because the names
    cannot be found on any object until the subscribers run.
    """
    try:
        source = getsource(resolve_name("faststream._internal.endpoint.subscriber.usecase"))
    except OSError:  # a frozen application has no source
        return True
    return re.search(rf"\b{name}\b", source) is not None


def watch_queues(broker: RedisBroker, backlog: Backlog) -> None:
    """Make upgrades also wait for older messages that are still in the broker's Redis queues.

    The backlog, which tracks unfinished messages, then also reads the Redis lists that the broker
    subscribes to, and the subscribed streams that have a consumer group.

    Raises:
        ConfigError: This release of FastStream has changed how subscribers describe their queues.
    """
    config = "faststream.redis.subscriber.config:RedisSubscriberConfig"
    require(
        "faststream",
        {
            "list_sub": lambda: "list_sub" in parameters(config),
            "stream_sub": lambda: "stream_sub" in parameters(config),
            "message_format": lambda: resolve_name(f"{config}.message_format"),
        },
    )

    async def read_queues() -> QueuedJobs:
        client = await broker.connect()
        subscribers: list[Any] = broker.subscribers
        for subscriber in subscribers:
            if queue := getattr(subscriber, "list_sub", None):
                messages = waiting_in_list(client, queue.name, grows_left=False)
            elif (queue := getattr(subscriber, "stream_sub", None)) and queue.group:
                messages = waiting_in_stream(client, queue.name, b"__data__", queue.group)
            else:
                continue
            async for message in messages:
                _, headers = subscriber.config.message_format.parse(message)
                yield queue.name, headers

    backlog.watch(read_queues)


class _Middleware(BaseMiddleware):
    def __init__(
        self, msg: Any, /, *, context: ContextRepo, node: Node, backlog: Backlog | None
    ) -> None:
        super().__init__(msg, context=context)
        self._node = node
        self._backlog = backlog

    async def consume_scope(
        self, call_next: Callable[[StreamMessage[Any]], Awaitable[Any]], msg: StreamMessage[Any]
    ) -> Any:
        # A middleware learns only from the first message that its broker has subscribers.
        announce_worker(self._node, self._backlog)
        headers = msg.batch_headers or msg.headers
        is_done = partial(self._is_done, msg)
        # A message's own channel or topic may have an id in it, so the handler gives the name.
        specification = getattr(self.context.get(_SUBSCRIBER), "specification", None)
        name, judge = f"job {getattr(specification, 'call_name', '')}".strip(), partial(_judge, msg)
        async with guard_job(
            self._node, self._backlog, headers, name=name, is_done=is_done, judge=judge
        ):
            return await call_next(msg)

    def _is_done(self, msg: StreamMessage[Any], error: Exception | None) -> bool:
        """Return True if the broker will not deliver a message again after its handler has ended.

        `error` is what the handler has raised, or None. The broker may deliver a rejected message
        again, later and through another queue.
        """
        if error is None:  # the consumer may have answered the broker itself
            # A message that the consumer has rejected may be delivered again, so it is not done.
            return msg.committed in (None, AckStatus.ACKED)  # mutant: job nack
        if isinstance(error, HandlerException):
            return isinstance(error, AckMessage)
        policy = self.context.get(_SUBSCRIBER).ack_policy
        return policy in (AckPolicy.ACK, AckPolicy.ACK_FIRST)

    async def publish_scope(
        self, call_next: Callable[[PublishCommand], Awaitable[Any]], cmd: PublishCommand
    ) -> Any:
        result = None
        for single in _split(cmd) if self._backlog is not None else [cmd]:
            kept = await self._version_to_keep(single)
            headers = await headers_of_new_job(self._node, self._backlog, version=kept)
            single.headers = {**(single.headers or {}), **headers}
            try:
                result = await call_next(single)
            except Exception:
                if self._backlog is not None:
                    await self._backlog.remove(headers)
                raise
        return result

    async def _version_to_keep(self, cmd: PublishCommand) -> str | None:
        """Return the version of the message that is being handled, if `cmd` passes its body on."""
        handled = self.context.get_local("message")
        if handled is None or not handled.body or VERSION not in handled.headers:
            return None
        with suppress(Exception):  # the body may be neither readable nor comparable
            if cmd.body == handled.body or cmd.body == await handled.decode():
                return str(handled.headers[VERSION])
        return None


def _judge(msg: StreamMessage[Any], error: BaseException | None) -> Attempt:
    """Tell how a message counts for the bake time, if its handler has ended with this error."""
    if isinstance(error, AckMessage):
        return Attempt.SUCCEEDED
    if isinstance(error, IgnoredException):
        return Attempt.of_retry(error)
    is_refused = error is None and msg.committed not in (None, AckStatus.ACKED)
    return Attempt.POSTPONED if is_refused else Attempt.of(error)


def _split(cmd: PublishCommand) -> list[PublishCommand]:
    """Split a batch into one publish command per message, so that each gets its own headers."""
    if len(cmd.batch_bodies) <= 1:
        return [cmd]
    commands = []
    for place, body in enumerate(cmd.batch_bodies):
        single: Any = copy(cmd)
        if hasattr(cmd, "key_for"):  # in Kafka, each message of a batch may have its own key
            single.key = cmd.key_for(place)
            single.key_for = lambda _index, own=single: own.key
        single.batch_bodies = (body,)
        commands.append(single)
    return commands

"""Sends a message that a worker has received to the queue from which it came, as a new message.

The obvious ways lose tasks. A task's own `apply_async` may refuse a duplicate, as celery-once does.
And a quorum queue of RabbitMQ 4 drops a message that was rejected and requeued 20 times.
"""

from __future__ import annotations

import re
import threading
from contextlib import suppress
from typing import Any

_CONFIRM_S = 5.0
_QUEUE = "peerupgrade_queue"
# The first two describe the old delivery. kombu has already decompressed the body.
_DROPPED_HEADERS = ("x-delivery-count", "x-acquired-count", "compression")
_DROPPED_PROPERTIES = (
    *("application_headers", "content_type", "content_encoding"),  # these are given separately
    *("delivery_info", "delivery_tag", "body_encoding"),
    "user_id",  # RabbitMQ refuses the name of another user
)


class Queues:
    """Finds the queue of a message, which names only its exchange and its routing key."""

    def __init__(self) -> None:
        self._consumed: Any = None

    def learn(self, task_consumer: Any, message: Any) -> None:
        """Note where a new message comes from. kombu forgets that when the worker pauses."""
        if task_consumer is None:  # the worker is shutting down
            return
        self._consumed, tag = task_consumer, message.delivery_info.get("consumer_tag")
        for name, own in task_consumer._active_tags.items() if tag else ():  # noqa: SLF001
            if own == tag:
                message.delivery_info[_QUEUE] = name

    def name_of(self, message: Any) -> str | None:
        """Return the name of a message's queue; None for a broadcast that was in no queue."""
        info, channel = message.delivery_info, message.channel
        exchange, key = info.get("exchange"), info.get("routing_key") or ""
        if name := info.get(_QUEUE) or (not exchange and key):
            return str(name)
        # kombu imitates exchanges for Redis and others, and keeps their bindings in a table.
        queues = self._consumed.queues
        table: Any = ()
        kinds = {one.exchange.name: one.exchange.type for one in queues if one.exchange}
        if kinds.get(exchange) == "fanout":
            return None
        with suppress(AttributeError, KeyError):
            table = channel.get_table(exchange)
        bound = {
            queue
            for own_key, pattern, queue in table
            if own_key == key or (pattern and re.match(pattern, key))
        }
        # If the binding is gone, another queue of this worker is better than losing the message.
        return str(next((one for one in queues if one.name in bound), queues[0]).name)


class Resender:
    """A connection of its own to the worker's broker, which any thread may use.

    The worker's connection may be used only by one thread, and does not wait for RabbitMQ to
    confirm a message. Without that, the old message could be acknowledged though the new one is
    lost.
    """

    def __init__(self, app: Any) -> None:
        self._app = app
        self._lock = threading.Lock()
        self._connection: Any = None
        self._producer: Any = None

    def send(self, message: Any, queue: str, *, gives_way: bool = False) -> None:
        """Return once the broker has the new message, or raise the error of its client.

        A message that `gives_way` loses its priority in RabbitMQ, which would otherwise deliver it
        again and again before all messages with a lower one.
        """
        with self._lock:
            is_reused = self._connection is not None
            try:
                self._send(message, queue, gives_way)
            except Exception:
                self.close()
                if not is_reused:
                    raise
                # The broker may have closed an idle connection.
                self._send(message, queue, gives_way)

    def _send(self, message: Any, queue: str, gives_way: bool) -> None:
        if self._connection is None:
            self._connection = self._app.connection_for_read(
                heartbeat=0, transport_options={"confirm_publish": True}
            )
        if self._producer is None:
            self._producer = self._connection.Producer(self._connection.channel())
        headers = {k: v for k, v in message.headers.items() if k not in _DROPPED_HEADERS}
        properties = {k: v for k, v in message.properties.items() if k not in _DROPPED_PROPERTIES}
        if gives_way and self._connection.transport.driver_type == "amqp":
            properties["priority"] = 0
        if expiration_ms := properties.pop("expiration", None):
            properties["expiration"] = int(expiration_ms) / 1000
        self._producer.publish(
            message.body,
            # The default exchange reaches only this queue. The message's own may reach others, too.
            exchange="",
            routing_key=queue,
            headers=headers,
            content_type=message.content_type,
            content_encoding=message.content_encoding,
            timeout=_CONFIRM_S,
            **properties,
        )

    def close(self) -> None:
        """Drop the connection. The next message opens another one."""
        connection, self._connection, self._producer = self._connection, None, None
        if connection is not None:
            with suppress(Exception):  # it may be broken in any way
                connection.collect()

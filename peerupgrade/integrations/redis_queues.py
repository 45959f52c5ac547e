"""Reads the messages that wait in a list or stream of Redis, without taking them."""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import count
from typing import Any

from peerupgrade.base.wording.quoting import shell_word
from peerupgrade.integrations.misfits import DISCARD_S

_PAGE = 500


async def waiting_in_list(client: Any, key: str, *, grows_left: bool) -> AsyncIterator[bytes]:
    """Yield every message in a Redis list without removing it; some may be yielded twice.

    `grows_left` says whether new messages are pushed at the left end. The scan begins with the
    newest message. Workers remove messages at the other end, so a scan that counted from there
    would skip one message for each that is removed meanwhile.
    """
    for first in count(0, _PAGE):
        last = first + _PAGE - 1
        # mutant: queue end
        page = await client.lrange(key, *((first, last) if grows_left else (-last - 1, -first - 1)))
        for message in page:
            yield message
        if len(page) < _PAGE:
            return


async def waiting_in_stream(
    client: Any, key: str, field: bytes, group: str
) -> AsyncIterator[bytes]:
    """Yield a field of each Redis stream entry that a consumer group has not acknowledged yet."""
    if not await client.exists(key):
        return
    delivered = {info["name"]: info["last-delivered-id"] for info in await client.xinfo_groups(key)}
    after = delivered.get(group.encode(), b"0")
    while entries := await client.xrange(key, b"(" + after, count=_PAGE):
        after, _ = entries[-1]
        for _, fields in entries:
            yield fields.get(field, b"")
    after = b"0"
    # An entry that was delivered but not acknowledged may be delivered again.
    while group.encode() in delivered and (  # mutant: queue pending
        pending := await client.xpending_range(key, group, b"(" + after, "+", _PAGE)
    ):
        for after in (entry["message_id"] for entry in pending):
            for _, fields in await client.xrange(key, after, after):  # none if it was deleted
                yield fields.get(field, b"")


def discard_advice(pool: Any, name: str, version: str) -> str:
    """Return how an operator orders workers to discard the jobs that they put back.

    The order is a key beside the queue, whose client has the connection pool `pool`, if any.
    """
    known = getattr(pool, "connection_kwargs", {})
    options = {"-h": "host", "-p": "port", "-s": "path", "-n": "db"}
    words = [
        f"{flag} {shell_word(str(known[key]))}" for flag, key in options.items() if known.get(key)
    ]
    key = shell_word(_discard_key(name, version))
    return " ".join(["run: redis-cli", *words, f"set {key} 1 ex {DISCARD_S}"])


async def is_discarded(redis: Any, name: str, version: str) -> bool:
    """True if an operator has given that order. It then lasts until a long queue is empty."""
    return bool(await redis.expire(_discard_key(name, version), DISCARD_S))


def _discard_key(name: str, version: str) -> str:
    return f"peerupgrade-discard:{version}:{name}"

"""Reads the messages that wait in a list or stream of Redis, without taking them."""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import count
from typing import Any

_PAGE = 500


async def waiting_in_list(client: Any, key: str, *, grows_left: bool) -> AsyncIterator[bytes]:
    """Yield every message of a list, some perhaps twice.

    It begins with the newest one: counted from the other end, each message that a worker takes
    would hide another one.
    """
    for first in count(0, _PAGE):
        last = first + _PAGE - 1
        page = await client.lrange(key, *((first, last) if grows_left else (-last - 1, -first - 1)))
        for message in page:
            yield message
        if len(page) < _PAGE:
            return


async def waiting_in_stream(
    client: Any, key: str, field: bytes, group: str
) -> AsyncIterator[bytes]:
    """Yield a field of each entry that a group has not received, or has not acknowledged."""
    if not await client.exists(key):
        return
    delivered = {one["name"]: one["last-delivered-id"] for one in await client.xinfo_groups(key)}
    after = delivered.get(group.encode(), b"0")
    while entries := await client.xrange(key, b"(" + after, count=_PAGE):
        after, _ = entries[-1]
        for _, fields in entries:
            yield fields.get(field, b"")
    after = b"0"
    while group.encode() in delivered and (
        pending := await client.xpending_range(key, group, b"(" + after, "+", _PAGE)
    ):
        for after in (one["message_id"] for one in pending):
            for _, fields in await client.xrange(key, after, after):  # none if it was deleted
                yield fields.get(field, b"")

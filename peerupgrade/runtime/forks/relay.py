"""Lets forked processes ask their parent to do something in its node's event loop.

Theory of operation: all children share one datagram socket to the parent. Each request brings a
socket of its own for the reply. So no lock is needed, and a child can be killed at any moment.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress

_BYTES_MAX = 2048  # the smallest limit for a datagram among the supported systems


class Relay:
    """Is made in the parent before it forks. `answer` runs in `loop`, and returns the reply."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, answer: Callable[[bytes], Awaitable[bytes]]
    ) -> None:
        self._loop, self._answer = loop, answer
        self._requests, self._to_parent = socket.socketpair(type=socket.SOCK_DGRAM)
        self._requests.setblocking(False)
        self._replies = set[asyncio.Future[bytes | None]]()
        loop.call_soon_threadsafe(loop.add_reader, self._requests, self._receive)

    def ask(self, request: bytes, timeout_s: float) -> bytes:
        """In a child, send a short request, and return the reply.

        Raises:
            OSError: The parent has not answered in time.
        """
        self._to_parent.settimeout(timeout_s)
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                socket.send_fds(self._to_parent, [request], [theirs.fileno()])
            ours.settimeout(timeout_s)
            if reply := ours.recv(_BYTES_MAX):
                return reply
        raise ConnectionError("the parent process has not answered")

    def tell(self, request: bytes, timeout_s: float) -> None:
        """In a child, send a short request whose reply does not matter.

        Raises:
            OSError: The parent has not taken it in time.
        """
        self._to_parent.settimeout(timeout_s)
        self._to_parent.send(request)

    def _receive(self) -> None:
        with suppress(BlockingIOError):
            request, descriptors, *_ = socket.recv_fds(self._requests, _BYTES_MAX, 1)
            work = self._reply(request, *descriptors) if descriptors else self._answer(request)
            reply = asyncio.ensure_future(work)
            self._replies.add(reply)
            reply.add_done_callback(self._replies.discard)

    async def _reply(self, request: bytes, descriptor: int) -> None:
        with socket.socket(fileno=descriptor) as child:
            reply = await self._answer(request)
            with suppress(OSError):  # the child has ended, or has given up
                child.send(reply)

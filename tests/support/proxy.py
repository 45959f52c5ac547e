"""A TCP proxy that can redirect, cut, lose and delay bytes."""

import asyncio
import contextlib
from collections import deque
from enum import Flag, auto

from tests.support.server import stop_listening

_CHUNK_BYTES = 65536


class Way(Flag):
    """The direction of a fault."""

    REQUESTS = auto()  # from the client to the server
    REPLIES = auto()
    BOTH = REQUESTS | REPLIES


_NEITHER = Way(0)


class _Delayed:
    """A writer and its transport, whose calls take effect a round trip later."""

    def __init__(self, writer, round_trip_s):
        self._writer, self._round_trip_s = writer, round_trip_s
        self._loop = asyncio.get_running_loop()
        self._connected_s = self._loop.time() + round_trip_s
        self._held = deque()  # timers with the same time fire in any order
        self.drain, self.transport = writer.drain, self

    def write(self, data):
        self._held.append(data)
        sent_s = max(self._loop.time(), self._connected_s)
        self._loop.call_at(sent_s + self._round_trip_s, self._pass_on)

    def abort(self):
        self.write(b"")

    def _pass_on(self):
        if not (data := self._held.popleft()):
            self._writer.transport.abort()
        elif not self._writer.is_closing():
            self._writer.write(data)


class Proxy:
    """Forwards 127.0.0.1:`port` to `target`, a `(host, port)`; None refuses.

    With `round_trip_s`, it holds back everything that clients send for that long, and passes the
    server's bytes on at once. Clients cannot tell that from half of the delay in each direction. A
    new connection costs another round trip, as the handshake of TCP does.
    """

    def __init__(self, target, round_trip_s=0.0):
        self.target = target
        self._round_trip_s = round_trip_s
        self._tasks = set()
        self._writers = set()
        self._refuses = False
        self._swallow = _NEITHER
        self._flows = asyncio.Event()  # cleared while bytes are held back
        self._flows.set()

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, backlog=4096)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_):
        self.target = None
        self.heal()
        await stop_listening(self._server)
        self.cut()
        await asyncio.gather(*self._tasks)

    def cut(self):
        """End every connection."""
        for writer in self._writers:
            writer.transport.abort()

    def point_at(self, target):
        """Redirect new connections, and end the old ones."""
        self.target = target
        self.cut()

    def refuse(self):
        """Refuse all connections until `heal`."""
        self._refuses = True
        self.cut()

    def swallow(self, way):
        """Lose all bytes in one direction, without closing connections."""
        self._swallow = way

    def hold(self):
        """Delay all bytes in both directions until `heal`."""
        self._flows.clear()

    def heal(self):
        """Forward again: deliver delayed bytes, and cut connections that have lost some."""
        if self._swallow:
            self.cut()
        self._refuses, self._swallow = False, _NEITHER
        self._flows.set()

    async def _serve(self, reader, writer):
        task = asyncio.current_task()
        self._tasks.add(task)
        self._writers.add(writer)
        try:
            if self.target is None or self._refuses:
                return
            with contextlib.suppress(OSError):
                far_reader, far_writer = await asyncio.open_connection(*self.target)
                self._writers.add(far_writer)
                far = _Delayed(far_writer, self._round_trip_s) if self._round_trip_s else far_writer
                try:
                    await asyncio.gather(
                        self._pump(reader, far, Way.REQUESTS),
                        self._pump(far_reader, writer, Way.REPLIES),
                    )
                finally:
                    self._writers.discard(far_writer)
                    far_writer.transport.abort()
        finally:
            self._writers.discard(writer)
            self._tasks.discard(task)
            writer.transport.abort()

    async def _pump(self, reader, writer, way):
        with contextlib.suppress(OSError):
            while data := await reader.read(_CHUNK_BYTES):
                await self._flows.wait()
                if way in self._swallow:
                    continue
                writer.write(data)
                await writer.drain()
        writer.transport.abort()

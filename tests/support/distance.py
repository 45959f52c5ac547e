"""Makes a local server seem far away, for tests and benchmarks.

A relay holds back everything that clients send by one round trip, and passes the server's bytes on
at once. Clients cannot tell that from half of the delay in each direction. A new connection costs
another round trip, as the handshake of TCP does. No bytes are lost, and the bandwidth is unlimited.

The relay is a thread without asyncio, whose timers are accurate only to a millisecond.
"""

from __future__ import annotations

import heapq
import selectors
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from typing import cast
from urllib.parse import urlsplit

_HOST = "127.0.0.1"
_CHUNK_BYTES = 65536
_EPOLL_STEP_S = 0.001
_IDLE_S = 0.05  # between two checks whether the relay should end


class _Relay:
    def __init__(self, listener: socket.socket, target: int, round_trip_s: float) -> None:
        self._listener, self._target, self._round_trip_s = listener, target, round_trip_s
        self._selector = selectors.EpollSelector()
        self._selector.register(listener, selectors.EVENT_READ)
        self._peers: dict[socket.socket, socket.socket] = {}
        self._connected_s: dict[socket.socket, float] = {}  # when a client's handshake ends
        self._held: list[tuple[float, int, socket.socket, bytes]] = []  # a heap, by the time due
        self._numbers = count()
        self.is_ending = False

    def run(self) -> None:
        while not self.is_ending:
            wait_s = self._held[0][0] - time.monotonic() if self._held else _IDLE_S
            # epoll rounds up to a millisecond, and select fails with over a thousand open files.
            if 0 < wait_s <= _EPOLL_STEP_S:
                time.sleep(min(wait_s, _EPOLL_STEP_S / 10))
            for key, _ in self._selector.select(wait_s - _EPOLL_STEP_S):
                if key.fileobj is self._listener:
                    self._accept()
                else:
                    self._receive(cast("socket.socket", key.fileobj))
            while self._held and self._held[0][0] <= time.monotonic():
                self._pass_on(*heapq.heappop(self._held)[2:])
        for end in self._peers:
            end.close()
        self._selector.close()

    def _accept(self) -> None:
        client, _ = self._listener.accept()
        try:
            server = socket.create_connection((_HOST, self._target))
        except OSError:
            client.close()
            return
        self._peers |= {client: server, server: client}
        self._connected_s[client] = time.monotonic() + self._round_trip_s
        for end in (client, server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._selector.register(end, selectors.EVENT_READ)

    def _receive(self, source: socket.socket) -> None:
        if source not in self._peers:
            return
        data = b""
        with suppress(OSError):
            data = source.recv(_CHUNK_BYTES)
        if not data:
            self._selector.unregister(source)
        if source in self._connected_s:
            due_s = max(time.monotonic(), self._connected_s[source]) + self._round_trip_s
            heapq.heappush(self._held, (due_s, next(self._numbers), source, data))
        else:
            self._pass_on(source, data)

    def _pass_on(self, source: socket.socket, data: bytes) -> None:
        """Send bytes to the other end; without any, close both ends."""
        if (peer := self._peers.get(source)) is None:
            return
        if data:
            with suppress(OSError):
                peer.sendall(data)
            return
        for end in (source, peer):
            with suppress(KeyError):
                self._selector.unregister(end)
            del self._peers[end]
            self._connected_s.pop(end, None)
            end.close()


@contextmanager
def distant_port(port: int, round_trip_s: float) -> Iterator[int]:
    """Yield a port that leads to another local port with a delay; without one, that port itself."""
    if not round_trip_s:
        yield port
        return
    with socket.create_server((_HOST, 0), backlog=4096) as listener:
        relay = _Relay(listener, port, round_trip_s)
        thread = threading.Thread(target=relay.run, daemon=True)
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            relay.is_ending = True
            thread.join()


@contextmanager
def distant_url(url: str, round_trip_s: float) -> Iterator[str]:
    """Yield a URL that leads to a local server with a delay; without one, that URL itself."""
    if not round_trip_s:
        yield url
        return
    port = urlsplit(url).port
    assert port is not None
    with distant_port(port, round_trip_s) as relayed:
        yield url.replace(f"{_HOST}:{port}", f"{_HOST}:{relayed}")

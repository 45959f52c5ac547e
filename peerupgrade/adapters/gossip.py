"""Sends the nodes' gossip packets over UDP, or over TCP if they are too large for a datagram.

Both use the same port. The protocol itself, which is based on SWIM, is in `core/gossip`.

Theory of operation: a packet is one frame, sent as one datagram, or alone on a TCP connection that
the sender opens, writes and closes. Nothing is repeated, queued or acknowledged here, because
gossip tolerates losses. `send` therefore never waits or fails; it only counts.

The sockets are used directly, without an asyncio transport: a datagram that the kernel does not
accept at once is dropped instead of queued, a read never takes more than the size of a datagram,
and asyncio and uvloop behave alike.

Unwanted packets are refused as cheaply as possible: by the rate limit of their source, then by
size, header and authentication. The number of open connections is limited; others wait in the
kernel. Every connection is closed after a few seconds, whatever its peer does.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

from peerupgrade.adapters.addresses import (
    SocketAddress,
    bind,
    is_local,
    resolve_one,
    to_target,
    to_text,
)
from peerupgrade.adapters.advertising import follows_store, source_towards_store
from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.ports import SendFault, Traffic
from peerupgrade.adapters.posix import keep_from_forks
from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.adapters.redis.gossip_key import StoredKey
from peerupgrade.adapters.wire.frames import DATAGRAM_BYTES_MAX, STREAM_BYTES_MAX, Frames
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.adapters.wire.packet_guards import SourceLimits
from peerupgrade.core.messages.packets import Packet
from peerupgrade.errors import ConfigError, FrameError, FrameFault
from peerupgrade.settings import Settings

_log = logging.getLogger(__name__)

Receive: TypeAlias = Callable[[Packet, str], None]

STREAM_S = 5.0  # time limit of a stream
STREAMS_MAX = 16  # open streams in each direction
STREAMS_OF_ONE_SOURCE_MAX = 4  # except from this machine
KEYRING_S = 1.0  # interval between checks of the keyring file
_DATAGRAMS_PER_TURN = 64  # then other tasks run
_KEY_S = 1.0  # a store that does not answer delays the start only by this time
_ROUTE_S = 2.0  # between two attempts to find the route to the store
_CHUNK_BYTES = 64 * 1024
_PAUSE_S = 0.1  # when the process has no free file descriptors


@asynccontextmanager
async def gossip_link(
    settings: Settings, store: StoreClient | None = None, state_dir: Path | None = None
) -> AsyncIterator[GossipLink | None]:
    """Yield a node's link for gossip, or None if the settings turn that off.

    `store` supplies the key unless there is a keyring; without it, the link is only good for
    checking the settings. That key is saved in `state_dir`. An unusable address or keyring raises
    `ConfigError`.
    """
    if not settings.gossip:
        yield None
        return
    link = await GossipLink.bind(
        settings.gossip, settings.cluster, keyring=settings.keyring, advertise=settings.advertise
    )
    try:
        if store is not None and follows_store(settings):
            await link.advertise_route(
                partial(source_towards_store, settings.store, settings.gossip)
            )
        if store is not None and not settings.keyring:
            await link.share_key(store, settings.cluster, state_dir)
        yield link
    finally:
        await link.aclose()


class GossipLink:
    """Sends and receives a node's gossip packets over UDP and TCP. Create it with `bind`."""

    def __init__(
        self,
        sockets: tuple[socket.socket, socket.socket],
        address: str,
        frames: Frames,
        keyring_file: KeyringFile | None,
    ) -> None:
        self._udp, self._listener = sockets
        self._family = self._udp.family  # each read of that property looks up an enumeration
        self.address = address
        self._frames = frames
        self._keyring_file = keyring_file
        self._stored_key: StoredKey | None = None
        self._has_route = asyncio.Event()
        self.traffic = Traffic()
        self._limits = SourceLimits()
        self._loop = asyncio.get_running_loop()
        self._receive: Receive | None = None
        self._free_streams = asyncio.Semaphore(STREAMS_MAX)
        self._streams_by_source: Counter[str] = Counter()
        self._sending: set[asyncio.Task[None]] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    @classmethod
    async def bind(
        cls, gossip: str, cluster: str, *, keyring: str = "", advertise: str = ""
    ) -> GossipLink:
        """Open the sockets for gossip, as the settings of the same names describe them.

        Port 0 means any free port in `gossip`, and the bound port in `advertise`. The returned link
        receives packets only after `start`. Without a keyring, it has a key of its own until
        `share_key`.

        Raises:
            ConfigError: The address cannot be used, or the keyring cannot be read.
        """
        keyring_file = KeyringFile(keyring) if keyring else None
        frames = Frames(cluster, keyring_file.load() if keyring_file else Keyring([Key.new()]))
        host, port = await resolve_one("gossip", gossip)
        public_host, public_port = (
            await resolve_one("advertise", advertise) if advertise else (host, 0)
        )
        udp, listener = bind(host, port)
        keep_from_forks(udp, listener)
        address = to_text((public_host, public_port or udp.getsockname()[1]))
        return cls((udp, listener), address, frames, keyring_file)

    async def advertise_route(self, find_host: Callable[[], Awaitable[str | None]]) -> None:
        """Advertise the IP address that `find_host` returns, or loopback until it finds one.

        A node must start even if the name of its store cannot be resolved. No other machine
        contacts a loopback address, so that choice does no harm.
        """
        host, port = await find_host(), self._udp.getsockname()[1]
        self.address = to_text((host or "127.0.0.1", port))

        async def try_again() -> None:
            await asyncio.sleep(_ROUTE_S)
            await self.advertise_route(find_host)

        if host is None:
            self._spawn(self._tasks, try_again())
        else:
            self._has_route.set()

    async def routed_address(self) -> str:
        """Wait until `advertise_route` has found the address, and return it."""
        await self._has_route.wait()
        return self.address

    async def share_key(self, store: StoreClient, cluster: str, state_dir: Path | None) -> None:
        """Encrypt with the cluster's key in the store from now on. The store may be down."""
        self._stored_key = StoredKey(store, cluster, self._frames, state_dir)
        self._spawn(self._tasks, self._stored_key.follow())
        with suppress(TimeoutError):
            async with asyncio.timeout(_KEY_S):
                await self._stored_key.has_asked.wait()

    async def start(self, receive: Receive) -> None:
        """Start receiving gossip; see `ports.Transport.start`."""
        has_started, self._receive = self._receive is not None, receive
        if has_started:
            return
        self._loop.add_reader(self._udp, self._receive_datagrams)
        self._spawn(self._tasks, self._accept_streams())
        if self._keyring_file is not None:
            self._spawn(self._tasks, self._watch_keyring(self._keyring_file))

    async def aclose(self) -> None:
        """Stop sending and receiving, and abort the open TCP connections."""
        self._receive = None
        if self._is_closed:
            return
        self._loop.remove_reader(self._udp)
        tasks = self._tasks | self._sending
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._udp.close()
        self._listener.close()

    @property
    def _is_closed(self) -> bool:
        return self._udp.fileno() < 0

    # --- sending ----------------------------------------------------------------------------------

    def send(self, to: str, packet: Packet) -> None:
        """Send a packet without waiting; see `ports.Transport.send`."""
        if self._is_closed:
            return
        try:
            target = to_target(to, self._family)
            datagram = self._frames.datagram(packet)
            if datagram is None:
                self._start_stream(target, self._frames.stream(packet))
                return
            self._udp.sendto(datagram, target)
        except ConfigError as error:
            self._count_unsent(SendFault.NO_ADDRESS, to, error)
        except FrameError as error:
            self._count_unsent(SendFault.UNENCODABLE, to, error)
        except BlockingIOError as error:
            self._count_unsent(SendFault.FULL, to, error)
        except OSError as error:
            self._count_unsent(SendFault.NO_ROUTE, to, error)
        else:
            self._count_sent(len(datagram))

    def _start_stream(self, target: SocketAddress, frame: bytes) -> None:
        if len(self._sending) >= STREAMS_MAX:
            self.traffic.unsent[SendFault.BUSY] += 1
            return
        self._spawn(self._sending, self._send_stream(target, frame))

    async def _send_stream(self, target: SocketAddress, frame: bytes) -> None:
        try:
            with socket.socket(self._family, socket.SOCK_STREAM) as stream:
                stream.setblocking(False)
                async with asyncio.timeout(STREAM_S):
                    await self._loop.sock_connect(stream, target)
                    await self._loop.sock_sendall(stream, frame)
        except OSError as error:  # includes TimeoutError
            self._count_unsent(SendFault.NO_STREAM, to_text(target), error)
        else:
            self._count_sent(len(frame))

    def _count_sent(self, size_bytes: int) -> None:
        self.traffic.sent += 1
        self.traffic.sent_bytes += size_bytes

    def _count_unsent(self, fault: SendFault, to: str, error: Exception) -> None:
        self.traffic.unsent[fault] += 1
        level = logging.WARNING if self.traffic.unsent[fault] == 1 else logging.DEBUG
        _log.log(level, "gossip packet to %s not sent: %s", to, str(error) or type(error).__name__)

    # --- receiving --------------------------------------------------------------------------------

    def _receive_datagrams(self) -> None:
        for _ in range(_DATAGRAMS_PER_TURN):
            try:
                # One byte more than the limit shows that it was exceeded.
                frame, source = self._udp.recvfrom(DATAGRAM_BYTES_MAX + 1)
            except BlockingIOError:
                return
            except OSError:  # reports that an earlier datagram reached a closed port
                continue
            if self._is_within_limits(source):
                self._receive_frame(frame, source, DATAGRAM_BYTES_MAX)

    def _is_within_limits(self, source: SocketAddress) -> bool:
        if self._limits.allow(source[0], self._loop.time()):
            return True
        self._refuse(FrameError(FrameFault.TOO_MANY, "it sends too many packets"), source)
        return False

    def _receive_frame(self, frame: bytes, source: SocketAddress, bytes_max: int) -> None:
        try:
            packet = self._frames.open(frame, bytes_max)
        except FrameError as error:
            self._refuse(error, source)
            return
        self._limits.add_known(source[0], self._loop.time())
        self.traffic.received += 1
        if self._receive is not None:
            self._receive(packet, to_text(source))

    def _refuse(self, error: FrameError, source: SocketAddress) -> None:
        if error.fault is FrameFault.UNKNOWN_KEY and self._stored_key is not None:
            self._stored_key.doubt()
        self.traffic.refused[error.fault] += 1
        level = logging.WARNING if self.traffic.refused[error.fault] == 1 else logging.DEBUG
        _log.log(level, "gossip packet from %s refused: %s", to_text(source), error)

    async def _accept_streams(self) -> None:
        while True:
            await self._free_streams.acquire()
            try:
                stream, source = await self._loop.sock_accept(self._listener)
            except OSError:  # the peer gave up, or there are no free file descriptors
                self._free_streams.release()
                await asyncio.sleep(_PAUSE_S)
                continue
            self._streams_by_source[source[0]] += 1
            task = self._spawn(self._tasks, self._receive_stream(stream, source))
            # In a callback, because a task that is cancelled before it starts runs no code.
            task.add_done_callback(partial(self._close_stream, stream, source[0]))

    async def _receive_stream(self, stream: socket.socket, source: SocketAddress) -> None:
        host = source[0]
        try:
            if self._streams_by_source[host] > STREAMS_OF_ONE_SOURCE_MAX and not is_local(host):
                self._refuse(FrameError(FrameFault.TOO_MANY, "it opens too many streams"), source)
            elif self._is_within_limits(source):
                frame = await self._read_frame(stream)
                # Called later, so that errors of the receiver do not count as errors of the stream.
                self._loop.call_soon(self._receive_frame, frame, source, STREAM_BYTES_MAX)
        except FrameError as error:
            self._refuse(error, source)

    def _close_stream(self, stream: socket.socket, host: str, _: asyncio.Task[None]) -> None:
        stream.close()
        self._free_streams.release()
        self._streams_by_source[host] -= 1
        if not self._streams_by_source[host]:
            del self._streams_by_source[host]

    async def _read_frame(self, stream: socket.socket) -> bytes:
        """Read one packet until the peer closes the connection, so that no length is trusted."""
        frame = bytearray()
        try:
            async with asyncio.timeout(STREAM_S):
                while chunk := await self._loop.sock_recv(stream, _CHUNK_BYTES):
                    frame += chunk
                    if len(frame) > STREAM_BYTES_MAX:
                        raise FrameError(FrameFault.TOO_LARGE, "a stream does not end")
        except TimeoutError:
            raise FrameError(FrameFault.TOO_SLOW, f"no frame within {STREAM_S:g} s") from None
        except OSError as error:
            raise FrameError(FrameFault.TOO_SHORT, f"a stream broke ({error})") from error
        return bytes(frame)

    # --- keyring and tasks ------------------------------------------------------------------------

    async def _watch_keyring(self, keyring_file: KeyringFile) -> None:
        while True:
            await asyncio.sleep(KEYRING_S)
            keyring = keyring_file.changed()
            if keyring is not None:
                self._frames.keyring = keyring

    def _spawn(
        self, tasks: set[asyncio.Task[None]], work: Coroutine[Any, Any, None]
    ) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task

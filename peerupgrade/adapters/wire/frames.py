"""Wraps gossip packets in encrypted frames for the network.

Theory of operation: a frame is a header and a payload.

    0   magic number (1 byte)
    1   format version of the sender
    2   oldest format version that can read the frame
    3   form: 1, which means sealed; 0.6.0 sends plain frames on loopback, with the form 0
    4   id of the key (4)
    8   nonce (12)
    20  payload and tag, AES-256-GCM

The tag also covers the header and the name of the cluster. A frame of a newer release is read if
its header allows that; additions to it are ignored (see `packets`).

A nonce consists of 8 random bytes, drawn when the process starts, and a counter; when the counter
is exhausted, new bytes are drawn. Nonces are therefore never reused, as AES-GCM requires, and the
receiver can detect replays.
"""

from __future__ import annotations

import secrets
import struct

from msgspec.structs import replace

from peerupgrade.adapters.wire.keyring import ID_BYTES, NONCE_BYTES, TAG_BYTES, Keyring
from peerupgrade.adapters.wire.packet_guards import ReplayGuard
from peerupgrade.adapters.wire.packets import heartbeat_bytes, packet_from_bytes, packet_to_bytes
from peerupgrade.core.messages.packets import Ack, Packet, Ping, PingRequest, Table, Update
from peerupgrade.errors import FrameError, FrameFault

VERSION = 1
READABLE_BY = 1  # increase it only if older releases would misread new frames
DATAGRAM_BYTES_MAX = 1_400  # fits an Ethernet frame
# Tunnels such as Tailscale carry 1,280 bytes, the minimum of IPv6, of which headers take 48.
DATAGRAM_BYTES_USUAL = 1_232
_LARGE_HEARTBEAT_BYTES = 1_000
STREAM_BYTES_MAX = 4 * 1024 * 1024

_MAGIC = 0xB7
_PLAIN, _SEALED = 0, 1
_SEALED_HEADER = bytes((_MAGIC, VERSION, READABLE_BY, _SEALED))
_HEADER_BYTES = 4
_COUNTER = struct.Struct(">I")
_SESSION_BYTES = NONCE_BYTES - _COUNTER.size
_COUNTER_END = 2**32
_SEALED_BYTES = _HEADER_BYTES + ID_BYTES + NONCE_BYTES
_OVERHEAD_BYTES = _SEALED_BYTES + TAG_BYTES
_ARRAY_BYTES = 4  # a longer array of news has a longer header


class Frames:
    """Wraps gossip packets in encrypted frames for the network, and unwraps them.

    Frames of other clusters are refused, even with the same key. The `keyring` can be replaced at
    any time.
    """

    def __init__(self, cluster: str, keyring: Keyring) -> None:
        self.keyring = keyring
        self._cluster = cluster.encode()
        self._replays = ReplayGuard()
        self._encoded: tuple[Packet | None, bytes] = (None, b"")
        self._session = b""
        self._counter = _COUNTER_END

    def datagram(self, packet: Packet) -> bytes | None:
        """Encode a packet for a UDP datagram, or raise `FrameError`; None if it needs TCP.

        The last heartbeats of a packet that is too large are dropped, because other packets will
        carry them. A packet with the full list of nodes is never shortened.
        """
        if packet is not self._encoded[0]:  # news goes to several nodes in a row
            self._encoded = (packet, packet_to_bytes(packet))
        payload = self._encoded[1]
        spare = _datagram_bytes(packet) - _OVERHEAD_BYTES
        if len(payload) > spare:
            fitting = None if isinstance(packet, Table) else _fitting(packet, spare)
            if fitting is None:
                return None
            payload = packet_to_bytes(fitting)
        return self._seal(payload)

    def stream(self, packet: Packet) -> bytes:
        """Encode a whole gossip packet as a frame for a TCP connection, or raise `FrameError`."""
        payload = packet_to_bytes(packet)
        size = len(payload) + _OVERHEAD_BYTES
        if size > STREAM_BYTES_MAX:
            raise FrameError(
                FrameFault.TOO_LARGE,
                f"a {type(packet).__name__} of {size:,} bytes exceeds {STREAM_BYTES_MAX:,}",
            )
        return self._seal(payload)

    def open(self, frame: bytes, bytes_max: int = STREAM_BYTES_MAX) -> Packet:
        """Verify and decrypt a frame of at most `bytes_max`, and return the gossip packet in it.

        A refusal raises `FrameError`. Other exceptions never occur, whatever the bytes.
        """
        if len(frame) > bytes_max:
            raise FrameError(
                FrameFault.TOO_LARGE, f"a frame of {len(frame):,} bytes exceeds {bytes_max:,}"
            )
        if len(frame) < _HEADER_BYTES + ID_BYTES:
            raise FrameError(FrameFault.TOO_SHORT, f"{len(frame)} bytes are too few for a frame")
        magic, version, readable_by, form = frame[:_HEADER_BYTES]
        if magic != _MAGIC or version < readable_by or form > _SEALED:
            raise FrameError(FrameFault.NOT_A_FRAME, f"it starts with {frame[:_HEADER_BYTES]!r}")
        if readable_by > VERSION:
            raise FrameError(
                FrameFault.NEWER_VERSION,
                f"a frame of version {version} needs version {readable_by} or newer to read it, but"
                f" this peerupgrade has version {VERSION}",
            )
        if form == _PLAIN:
            raise FrameError(FrameFault.PLAIN, "it is not encrypted")
        return packet_from_bytes(self._open_sealed(frame))

    def _seal(self, payload: bytes) -> bytes:
        key = self.keyring.sealing
        header = _SEALED_HEADER + key.id
        nonce = self._next_nonce()
        return header + nonce + key.seal(nonce, payload, header + self._cluster)

    def _open_sealed(self, frame: bytes) -> bytes:
        header = frame[: _HEADER_BYTES + ID_BYTES]
        key = self.keyring.find(header[_HEADER_BYTES:])
        if key is None:
            raise FrameError(
                FrameFault.UNKNOWN_KEY, f"key {header[_HEADER_BYTES:].hex()} is not in the keyring"
            )
        if len(frame) < _OVERHEAD_BYTES:
            raise FrameError(
                FrameFault.TOO_SHORT, f"{len(frame)} bytes are too few for a sealed frame"
            )
        nonce = frame[len(header) : _SEALED_BYTES]
        payload = key.open(nonce, memoryview(frame)[_SEALED_BYTES:], header + self._cluster)
        (number,) = _COUNTER.unpack_from(nonce, _SESSION_BYTES)
        if not self._replays.is_first(nonce[:_SESSION_BYTES], number):
            raise FrameError(
                FrameFault.REPLAYED, "a frame was received before, or is too old to tell"
            )
        return payload

    def _next_nonce(self) -> bytes:
        if self._counter == _COUNTER_END:
            self._session, self._counter = secrets.token_bytes(_SESSION_BYTES), 0
        nonce = self._session + _COUNTER.pack(self._counter)
        self._counter += 1
        return nonce


def _datagram_bytes(packet: Packet) -> int:
    """Return a datagram's size limit, raised if its first heartbeat could never be sent in it."""
    first = () if isinstance(packet, Table) else packet.news[:1]
    is_large = any(heartbeat_bytes(beat) > _LARGE_HEARTBEAT_BYTES for beat in first)
    return DATAGRAM_BYTES_MAX if is_large else DATAGRAM_BYTES_USUAL


def _fitting(packet: Ping | PingRequest | Ack | Update, spare: int) -> Packet | None:
    """Drop a packet's last heartbeats until it has `spare` bytes; None if that is not enough."""
    spare -= len(packet_to_bytes(replace(packet, news=()))) + _ARRAY_BYTES
    if spare < 0:
        return None
    fitting = 0
    for beat in packet.news:
        spare -= heartbeat_bytes(beat)
        if spare < 0:
            break
        fitting += 1
    return replace(packet, news=packet.news[:fitting])

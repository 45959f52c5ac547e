"""Encodes gossip packets as bytes, and decodes them.

Theory of operation: a payload is one byte for the kind of packet, then one msgpack array. Arrays
have no names, so positions must never change: a release may only append to an array. Older releases
ignore the additions, and newer ones use defaults when they are missing. Packets of an unknown kind
are refused, and counted separately. Any other change must increase `frames.READABLE_BY`, the oldest
format version that can read our packets. Most parts of a packet, such as heartbeats and the
cluster's state, are received repeatedly, so their decoded form is cached.

No length from the network is trusted: each array, map and text has a limit, and msgspec allocates
memory only for bytes that have arrived. But msgspec recurses without a limit of its own, so deep
nesting could crash the process. So the msgpack library first checks each payload that is long
enough to be nested that deeply.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from functools import lru_cache
from operator import attrgetter
from typing import Annotated, Any, TypeVar

import msgspec
from msgpack import Unpacker, UnpackException  # type: ignore[import-untyped]
from msgspec import Meta, Raw, Struct
from msgspec.structs import astuple

from peerupgrade.adapters.wire.fields import record_from_fields, record_to_fields
from peerupgrade.core.messages.packets import (
    Ack,
    Condition,
    Digest,
    Heartbeat,
    Packet,
    Ping,
    PingRequest,
    Table,
    Update,
)
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.model.versions import VERSION_CHARACTERS
from peerupgrade.errors import DataError, FrameError, FrameFault

NAME_CHARS_MAX = 128  # of a node's name and of a version
TEXT_CHARS_MAX = 256  # of any other text
LABELS_MAX = 32
NEWS_MAX = 256  # heartbeats in one packet that is not a table
HEARTBEATS_MAX = 16_384  # in a table
_COUNT_MAX = 2**63 - 1
_RECORD_BYTES_MAX = 64 * 1024
_UNPACKED_BYTES_MAX = 4 * 1024 * 1024  # thousands of nodes can be down at once
_PACKS_FROM_BYTES = 1_024
_SHALLOW_BYTES = 1_500  # too short for harmful nesting
_CACHED_BYTES_MAX = 1_024  # larger values are not cached, which limits the memory

# The order is part of the format: append new ones, and increase `READABLE_BY`.
_CONDITIONS = (Condition.ALIVE, Condition.SUSPECT, Condition.FAILED, Condition.LEFT)
_MEMBERSHIP_STATES = (MembershipState.SERVING, MembershipState.STANDBY, MembershipState.AWAY)
_CONDITION_NUMBERS = {condition: number for number, condition in enumerate(_CONDITIONS)}
_MEMBERSHIP_NUMBERS = {
    member_state: number for number, member_state in enumerate(_MEMBERSHIP_STATES)
}

_Name = Annotated[str, Meta(max_length=NAME_CHARS_MAX)]
# Versions are only displayed, so they may have any scheme.
_VERSION = Meta(max_length=NAME_CHARS_MAX, pattern=rf"^(?:{VERSION_CHARACTERS})?\Z")
_Version = Annotated[str, Meta(min_length=1), _VERSION]
_Text = Annotated[str, Meta(max_length=TEXT_CHARS_MAX)]
_Count = Annotated[int, Meta(ge=0, le=_COUNT_MAX)]
_Bits = Annotated[int, Meta(ge=0)]  # 64 bits
_News = Annotated[list[Raw], Meta(max_length=NEWS_MAX)]
_Heartbeats = Annotated[list[Raw], Meta(max_length=HEARTBEATS_MAX)]

_T = TypeVar("_T")

_encode = msgspec.msgpack.Encoder().encode


def packet_to_bytes(packet: Packet) -> bytes:
    """Encode a packet; raise `FrameError` for invalid text or a number of more than 64 bits."""
    layout = _BY_TYPE[type(packet)]
    sender, digest, *body, beats = layout.values(packet)
    if layout.has_record:
        body[0] = _record_to_raw(body[0])
    head = (digest.generation, digest.revision, digest.epoch, digest.table)
    try:
        array = (sender, head, *body, list(map(_heartbeat_to_array, beats)))
        return layout.kind + _encode(array)
    except (UnicodeError, OverflowError) as error:
        raise FrameError(FrameFault.MALFORMED, f"a packet cannot be encoded ({error})") from error


def packet_from_bytes(payload: bytes) -> Packet:
    """Decode a gossip packet that is no longer encrypted, or raise `FrameError`."""
    if not payload:
        raise FrameError(FrameFault.TOO_SHORT, "a frame has no payload")
    layout = _BY_KIND.get(payload[0])
    if layout is None:
        raise FrameError(
            FrameFault.UNKNOWN_KIND, f"this release does not know packets of kind {payload[0]}"
        )
    body = payload[1:]
    try:
        if len(body) > _SHALLOW_BYTES:
            _check_depth(body)
        values = [*astuple(layout.decode(body))]
        values[1] = _digest(values[1])
        values[-1] = _heartbeats(values[-1]) if values[-1] else ()
        if layout.has_record:
            sender, digest, record, receiver, beats = values
            return layout.packet(sender, digest, beats, _record(record), receiver)
        return layout.packet(*values)
    # Wrong types, invalid text, huge numbers, deep nesting.
    except (DataError, ValueError, RecursionError, UnpackException) as error:
        reason = str(error) or type(error).__name__
        raise FrameError(
            FrameFault.MALFORMED, f"a packet of kind {payload[0]} is invalid ({reason})"
        ) from error


def _check_depth(body: bytes) -> None:
    unpacker = Unpacker(max_buffer_size=len(body))
    unpacker.feed(body)
    unpacker.skip()  # fails with more than 1,024 levels


def heartbeat_bytes(beat: Heartbeat) -> int:
    """Return the number of bytes that one node's heartbeat takes up in a gossip packet."""
    return len(_encode(_heartbeat_to_array(beat)))


# --- cache ----------------------------------------------------------------------------------------


def _cached(read: Callable[[bytes], _T], count: int) -> Callable[[Raw], _T]:
    """Wrap a decoding function so that it caches its results for the last `count` inputs."""
    read_cached = lru_cache(maxsize=count)(read)

    def read_raw(raw: Raw) -> _T:
        data = bytes(raw)
        return read_cached(data) if len(data) <= _CACHED_BYTES_MAX else read(data)

    return read_raw


# --- heartbeats -----------------------------------------------------------------------------------


class _Beat(Struct, array_like=True, gc=False, frozen=True):
    id: _Name
    incarnation: _Count
    number: _Count
    installed: _Version
    lowest: _Version
    address: _Text
    condition: Annotated[int, Meta(ge=0, lt=len(_CONDITIONS))]
    operating: Annotated[str, _VERSION]
    membership: Annotated[int, Meta(ge=0, lt=len(_MEMBERSHIP_STATES))]
    reported_by: _Name = ""
    zone: _Text = ""
    labels: Annotated[dict[_Text, _Text], Meta(max_length=LABELS_MAX)] = {}
    is_closed: bool = False
    announced: _Count = 0
    lags: bool | None = None


_decode_beat = msgspec.msgpack.Decoder(_Beat).decode


def _heartbeat_to_array(beat: Heartbeat) -> tuple[object, ...]:
    return (
        beat.id,
        beat.incarnation,
        beat.number,
        beat.installed,
        beat.lowest,
        beat.address,
        _CONDITION_NUMBERS[beat.condition],
        beat.operating,
        _MEMBERSHIP_NUMBERS[beat.membership],
        beat.reported_by,
        beat.zone,
        beat.labels,
        beat.is_closed,
        beat.announced,
        beat.lags,
    )


def _heartbeat_from_bytes(data: bytes) -> Heartbeat:
    beat = _decode_beat(data)
    return Heartbeat(
        beat.id,
        beat.incarnation,
        beat.number,
        beat.installed,
        beat.lowest,
        beat.address,
        _CONDITIONS[beat.condition],
        beat.operating,
        _MEMBERSHIP_STATES[beat.membership],
        beat.reported_by,
        beat.zone,
        beat.labels,
        beat.is_closed,
        beat.announced,
        bool(beat.lags),
    )


_cached_heartbeat = lru_cache(maxsize=4096)(_heartbeat_from_bytes)


def _heartbeats(raws: list[Raw]) -> tuple[Heartbeat, ...]:
    """Decode a packet's heartbeats. Most are copies, for which this runs no Python code."""
    is_small = max(map(len, raws)) <= _CACHED_BYTES_MAX
    return tuple(map(_cached_heartbeat if is_small else _heartbeat_from_bytes, map(bytes, raws)))


# --- records --------------------------------------------------------------------------------------

_PLAIN_RECORD = record_to_fields(ClusterRecord(""))
_NO_RECORD = Raw(_encode(None))
_decode_fields = msgspec.msgpack.Decoder(dict[str, str] | bytes | None).decode


class _RecordEncoder:
    """Encodes the cluster's state for gossip, and caches the result, which goes to every node."""

    def __init__(self) -> None:
        self._record: ClusterRecord | None = None
        self._raw = _NO_RECORD

    def __call__(self, record: ClusterRecord | None) -> Raw:
        if record is not self._record:  # not by equality: equal versions may have different texts
            self._raw = _NO_RECORD if record is None else self._encode(record)
            self._record = record
        return self._raw

    def _encode(self, record: ClusterRecord) -> Raw:
        """Encode the fields of the cluster's state that differ from their defaults.

        The sort keys of PEP 440 versions are left out, because receivers can compute them. A large
        result is compressed. That pays off during an upgrade, when the state has a similar entry
        for each node that is down.
        """
        keyless = record.scheme == PEP440.text
        texts = {
            name: text
            for name, text in record_to_fields(record).items()
            if text != _PLAIN_RECORD[name] and not (keyless and name.endswith("_key"))
        }
        data = _encode(texts)
        packs = len(data) >= _PACKS_FROM_BYTES
        return Raw(_encode(zlib.compress(data)) if packs else data)


_record_to_raw = _RecordEncoder()


def _record_from_bytes(data: bytes) -> ClusterRecord | None:
    if len(data) > _RECORD_BYTES_MAX:
        raise DataError(f"a record of {len(data):,} bytes exceeds {_RECORD_BYTES_MAX:,}")
    texts = _decode_fields(data)
    if isinstance(texts, bytes):
        texts = _decode_fields(_unpacked(texts))
    if texts is None:
        return None
    if isinstance(texts, bytes):
        raise DataError("a record is compressed twice")
    record = record_from_fields({"generation": "", **texts})
    for name in record.__struct_fields__:
        value = getattr(record, name)
        if isinstance(value, int) and not 0 <= value <= _COUNT_MAX:
            raise DataError(f"field {name!r} of the record is {value!s:.40}")
    return record


def _unpacked(data: bytes) -> bytes:
    unpacker = zlib.decompressobj()
    try:
        unpacked = unpacker.decompress(data, _UNPACKED_BYTES_MAX)
    except zlib.error as error:
        raise DataError(f"a record cannot be decompressed ({error})") from error
    if not unpacker.eof:
        raise DataError(f"a record is truncated, or exceeds {_UNPACKED_BYTES_MAX:,} bytes")
    return unpacked


_record = _cached(_record_from_bytes, 16)


# --- packets --------------------------------------------------------------------------------------


class _Digest(Struct, array_like=True, gc=False, frozen=True):
    generation: _Text
    revision: _Count
    epoch: _Count
    table: _Bits


_decode_digest = msgspec.msgpack.Decoder(_Digest).decode


def _digest_from_bytes(data: bytes) -> Digest:
    return Digest(*astuple(_decode_digest(data)))


_digest = _cached(_digest_from_bytes, 256)


class _Layout:
    """Describes how one kind of gossip packet is encoded as a msgpack array, and decoded.

    Args:
        kind: The first byte of the payload.
        packet: The type of the packet.
        fields: The names and size-limited types of the array's items, except for `sender` and
            `digest`, with which every packet begins. The cluster's state, if present, must come
            first, and the states of nodes (heartbeats) last. The others are in the order in which
            `packet` declares them.
    """

    def __init__(self, kind: int, packet: Callable[..., Packet], **fields: Any) -> None:
        fields = {"sender": _Name, "digest": Raw, **fields}
        array = msgspec.defstruct("Array", list(fields.items()), array_like=True, gc=False)
        self.kind = bytes([kind])
        self.packet = packet
        self.values = attrgetter(*fields)
        self.has_record = "record" in fields
        self.decode = msgspec.msgpack.Decoder(array).decode


_LAYOUTS = (
    _Layout(1, Ping, sequence=_Count, target=_Name, address=_Text, news=_News),
    _Layout(
        2,
        PingRequest,
        sequence=_Count,
        target=_Name,
        target_address=_Text,
        address=_Text,
        news=_News,
    ),
    _Layout(3, Ack, sequence=_Count, target=_Name, news=_News),
    _Layout(4, Update, record=Raw, relay_until=_Name, news=_News),
    _Layout(5, Table, record=Raw, answer_to=_Text, heartbeats=_Heartbeats),
)
_BY_KIND = {layout.kind[0]: layout for layout in _LAYOUTS}
_BY_TYPE = {layout.packet: layout for layout in _LAYOUTS}

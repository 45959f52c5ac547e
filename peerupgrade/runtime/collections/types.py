"""Encodes values as msgpack so that dates, decimals, tuples and the like keep their types.

msgpack has numbers of 64 bits, strings, lists, dicts and times with a time zone. Every other type
here is an extension of it.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from typing import Any, TypeAlias
from uuid import UUID

import msgspec
from msgspec.msgpack import Ext

from peerupgrade.core.data.field_names import WHOLE
from peerupgrade.runtime.collections.comparison import differences

_Codec: TypeAlias = Callable[[Any], Any]
# Code of the extension -> type, function that makes it plain, and its inverse.
_EXTENSIONS: dict[int, tuple[type, _Codec, _Codec]] = {
    100: (tuple, lambda value: [_marked(item) for item in value], tuple),
    101: (set, lambda value: [_marked(item) for item in value], set),
    102: (frozenset, lambda value: [_marked(item) for item in value], frozenset),
    103: (datetime, datetime.isoformat, datetime.fromisoformat),
    104: (date, date.isoformat, date.fromisoformat),
    105: (time, time.isoformat, time.fromisoformat),
    106: (
        timedelta,
        lambda value: [value.days, value.seconds, value.microseconds],
        lambda units: timedelta(*units),
    ),
    107: (Decimal, str, Decimal),
    108: (UUID, str, UUID),
    110: (int, hex, partial(int, base=16)),
}
_PACKED = "peerupgrade-packed"
_PAIRS = 109  # a dict whose keys msgpack does not have
_INTEGER_MIN, _INTEGER_MAX = -(2**63), 2**64 - 1  # of msgpack


class ChangedTypeError(TypeError):
    """A value has a part, such as a dataclass or an `Enum`, that would come back as another."""


def encode(value: Any, *, keeps_types: bool, is_exact: bool = False) -> bytes:
    """Encode a value as msgpack. Without `keeps_types`, dates become strings, for example.

    Raises:
        ChangedTypeError: With `keeps_types` and `is_exact`, the value would not come back equal.
        TypeError, ValueError, OverflowError, msgspec.MsgspecError: msgpack cannot represent the
            value.
    """
    try:
        plain = msgspec.msgpack.encode(value)
    except OverflowError:  # an integer of more than 64 bits
        if not keeps_types:
            raise
    else:
        if not keeps_types or _is_same(value, plain):
            return plain
    payload = msgspec.msgpack.encode(_marked(value))
    if is_exact and (name := next(differences(value, decode(payload)), None)) is not None:
        raise ChangedTypeError(
            f"{'it' if name == WHOLE else f'the field {name:.100}'} would not be read back as it"
            " is; an Enum becomes its value, and a dataclass a dictionary"
        )
    return payload


def decode(payload: bytes) -> Any:
    """Decode a value with its extended types, such as dates, or raise `msgspec.MsgspecError`."""
    return msgspec.msgpack.decode(payload, ext_hook=_unmarked)


def plain(value: Any) -> Any:
    """Return a value as it would be read back if it were stored without its type."""
    try:
        return decode(encode(value, keeps_types=False))
    except OverflowError:  # an integer of more than 64 bits, which was stored with its type
        return msgspec.to_builtins(value, builtin_types=(bytes,))


def _is_same(value: Any, payload: bytes) -> bool:
    """Return True if decoding the payload gives back the same value."""
    try:
        decoded = decode(payload)
        return bool(decoded == value) or repr(decoded) == repr(value)  # such as nan
    except Exception:  # noqa: BLE001 - keys that cannot be hashed, or what `==` raises
        return False


def encode_json(value: Any, *, is_exact: bool = False) -> str:
    """Encode a value as JSON text.

    A value that JSON would alter, such as a date, is encoded as msgpack, and that is embedded in
    the JSON.

    Raises:
        ChangedTypeError: With `is_exact`, the value would not come back equal.
        TypeError, ValueError, OverflowError, msgspec.MsgspecError: JSON cannot represent the value.
    """
    with suppress(TypeError):  # such as a dict whose keys are dates
        text = msgspec.json.encode(value).decode()
        if repr(decode_json(text)) == repr(value):
            return text
    payload = encode(value, keeps_types=True, is_exact=is_exact)
    return msgspec.json.encode({_PACKED: payload}).decode()  # as base64


def decode_json(text: str) -> Any:
    """Decode JSON text. If it only wraps a msgpack value, which keeps types, return that value."""
    value = msgspec.json.decode(text)
    is_packed = isinstance(value, dict) and list(value) == [_PACKED]
    return decode(b64decode(value[_PACKED])) if is_packed else value


def _marked(value: Any) -> Any:
    """Replace the values of types that msgpack lacks, such as tuples, by msgpack extensions."""
    if is_dataclass(value) and not isinstance(value, type):
        names = [field.name for field in fields(value) if not field.name.startswith("_")]
        value = {name: getattr(value, name) for name in names}  # like msgspec
    if isinstance(value, dict):
        pairs = [(_marked(key), _marked(item)) for key, item in value.items()]
        if any(isinstance(key, Ext) for key, _ in pairs):
            return Ext(_PAIRS, msgspec.msgpack.encode(pairs))
        return dict(pairs)
    if isinstance(value, list):
        return [_marked(item) for item in value]
    if isinstance(value, datetime) and value.tzinfo is not None:
        return value
    if isinstance(value, int) and _INTEGER_MIN <= value <= _INTEGER_MAX:
        return value
    for code, (kind, make_plain, _) in _EXTENSIONS.items():
        if isinstance(value, kind):
            return Ext(code, msgspec.msgpack.encode(make_plain(value)))
    return value


def _unmarked(code: int, data: memoryview) -> Any:
    if code == _PAIRS:
        return dict(decode(bytes(data)))
    if code not in _EXTENSIONS:
        return Ext(code, bytes(data))
    return _EXTENSIONS[code][2](decode(bytes(data)))

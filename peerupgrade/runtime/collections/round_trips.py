"""The rule for records: nothing is stored that would not be read back as the same value.

Theory of operation: comparing a value with its converted form would blame every renamed field. So
the result takes a round trip to the value's own format, and is compared there. A write that differs
afterwards is refused, and a conversion parks its document.

The program's objects may have no `==`, or attributes that are not meant to be stored. So both sides
are compared as the format's `encode` returns them. Three kinds of difference are no loss:

- A field that was added.
- A field that differs between two round trips, such as a random id. It cannot be kept.
- A field that the program or an operator has named as `lossy`.

Nothing can be compared without a `downgrade`, or in a format that has `encode` but no `decode`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence, Sized
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

from peerupgrade.base.wording.foreign_text import error_text, message_of
from peerupgrade.core.data.field_names import (
    EVERYTHING,
    WHOLE,
    as_lossy,
    shortened,
    without_lossy,
)
from peerupgrade.core.messages.requests import Conversion, StoredDocument
from peerupgrade.errors import DataError
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.comparison import differences, is_equal
from peerupgrade.runtime.collections.formats import Encoded, Formats

_ERROR_CHARS_MAX = 500


class Examined(NamedTuple):
    """A converted payload, the fields that it would lose, and `why` its trip has failed, if so."""

    payload: bytes
    lost: Sequence[str] = ()
    why: str = ""


# --- writes ---------------------------------------------------------------------------------------


def checked_payload(
    formats: Formats, key: str, value: Any, given: str | None, target: str
) -> Encoded:
    """Encode a value of the format `given`, by default the newest, for a write in `target`.

    Raises:
        DataError: The value would not be read back as it is.
    """
    begin, end = formats.newest if given is None else formats.index(given), formats.index(target)
    encoded = formats.encode(value, begin, end)
    if formats[end].is_write_only or (begin == end and not formats[end].has_codec):
        return encoded  # without a codec, `encode` has compared the types, which is all there is
    try:
        read_back = formats.decode(encoded.payload, end, max(begin, end))
    except Exception as error:
        raise DataError(
            f"record {key!r} of {formats.collection!r} is not written, because it could not be read"
            f" from format {target} ({error_text(error)})",
            hint="let decode and upgrade accept what encode and downgrade return; a program that"
            " only writes can leave decode out",
        ) from error
    if begin >= end and _is_same_object(value, read_back):
        return encoded
    if lost := _lost_by_write(formats, value, begin, end, encoded):
        raise _refusal(formats, key, shortened(lost), begin, end)
    return encoded


def recoded_payload(formats: Formats, key: str, attempt: StoredDocument, target: str) -> bytes:
    """Like `checked_payload`, but start from the document of an earlier `attempt` to write."""
    begin, end = formats.index(attempt.format), formats.index(target)
    examined = examine(formats, attempt.payload, begin, end)
    if examined.lost:
        raise _refusal(formats, key, shortened(examined.lost), begin, end)
    return examined.payload


def _is_same_object(value: Any, read_back: Any) -> bool:
    """True if a value has returned unchanged, which saves further calls of `encode`."""
    attributes = getattr(value, "__dict__", None) if type(value) is type(read_back) else None
    # An object may have no `==`, or one that compares only its id. Its attributes say more.
    if attributes and not (isinstance(value, Sized) or getattr(value, "__slots__", None)):
        return is_equal(attributes, vars(read_back))
    return is_equal(value, read_back)


def _lost_by_write(
    formats: Formats, value: Any, begin: int, end: int, encoded: Encoded
) -> Sequence[str]:
    try:
        if begin == end:
            # Whatever `encode` leaves out was not meant to be stored, but `decode` must keep all.
            def trip() -> bytes:
                return formats.recode(encoded.payload, end, end)

            return _lost(formats, begin, trip(), lambda: encoded.payload, trip, formats[end].lossy)
        if begin < end:
            own = formats.encode(value, begin, begin).payload
            return examine(formats, own, begin, end).lost

        def repeated_trip() -> bytes:
            return formats.recode(formats.encode(value, begin, end).payload, end, begin)

        return _lost(
            formats,
            begin,
            formats.recode(encoded.payload, end, begin),
            lambda: formats.encode(value, begin, begin).payload,
            repeated_trip,
            formats.lossy(begin, end),
        )
    except Exception as error:
        # Within one format, `encode` need not accept what `decode` returns.
        if begin == end or EVERYTHING in formats.lossy(begin, end):
            return ()
        if not encoded.was_exposed:
            raise
        # The program's functions have had the value itself, and may have used a resource of it up.
        raise DataError(
            f"a value of {formats.collection!r} is not written, because it cannot be compared with"
            f" what format {formats[end].version} keeps of it: {error_text(error)}",
            hint="give a value without open files and iterators; to write it unchecked, add"
            f" lossy=True to format({str(formats[max(begin, end)].version)!r})",
        ) from error


def _refusal(formats: Formats, key: str, lost: Sequence[str], begin: int, end: int) -> DataError:
    newer = str(formats[max(begin, end)].version)
    hint = f"to give that up, add {lossy_argument(lost)} to format({newer!r})"
    if begin > end:
        hint = f"set it only if node.is_active({newer!r}), or let downgrade keep it; {hint}"
    else:
        hint = f"let {'decode' if begin == end else 'upgrade and downgrade'} keep it; {hint}"
    return DataError(
        f"record {key!r} of {formats.collection!r} is not written, because format"
        f" {formats[end].version} would lose or change {', '.join(lost)}",
        hint=hint,
    )


def lossy_argument(lost: Sequence[str]) -> str:
    """Return the argument of `Collection.format` that gives these fields up."""
    names = as_lossy(lost)
    return "lossy=True" if names == (EVERYTHING,) else f"lossy={list(names)!r}"


# --- conversions ----------------------------------------------------------------------------------


def convert_all(
    formats: Formats,
    documents: Sequence[tuple[str, StoredDocument]],
    target: str,
    accepted: tuple[str, ...] = (),
) -> tuple[Conversion, ...]:
    """Call `convert` for each document, which is given with its key."""
    return tuple(convert(formats, key, document, target, accepted) for key, document in documents)


def convert(
    formats: Formats,
    key: str,
    document: StoredDocument,
    target: str,
    accepted: tuple[str, ...] = (),
) -> Conversion:
    """Convert a document to `target` without writing it. A failure is part of the result.

    The fields that an operator has `accepted` count like those that the formats name as lossy.
    """
    lost: tuple[str, ...] = ()
    try:
        begin, end = formats.index(document.format), formats.index(target)
        examined = examine(formats, document.payload, begin, end)
    except Exception as error:  # noqa: BLE001 - whatever the codec raises parks the document
        reason = message_of(error) if isinstance(error, DataError) else error_text(error)
    else:
        if not (examined.lost and (names := without_lossy(examined.lost, accepted))):
            return Conversion(key, document.format, document.stamp, examined.payload)
        lost = shortened(names)
        reason = examined.why or f"it would lose or change {', '.join(lost)}"
    # The error parks the document. Without it, the empty payload would replace the value.
    # mutant: failed codec
    return Conversion(key, document.format, document.stamp, b"", reason[:_ERROR_CHARS_MAX], lost)


def examine(formats: Formats, payload: bytes, begin: int, end: int) -> Examined:
    """Convert a payload between the formats at two indexes, and find out what that would lose.

    The program's errors pass, and so does a `DataError` if the result could not be read. Neither is
    a loss that anybody could accept.
    """
    converted = payload if begin == end else formats.recode(payload, begin, end)
    lost: list[str] = []
    is_readable = False
    for start, turn in _reversible_stretches(formats, begin, end):
        original = payload if start == begin else formats.recode(payload, begin, start)
        there = converted if turn == end else formats.recode(payload, begin, turn)
        try:
            lost += _lost_on_the_way(formats, original, start, turn, there)
            is_readable = turn == end  # the way back has decoded it
        except Exception as error:  # noqa: BLE001 - codecs may raise anything
            if without_lossy([WHOLE], formats.lossy(start, turn)):
                _check_readable(formats, converted, end)
                why = f"the result cannot be converted back for a comparison: {error_text(error)}"
                return Examined(converted, [WHOLE], why)
    if not is_readable:
        _check_readable(formats, converted, end)
    return Examined(converted, lost)


def _check_readable(formats: Formats, payload: bytes, place: int) -> None:
    if formats[place].has_codec:
        try:
            formats.decode(payload, place, place)
        except Exception as error:
            version = formats[place].version
            raise DataError(
                f"format {version} cannot decode the result: {error_text(error)}"
            ) from error


def _reversible_stretches(formats: Formats, begin: int, end: int) -> Iterator[tuple[int, int]]:
    """Split a conversion at the formats without a downgrade; yield the parts that have a return."""
    start = begin
    for place in (*range(begin + 1, end + 1), None):
        if place is None or formats[place].downgrade is None:
            turn = end if place is None else place - 1
            if turn != start and not formats[turn].is_write_only:
                yield start, turn
            start = place or end


def _lost_on_the_way(
    formats: Formats, original: bytes, start: int, turn: int, there: bytes
) -> Sequence[str]:
    back = formats.recode(there, turn, start)
    if back == original:
        return ()

    def as_written_now() -> bytes:
        """Return the original without the traces of an earlier `encode`, such as its time."""
        with suppress(Exception):  # `encode` need not accept what `decode` returns
            return formats.recode(original, start, start)
        return original

    def trip() -> bytes:
        return formats.recode(formats.recode(original, start, turn), turn, start)

    return _lost(formats, start, back, as_written_now, trip, formats.lossy(start, turn))


# --- the comparison -------------------------------------------------------------------------------


def _lost(
    formats: Formats,
    place: int,
    back: bytes,
    original: Callable[[], bytes],
    trip: Callable[[], bytes],
    lossy: tuple[str, ...],
) -> Sequence[str]:
    """Name the fields that a payload of the format at `place` has lost in its round trip.

    `back` is the result of that trip, and `trip` repeats it. The `original` is encoded between the
    two, so a field with the present time either equals it, or differs between them.
    """
    if EVERYTHING in lossy:
        return ()
    after = _fields(formats, place, back)
    found = differences(_fields(formats, place, original()), after)
    names = without_lossy(dict.fromkeys(found), lossy)
    if not names:
        return ()
    unstable = set(differences(after, _fields(formats, place, trip())))
    return [name for name in names if name not in unstable]


def _fields(formats: Formats, place: int, payload: bytes) -> Any:
    """Unpack a payload. If the program has serialized it, as JSON for example, undo that too."""
    value = types.decode(payload)
    if isinstance(value, str | bytes) and formats[place].has_codec:
        with suppress(ValueError):  # `decode` would hide a field that it does not read
            if isinstance(parsed := msgspec.json.decode(value), dict | list):
                return parsed
        with suppress(Exception):  # codecs may raise anything, and objects may have no attributes
            decoded = formats.decode(payload, place, place)
            return msgspec.to_builtins(decoded, enc_hook=_state_of, builtin_types=(bytes,))
    return value


def _state_of(value: Any) -> Any:
    if (state := value.__getstate__()) is None:
        raise TypeError("the value has no attributes")
    return state.get("__dict__", state) if isinstance(state, dict) else state  # as in pydantic

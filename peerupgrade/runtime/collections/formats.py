"""Converts the values of a collection between the data formats of different releases.

Theory of operation: a program works with values in the newest format that it knows. When it reads a
document, the value is decoded in the format of the document, then upgraded step by step. When it
writes, the value is downgraded step by step to the format of the version that the node behaves as,
then encoded. The payload of a document is the encoded value in msgpack: see `types`.

The program's functions may change their argument. When reading, they get a value that was just
decoded, and that nobody else has. When writing, they get a copy: see `copies`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple, TypeAlias

import msgspec

from peerupgrade.base.boundary import boundary
from peerupgrade.base.wording.foreign_text import error_text, message_of
from peerupgrade.core.messages.requests import Conversion, StoredDocument
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError, DataError
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.copies import Outcome, call_on_copy, call_once

Codec: TypeAlias = Callable[[Any], Any]

_ERROR_CHARS_MAX = 500
_UNSTORABLE = (RecursionError, TypeError, ValueError, OverflowError, msgspec.MsgspecError)


def _unchanged(value: Any) -> Any:
    return value


class Encoded(NamedTuple):
    """A payload, and whether making it may have changed the original value."""

    payload: bytes
    was_exposed: bool


@dataclass(frozen=True, slots=True)
class Format:
    """A collection's format, with an `upgrade` from the previous one and a `downgrade` to it."""

    version: Version
    encode: Codec
    decode: Codec
    upgrade: Codec | None
    downgrade: Codec | None


@dataclass(eq=False)
class Formats:
    """The registered data formats of one collection, and the conversions between them.

    Each format is named after the version that introduced it.

    Attributes:
        is_plain: Whether values such as dates always lose their types and are read back as strings,
            even if all members could read them with their types.
    """

    collection: str
    parse: Callable[[str], Version] = parse_version
    keeps_types: Callable[[], bool] = lambda: True
    is_plain: bool = False
    _formats: list[Format] = field(default_factory=list)
    _places: dict[str, int] = field(default_factory=dict)  # key of a version -> place in the list

    def register(
        self,
        version: str,
        encode: Codec | None,
        decode: Codec | None,
        upgrade: Codec | None,
        downgrade: Codec | None,
    ) -> None:
        """Register the data format that release `version` introduced. Begin with the oldest.

        `encode` and `decode` convert a value to and from one that msgpack can represent; None
        leaves it unchanged. `upgrade` converts a value from the previous format, and `downgrade`
        back to it.

        Raises:
            ConfigError: The format is not newer than the previous one, or has no upgrade.
            VersionError: The version cannot be read.
        """
        parsed = self.parse(version)
        if self._formats and parsed <= self._formats[-1].version:
            raise ConfigError(
                f"format {version} of {self.collection!r} is registered after"
                f" {self._formats[-1].version}",
                hint="register each format once, in the order of the versions",
            )
        if self._formats and upgrade is None:
            raise ConfigError(
                f"format {version} of {self.collection!r} has no upgrade",
                hint=f"give upgrade, which converts values from format {self._formats[-1].version}",
            )
        self._places[parsed.key] = len(self._formats)
        self._formats.append(
            Format(parsed, encode or _unchanged, decode or _unchanged, upgrade, downgrade)
        )

    @property
    def versions(self) -> tuple[Version, ...]:
        """The versions that introduced the registered formats, oldest first."""
        return tuple(fmt.version for fmt in self._formats)

    @property
    def reversible(self) -> tuple[Version, ...]:
        """The versions whose formats have a `downgrade`."""
        return tuple(fmt.version for fmt in self._formats if fmt.downgrade is not None)

    def written_at(self, operating: Version) -> str:
        """Return the newest format that is not newer than `operating`, or raise `DataError`."""
        fitting = [fmt for fmt in self._formats if fmt.version <= operating]
        if not fitting:
            hint = "register the format of that time"
            if self._formats:
                first = str(self._formats[0].version)
                hint += f"; or, if the collection is new, write only if node.is_active({first!r})"
            raise DataError(
                f"collection {self.collection!r} has no format for version {operating}",
                hint=hint,
            )
        return str(fitting[-1].version)

    def encode(self, value: Any, given: str | None, wanted: str) -> bytes:
        """Encode a value of the format `given`, by default the newest, in the format `wanted`.

        A missing downgrade, or a value that msgpack cannot represent, raises `DataError`.
        """
        return self.encode_for_write(value, given, wanted).payload

    def encode_for_write(self, value: Any, given: str | None, wanted: str) -> Encoded:
        """Do what `encode` does, and also tell whether `value` may have been changed by that."""
        begin = len(self._formats) - 1 if given is None else self._index(given)
        end = self._index(wanted)
        convert = partial(self._convert, self._conversions(begin, end), end)
        if begin != end:
            outcome = call_on_copy(convert, value)
        elif self._formats[end].encode is not _unchanged:
            outcome = call_once(convert, value)
        else:  # without a function of the program, nothing could change the value
            outcome = Outcome(convert(value))
        return Encoded(self._pack(outcome.result, end), outcome.was_exposed)

    def recode(self, document: StoredDocument, wanted: str) -> bytes:
        """Return a document's payload in an older or a newer format. It fails as `encode` does."""
        begin, end = self._index(document.format), self._index(wanted)
        if begin == end:
            return document.payload
        conversions = self._conversions(begin, end)
        return self._pack(self._convert(conversions, end, self._decode(document, begin)), end)

    def _conversions(self, begin: int, end: int) -> list[Codec]:
        """Return the functions that lead from the format at index `begin` to the one at `end`."""
        newer = self._formats[begin + 1 : end + 1]
        conversions = [fmt.upgrade for fmt in newer if fmt.upgrade is not None]
        for fmt in reversed(self._formats[end + 1 : begin + 1]):
            if fmt.downgrade is None:
                wanted = str(self._formats[end].version)
                raise DataError(
                    f"format {fmt.version} of {self.collection!r} has no downgrade, but the node"
                    f" still writes format {wanted}",
                    hint=f"give a value in that format, with format={wanted!r}",
                )
            conversions.append(fmt.downgrade)
        return conversions

    @boundary()
    def _convert(self, conversions: Sequence[Codec], end: int, value: Any) -> Any:
        """Return what the program's functions make of a value for the format at index `end`."""
        for conversion in conversions:
            value = conversion(value)
        try:
            return self._formats[end].encode(value)
        except _UNSTORABLE as error:
            raise self._cannot_store(error) from error

    def _pack(self, value: Any, place: int) -> bytes:
        """Return the payload of a value that is ready for the format at index `place`.

        A format with its own `encode` or `decode` function is stored without the types of values
        such as dates, so that these functions get the same plain values as with earlier releases of
        peerupgrade.
        """
        fmt = self._formats[place]
        is_own = fmt.encode is not _unchanged or fmt.decode is not _unchanged
        keeps_types = self.keeps_types() and not (is_own or self.is_plain)
        try:
            return types.encode(value, keeps_types=keeps_types)
        except _UNSTORABLE as error:
            raise self._cannot_store(error) from error

    def _cannot_store(self, error: Exception) -> DataError:
        if isinstance(error, RecursionError):
            return DataError(
                f"a value of {self.collection!r} cannot be stored: it is nested too deeply, or"
                " contains itself",
                hint="store its parts as records that name each other",
            )
        return DataError(
            f"a value of {self.collection!r} cannot be stored ({message_of(error)})",
            hint="give `format` an `encode` function that makes numbers, strings, lists and dicts"
            " of it",
        )

    def decode(self, document: StoredDocument) -> Any:
        """Decode a stored document and upgrade it to the newest format, or raise `DataError`."""
        return self._decode(document, len(self._formats) - 1)

    def decode_unconverted(self, document: StoredDocument) -> Any:
        """Decode a stored document in its own format, or raise `DataError`."""
        return self._decode(document, self._index(document.format))

    def convert(self, key: str, document: StoredDocument, target: str) -> Conversion:
        """Convert a document to `target` without writing it. A failure is part of the result."""
        try:
            payload = self.recode(document, target)
        except Exception as error:  # noqa: BLE001 - whatever the codec raises parks the document
            reason = error_text(error)[:_ERROR_CHARS_MAX]
            # The error parks the document. Without it, the empty payload would replace the value.
            # mutant: failed codec
            return Conversion(key, document.format, document.stamp, error=reason)
        return Conversion(key, document.format, document.stamp, payload)

    def convert_all(
        self, documents: Sequence[tuple[str, StoredDocument]], target: str
    ) -> tuple[Conversion, ...]:
        """Call `convert` for each document, which is given with its key."""
        return tuple(self.convert(key, document, target) for key, document in documents)

    def is_newer(self, format_: str, than: str) -> bool:
        """Return True if one registered format has followed another."""
        return self._index(format_) > self._index(than)

    def is_reversible(self, newer: str, older: str) -> bool:
        """Return True if values can be converted back from the format `newer` to `older`."""
        between = self._formats[self._index(older) + 1 : self._index(newer) + 1]
        return all(fmt.downgrade is not None for fmt in between)

    def find_unreadable(self, document: StoredDocument) -> str:
        """Describe why a document cannot be decoded in its own format; "" if it can."""
        try:
            self.decode_unconverted(document)
        except Exception as error:  # noqa: BLE001 - codecs may raise anything
            reason = f"format {document.format} cannot decode the result: {error_text(error)}"
            return reason[:_ERROR_CHARS_MAX]
        return ""

    def find_loss(self, newer: StoredDocument, older: StoredDocument) -> str:
        """Describe why converting `newer` back does not restore `older`; "" if it does."""
        try:
            payload = self.recode(newer, older.format)
        except Exception as error:  # noqa: BLE001 - codecs may raise anything
            reason = error_text(error)
            return f"the downgrade failed: {reason}"[:_ERROR_CHARS_MAX]
        if types.decode(payload) == types.decode(older.payload):
            return ""
        return "the downgrade returns a different value than the original"

    def find_unkept(self, newer: StoredDocument, older: str) -> set[str]:
        """Return the names of the fields of a document that the format `older` cannot preserve.

        `newer` is a document in a newer format. Each of its fields is given another value, and the
        document is converted to `older` and back. The field is reported if that value is lost.
        """
        newest = self._index(newer.format)
        try:
            value = self._decode(newer, newest)
        except Exception:  # noqa: BLE001 - `find_loss` reports the failure of a codec
            return set()
        unkept = set()
        for name, field_value in value.items() if isinstance(value, dict) else ():
            try:
                changed = {**self._decode(newer, newest), name: another(field_value)}
                payload = self.encode(changed, newer.format, older)
                back = self._decode(StoredDocument(older, 0, payload), newest)
                if back.get(name) != changed[name]:
                    unkept.add(str(name))
            except Exception:  # noqa: BLE001, S112 - codecs may refuse the changed value
                continue
        return unkept

    @boundary()
    def _decode(self, document: StoredDocument, end: int) -> Any:
        begin = self._index(document.format)
        try:
            value = types.decode(document.payload)
            if self.is_plain:  # the document may be older than that choice
                value = types.plain(value)
            value = self._formats[begin].decode(value)
        except msgspec.MsgspecError as error:
            raise DataError(
                f"a record of {self.collection!r} is not valid msgpack ({error})",
                hint="check whether another program uses the same keys",
            ) from error
        for fmt in self._formats[begin + 1 : end + 1]:
            assert fmt.upgrade is not None
            value = fmt.upgrade(value)
        return value

    def find_change(self, value: Any, payload: bytes, given: str | None, stored: str) -> str:
        """Describe how a written value will differ when it is read back; "" if it will not.

        `value` has the format `given`, by default the newest, and `payload` has the format
        `stored`. If it cannot be read back at all, that error passes.
        """
        begin = len(self._formats) - 1 if given is None else self._index(given)
        read_back = self._decode(StoredDocument(stored, 0, payload), begin)
        try:
            if begin < self._index(stored) or read_back == value or repr(read_back) == repr(value):
                return ""
            if self.is_plain and read_back == types.plain(value):
                return ""  # the author has asked for that
            what = _difference(value, read_back)
        except Exception:  # noqa: BLE001 - `==` may raise anything
            return ""
        return (
            what if begin == self._index(stored) else f"{what}, because format {stored} is written"
        )

    def _index(self, name: str) -> int:
        place = self._places.get(self.parse(name).key)
        if place is not None:
            return place
        known = ", ".join(map(str, self.versions)) or "none"
        raise DataError(
            f"format {name} of {self.collection!r} is not registered; known formats: {known}",
            hint="register it, or install the newer release that wrote it",
        )


def _difference(value: Any, read_back: Any) -> str:
    if isinstance(read_back, dict) and isinstance(value, dict):
        names = sorted(str(key) for key in value if read_back.get(key) != value[key])
        return f"{', '.join(names)} changes or is lost when it is read back"
    if type(read_back) is not type(value):
        return f"{type(value).__name__} is read back as {type(read_back).__name__}"
    return "it is read back as another value"


def another(value: Any) -> Any:
    """Return a value that differs from the given one, and if possible has the same type."""
    match value:
        case bool():
            return not value
        case int() | float():
            return value + 1
        case str():
            return value + "x"
        case list():
            return [*value, *value[:1]] or ["x"]
        case _:
            return "x"

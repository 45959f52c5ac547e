"""Formats of one collection, and conversion between them.

Theory of operation: a program works with values in the newest format that it knows. When it reads a
document, the value is decoded in the format of the document, then upgraded step by step. When it
writes, the value is downgraded step by step to the format of the operating version, then encoded.
The payload of a document is the encoded value in msgpack: see `types`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

import msgspec

from peerupgrade.core.messages.requests import Conversion, StoredDocument
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.data import types
from peerupgrade.errors import ConfigError, DataError
from peerupgrade.wording.secrecy import masked

Codec: TypeAlias = Callable[[Any], Any]

_ERROR_CHARS_MAX = 500


def _unchanged(value: Any) -> Any:
    return value


@dataclass(frozen=True, slots=True)
class Format:
    """A format. `upgrade` converts from the previous format, `downgrade` to it."""

    version: Version
    encode: Codec
    decode: Codec
    upgrade: Codec | None
    downgrade: Codec | None


class Formats:
    """Registered formats of one collection, oldest first.

    Attributes:
        is_plain: Values are written and read without their types, at every protocol level.
    """

    def __init__(
        self,
        collection: str,
        parse: Callable[[str], Version] = parse_version,
        keeps_types: Callable[[], bool] = lambda: True,
    ) -> None:
        self.collection = collection
        self.is_plain = False
        self._parse = parse
        self._keeps_types = keeps_types
        self._formats: list[Format] = []
        self._places: dict[str, int] = {}  # key of a version -> place in the list

    def register(
        self,
        version: str,
        encode: Codec | None,
        decode: Codec | None,
        upgrade: Codec | None,
        downgrade: Codec | None,
    ) -> None:
        """Register the format that `version` introduced; oldest first.

        Raises:
            ConfigError: it is not newer than the previous one, or has no upgrade.
            VersionError: the version cannot be read.
        """
        parsed = self._parse(version)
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
        """Versions of the formats, oldest first."""
        return tuple(one.version for one in self._formats)

    def written_at(self, operating: Version) -> str:
        """Return the format that is written at an operating version.

        Raises:
            DataError: no registered format is old enough.
        """
        fitting = [one for one in self._formats if one.version <= operating]
        if not fitting:
            raise DataError(
                f"collection {self.collection!r} has no format for version {operating}",
                hint="register the format of that time",
            )
        return str(fitting[-1].version)

    def encode(self, value: Any, given: str | None, wanted: str) -> bytes:
        """Encode a value as the payload of a document.

        Args:
            value: the value.
            given: format of the value; None: the newest one.
            wanted: format to write.

        Raises:
            DataError: a format in between has no downgrade, or msgpack cannot represent the value.
        """
        begin = len(self._formats) - 1 if given is None else self._index(given)
        end = self._index(wanted)
        for one in self._formats[begin + 1 : end + 1]:
            assert one.upgrade is not None
            value = one.upgrade(value)
        for one in reversed(self._formats[end + 1 : begin + 1]):
            if one.downgrade is None:
                raise DataError(
                    f"format {one.version} of {self.collection!r} has no downgrade, but the node"
                    f" still writes format {wanted}",
                    hint=f"give a value in that format, with format={wanted!r}",
                )
            value = one.downgrade(value)
        try:
            return self._encode(value, end)
        except RecursionError as error:
            raise DataError(
                f"a value of {self.collection!r} cannot be stored: it is nested too deeply, or"
                " contains itself",
                hint="store its parts as records that name each other",
            ) from error
        except (TypeError, ValueError, OverflowError, msgspec.MsgspecError) as error:
            raise DataError(
                f"a value of {self.collection!r} cannot be stored ({error})",
                hint="give `format` an `encode` function that makes numbers, strings, lists and"
                " dicts of it",
            ) from error

    def decode(self, document: StoredDocument) -> Any:
        """Decode a document to a value in the newest format.

        Raises:
            DataError: the format is not registered, or the payload is invalid.
        """
        return self._decode(document, len(self._formats) - 1)

    def convert(self, key: str, document: StoredDocument, target: str) -> Conversion:
        """Convert a document to a newer format; an error is part of the result."""
        try:
            end = self._index(target)
            value = self._decode(document, end)
            payload = self._encode(value, end)
        except Exception as error:  # noqa: BLE001 - whatever the codec raises parks the document
            reason = masked(f"{type(error).__name__}: {error}")[:_ERROR_CHARS_MAX]
            return Conversion(key, document.format, document.stamp, error=reason)
        return Conversion(key, document.format, document.stamp, payload)

    def convert_all(
        self, documents: Sequence[tuple[str, StoredDocument]], target: str
    ) -> tuple[Conversion, ...]:
        """Convert documents to a newer format."""
        return tuple(self.convert(key, document, target) for key, document in documents)

    def is_reversible(self, newer: str, older: str) -> bool:
        """Check whether every format from `newer` down to `older` has a downgrade."""
        between = self._formats[self._index(older) + 1 : self._index(newer) + 1]
        return all(one.downgrade is not None for one in between)

    def find_loss(self, newer: StoredDocument, older: StoredDocument) -> str:
        """Convert a document back; return why it differs from the original, or ""."""
        try:
            value = self._decode(newer, self._index(newer.format))
            payload = self.encode(value, newer.format, older.format)
        except Exception as error:  # noqa: BLE001 - codecs may raise anything
            reason = masked(f"{type(error).__name__}: {error}")
            return f"the downgrade failed: {reason}"[:_ERROR_CHARS_MAX]
        if types.decode(payload) == types.decode(older.payload):
            return ""
        return "the downgrade returns a different value than the original"

    def find_unkept(self, newer: StoredDocument, older: str) -> set[str]:
        """Return the fields of a value whose changes are lost in an older format."""
        newest = self._index(newer.format)
        value = self._decode(newer, newest)
        unkept = set()
        for name, found in value.items() if isinstance(value, dict) else ():
            changed = {**value, name: _another(found)}
            try:
                payload = self.encode(changed, newer.format, older)
                back = self._decode(StoredDocument(older, 0, payload), newest)
                if back.get(name) != changed[name]:
                    unkept.add(str(name))
            except Exception:  # noqa: BLE001, S112 - codecs may refuse the changed value
                continue
        return unkept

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
        for one in self._formats[begin + 1 : end + 1]:
            assert one.upgrade is not None
            value = one.upgrade(value)
        return value

    def _encode(self, value: Any, place: int) -> bytes:
        """Encode a value of a format. The application's own codecs get plain values, as ever."""
        one = self._formats[place]
        is_own = one.encode is not _unchanged or one.decode is not _unchanged
        keeps_types = self._keeps_types() and not (is_own or self.is_plain)
        return types.encode(one.encode(value), keeps_types=keeps_types)

    def find_change(self, value: Any, payload: bytes, given: str | None, stored: str) -> str:
        """Return what a value that is written loses, for its author; "" if nothing.

        Args:
            value: the value as it was given.
            payload: the value as it is stored.
            given: format of the value; None: the newest one.
            stored: format of the payload.
        """
        begin = len(self._formats) - 1 if given is None else self._index(given)
        try:
            found = self._decode(StoredDocument(stored, 0, payload), begin)
            if begin < self._index(stored) or found == value or repr(found) == repr(value):
                return ""
            if self.is_plain and found == types.plain(value):
                return ""  # the author has asked for that
        except Exception:  # noqa: BLE001 - codecs may raise anything, and so may `==`
            return ""
        what = "it is read back as another value"
        if isinstance(found, dict) and isinstance(value, dict):
            names = sorted(str(key) for key in value if found.get(key) != value[key])
            what = f"{', '.join(names)} changes or is lost when it is read back"
        elif type(found) is not type(value):
            what = f"{type(value).__name__} is read back as {type(found).__name__}"
        return (
            what if begin == self._index(stored) else f"{what}, because format {stored} is written"
        )

    def _index(self, name: str) -> int:
        place = self._places.get(self._parse(name).key)
        if place is not None:
            return place
        known = ", ".join(map(str, self.versions)) or "none"
        raise DataError(
            f"format {name} of {self.collection!r} is not registered; known formats: {known}",
            hint="register it, or install the newer release that wrote it",
        )


def _another(value: Any) -> Any:
    """Return another value of the same type, if that is easy."""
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

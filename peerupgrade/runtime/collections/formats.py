"""Converts the values of a collection between the data formats of different releases.

Theory of operation: a program works with values in the newest format that it knows. When it reads a
document, the value is decoded in the format of the document, then upgraded step by step. When it
writes, the value is downgraded step by step to the format of the version that the node behaves as,
then encoded. The payload of a document is the encoded value in msgpack: see `types`.

The program's functions may change their argument. When reading, they get a value that was just
decoded, and that nobody else has. When writing, they get a copy: see `copies`.

`round_trips` decides whether a result may be stored. Formats are given by their index here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple, TypeAlias

import msgspec

from peerupgrade.base.boundary import boundary
from peerupgrade.base.wording.foreign_text import message_of
from peerupgrade.core.data.field_names import EVERYTHING
from peerupgrade.core.messages.requests import StoredDocument
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError, DataError
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.copies import call_on_copy, call_once

Codec: TypeAlias = Callable[[Any], Any]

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
    lossy: tuple[str, ...] = ()

    @property
    def has_codec(self) -> bool:
        """Whether the program encodes or decodes the values itself."""
        return self.encode is not _unchanged or self.decode is not _unchanged

    @property
    def is_write_only(self) -> bool:
        """Whether the program encodes values, and gets them back as they were encoded."""
        return self.encode is not _unchanged and self.decode is _unchanged


@dataclass(eq=False)
class Formats:
    """The registered data formats of one collection, and the conversions between them.

    Each format is named after the version that introduced it.

    Attributes:
        is_plain: Whether values such as dates lose their types, and are read back as strings.
    """

    collection: str
    parse: Callable[[str], Version] = parse_version
    is_plain: bool = False
    _formats: list[Format] = field(default_factory=list)
    _places: dict[str, int] = field(default_factory=dict)  # key of a version -> place in the list
    _spelled: dict[str, int] = field(default_factory=dict)  # the same by its text, which is faster

    def register(
        self,
        version: str,
        encode: Codec | None,
        decode: Codec | None,
        upgrade: Codec | None,
        downgrade: Codec | None,
        lossy: bool | Iterable[str] = False,
    ) -> None:
        """Register the data format that release `version` introduced. Begin with the oldest.

        `encode` and `decode` convert a value to and from one that msgpack can represent; None
        leaves it unchanged. `upgrade` converts a value from the previous format, and `downgrade`
        back to it. `lossy` names the fields that they may lose.

        Raises:
            ConfigError: The format is not newer than the previous one, or has no upgrade, or
                `lossy` is no list of names.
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
        names = _lossy_names(lossy, f"format {version} of {self.collection!r}")
        self._places[parsed.key] = self._spelled[str(parsed)] = len(self._formats)
        self._formats.append(
            Format(parsed, encode or _unchanged, decode or _unchanged, upgrade, downgrade, names)
        )

    def __getitem__(self, index: int) -> Format:
        """Return a format by its index, which is 0 for the oldest."""
        return self._formats[index]

    @property
    def newest(self) -> int:
        """The index of the format in which the program has its values."""
        return len(self._formats) - 1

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
        for fmt in reversed(self._formats):
            if fmt.version <= operating:
                return str(fmt.version)
        hint = "register the format of that time"
        if self._formats:
            first = str(self._formats[0].version)
            hint += f"; or, if the collection is new, write only if node.is_active({first!r})"
        raise DataError(
            f"collection {self.collection!r} has no format for version {operating}", hint=hint
        )

    def lossy(self, begin: int, end: int) -> tuple[str, ...]:
        """Return the fields that the program gives up between two formats, in either direction."""
        between = self._formats[min(begin, end) + 1 : max(begin, end) + 1]
        return tuple(name for fmt in between for name in fmt.lossy)

    def encode(self, value: Any, begin: int, end: int) -> Encoded:
        """Encode a program's value of the format `begin` in the format `end`.

        A missing downgrade, or a value that msgpack cannot represent, raises `DataError`.
        """
        if begin == end and self._formats[end].encode is _unchanged:
            # Without a function of the program, nothing could change the value.
            return Encoded(self._pack(value, begin, end), was_exposed=False)
        convert = partial(self._convert, self._conversions(begin, end), end)
        outcome = call_on_copy(convert, value) if begin != end else call_once(convert, value)
        return Encoded(self._pack(outcome.result, begin, end), outcome.was_exposed)

    def recode(self, payload: bytes, begin: int, end: int) -> bytes:
        """Decode a payload of the format `begin`, and encode it in `end`, or fail as `encode`."""
        conversions = self._conversions(begin, end)
        value = self._convert(conversions, end, self.decode(payload, begin, begin))
        return self._pack(value, begin, end)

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

    def _pack(self, value: Any, begin: int, end: int) -> bytes:
        """Return the payload of a value that has come from the format `begin` to `end`.

        A format with its own `encode` or `decode` function is stored without the types of values
        such as dates, so that `decode` gets the same plain values from every stored document.
        """
        keeps_types = not (self._formats[end].has_codec or self.is_plain)
        try:
            # What a downgrade returns is read by `upgrade`, which may expect a dictionary.
            return types.encode(value, keeps_types=keeps_types, is_exact=begin <= end)
        except types.ChangedTypeError as error:
            raise DataError(
                f"a value of {self.collection!r} cannot be stored, because {error}",
                hint="give `format` the functions `encode` and `decode`; or, to read dictionaries"
                f" and plain values, write node.collection({self.collection!r}, plain=True)",
            ) from None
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

    def read(self, document: StoredDocument) -> Any:
        """Decode a stored document and upgrade it to the newest format, or raise `DataError`."""
        return self.decode(document.payload, self.index(document.format), len(self._formats) - 1)

    def is_newer(self, format_: str, than: str) -> bool:
        """Return True if one registered format has followed another."""
        return self.index(format_) > self.index(than)

    def is_reversible(self, newer: str, older: str) -> bool:
        """Return True if values can be converted back from the format `newer` to `older`."""
        between = self._formats[self.index(older) + 1 : self.index(newer) + 1]
        return all(fmt.downgrade is not None for fmt in between)

    @boundary()
    def decode(self, payload: bytes, begin: int, end: int) -> Any:
        """Decode a payload of the format `begin`, and upgrade it to `end`."""
        try:
            value = types.decode(payload)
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

    def index(self, name: str) -> int:
        """Return the index of a format, or raise `DataError` if it is not registered."""
        place = self._spelled.get(name)
        if place is None:
            place = self._places.get(self.parse(name).key)
        if place is not None:
            return place
        known = ", ".join(map(str, self.versions)) or "none"
        raise DataError(
            f"format {name} of {self.collection!r} is not registered; known formats: {known}",
            hint="register it, or install the newer release that wrote it",
        )


def _lossy_names(lossy: bool | Iterable[str], owner: str) -> tuple[str, ...]:
    if isinstance(lossy, bool):
        return (EVERYTHING,) if lossy else ()
    is_one = isinstance(lossy, str) or not isinstance(lossy, Iterable)
    names: tuple[Any, ...] = (lossy,) if is_one else tuple(lossy)
    if not all(isinstance(name, str) and name for name in names):
        raise ConfigError(
            f"{owner} has lossy={lossy!r:.100}",
            hint='name the fields that it gives up, as in lossy=["fax", "address.zip"]',
        )
    return names

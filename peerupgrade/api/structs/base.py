"""Base classes of all requests and responses."""

from __future__ import annotations

import unicodedata
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import cache
from types import NoneType
from typing import Annotated, Any, Self, get_args, get_origin, get_type_hints

from msgspec import Meta, Struct
from msgspec.structs import force_setattr

from peerupgrade.core.model.versions import VERSION_CHARS_MAX
from peerupgrade.core.model.ways import Way

TEXT_MAX = 500
_NO_CONTROL_CHARACTERS = {"pattern": "^[^\\u0000-\\u001f\\u007f-\\u009f]*$"}

Text = Annotated[str, Meta(max_length=TEXT_MAX, extra_json_schema=_NO_CONTROL_CHARACTERS)]
Line = Annotated[
    str, Meta(min_length=1, max_length=TEXT_MAX, extra_json_schema=_NO_CONTROL_CHARACTERS)
]

VersionText = Annotated[
    str, Meta(min_length=1, max_length=VERSION_CHARS_MAX, extra_json_schema=_NO_CONTROL_CHARACTERS)
]


class Request(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Parameters of an endpoint: the query of a GET, the JSON body of a POST.

    A client leaves out parameters that have their default value. Nodes refuse unknown parameters,
    so this lets a node of the previous release accept any request that sets no newer parameter.
    """

    def __post_init__(self) -> None:
        """Reject control characters, because text is shown in operators' terminals."""
        for name in self.__struct_fields__:
            value = getattr(self, name)
            for text in value if isinstance(value, tuple) else (value,):
                if isinstance(text, str) and any(unicodedata.category(c) == "Cc" for c in text):
                    raise ValueError(f"`{name}` has control characters; give one line of text")


class NoParameters(Request, frozen=True, kw_only=True):
    """The request of an endpoint that takes no parameters."""


class Author(Request, frozen=True, kw_only=True):
    """A request that names the operator and optionally a reason, both recorded in the history."""

    by: Line
    reason: Text = ""


class Reason(Request, frozen=True, kw_only=True):
    """A request that names the operator and a reason, such as one that pauses an upgrade.

    Both are shown for as long as the effect of the request lasts.
    """

    by: Line
    reason: Line


class Response(Struct, frozen=True, kw_only=True):
    """The base class of all responses of the HTTP API, and of the objects nested in them.

    Every field has a default that means "unknown", because a node of the previous release does not
    send the newest fields.
    Each time has two fields: the caller sets the one that ends in `_ms`, and the one with ISO 8601
    text is derived from it.
    """

    def __post_init__(self) -> None:
        """Fill in each time's ISO 8601 field from its `_ms` field; 0 ("never") becomes None."""
        for name in _times(type(self)):
            at_ms = getattr(self, f"{name}_ms") or None
            force_setattr(self, f"{name}_ms", at_ms)
            if at_ms is not None:
                force_setattr(self, name, iso_time(at_ms))

    @classmethod
    def of(cls, source: object, /, **given: Any) -> Self:
        """Build a response from an internal object, by copying attributes of the same name.

        A value in `given` takes precedence over the attribute of `source`. Each value is converted
        to the type of its field, for example a version to text, or a nested object to a nested
        response.

        Raises:
            AttributeError: A field is neither given nor in `source`. Defaults are never used.
        """
        for name, convert in _converters(cls).items():
            value = given[name] if name in given else getattr(source, name)
            given[name] = None if value is None else convert(value)
        return cls(**given)


class Freshness(Response, frozen=True, kw_only=True):
    """The fields of a response that say whether the store answered, and how old the data is.

    Attributes:
        live: Whether the store answered. If false, the response shows the last known state, from
            the time `as_of`.
        note: Why the response is not live, or what is wrong with the store; otherwise empty.
        now: The time on the store's clock when the response was made.
        as_of: The time at which the data was current.
    """

    live: bool | None = None
    note: str = ""
    now: str | None = None
    now_ms: int | None = None
    as_of: str | None = None
    as_of_ms: int | None = None


class Error(Response, frozen=True, kw_only=True):
    """Why a request failed.

    Attributes:
        error: What is wrong, in one sentence.
        hint: What to do about it; may be empty.
        rule: The id of the rule that forbids the request; empty for other errors.
    """

    error: str = ""
    hint: str = ""
    rule: str = ""


def iso_time(at_ms: int) -> str:
    """Format a unix time in milliseconds as ISO 8601 in UTC."""
    seconds, rest_ms = divmod(at_ms, 1000)
    moment = datetime.fromtimestamp(seconds, UTC).replace(microsecond=rest_ms * 1000)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


@cache
def _times(kind: type[Response]) -> tuple[str, ...]:
    """Return the names of a response type's fields that hold a time as ISO 8601 text.

    They are recognized by a second field with the same name followed by `_ms`.
    """
    names = kind.__struct_fields__
    return tuple(name for name in names if f"{name}_ms" in names)


@cache
def _converters(kind: type[Response]) -> Mapping[str, Callable[[Any], Any]]:
    """Map each field of a response type to the function that converts a value to its type.

    The text fields of times are left out, because they are derived.
    """
    hints = get_type_hints(kind)
    return {name: _converter(hint) for name, hint in hints.items() if name not in _times(kind)}


def _converter(hint: Any) -> Callable[[Any], Any]:
    """Return a function that converts an internal value to the response field type `hint`."""
    kind: Any = get_origin(hint) or hint
    arguments = get_args(hint)
    if NoneType in arguments:
        (present,) = set(arguments) - {NoneType}
        return _converter(present)
    if kind is tuple:
        convert = _converter(arguments[0])
        return lambda values: tuple(map(convert, values))
    if kind is Way:
        return Way.plain
    if issubclass(kind, Response):
        return lambda value: value if isinstance(value, kind) else kind.of(value)
    return kind if kind in (str, dict) else lambda value: value

"""Finds the version in what a program has answered: plain text, a field of JSON, or a header."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import islice

from peerupgrade.agent.config.settings import HEADER_PREFIX
from peerupgrade.base.reading.texts import check_visible, plain
from peerupgrade.base.wording.foreign_text import clean_text
from peerupgrade.base.wording.secrecy import without_queries
from peerupgrade.errors import ConfigError

_PRODUCT = re.compile(r"[\w.-]+/(\S+)")  # as in `Server: nginx/1.27.0 (Ubuntu)`; RFC 9110, 10.1.5
_LOOKS_LIKE_VERSION = re.compile(r"[vV]?[0-9]+\.[0-9]\S*")
_QUOTED_CHARS_MAX = 60
_SUGGESTIONS_MAX, _DEPTH_MAX = 3, 5


def header_of(field: str) -> str:
    """Return the header that a `version_field` names; "" if it names none."""
    return field.removeprefix(HEADER_PREFIX).strip() if field.startswith(HEADER_PREFIX) else ""


def version_in_header(value: str) -> str:
    """Return the version in the value of a header, without the name of a product before it."""
    product = _PRODUCT.match(value := plain(value))
    return product[1] if product else value


def version_in(text: str, field: str = "") -> str:
    """Return the version in a text; "" if it has none.

    `field` is the path of a field of JSON, such as `build.version`. Without it, the version is the
    field `version` of a JSON object, or else the whole text. An invisible character in the
    version raises `ConfigError`.
    """
    document = _decoded(text)
    is_json = field or isinstance(document, dict)
    version = _value_at(document, field or "version") if is_json else plain(text)
    if not isinstance(version, str) or "\n" in version:
        return ""
    check_visible(f"the version {quoted(version)}", version)
    return version


def quoted(text: str) -> str:
    """Return the beginning of an answer for a message: in quotes, and without secrets."""
    return repr(clean_text(without_queries(text), _QUOTED_CHARS_MAX))


def no_version(where: str, text: str, field: str, headers: Mapping[str, str] | None) -> ConfigError:
    """Build the error for an answer without a version. `headers` is None for a command."""
    problem = f", which has no version in the field {field}" if field else " instead of a version"
    return ConfigError(
        f"{where} returned {quoted(text)}{problem}", hint=field_advice(text, headers)
    )


def field_advice(text: str, headers: Mapping[str, str] | None) -> str:
    """Say how to set `version_field`, if possible with the fields and headers of this answer."""
    if found := list(islice(_candidates(text, headers or {}), _SUGGESTIONS_MAX)):
        return "set version_field to " + " or ".join(map(quoted, found))
    examples = "build.version" if headers is None else "build.version or header:X-Version"
    return f"return the version alone, or name its place in version_field, such as {examples}"


def _decoded(text: str) -> object:
    """Decode JSON, or return None. Numbers stay text, because 1.10 is not the version 1.1."""
    with suppress(ValueError, RecursionError):
        return json.loads(text, parse_float=str, parse_int=str)
    return None


def _children(value: object) -> Mapping[str, object]:
    if isinstance(value, list):
        return {str(at): item for at, item in enumerate(value)}
    return value if isinstance(value, dict) else {}


def _value_at(document: object, path: str) -> object:
    """Return the value at a path of keys and list positions, or None. A key may contain dots."""
    children = _children(document)
    if path in children:
        return children[path]
    for key, child in children.items():
        if path.startswith(f"{key}."):
            value = _value_at(child, path.removeprefix(f"{key}."))
            if value is not None:
                return value
    return None


def _candidates(text: str, headers: Mapping[str, str]) -> Iterator[str]:
    """Yield each value for `version_field` that would find something like a version."""
    yield from _paths(_decoded(text), ())
    for name, value in headers.items():
        if _LOOKS_LIKE_VERSION.fullmatch(value):
            yield HEADER_PREFIX + name


def _paths(value: object, path: tuple[str, ...]) -> Iterator[str]:
    if path and isinstance(value, str) and _LOOKS_LIKE_VERSION.fullmatch(value):
        yield ".".join(path)
    elif len(path) < _DEPTH_MAX:
        # A field with a telling name comes before timestamps and other numbers.
        children = sorted(_children(value).items(), key=lambda one: "version" not in one[0].lower())
        for key, child in children:
            yield from _paths(child, (*path, key))

"""Reads TOML files whose keys are declared settings or options."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from peerupgrade.base.reading.guesses import closest_name
from peerupgrade.base.reading.texts import check_visible, read_file, warn_once
from peerupgrade.errors import ConfigError

# What to do about an error, by the beginning of its text.
_REMEDIES = {
    r"Cannot |Duplicate ": "this is given twice: remove one of them",
    r"Expected '=' ": 'write name = "n1"',
    r"Unterminated |Illegal character": "close the quotes of each text on its line",
    r"Unescaped ": "put the text in single quotes, which keep backslashes",
    r"Invalid value|Expected newline": (
        'put texts in straight quotes: name = "n1"; numbers have no unit'
    ),
}
_DEPTH_MAX = 100
# The parser needs quadratic time and memory for the parts of a key such as a.b.c.
_DEEP_KEY = re.compile(
    rf"""(?:^|[\[{{,])(?:[ \t]*+(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+\.){{{_DEPTH_MAX}}}""",
    re.MULTILINE,
)
_POSITION = re.compile(r"\(at line (\d+), column (\d+)\)$")
_HEADER = re.compile(r"^[ \t]*\[+([^\]\n]+)\]", re.MULTILINE)


def read_toml(
    path: Path,
    known: Collection[str],
    *,
    in_tables: Collection[str] = (),
    harmless: Collection[str] = (),
) -> dict[str, Any]:
    """Read a TOML file of settings, and refuse keys that are unknown or under the wrong header.

    The `known` keys are allowed at the top level, and those `in_tables` in a table, too. A table
    may use a `harmless` key with another meaning, such as a label named `zone`. That gets a warning
    that it may be misplaced, unless the file also sets it at the top level.

    Raises:
        ConfigError: The file cannot be read, is not TOML, or has an unknown or a misplaced key.
    """
    text = read_file(path)
    contents = parse_toml(path, text)
    for key, value in contents.items():
        if key not in known:
            close = closest_name(key, known)
            hint = f"did you mean {close!r}?" if close else f"known keys: {', '.join(known)}"
            if isinstance(value, dict) and value.keys() & set(known):
                hint = f"remove the line [{key}], because these keys stand above all tables"
            raise ConfigError(f"{path} has the unknown key {key!r}", hint=hint)
    headers = {re.sub(r"[\s\"']", "", line) for line in _HEADER.findall(text)}
    for header, table in _tables(contents):
        if header not in headers:
            continue  # a table on one line ends there, so its keys are meant
        for key in (key for key in table if key in known and key not in in_tables):
            where = f"{path} has {key} below [{header}]"
            hint = (
                f"put it above the tables; or write {header} = {{...}} on one line if it is meant"
            )
            if key not in harmless or not (key in contents or isinstance(table[key], str)):
                raise ConfigError(f"{where}, so it would belong to that table", hint=hint)
            if key not in contents:
                warn_once(
                    f"{where}, so it is read as a key of that table, not as a setting: {hint}"
                )
    return contents


def parse_toml(path: Path, text: str) -> dict[str, Any]:
    """Parse the text of a file with any keys, or raise `ConfigError`."""
    try:
        if not _DEEP_KEY.search(text) and _is_shallow(contents := tomllib.loads(text)):
            return contents
    except RecursionError:
        pass
    except ValueError as error:
        if at := _POSITION.search(str(error)):
            char = text.split("\n")[int(at[1]) - 1][int(at[2]) - 1 :][:1]
            check_visible(f"line {at[1]}, column {at[2]} of {path}", char)
        hints = [hint for text, hint in _REMEDIES.items() if re.match(text, str(error))]
        hint = hints[0] if hints else "give a TOML file"
        raise ConfigError(f"cannot read {path}: {error}", hint=hint) from error
    raise ConfigError(
        f"cannot read {path}: it is nested more than {_DEPTH_MAX} levels deep",
        hint="check that this is the right file",
    )


def _is_shallow(value: object, depth: int = 0) -> bool:
    if not isinstance(value, dict | list):
        return True
    inner = value.values() if isinstance(value, dict) else value
    return depth < _DEPTH_MAX and all(_is_shallow(item, depth + 1) for item in inner)


def _tables(contents: Mapping[str, Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield every table of a parsed TOML file, with its dotted name."""
    for name, value in contents.items():
        for table in value if isinstance(value, list) else [value]:
            if isinstance(table, dict):
                yield name, table
        if isinstance(value, dict):
            yield from ((f"{name}.{key}", table) for key, table in _tables(value))

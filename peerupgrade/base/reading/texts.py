"""Reads the texts that people write: files, variables, and versions that programs return.

A text is UTF-8, with or without a byte order mark, and with any line ends. Nothing else is detected
or repaired, because a repair may alter a value. Instead, an error names the cause. All such texts
are read here, and `tests/base/test_texts.py` checks that there is no other way.
"""

from __future__ import annotations

import io
import logging
import os
import re
import unicodedata
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from select import select
from string import whitespace
from urllib.parse import quote

from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError

_PIPE_S = 10.0  # limit for the program that writes to a pipe
_FROM_PIPES: dict[str, bytes] = {}  # what pipes have returned, by path
_QUOTED = re.compile(r"'[^']*'|\"(?:\\.|[^\"\\])*\"")
_COMMENT = re.compile(r"\s#|^#(\s|$)")
_COMMENT_OF_COMMAND = re.compile(r"\s#(\s|$)")  # others may be arguments, such as #operations
_COMMANDS = ("_COMMAND", "_COMMANDS", "_RUN")


def as_text(data: bytes, errors: str = "strict") -> str:
    """Decode UTF-8 as `bytes.decode` does, without a leading mark and with Unix line ends."""
    return io.TextIOWrapper(io.BytesIO(data), "utf-8-sig", errors).read()


def decode(data: bytes, where: str, hint: str = "save it as UTF-8") -> str:
    """Like `as_text`, but raise a `ConfigError` that names `where` and the first wrong line."""
    try:
        text = as_text(data)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
    else:
        if "\0" not in text:  # UTF-16 without a mark would pass as UTF-8 with many of these
            return text
        line = text.count("\n", 0, text.index("\0")) + 1
    raise ConfigError(f"cannot read {where}: line {line} is not UTF-8", hint=hint)


def check_visible(where: str, value: object) -> None:
    """Raise `ConfigError` if a text, or any text in a list or a table, has an invisible character.

    Such characters come from web pages and from joined files. The message shows no other part of
    the value, which may be a secret.
    """
    if isinstance(value, Mapping):
        value = list(value.items())
    if isinstance(value, list | tuple):
        for item in value:
            check_visible(where, item)
    elif isinstance(value, str):
        for char in value:
            if not (char.isprintable() or char in "\t\r\n"):
                raise _invisible(where, char, is_url="://" in value)


def _invisible(where: str, char: str, *, is_url: bool) -> ConfigError:
    if unicodedata.category(char) == "Cs":  # how Python passes on the invalid bytes of a variable
        return ConfigError(f"{where} is not UTF-8", hint="give it in UTF-8")
    name = "byte order mark" if char == "\ufeff" else unicodedata.name(char, "unprintable").lower()
    hint = "remove it, or type an ordinary space there" if char.isspace() else "remove it"
    if is_url:
        hint += f"; if a URL needs it, write {quote(char)}"
    return ConfigError(f"{where} has the invisible character U+{ord(char):04X} ({name})", hint=hint)


def read_file(path: str | Path, what: str = "") -> str:
    """Read a file that a person wrote, or raise `ConfigError` with `what`, the line and cause."""
    if "\n" in str(path):
        what = what or "the settings"
        raise ConfigError(f"cannot read {what}: a text is given", hint="give the path of a file")
    path = whole_path(what or "the path", str(path))
    where = f"{what} {path}".strip()
    try:
        data = _from_pipe(str(path), where) if Path(path).is_fifo() else bounded.file_bytes(path)
    except OSError as error:
        hint = _remedy(path, error)
        raise ConfigError(f"cannot read {where}: {error.strerror}", hint=hint) from error
    return decode(data, where)


def _remedy(path: str, error: OSError) -> str:
    if isinstance(error, bounded.TooLargeError):
        return "check that this is the right file"
    if isinstance(error, PermissionError) and os.name == "posix" and os.geteuid() == 0:
        return f"root without capabilities needs permission like any user: chown root {path}"
    return "give the whole path, because variables are not replaced in it" if "$" in path else ""


@cache
def warn_once(text: str) -> None:
    """Log a warning, unless this process has already logged the same text."""
    logging.getLogger("peerupgrade").warning(text)


def _from_pipe(path: str, where: str) -> bytes:
    """Read a pipe, such as a shell's `<(command)`, and cache the result for later reads.

    The pipe is opened without blocking, because a running agent may reload its settings, and must
    not hang if nothing writes to the pipe. `where` names the file in error messages.
    """
    if path not in _FROM_PIPES:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
            has_writer = bool(select([pipe], [], [], _PIPE_S)[0])
            os.set_blocking(pipe.fileno(), True)
            data = bounded.whole(pipe) if has_writer else b""
        if not data:
            raise ConfigError(
                f"cannot read {where}: it is a pipe with nothing in it",
                hint="start the program that writes to it; or give a file, which can be read again",
            )
        _FROM_PIPES[path] = data
    return _FROM_PIPES[path]


def entries(text: str, where: str) -> Iterator[tuple[int, str]]:
    """Yield the numbered lines of the file `where`, without comments and blank lines.

    An invisible character outside of a comment raises `ConfigError`.
    """
    for number, line in enumerate(text.split("\n"), 1):
        if content := re.sub(r"(^|[ \t])#.*", "", line).strip(whitespace):
            check_visible(f"line {number} of {where}", content)
            yield number, content


def read_value(path: str | Path, what: str) -> str:
    """Like `read_file`, for a file that must have exactly one line, such as a token."""
    value = plain(read_file(path, what))
    check_visible(f"{what} {path}", value)
    if not value:
        raise ConfigError(f"{what} {path} is empty")
    if "\n" in value:
        raise ConfigError(f"{what} {path} has several lines", hint="write only the value into it")
    return value


def variable(name: str) -> str:
    """Return an environment variable without surrounding spaces and quotes, or "" if it is unset.

    Text that looks like a comment stays in the value, because a token may contain " #". But it
    causes a warning, because the env files of containers and systemd units do not remove real
    comments.
    """
    # A variable often has the content of a file, as with a secret that was saved on Windows.
    text = as_text(os.fsencode(os.environ.get(name, "")), "surrogateescape")
    comment = _COMMENT_OF_COMMAND if name.endswith(_COMMANDS) else _COMMENT
    if comment.search(_QUOTED.sub("", text)):
        warn_once(
            f"{name} has a '#', which is read as part of its value. If it begins a comment, put"
            " that on a line of its own; if not, quotes around the value end this warning"
        )
    return plain(text)


def visible_variable(name: str) -> str:
    """Like `variable`, but raise `ConfigError` if the value has an invisible character."""
    check_visible(name, value := variable(name))
    return value


def whole_path(where: str, path: str) -> str:
    """Expand a leading `~/` as a shell does, or raise a `ConfigError` about the setting `where`."""
    if not path.startswith("~/"):
        return path
    with suppress(RuntimeError):
        return str(Path(path).expanduser())
    raise ConfigError(
        f"{where} is {path!r}, but this user has no home directory", hint="give the whole path"
    )


def plain(value: str) -> str:
    """Strip the spaces and quotes that an env file or the like has left around a value."""
    value = value.strip(whitespace)
    first, inner = value[:1], value[1:-1]
    if len(value) < 2 or first not in "\"'" or value[-1] != first or first in inner:
        return value
    return inner.strip(whitespace)

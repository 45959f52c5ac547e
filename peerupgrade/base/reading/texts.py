"""Reads the texts that people write: files, variables, and versions that programs return.

Editors, Windows, spreadsheets and containers save a text in ways of their own: with a byte order
mark, as UTF-16, with other line ends, with the quotes of an env file. All such texts are read here,
so they mean the same everywhere. `tests/base/test_texts.py` checks that there is no other way.
"""

from __future__ import annotations

import codecs
import json
import logging
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from select import select

from peerupgrade.base.reading import bounded
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.errors import ConfigError

_MARKS = (  # UTF-32 first, because its mark begins with that of UTF-16
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_AS_UTF_8 = "save it as UTF-8"
_PIPE_S = 10.0  # limit for the program that writes to a pipe
_FROM_PIPES: dict[str, bytes] = {}  # what pipes have returned, by path
# A whole value in quotes, perhaps behind KEY=; or what is between two blanks, up to such a value.
_ITEM = re.compile(
    r"""[\s,;]*(?:((?:[^\s="',;]+=)?(?:"[^"]*"|'[^']*'))(?=[\s,;]|$)"""
    r"""|(\S+?)(?=\s|$|[,;][^\s="',;]+=["']))"""
)
_JSON = re.compile(r"[\[{]\s*[\"\]}]")
_QUOTED = re.compile(r"'[^']*'|\"(?:\\.|[^\"\\])*\"")
_COMMENT = re.compile(r"\s#|^#(\s|$)")
_COMMENT_OF_COMMAND = re.compile(r"\s#(\s|$)")  # others may be arguments, such as #operations
_NEXT_PAIR = re.compile(r"([,;])(?=[^,;=]+=)")
_NESTED_PAIR = re.compile(r"[^=]+=[^=]+=[^=]")  # dn=CN=a, but not the padding in key=YQ==
_COMMANDS = ("_COMMAND", "_COMMANDS", "_RUN")
_SHELL_VARIABLE = re.compile(r"\$[\w{]")


def decode(data: bytes, errors: str = "strict") -> str:
    """Decode UTF-8, or the encoding of a byte order mark, and normalise the line ends.

    Invalid bytes are handled as by `bytes.decode`.
    """
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), "utf-8")
    text = data.decode(encoding, errors)
    # Concatenated files have byte order marks in the middle, and text that was copied from a web
    # page has non-breaking spaces.
    text = text.replace("\ufeff", "").replace("\xa0", " ")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read_file(path: str | Path, what: str = "") -> str:
    """Read a file that a person wrote, or raise `ConfigError` with `what`, the line and cause."""
    if "\n" in str(path):
        what = what or "the settings"
        raise ConfigError(f"cannot read {what}: a text is given", hint="give the path of a file")
    path = whole_path(what or "the path", str(path))
    where = f"{what} {path}".strip()
    try:
        data = _from_pipe(str(path), where) if Path(path).is_fifo() else bounded.file_bytes(path)
        text = decode(data)
    except OSError as error:
        hint = _remedy(path, error)
        raise ConfigError(f"cannot read {where}: {error.strerror}", hint=hint) from error
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ConfigError(
            f"cannot read {where}: line {line} is not UTF-8", hint=_AS_UTF_8
        ) from error
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise ConfigError(f"cannot read {where}: line {line} is not text", hint=_AS_UTF_8)
    return text


def _remedy(path: str, error: OSError) -> str:
    if isinstance(error, bounded.TooLargeError):
        return "check that this is the right file"
    if isinstance(error, PermissionError) and os.name == "posix" and os.geteuid() == 0:
        return f"root without capabilities needs permission like any user: chown root {path}"
    return ""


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


def entries(text: str) -> Iterator[tuple[int, str]]:
    """Yield the lines of a text with their numbers, without comments and blank lines."""
    for number, line in enumerate(text.split("\n"), 1):
        if content := re.sub(r"(^|\s)#.*", "", line).strip():
            yield number, content


def read_value(path: str | Path, what: str) -> str:
    """Like `read_file`, for a file that must have exactly one line, such as a token."""
    value = plain(read_file(path, what))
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
    text = os.environ.get(name, "")
    comment = _COMMENT_OF_COMMAND if name.endswith(_COMMANDS) else _COMMENT
    if comment.search(_QUOTED.sub("", text)):
        warn_once(
            f"{name} has a '#', which is read as part of its value. If it begins a comment, put"
            " that on a line of its own; if not, quotes around the value end this warning"
        )
    return plain(text)


def whole_path(where: str, path: str) -> str:
    """Expand a leading `~/` as a shell does, unless a file has exactly this name.

    A shell variable or a missing home directory raises a `ConfigError` about the setting `where`.
    """
    if os.path.lexists(path):
        return path
    if _SHELL_VARIABLE.search(path):
        raise ConfigError(
            f"{where} is {path!r}, but variables are not replaced in paths",
            hint="give the whole path; ~/ is the home directory",
        )
    if not path.startswith("~/"):
        return path
    with suppress(RuntimeError):
        return str(Path(path).expanduser())
    raise ConfigError(
        f"{where} is {path!r}, but this user has no home directory", hint="give the whole path"
    )


def plain(value: str) -> str:
    """Strip the spaces and quotes that an env file or the like has left around a value."""
    value = value.replace("\ufeff", "").strip()
    quote, inner = value[:1], value[1:-1]
    if len(value) < 2 or quote not in "\"'" or value[-1] != quote or quote in inner:
        return value
    # A command needs its quotes if the path of its program contains a space.
    is_program = " " in inner and os.access(inner, os.X_OK) and not Path(inner).is_dir()
    return value if is_program else inner.strip()


def items(text: str) -> list[str]:
    """Split the text of a list setting at spaces and commas, or parse it as JSON.

    The text is not split at a comma between the hosts of one URL, or inside the value of a
    KEY=VALUE pair. Quoted text is not split either, and keeps its quotes.
    """
    if _JSON.match(text):
        with suppress(ValueError, RecursionError):
            data = json.loads(text)
            return [f"{key}={data[key]}" if isinstance(data, dict) else str(key) for key in data]
    matches = _ITEM.finditer(text)
    return [
        item
        for match in matches
        for item in ([match[1]] if match[1] else split_at_commas(match[2]))
    ]


def split_at_commas(word: str) -> list[str]:
    """Split a word at the commas that separate items, but not at those inside of URLs or values."""
    if "://" in word:
        pieces = re.split(r",(?=[\w+]+://)", word)
    elif "=" in word:
        pieces = _split_pairs(word)
    else:
        pieces = word.split(",")
    return [item for item in pieces if item]


def _split_pairs(word: str) -> list[str]:
    """Split a word such as `a=1,b=2` into its KEY=VALUE pairs.

    If a value itself contains `=`, the pairs after it belong to that value, so `dn=CN=a,OU=b` is
    one pair.

    But `upgrade=...` always begins a new pair, because that label decides the order in which nodes
    are upgraded.
    """
    first, *rest = _NEXT_PAIR.split(word)
    pairs = [first]
    for separator, pair in zip(rest[::2], rest[1::2], strict=True):
        if _NESTED_PAIR.match(pairs[-1]) and not pair.startswith("upgrade="):
            pairs[-1] += separator + pair
        else:
            pairs.append(pair)
    return pairs


def option_items(word: str) -> list[str]:
    """Split the value of a command-line option that takes a list into its items.

    Quotes prevent the split, as in `KEY="a,b=c"`. The empty list is written `[]`.
    """
    if word == "[]":
        return []
    key, _, value = word.partition("=")
    if _QUOTED.fullmatch(value) and _NEXT_PAIR.search(value):
        return [f"{key}={value[1:-1]}"]
    return split_at_commas(word)


def readings(where: str, words: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each word that could be read as one KEY=VALUE pair or as several.

    The warning says how the word was read. It names only keys, because values may be secret.
    `where` names the setting that has these words.
    """
    for word in words:
        if _NEXT_PAIR.search(_QUOTED.sub("", word).partition("=")[2]):
            keys = [item.partition("=")[0] for item in option_items(word)]
            count = "one item" if len(keys) == 1 else f"{len(keys)} items"
            yield masked(
                f"{where} has a text with two readings, which is taken as {count}"
                f" ({', '.join(keys)}). To be explicit, give the items separately, and write"
                ' KEY="a,b=c" for a value with a comma'
            )


def unquoted_words(text: str) -> list[str]:
    """Split a text into words, leaving out everything that is in quotes."""
    return _QUOTED.sub("", text).split()

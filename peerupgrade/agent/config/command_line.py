"""Splits the commands of settings into arguments; no shell is involved.

A command may contain secrets under any name, so messages name its setting and never quote it.
"""

from __future__ import annotations

import re
import shlex
import signal
from contextlib import suppress
from difflib import get_close_matches
from itertools import pairwise

from peerupgrade.base.reading.texts import check_visible
from peerupgrade.errors import ConfigError

UNKNOWN_STATUS = 256  # one more than the highest exit status
_PLACEHOLDER = re.compile(r"(?<!\$)\{(\w+)\}")
_MARK = "\0"  # no argument can contain it
_QUOTED = re.compile(r"'[^']*'|\"(?:\\.|[^\"\\])*\"|\\.", re.DOTALL)
_NEEDS_SHELL = re.compile(
    r"(?<!\S)(?:\d*[<>]\S*|&&|\|\|?|&|;|~/\S*)(?!\S)|(?<=\S);(?!\S)|\$[\w({]|`"
)
_OPERATOR = re.compile(r"\d*[<>]+|[&|]+|.")
# In place of the hyphen of an option, or of the quote behind `sh -c`. Elsewhere they may be text.
_TYPOGRAPHIC = re.compile(r"(?<!\S)[–—](?=\w)|(?<= -c )[“”„‘’]")  # noqa: RUF001


def without_quoted(command: str) -> str:
    """Return a command with empty quotes in place of everything that is quoted or escaped."""
    return _QUOTED.sub("''", command)


def split_command(where: str, command: str) -> list[str]:
    """Split a command as a shell would; raise `ConfigError` if it is invalid or needs one."""
    problem = _NEEDS_SHELL.search(without_quoted(command))
    if problem is not None:
        operator = _OPERATOR.findall(problem.group())[0]
        raise ConfigError(
            f"{where} has {operator!r}, but it runs without a shell",
            hint="use sh -c '...' around the command, or quote it if it is an argument",
        )
    problem = _TYPOGRAPHIC.search(without_quoted(command))
    if problem is not None:
        raise ConfigError(
            f"{where} has {problem.group()!r}, which is neither a quote nor a hyphen for programs",
            hint="write ', \" or -: text programs and web pages replace them",
        )
    try:
        argv = shlex.split(command)
    except ValueError as error:
        raise ConfigError(f"{where} cannot be split", hint=str(error)) from error
    if not argv:
        raise ConfigError(f"{where} is empty", hint="give a program and its arguments")
    # A no-break space looks as if it separated two words, also in the script behind `sh -c`.
    scripts = [word for option, word in pairwise(argv) if re.fullmatch("-[a-z]*c", option)]
    check_visible(where, [without_quoted(text).replace(_MARK, "") for text in (command, *scripts)])
    return argv


def with_version(setting: str, command: str, version: str) -> str:
    """Return a command with `{version}` replaced, in a form that splits into the same arguments.

    The command is split first, so the version can neither add an argument nor end a quotation.
    """
    if "{version}" not in command:
        return command
    # Mark the places before the split, which would turn an escaped \{version\} into one, too.
    words = split_command(setting, command.replace("{version}", _MARK))
    return shlex.join(word.replace(_MARK, version) for word in words)


def check_placeholders(where: str, command: str, *known: str, others: bool = False) -> None:
    """Raise `ConfigError`, with the closest match, if a placeholder is not `known`.

    With `others`, the command may have braces of its own, as in `awk '{print}'`. Then only names
    that resemble a known one are refused.
    """
    for name in _PLACEHOLDER.findall(command):
        if name not in known:
            close = get_close_matches(name, known, n=1)
            if close:
                raise ConfigError(
                    f"{where} has the unknown placeholder {{{name}}}",
                    hint=f"did you mean {{{close[0]}}}?",
                )
            if not others:  # the braces may be part of a password
                raise ConfigError(
                    f"{where} has an unknown placeholder in braces",
                    hint="the only placeholder is {version}",
                )


def exit_words(status: int, ended: str = "exited") -> str:
    """Describe an exit status in words, such as "exited with status 1".

    `ended` is the verb to use. A negative status is described as the signal that killed the
    process.
    """
    if status == UNKNOWN_STATUS:
        return f"{ended} with an unknown status"
    if status >= 0:
        return f"{ended} with status {status}"
    with suppress(ValueError):
        return f"was killed by {signal.Signals(-status).name}"
    return f"was killed by signal {-status}"

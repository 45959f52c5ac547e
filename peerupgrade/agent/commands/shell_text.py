"""Finds the programs that a command runs, also behind `sudo`, in `sh -c` and in shell scripts.

This is not a shell parser. It recognizes the usual ways to write a command, and callers must be
safe if it misses one.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import dropwhile, pairwise
from pathlib import Path
from typing import NamedTuple

from peerupgrade.agent.config.working_directory import find_program, located
from peerupgrade.base.reading import bounded

SHELL = re.compile(r"(ba|da|a|k|z)?sh")
# What may precede a program: words of the shell, and variables.
_PREFIX = re.compile(r"if|then|elif|else|while|until|do|exec|!|\{|\w+=.*")
_STARTERS = re.compile(
    r"sudo|doas|su|env|nohup|setsid|nice|ionice|timeout|flock|chroot|nsenter|busybox|systemd-run"
)
_SEPARATORS = "();&|\n"
_COMMENT = re.compile(r"(?m)(?:^|(?<=\s))#.*$")
_SHELL_SCRIPT = re.compile(rb"#![^\n]*[/ ](ba|da|a|k|z)?sh\b")
_SUCCEEDS = (["exit"], ["then", "exit"], ["exit", "0"])
_DEPTH_MAX = 4  # scripts may call each other
_FIRST_BYTES = 256


class Call(NamedTuple):
    """A program that a command may run. It `is_last` if every successful run ends with it."""

    argv: Sequence[str]
    is_last: bool


def calls(argv: Sequence[str], *, is_last: bool = True, depth: int = 0) -> Iterator[Call]:
    """Yield the command `argv`, and each that it may run through `sudo`, `sh -c` or a script.

    The commands are found by reading text, and nothing is run. `is_last` says whether every
    successful run of the enclosing script ends with this command. `depth` counts the enclosing
    commands, to limit the recursion.
    """
    argv = [*dropwhile(_PREFIX.fullmatch, argv)]
    if not argv or depth > _DEPTH_MAX:
        return
    yield Call(argv, is_last)
    name = Path(argv[0]).name
    if _STARTERS.fullmatch(name):  # each has its own options, so any word may be the program
        for start in range(1, len(argv)):
            if _is_program(argv[start]) and not _STARTERS.fullmatch(argv[start]):
                yield from calls(argv[start:], is_last=is_last, depth=depth + 1)
                break
    for inner in _commands_in(_script_of(argv)):
        yield from calls(inner.argv, is_last=is_last and inner.is_last, depth=depth + 1)


def _is_program(word: str) -> bool:
    """Check whether an argument of a wrapper such as sudo is a program, not an option."""
    # sudo also finds these in sbin, which may not be in the agent's PATH.
    return find_program(word) is not None or word in ("reboot", "shutdown", "systemctl")


def _script_of(argv: Sequence[str]) -> str:
    """Return the text that a shell runs for a command; "" if it is not a shell script."""
    name, path = Path(argv[0]).name, find_program(argv[0])
    with suppress(OSError, ValueError):
        if SHELL.fullmatch(name) or name in ("su", "flock", ".", "source"):
            for option, text in pairwise(argv[1:]):
                if re.fullmatch(r"-[a-z]*c", option):
                    return text
            files = (Path(located(word)) for word in argv[1:])
            script = next((file for file in files if file.is_file()), None)
            return "" if script is None else bounded.file_text(script)
        if path is not None:
            with Path(path).open("rb") as file:
                if _SHELL_SCRIPT.match(file.read(_FIRST_BYTES)):
                    return bounded.file_text(path)
    return ""


def _commands_in(script: str) -> list[Call]:
    """Split a shell script into its simple commands, stopping at any unbalanced quote."""
    text = _COMMENT.sub("", script).replace("\\\n", " ")
    words = shlex.shlex(text, posix=True, punctuation_chars=_SEPARATORS)
    words.whitespace, words.whitespace_split, words.commenters = " \t\r", True, ""
    commands: list[tuple[str, list[str]]] = [("", [])]  # each with the separator before it
    with suppress(ValueError):
        for word in words:
            if word and not word.strip(_SEPARATORS):
                commands.append((word, []))
            else:
                commands[-1][1].append(word)
    commands = [(separator, argv) for separator, argv in commands if argv]
    last_chain = next(
        (separator for separator, _argv in reversed(commands) if separator.strip() != "&&"), ""
    )
    may_end_early = "||" in last_chain or any(
        argv[-2:] in _SUCCEEDS for _separator, argv in commands
    )
    return [
        Call(argv, is_last=argv is commands[-1][1] and not may_end_early)
        for _separator, argv in commands
    ]

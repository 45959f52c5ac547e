"""Declares a command beside its function, whose docstring is the help.

`scripts/reference` collects all of them in `commands.json`, because Python can strip docstrings,
and importing every command would take longer than most of them run.
"""

from __future__ import annotations

from collections.abc import Callable
from inspect import iscoroutinefunction
from typing import Any, NamedTuple, TypeVar, cast

_F = TypeVar("_F", bound=Callable[..., Any])


class Declared(NamedTuple):
    """The function of a command, together with the arguments of its `@command` decorator."""

    words: str
    run: Any  # the function
    responds: str
    prints: str
    common: str


DECLARED: list[Declared] = []  # of all modules that were imported


def command(
    words: str, *, responds: str = "", prints: str = "", common: str = ""
) -> Callable[[_F], _F]:
    """Decorator: make a function a command of the command line, with its docstring as help.

    Its docstring begins with a sentence, which is also shown in the list of commands. After further
    paragraphs, a section `Examples:` has command lines that can be pasted.

    Args:
        words: The words after `peerupgrade` on the command line.
        responds: The endpoint of the HTTP API whose response `-o json` prints, or "" if the command
            asks no node.
        prints: The type of any other JSON that the command prints, as `module:name`.
        common: The options that `--help` explains, if there are too many to explain all. It then
            shows only the first of the further paragraphs, too.
    """

    def declare(run: _F) -> _F:
        DECLARED.append(Declared(words, run, responds, prints, common))
        if not iscoroutinefunction(run):
            return run
        # Imported here, because it loads asyncio, which the other commands do not need.
        from peerupgrade.cli.terminal.interruption import woken_by_signals

        return cast("_F", woken_by_signals(run))

    return declare

"""Makes the commands in a message fit to be pasted where the question was asked.

Nodes word their remedies without knowing how they were reached. If the operator gave `--cluster` or
`--server`, a remedy without that option would fail, or change another cluster. The remedies are
sentences, also those of older releases, so the commands in them are found by their words.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from functools import cache

# A command ends at punctuation, or where its sentence goes on with one of these words.
_PROSE = "and|begins|checks|if|lists|names|on|or|says|shows|then|there|to|with"
_ARGUMENT = r"""'[^']*'|"[^"]*"|[^\s;`()'"]*[^\s;`()'",.:]|\.\.\."""

_kept: dict[str, str] = {}


def keep_options(options: Mapping[str, str]) -> None:
    """Add these options, such as `--cluster`, to the commands in all later messages."""
    _kept.clear()
    _kept.update(options)


def pasteable(text: str, space: str = " ") -> str:
    """Complete the commands in a text, and write their spaces as `space`."""
    if "peerupgrade " not in text:
        return text
    return _commands().sub(lambda found: _completed(found).replace(" ", space), text)


def _completed(found: re.Match[str]) -> str:
    command, words = found[0], found[0].split()
    # A command for another machine or node has only its cluster in common with this one.
    is_elsewhere = found.string.startswith((" there", " on "), found.end())
    is_elsewhere |= any(option in words for option in ("--node", "--server", "--store"))
    options = [
        f"{option} {shlex.quote(value)}"
        for option, value in _kept.items()
        if option not in words and (option == "--cluster" or not is_elsewhere)
    ]
    if not options:
        return command
    return " ".join(("peerupgrade", command.removeprefix("peerupgrade "), *options))


@cache
def _commands() -> re.Pattern[str]:
    """Return the pattern of the commands that ask a node, with their arguments."""
    from peerupgrade.cli.commands import GROUPS  # it loads the parser

    names = "|".join(one.words for group in GROUPS.values() for one in group if one.responds)
    start = r"\bpeerupgrade |(?:(?<=, or )|(?<=: ))(?=upgrade )"  # alternatives omit the first word
    argument = rf" (?!(?:{_PROSE})(?![\w.-]))(?:{_ARGUMENT})"
    return re.compile(rf"(?:{start})(?:{names})(?:\|\w+)*(?![\w-])(?:{argument})*")

"""Makes the commands in a message fit to be pasted where the question was asked.

Nodes word their remedies without knowing how they were reached. If the operator gave `--cluster` or
`--server`, a remedy without that option would fail, or change another cluster. The remedies are
sentences, so the commands in them are found by their words.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cache

from peerupgrade.base.wording.quoting import PROSE, shell_word

_AT_END = r"(?=[;,`]| --|$)"  # no sentence goes on here, so the word before is an argument
_QUOTED = r"""(?:\$?'[^']*'|"[^"]*")+"""
_ARGUMENT = rf"""{_QUOTED}|[^\s;`()'"]*[^\s;`()'",.:](?:\.(?=[;,`]| --))?|\.\.\."""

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


def keep_commands_whole(text: str, space: str) -> str:
    """Write the spaces of the commands in a text as `space`, and change nothing else."""
    if "peerupgrade " not in text:
        return text
    return _commands().sub(lambda found: found[0].replace(" ", space), text)


def _completed(found: re.Match[str]) -> str:
    command = found[0].removeprefix("peerupgrade ")
    words = re.findall(rf"{_QUOTED}|\S+", command)
    end = words.index("--") if "--" in words else len(words)  # no option may follow it
    words, positional = words[:end], words[end:]
    # A command for another machine or node has only its cluster in common with this one.
    is_elsewhere = found.string.startswith((" there", " on "), found.end())
    is_elsewhere |= any(option in words for option in ("--node", "--server", "--store"))
    options = [
        f"{option} {shell_word(value)}"
        for option, value in _kept.items()
        if option not in words and (option == "--cluster" or not is_elsewhere)
    ]
    if not options:
        return found[0]
    return " ".join(("peerupgrade", *words, *options, *positional))


@cache
def _commands() -> re.Pattern[str]:
    """Return the pattern of the commands that ask a node, with their arguments."""
    from peerupgrade.cli.commands import GROUPS  # it loads the parser

    names = "|".join(one.words for group in GROUPS.values() for one in group if one.responds)
    start = r"\bpeerupgrade |(?:(?<=, or )|(?<=: ))(?=upgrade )"  # alternatives omit the first word
    prose = rf"(?:there|(?:{PROSE})(?!{_AT_END}))(?![\w.-]|[:,/@=+%]\S)"
    argument = rf" (?!{prose})(?:{_ARGUMENT})"
    return re.compile(rf"(?:{start})(?:{names})(?:\|\w+)*(?![\w-])(?:{argument})*")

"""Tells whether this process has imported the application only to run a tool's command.

An application may start its node when it is imported, and tools import it, too. `flask db current`
must not apply a revision, least of all one that the operator has just downgraded.

Nothing shows at the start that a process *will* serve: a worker or a server may be any script, and
need not guard its work. So the commands are recognized instead, and every other process counts as a
server. That includes an application's own commands, whose code needs the new columns, too.
"""

from __future__ import annotations

import re
import sys
from itertools import pairwise
from pathlib import Path

from peerupgrade.tricks.peeking import is_any_thread_in

_ALEMBIC_COMMANDS = re.compile(
    "branches|check|current|downgrade|edit|heads|history|init|merge|migrate|revision|show|stamp"
    "|upgrade"
)
_FLASK_OPTIONS_WITH_VALUE = ("-A", "--app", "-e", "--env-file")


def is_mere_command() -> bool:
    """Return True in a command that manages the schema, inspects the application, or is a shell."""
    # All threads are searched, because the node may start in a thread of its own while `env.py`
    # waits for it.
    is_in_alembic = is_any_thread_in("alembic.command")
    return hasattr(sys, "ps1") or is_in_alembic or _is_tool_command_line(*sys.argv or [""])


def _is_tool_command_line(script: str, *words: str) -> bool:
    path = Path(script)
    program = path.parent.name if path.stem == "__main__" else path.stem
    if program == "alembic" or "--help" in words:
        return True
    if program == "celery":
        return {"worker", "beat"}.isdisjoint(words)
    if program in ("flask", "quart"):
        plain = [
            word
            for before, word in pairwise(("", *words))
            if not word.startswith("-") and before not in _FLASK_OPTIONS_WITH_VALUE
        ]
        group, command, *_ = *plain, "", ""
        # An application may give the group `db` another name.
        return group in ("", "db", "routes", "shell") or bool(_ALEMBIC_COMMANDS.fullmatch(command))
    # A script such as manage.py may offer the same commands.
    return words[:1] in (("routes",), ("shell",)) or any(
        group in ("db", "database") and _ALEMBIC_COMMANDS.fullmatch(command)
        for group, command in pairwise(words)
    )

"""Lets agents report configured commands that cannot run, such as scripts that are missing.

Theory of operation: each agent checks its own commands regularly, and writes changes to the store.
So every node can name the failing commands of all agents before an upgrade begins.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

import msgspec

from peerupgrade.adapters.ports import Store
from peerupgrade.base.wording.foreign_text import to_json
from peerupgrade.errors import ConfigError, PeerUpgradeError

BOOK = "commands"
_INTERVAL_S = 10.0


async def report_failing_commands(
    name: str, store: Store, find: Callable[[], Iterable[ConfigError]]
) -> None:
    """Keep telling the store which of an agent's commands cannot run. `find` gets a thread."""
    reported = None
    while True:
        problems = await asyncio.to_thread(
            lambda: [(error.message, error.hint) for error in find()]
        )
        if problems != reported:
            text = to_json(problems).decode() if problems else ""
            with suppress(PeerUpgradeError):  # the next round repeats it
                await store.write_notes(BOOK, {name: text})
                reported = problems
        await asyncio.sleep(_INTERVAL_S)


async def read_failing_commands(store: Store) -> dict[str, list[ConfigError]]:
    """Return by node the errors of commands that cannot be run, or raise `UnavailableError`."""
    return {name: _errors_in(text) for name, text in (await store.read_notes(BOOK)).items()}


def _errors_in(note: str) -> list[ConfigError]:
    try:
        problems = msgspec.json.decode(note, type=list[tuple[str, str]])
    except msgspec.MsgspecError as error:
        problems = [(f"its note about its commands is damaged ({error})", "replace its agent")]
    return [ConfigError(message, hint=hint) for message, hint in problems]

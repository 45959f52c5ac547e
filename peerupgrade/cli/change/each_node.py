"""Repeats a request for each node that a command names."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from peerupgrade.core.model.names import names_in_prose
from peerupgrade.errors import PeerUpgradeError

T = TypeVar("T")


async def send_for(name: str, names: Sequence[str], send: Callable[..., Awaitable[T]]) -> T:
    """Return `send(name=name)`, for one of the distinct `names` that are handled in their order.

    An error ends the command, so it also names the later nodes. Otherwise they would seem done.
    """
    try:
        return await send(name=name)
    except PeerUpgradeError as error:
        if later := names[names.index(name) + 1 :]:
            verb = "was" if len(later) == 1 else "were"
            untried = f"{names_in_prose(later, len(later))} {verb} not tried"
            error.hint = f"{error.hint}; {untried}" if error.hint else untried
        raise

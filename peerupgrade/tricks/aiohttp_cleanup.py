"""Lets a node stop after everything else in an aiohttp application."""

from contextlib import AsyncExitStack
from typing import Any

from aiohttp import web


class Cleanup:
    """Work that follows all handlers of an application's `on_cleanup`, even if one of them fails.

    No handler can be sure to be the last, because applications add more of them in their startup.
    So the method that sends the signal is extended.
    """

    def __init__(self, app: web.Application) -> None:
        self.last, self.is_sent = AsyncExitStack(), False
        kind = type(app.on_cleanup)

        async def send(*args: Any) -> None:
            self.is_sent = True
            async with self.last:
                await kind.send(*args)

        app.on_cleanup.__class__ = type(kind.__name__, (kind,), {"__slots__": (), "send": send})

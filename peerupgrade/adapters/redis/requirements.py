"""Names the commands for whose lack a server cannot be the store."""

from __future__ import annotations

from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.errors import ReplyError
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.scripts import Script
from peerupgrade.adapters.redis.url import StoreUrl
from peerupgrade.errors import ConfigError

_LACKING = Script("lacking")


async def require_commands(connection: StoreConnection, url: StoreUrl, keys: Keys) -> None:
    """Check that the server lets scripts run the commands that the store needs.

    A failed script rarely says which command was refused, so each one is tried.

    Raises:
        ConfigError: The server lacks a command.
        ReplyError: It runs no script at all.
    """
    failed = await connection.run(_LACKING, [keys.probe])
    lacking = {command: text for command, text in failed if ReplyError(text).lacks_command}
    if lacking:
        names = ", ".join(lacking) + (" for streams" if "XADD" in lacking else "")
        raise ConfigError(
            f"{url} cannot be the store, because it does not let scripts run {names}"
            f' ("{next(iter(lacking.values()))}")',
            hint="give this user the necessary permissions, or choose another server;"
            " see peerupgrade guide store",
        )

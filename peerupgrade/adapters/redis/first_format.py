"""Converts what peerupgrade 0.1.0 has stored in Redis; see `adapters/migrations/`."""

from __future__ import annotations

import logging

import msgspec

from peerupgrade.adapters.migrations.first_format import convert_store
from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.scripts import Script
from peerupgrade.errors import ServerRefusesError

_log = logging.getLogger("peerupgrade")

_SCRIPT = Script("_clock", "_server", "first_format")


async def convert_first_format(connection: StoreConnection, keys: Keys) -> None:
    """Convert a cluster's state in Redis from the format of peerupgrade 0.1.0 to today's.

    One script replaces the whole state, so an interruption cannot leave it half converted.

    Raises:
        ServerRefusesError: A node of an older release still runs.
        DataError: A stored value cannot be read.
    """
    names = (keys.record, keys.members, keys.steps, keys.lock, keys.collections)
    answer = await connection.run(_SCRIPT, names, "")
    while answer[0] == "read":  # again, if it has changed meanwhile
        _, digest, *hashes = answer
        contents = (dict(zip(flat[::2], flat[1::2], strict=True)) for flat in hashes)
        answer = await connection.run(
            _SCRIPT, names, digest, msgspec.json.encode(convert_store(*contents))
        )
        if answer[0] == "converted":
            _log.info(
                "What an older release of peerupgrade had stored for cluster %r was converted.",
                keys.cluster,
            )
    if answer[0] == "in_use":
        raise ServerRefusesError(
            f"cluster {keys.cluster!r} is still used by nodes with peerupgrade 0.1.0, which cannot"
            f" read newer data (master: {answer[1] or 'unknown'})",
            hint="stop all of them; then this node converts the data and starts",
        )

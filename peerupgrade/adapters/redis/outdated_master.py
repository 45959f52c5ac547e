"""Finds out whether a node would join a master that has an outdated release of peerupgrade.

Only a master of this release waits for such members; see `core/raising/outdated_peers.py`. An
outdated master would raise the acting version beside this node, so the node does not join it.
"""

from __future__ import annotations

import asyncio

from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.core.messages.requests import Admit
from peerupgrade.core.model.member import Member
from peerupgrade.core.raising.outdated_peers import is_outdated_peer

_WAIT_MS_MAX = 30_000  # several times the default duration of the lock


async def is_in_the_way(
    client: StoreClient, keys: Keys, master: Member, epoch: int, joining: Admit
) -> bool:
    """True if the master of `epoch` is an outdated peer of this node, and still runs.

    A master that was killed leaves its entry and its lock. So this waits until the lock would have
    expired, and sees whether its holder has renewed it.
    """
    is_peer = master.id != joining.id and master.release != joining.release
    if not (is_peer and is_outdated_peer(master)):
        return False
    async with client.use("read the master's lock") as connection:
        token = await connection.ask(b"GET", keys.lock)
        left_ms = await connection.ask(b"PTTL", keys.lock)
    if not token:
        return False
    await asyncio.sleep(min(left_ms + 50, _WAIT_MS_MAX) / 1000)
    async with client.use("read the master's lock") as connection:
        later_token = await connection.ask(b"GET", keys.lock)
        later_epoch = await connection.ask(b"HGET", keys.record, "epoch")
    # The token may have been that of a successor, which had not written its epoch yet.
    return (later_token, later_epoch) == (token, str(epoch))

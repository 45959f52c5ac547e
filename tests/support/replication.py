"""Waiting for a replica."""

from tests.support.operator_client import operator_client
from tests.support.waiting import eventually


async def until_replicated(primary_url):
    """Wait until a replica has confirmed everything that its primary has.

    A replica says that its link is up before the primary counts it, and sends it further writes.
    """
    async with operator_client(primary_url) as raw:

        async def confirmed():
            # Redis 7.0 may send a new replica nothing until the next write, or its ping after 10 s.
            await raw.set("replicated", "")
            await raw.delete("replicated")
            return await raw.wait(1, 100)

        await eventually(confirmed, interval_s=0)

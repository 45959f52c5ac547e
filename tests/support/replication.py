"""Waiting for a replica."""

from tests.support.operator_client import operator_client
from tests.support.waiting import eventually


async def until_replicated(primary_url):
    """Wait until a replica has confirmed everything that its primary has.

    A replica says that its link is up before the primary counts it, and sends it further writes.
    """
    async with operator_client(primary_url) as raw:
        await raw.set("replicated", "")
        await raw.delete("replicated")
        await eventually(lambda: raw.wait(1, 100), interval_s=0)

"""The client of somebody who looks after a server: redis-py, apart from the package's own."""

from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff


def operator_client(url):
    """One that never repeats a command."""
    return Redis.from_url(url, decode_responses=True, protocol=2, retry=Retry(NoBackoff(), 0))


async def url_without(url, *commands):
    """Create a user who may do everything but these commands, and return that user's URL."""
    user = "-".join(("without", *commands))
    rules = ("on", ">restricted", "~*", "&*", "+@all", *(f"-{command}" for command in commands))
    async with operator_client(url) as raw:
        await raw.execute_command("ACL", "SETUSER", user, *rules)
    return f"{url.partition('://')[0]}://{user}:restricted@{url.partition('@')[2]}"

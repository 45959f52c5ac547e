"""Members that use pub/sub of Redis, as a team would write them with redis-py."""

from __future__ import annotations

from collections.abc import AsyncIterator

from redis.asyncio import Redis

from benchmarks.peers.same_work import Members
from peerupgrade.loadtest.processes import run_worker


class RedisMessenger:
    """See `same_work.Messenger`."""

    def __init__(self, client: Redis) -> None:
        self._client = client

    async def send(self, topic: str, sender: str, text: str) -> None:
        """See `same_work.Messenger`."""
        await self._client.publish(f"bench:{topic}", text)

    async def listen(self, topic: str) -> AsyncIterator[str]:
        """See `same_work.Messenger`."""
        subscriber = self._client.pubsub()
        await subscriber.subscribe(f"bench:{topic}")
        messages = subscriber.listen()
        await anext(messages)  # the confirmation
        return (message["data"] async for message in messages)


class RedisMembers(Members):
    """Operations of the process."""

    @staticmethod
    async def connect(where: str) -> RedisMessenger:
        """Connect to the server at a URL."""
        return RedisMessenger(Redis.from_url(where, decode_responses=True))


if __name__ == "__main__":
    run_worker(RedisMembers)

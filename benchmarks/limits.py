"""Latency of a plain PUBLISH to subscribers with redis-py, in the processes of the nodes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from redis.asyncio import Redis

from peerupgrade.loadtest.crowd import quiet_s
from peerupgrade.loadtest.processes import WorkerProcess, ask_all

_CHANNEL = "bench:redis-py"
_PAYLOAD = b"x" * 1000  # about the size of a cluster record
_TIMEOUT_S = 20.0


async def subscribe(store: str, workers: Sequence[WorkerProcess], count: int) -> None:
    """Start subscribers."""
    shares = [len(range(count)[at :: len(workers)]) for at in range(len(workers))]
    for worker, share in zip(workers, shares, strict=True):
        await worker.ask("subscribe", store=store, channel=_CHANNEL, count=share)


async def to_last_subscriber(client: Redis, workers: Sequence[WorkerProcess], count: int) -> float:
    """Measure the seconds from a PUBLISH to the last subscriber.

    Results are only read after a while, because reading them would delay the subscribers.
    """
    began_s = time.monotonic()
    await client.publish(_CHANNEL, _PAYLOAD)
    received_s: list[float] = []
    async with asyncio.timeout(_TIMEOUT_S):
        while len(received_s) < count:
            await asyncio.sleep(quiet_s(count))
            received_s += [at for one in await ask_all(workers, "received") for at in one]
    return max(received_s) - began_s

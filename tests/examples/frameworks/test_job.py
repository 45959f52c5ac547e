"""The test of a job, while an old node keeps the cluster at 1.0 and afterwards."""

import asyncio
from unittest.mock import AsyncMock

from arq_app import invite, node, send_mail, sent

import peerupgrade


def test_a_copy_is_sent_once_every_worker_has_2_0():
    asyncio.run(invite_twice())


async def invite_twice():
    redis = AsyncMock(expires_extra_ms=86_400_000)  # arq's client
    old = peerupgrade.Node(peerupgrade.Settings(name="old", cluster="shop", installed="1.0"))
    async with old, node:
        await invite(redis, "ann")
        assert "copies" not in redis.enqueue_job.await_args.kwargs
        await old.stop()
        await node.wait_settled("2.0")
        await invite(redis, "ann")
        assert redis.enqueue_job.await_args.kwargs["copies"] == ["archive"]
        await send_mail({}, "ann", copies=["archive"])
        assert sent == ["ann, archive"]

"""The test of a job, at 1.0 and afterwards."""

import asyncio
from unittest.mock import AsyncMock

from arq_app import invite, node, send_mail, sent

from peerupgrade.testing import acting_at, stand_alone

stand_alone(node)


def test_a_copy_is_sent_once_every_worker_has_2_0():
    redis = AsyncMock(expires_extra_ms=86_400_000)  # arq's client
    with acting_at(node, "1.0"):
        asyncio.run(invite(redis, "ann"))
    assert "copies" not in redis.enqueue_job.await_args.kwargs
    asyncio.run(invite(redis, "ann"))
    assert redis.enqueue_job.await_args.kwargs["copies"] == ["archive"]
    asyncio.run(send_mail({}, "ann", copies=["archive"]))
    assert sent == ["ann, archive"]

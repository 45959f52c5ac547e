"""A forked process asks its parent through a relay. A thread stands in for the child."""

import asyncio
from contextlib import contextmanager

import pytest

from peerupgrade.runtime.forks.relay import Relay
from tests.support.waiting import WAIT_S

pytestmark = pytest.mark.asyncio


@contextmanager
def relay_to(answer):
    loop = asyncio.get_running_loop()
    relay = Relay(loop, answer)
    with relay._requests, relay._to_parent:  # in a worker, they stay open until it ends
        yield relay
        loop.remove_reader(relay._requests)


async def test_each_request_gets_its_own_reply():
    second_is_answered = asyncio.Event()

    async def answer(request):
        if request == b"first":
            await second_is_answered.wait()
        second_is_answered.set()
        return request.upper()

    with relay_to(answer) as relay:
        asked = (asyncio.to_thread(relay.ask, one, WAIT_S) for one in (b"first", b"second"))
        assert await asyncio.gather(*asked) == [b"FIRST", b"SECOND"]


async def test_a_child_gives_up_on_a_parent_that_answers_too_late():
    async def answer(_request):
        await asyncio.sleep(WAIT_S)
        return b"late"

    with relay_to(answer) as relay, pytest.raises(TimeoutError):
        await asyncio.to_thread(relay.ask, b"request", 0.05)

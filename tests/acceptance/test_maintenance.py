"""Work on machines with real agents, by other tools."""

import asyncio

import pytest

from peerupgrade.errors import ExitCode
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


async def test_a_slot_is_returned_after_a_restart_that_the_probes_have_missed(agents):
    async def listen(port):
        return await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", port)

    async def is_healthy():
        return (await agents.members("a"))["a"]["health"]["state"] == "healthy"

    async def is_returned():
        return (await agents.ask("a", "slot", "return", "a"))[0] == ExitCode.OK

    async with await listen(0) as program:
        port = program.sockets[0].getsockname()[1]
        await agents.form("a", health_address=f"127.0.0.1:{port}", health_interval_s="0.5")
        await eventually(is_healthy)
        await agents.ask("a", "slot", "take", "a")
        assert not await is_returned()
    async with await listen(port):
        await eventually(is_returned, 30)

"""The guide's fence keeps an old master out of PostgreSQL, and never the current one."""

import asyncio
import signal
import sys
from contextlib import AsyncExitStack
from pathlib import Path
from urllib.parse import urlsplit

import asyncpg
import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.guide.blocks import blocks
from tests.support.postgres import IS_INSTALLED, postgres
from tests.support.process import send_signal
from tests.support.proxy import Proxy
from tests.support.waiting import WAIT_S

pytestmark = pytest.mark.skipif(not IS_INSTALLED, reason="apt install postgresql")
TABLE, FENCE = (block.text for block in blocks("peers") if block.language == "sql")


@pytest.fixture(scope="module")
def port():
    with postgres() as url:
        yield urlsplit(url).port


def address(port, database="postgres"):
    return f"postgresql://postgres@127.0.0.1:{port}/{database}"


async def connect(stack, port, database="postgres"):
    connection = await asyncpg.connect(address(port, database))
    stack.push_async_callback(connection.close)
    return connection


async def run_master(stack, store, port, stop):
    """Start a node, and wait until its job has committed, and stopped in its next transaction."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, Path(__file__).with_name("fenced_job.py"), address(port), FENCE, stop),
        env={"PEERUPGRADE_STORE": store, "PEERUPGRADE_QUARANTINE_S": "0"},
        stdout=asyncio.subprocess.PIPE,
    )
    stack.push_async_callback(process.communicate)
    stack.callback(send_signal, process, signal.SIGKILL)
    assert await asyncio.wait_for(process.stdout.readline(), WAIT_S) == b"stopped\n"


@pytest.mark.asyncio
async def test_each_new_master_commits_whatever_became_of_the_last(port, tmp_path):
    async with AsyncExitStack() as stack:
        database = await connect(stack, port)
        await database.execute(f"{TABLE} CREATE TABLE work (id serial, epoch bigint)")
        async with EmbeddedServer(tmp_path / "store", tcp=True) as store:
            to_database, to_store = [
                await stack.enter_async_context(Proxy(("127.0.0.1", target)))
                for target in (port, urlsplit(store.url).port)
            ]
            cut_off = store.url.replace(f":{to_store.target[1]}", f":{to_store.port}")
            await run_master(stack, cut_off, to_database.port, "waits")
            to_database.hold()
            to_store.hold()
            for stop in ("while receiving", "while sending", "between statements"):
                await run_master(stack, store.url, port, stop)
        async with EmbeddedServer(tmp_path / "new store") as store:
            await run_master(stack, store.url, port, "waits")
        epochs = [epoch for (epoch,) in await database.fetch("SELECT epoch FROM work ORDER BY id")]
        assert len(set(epochs)) == 5
        assert epochs == sorted(epochs)


@pytest.mark.asyncio
async def test_the_fence_ends_only_transactions_that_are_in_the_way(port):
    async def begin(name, epoch):
        connection = await connect(stack, port, name)
        return connection, await connection.execute(f"BEGIN; {FENCE.replace(':epoch', epoch)}")

    async with AsyncExitStack() as stack:
        server = await connect(stack, port)
        await server.execute("CREATE DATABASE shop")
        first = await connect(stack, port, "shop")
        await first.execute(f"{TABLE} UPDATE job_fence SET epoch = 2")
        await first.close()
        await server.execute("CREATE DATABASE staging TEMPLATE shop")  # its table has the same oid
        reader = await connect(stack, port, "shop")
        await reader.execute("BEGIN; SELECT * FROM job_fence")
        staging, _ = await begin("staging", "2")

        await begin("shop", "2")  # this master loses its connection, and opens another
        master, changed = await begin("shop", "2")
        assert changed == "UPDATE 1"
        _, changed = await begin("shop", "1")
        assert changed == "UPDATE 0"
        for unharmed in (master, reader, staging):
            await unharmed.execute("COMMIT")

"""A master job that writes to PostgreSQL behind the fence of the guide, and stops where it is told.

Arguments: the address of the database, the statements of the fence, and where to stop.
"""

import asyncio
import os
import signal
import sys

import asyncpg

from peerupgrade import Node, Settings

url, fence, stop = sys.argv[1:]
node = Node(Settings.from_env(ephemeral=True, installed="1.0", lock_ttl_s=1.5))


def freeze():
    print("stopped", flush=True)
    os.kill(os.getpid(), signal.SIGSTOP)


async def rows():
    yield b"1\n"
    freeze()


async def stop_in_transaction(database):
    if stop == "between statements":
        freeze()
    elif stop == "while receiving":
        asyncio.get_running_loop().call_later(0.1, freeze)
        await database.execute("SELECT repeat('x', 9999), generate_series(1, 1e12::bigint)")
    elif stop == "while sending":
        await database.copy_to_table("work", source=rows(), columns=["epoch"])
    else:
        print("stopped", flush=True)
        await asyncio.Event().wait()


@node.while_master
async def work(epoch):
    database = await asyncpg.connect(url, statement_cache_size=0)
    for is_first in (True, False):
        async with database.transaction():
            assert await database.execute(fence.replace(":epoch", str(epoch))) == "UPDATE 1"
            await database.execute(f"INSERT INTO work (epoch) VALUES ({epoch})")
            if not is_first:
                await stop_in_transaction(database)


async def main():
    async with node:
        await node.wait_ended()


asyncio.run(main())

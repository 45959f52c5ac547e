"""Each process of the guide's chat hears a message once, even if processes share a port."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import AsyncExitStack, suppress
from itertools import count

import aiohttp
import pytest
import pytest_asyncio

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.guide import programs
from tests.support.ports import free_port
from tests.support.waiting import eventually

# Each process writes what it hears into a file of its own.
RECORDING = """
def receive(self, message):
    with open(f"{__import__('os').getpid()}.heard", "a") as heard:
        print(message["text"] if isinstance(message, dict) else message.split()[1], file=heard)

Chat.receive = NewChat.receive = receive
if __name__"""


class Chats:
    """Runs processes of the chat, and talks to them."""

    def __init__(self, directory, stack, store):
        self.directory, self.stack, self.numbers = directory, stack, count()
        self.environment = os.environ | {
            "PEERUPGRADE_STORE": store.url,
            "PEERUPGRADE_QUARANTINE_S": "0",
            "XDG_STATE_HOME": str(directory),
        }
        (directory / "chat.py").write_text(programs()["chat"].replace("if __name__", RECORDING))
        (directory / "chat_asgi.py").write_text(programs()["chat_asgi"])

    def run(self, arguments, **variables):
        process = subprocess.Popen(
            [sys.executable, *arguments.split()],
            cwd=self.directory,
            env=self.environment | variables,
            process_group=0,
        )
        self.stack.enter_context(process)
        self.stack.callback(kill, process)
        return process

    async def say(self, port):
        """Send a new message, and return how often each process that got it has heard it."""
        text = str(next(self.numbers))
        with suppress(aiohttp.ClientConnectionError):
            async with aiohttp.request("POST", f"http://127.0.0.1:{port}/say/ada", data=text):
                pass
        counts = (file.read_text().split().count(text) for file in self.directory.glob("*.heard"))
        return [times for times in counts if times]

    async def until_two_hear(self, port):
        async def do_two_hear():
            return len(await self.say(port)) == 2

        await eventually(do_two_hear)


def kill(process):
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest_asyncio.fixture
async def chats(tmp_path):
    async with EmbeddedServer(tmp_path / "store") as store, AsyncExitStack() as stack:
        yield Chats(tmp_path, stack, store)


@pytest.mark.asyncio
async def test_two_workers_on_one_port(chats):
    port = free_port()
    options = f"--workers 2 --port {port} --timeout-worker-healthcheck 120"
    chats.run(f"-m uvicorn --factory chat_asgi:main {options}")

    async def do_both_hear_all():
        return await asyncio.gather(*(chats.say(port) for _ in range(100))) == [[1, 1]] * 100

    await eventually(do_both_hear_all)


@pytest.mark.asyncio
async def test_a_killed_peer_that_returns_on_its_port_with_a_new_name(chats):
    here, there = free_port(), free_port()
    chats.run(f"chat.py a 1.0 {here}", PEERUPGRADE_EPHEMERAL="true")
    killed = chats.run(f"chat.py b 1.0 {there}", PEERUPGRADE_EPHEMERAL="true")
    await chats.until_two_hear(here)
    kill(killed)
    chats.run(f"chat.py b 1.0 {there}", PEERUPGRADE_EPHEMERAL="true")
    await chats.until_two_hear(there)
    await chats.until_two_hear(here)
    for port in (here, there) * 5:
        assert await chats.say(port) == [1, 1]

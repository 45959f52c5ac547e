"""A login that fails shows no password, and says so if the program has replaced redis-py."""

import subprocess
import sys
import traceback
from contextlib import AsyncExitStack, suppress

import pytest

from peerupgrade import Node, PeerUpgradeError, Settings
from peerupgrade.adapters.embedded.binary import find_server
from tests.adapters import topologies
from tests.support.ports import free_port
from tests.support.server import HELLO, answering

SECRET = "hunter2-8d1f"


def report_of(error):
    """Return all that a reporter of errors collects, without the frames of this test."""
    seen, texts = set(), []
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        texts.append(repr(error))
        for frame, _ in traceback.walk_tb(error.__traceback__):
            if frame.f_code.co_filename != __file__:
                texts.append(f"{frame.f_code.co_name}: {frame.f_locals!r}")
        error = error.__cause__ or error.__context__
    return texts


async def echo_as_redis_5(reader, writer):
    words = (await reader.read(1000)).split()[2::2]
    writer.write(
        b"-ERR unknown command `HELLO`, with args beginning with: %s\r\n" % b" ".join(words)
    )


async def hang_up(reader, writer):
    await reader.read(1000)
    writer.transport.abort()


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "url",
    [
        "redis://:{secret}@127.0.0.1:{server}",
        "redis://ann:{secret}@127.0.0.1:{server}/3",
        "redis://127.0.0.1:{server}?password={secret}",
        "redis+cluster://:{secret}@127.0.0.1:{server}",
        "redis+sentinel://:{secret}@127.0.0.1:{server}/main",
        "redis+sentinel://127.0.0.1:{server}/main?sentinel_password={secret}",
        "redis://:{secret}@127.0.0.1:{old}",
        "redis://:{secret}@127.0.0.1:{rude}",
        "redis://:{secret}@127.0.0.1:{dead}",
    ],
)
async def test_no_variable_of_a_failed_login_has_the_password(tmp_path, url):
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        ports = {
            "server": topologies.port_of(await enter(topologies.started(tmp_path, find_server()))),
            "old": await enter(answering(echo_as_redis_5)),
            "rude": await enter(answering(hang_up)),
            "dead": free_port(),
        }
        url = url.format(secret=SECRET, **ports)
        own = {"name": "a", "state_dir": str(tmp_path / "a"), "start_timeout_s": 0.5}
        node = Node(Settings(store=url, installed="1.0", **own))
        for attempt in (topologies.link_to(url).connect, node.__aenter__):
            with pytest.raises(PeerUpgradeError) as caught:
                await attempt()
            assert [text for text in report_of(caught.value) if SECRET in text] == []


@pytest.mark.asyncio
@pytest.mark.parametrize(("password", "lease_s"), [(f"{SECRET}/x", 30), (SECRET, -1)])
async def test_no_variable_of_a_wrong_setting_has_the_password(monkeypatch, password, lease_s):
    monkeypatch.setenv("PEERUPGRADE_STORE", f"redis://:{password}@127.0.0.1:{free_port()}")
    with pytest.raises(PeerUpgradeError) as caught:
        await Node(Settings.from_env(installed="1.0", ephemeral=True, lease_s=lease_s)).start()
    assert [text for text in report_of(caught.value) if SECRET in text] == []


@pytest.mark.asyncio
@pytest.mark.parametrize("push", [b"+MIGRATING\r\n:1\r\n", b"$10\r\ninvalidate\r\n*0\r\n"])
async def test_a_push_is_not_taken_for_a_reply(push):
    async def talk(reader, writer):
        await reader.read(1000)
        writer.write(HELLO + b">2\r\n")  # a push begins right behind the login
        while await reader.readuntil(b"PING"):
            writer.write(push + b"+PONG\r\n>2\r\n")

    async def serve(reader, writer):
        with suppress(EOFError, OSError):
            await talk(reader, writer)

    async with answering(serve) as port:
        link = topologies.link_to(f"redis://127.0.0.1:{port}", timeout_s=30)
        async with topologies.connected(link) as connection:
            assert [await connection.ask("PING") for _ in range(2)] == ["PONG", "PONG"]


PROGRAM = """
import asyncio, sys, types
from unittest import mock
{mocking}
import peerupgrade
settings = peerupgrade.Settings(
    name="a", installed="1.0", store="redis://127.0.0.1:{port}", state_dir=sys.argv[1],
    start_timeout_s=1, listen="", gossip="",
)
try:
    asyncio.run(peerupgrade.Node(settings).__aenter__())
except peerupgrade.PeerUpgradeError as error:
    print(error)
"""
REPLACED = "this program has replaced the module redis or its connection class"


@pytest.mark.parametrize(
    ("mocking", "said"),
    [
        ('sys.modules["redis"] = sys.modules["redis.asyncio"] = mock.MagicMock()', REPLACED),
        ('sys.modules["redis"] = types.ModuleType("redis")', REPLACED),
        ('mock.patch("redis.asyncio.connection.Connection").start()', REPLACED),
        ('mock.patch("redis.asyncio.Connection.connect", mock.AsyncMock()).start()', REPLACED),
        ('mock.patch("redis.asyncio.Connection").start()', "refused the connection"),
    ],
)
def test_a_mock_of_redis_py_is_named_unless_the_node_can_do_without(tmp_path, mocking, said):
    program = PROGRAM.format(mocking=mocking, port=free_port())
    ended = subprocess.run(
        [sys.executable, "-c", program, tmp_path], capture_output=True, text=True, check=False
    )
    assert said in ended.stdout, ended.stderr
    assert "Traceback" not in ended.stderr

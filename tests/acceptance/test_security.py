"""What a client of the store, or a local user, can and cannot do to real agents."""

import asyncio
import os
import signal
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import TestServer
from redis.asyncio import Redis

from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.api.client import Client
from peerupgrade.api.discovery import find
from peerupgrade.api.endpoints import ENDPOINTS
from peerupgrade.cli.options.any_node import AnyNodeClient
from peerupgrade.errors import ExitCode, UnavailableError
from tests.support.system import is_alive
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio
KEYS = Keys("default")


async def serving(agents, **settings):
    """Start an agent with a program, and return the process id of that program."""
    pid = agents.directory / "pid"
    await agents.form("n1", run=f"sh -c 'echo $$ >{pid}; exec sleep 600'", **settings)
    await until(lambda: pid.exists() and pid.read_text())
    return int(pid.read_text())


def logged(agents, text):
    return until(lambda: text in (agents.directory / "n1.log").read_text())


async def test_a_client_of_the_store_needs_no_token_to_order_any_version(agents, store):
    version = agents.directory / "n1.version"
    await agents.form("n1", token="t" * 32, install_command=f"sh -c 'echo {{version}} >{version}'")
    words = ("upgrade", "start", "7.0", "--store", store.url)
    ordered = await asyncio.create_subprocess_exec(*agents.command, *words)
    assert await ordered.wait() == ExitCode.OK
    await until(lambda: version.read_text() == "7.0\n")


async def test_a_damaged_version_runs_nothing_and_the_program_serves_on(agents, store):
    version, marker = agents.directory / "n1.version", agents.directory / "marker"
    gate = agents.directory / "gate"
    program = await serving(
        agents,
        prepare_command=f"sh -c 'echo {{version}}; test -e {gate}'",
        install_command=f"sh -c 'echo {{version}} >{version}'",
    )
    await agents.ask("n1", "upgrade", "start", "2.0", "--wait")  # it pauses, without the gate
    async with Redis.from_url(store.url, decode_responses=True) as raw:
        good = await raw.hget(KEYS.record, "rollout")
        await raw.hset(KEYS.record, "rollout", good.replace('"2.0"', f'"2.0;touch {marker}"'))
        await raw.hincrby(KEYS.record, "revision")
        gate.touch()
        assert (await agents.typed("n1", "upgrade", "retry", "n1"))[0] != ExitCode.OK
        await logged(agents, "is not a version")
        code, said, _ = await agents.typed("n1", "doctor")
        assert (code, "field 'rollout'" in said) == (ExitCode.NOT_SETTLED, True)
        assert is_alive(program)
        await raw.hset(KEYS.record, "rollout", good)

    async def is_accepted():
        return (await agents.typed("n1", "upgrade", "retry", "n1"))[0] == ExitCode.OK

    await eventually(is_accepted)
    await until(lambda: version.read_text() == "2.0\n")
    assert not marker.exists()


async def test_a_lease_stops_the_program_while_the_record_is_damaged(agents, store):
    program = await serving(agents, lease_s="3", quarantine_s="3")
    async with Redis.from_url(store.url) as raw:
        await raw.hset(KEYS.record, "acting", "-1")
        await raw.hincrby(KEYS.record, "revision")
    await until(lambda: not is_alive(program))


async def test_damaged_notes_and_history_end_no_agent(agents, store):
    async with Redis.from_url(store.url) as raw:
        for book in ("told", "commands", "raises"):
            await raw.hset(KEYS.notes(book), mapping={"failed:x": "{", "n2": "{"})
        program = await serving(agents, notify_command="true")
        await raw.xadd(KEYS.history, {"other": "program"})
    await logged(agents, "the notes 'told' in the store cannot be read")
    assert is_alive(program)
    agents.install("n1", "2.0")
    await logged(agents, "the times of the raise to 2.0 are lost")
    assert "is damaged" in await agents.shown("n1", "doctor")
    assert agents.running["n1"].poll() is None


@asynccontextmanager
async def stranger(port=None):
    """Yield the URL of a server that is no node, and the tokens that it receives."""
    received = []

    async def receive(request):
        received.append(request.headers.get("Authorization"))
        return web.Response(status=404)

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", receive)
    async with TestServer(app, port=port) as other:
        yield str(other.make_url("")), received


async def test_no_page_quotes_a_program_without_a_token(agents):
    version, said = agents.directory / "n1.version", "XX00123456789"
    await agents.form(
        "n1",
        run=f"sh -c 'grep -q 1.0 {version} && exec sleep 600; echo {said}; exit 1'",
        install_command=f"sh -c 'echo {{version}} >{version}; echo {said}'",
        verify_command="true",
    )
    await agents.ask("n1", "upgrade", "start", "2.0", "--on-unhealthy", "pause", "--wait")
    (node,) = find()
    async with ClientSession(node.url) as http:

        async def page(path, headers=None):
            async with http.get(path, headers=headers) as response:
                is_stream = response.content_type == "text/event-stream"
                return await (response.content.readline() if is_stream else response.read())

        assert said.encode() in await page("/v1/board", {"Authorization": f"Bearer {node.token}"})
        assert b'"installed":"2.0"' in await page("/v1/board")
        paths = [one.path for one in ENDPOINTS if one.method == "GET"]
        assert [path for path in paths if said.encode() in await page(path)] == []
    # The node's own user needs no token, however the node is named.
    for url in (node.url, node.url.replace("http://127.0.0.1", "localhost")):
        assert said in str(await Client(url, "of another cluster").why())
    assert said in str(await agents.ask(node.url.replace("127.0.0.1", "localhost"), "why"))


async def test_no_token_goes_to_the_port_of_a_node_that_has_ended(agents):
    await agents.form("n1")
    (node,) = find()
    client = AnyNodeClient([node], "t" * 32)
    await client.cluster()
    os.kill(node.pid, signal.SIGKILL)
    await until(lambda: not find())  # even before its parent has waited for it
    agents.running["n1"].wait(timeout=60)
    async with stranger(urlsplit(node.url).port) as (_, received):
        with pytest.raises(UnavailableError, match="its process has ended"):
            await client.cluster()
    assert received == []


async def test_the_token_goes_to_a_stored_address_only_if_it_is_named(agents, store, monkeypatch):
    async def run(*words):
        process = await asyncio.create_subprocess_exec(*agents.command, *words, stderr=PIPE)
        return " ".join((await process.communicate())[1].decode().split())

    async with stranger() as (url, received):
        await agents.form("n1", address=url)
        monkeypatch.setenv("XDG_RUNTIME_DIR", str(agents.directory))  # as on another machine
        monkeypatch.setenv("PEERUPGRADE_TOKEN", "t" * 32)
        said = await run("upgrade", "logs", "n1", "--store", store.url)
        assert received == []
        await run(*said.rpartition("name it: peerupgrade ")[2].split())
    assert set(received) == {f"Bearer {'t' * 32}"}

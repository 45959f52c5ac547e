"""What a client of the store can and cannot do to real agents."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from redis.asyncio import Redis

from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.errors import ExitCode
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


async def test_the_logs_of_a_member_are_asked_for_at_its_stored_address(agents, store, monkeypatch):
    received = []

    async def receive(request):
        received.append(request.headers.get("Authorization"))
        return web.Response(status=404)

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", receive)
    async with TestServer(app) as other:
        await agents.form("n1", address=str(other.make_url("")))
        monkeypatch.setenv("XDG_RUNTIME_DIR", str(agents.directory))  # as on another machine
        monkeypatch.setenv("PEERUPGRADE_TOKEN", "t" * 32)
        words = ("upgrade", "logs", "n1", "--store", store.url)
        await (await asyncio.create_subprocess_exec(*agents.command, *words)).wait()
    assert set(received) == {f"Bearer {'t' * 32}"}

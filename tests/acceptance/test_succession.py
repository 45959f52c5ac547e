"""One machine, no load balancer: its service is upgraded, and no request fails."""

import signal
import socket
import sys
from contextlib import asynccontextmanager

import pytest

from benchmarks.load import Load, under_load
from peerupgrade.errors import ExitCode
from tests.acceptance.agents import PAUSES, eventually
from tests.support.activation import RUN_ACTIVATED
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.skipif(sys.platform != "linux", reason="it needs a filter of the kernel"),
]


def settings_of(agents, address):
    written = agents.directory / "a.version"
    given = {
        "run": RUN_ACTIVATED,
        "run_listen": address,
        "install_command": f"""sh -c 'echo "$PEERUPGRADE_VERSION" > {written}'""",
        "step_timeout_s": "60",
    }
    return given if "/" in address else given | {"health_url": f"http://{address}/health"}


@asynccontextmanager
async def serving(agents, address=None, **settings):
    """One node with a service that answers, and clients that ask it all the time."""
    address = address or f"127.0.0.1:{free_port()}"
    given = settings_of(agents, address) | settings
    agents.start("a", **{name: value for name, value in given.items() if value})
    await eventually(lambda: answers(address))
    await agents.until("a", ("a", "alive"))
    async with under_load(address) as load:
        yield load


async def answers(address):
    try:
        return await Load(address).ask()
    except OSError:
        return None


async def upgrade(agents, version, *options):
    return await agents.ask("a", "upgrade", "start", version, *options, "--wait")


@pytest.mark.parametrize(
    "place", ["127.0.0.1", pytest.param("[::1]", marks=pytest.mark.trial), "path"]
)
async def test_upgrade_and_restart(agents, place):
    path = str(agents.directory / "socket")
    async with serving(agents, path if place == "path" else f"{place}:{free_port()}") as load:
        code, _, said = await upgrade(agents, "2.0")
        assert code == ExitCode.OK, said
        assert await answers(load.address) == "2.0"
        code, _, said = await agents.ask("a", "restart", "--soak", "0s", "--wait", "--reason", "x")
        assert code == ExitCode.OK, said
    assert (load.failed, set(load.answers)) == ({}, {"1.0", "2.0"})


@pytest.mark.parametrize(
    ("release", "why"),
    [("3.0", "exited with status 1, so 1.0 goes on"), ("4.0", "returned status 500, so 1.0 goes")],
)
async def test_a_release_that_is_never_healthy_gets_no_request(agents, release, why):
    async with serving(agents, step_timeout_s="3") as load:
        code, answer, _ = await upgrade(agents, release)
        assert code == ExitCode.NOT_SETTLED
        cause = answer["last_rollout"]["cause"]
        assert why in cause
        assert ("no such table: users" in cause) == (release == "3.0")
        members = await agents.members("a")
        assert (members["a"]["installed"], members["a"]["operating"]) == ("1.0", "1.0")
    assert (load.failed, set(load.answers)) == ({}, {"1.0"})


@pytest.mark.parametrize("words", [("abort",), ("skip", "a")], ids=["abort", "skip"])
async def test_giving_up_keeps_the_rejected_release_away(agents, words):
    async with serving(agents, step_timeout_s="3") as load:
        assert (await upgrade(agents, "4.0", *PAUSES))[0] == ExitCode.NOT_SETTLED
        code, answer, _ = await agents.ask("a", "upgrade", *words, "--wait")
        assert (code, answer["rollout"]) == (ExitCode.NOT_SETTLED, None)
    assert (load.failed, set(load.answers)) == ({}, {"1.0"})
    assert _log(agents).count("runs as process") == 1, "the same process has served all the time"
    assert (agents.directory / "a.version").read_text().strip() == "1.0", "for its next start"


async def test_an_upgrade_that_no_probe_would_reach_is_refused(agents):
    async with serving(agents, health_url="", health_command="true") as load:

        async def is_blind():
            _, plan, _ = await agents.ask("a", "upgrade", "plan", "2.0")
            return "blind" in [one["code"] for one in plan["blockers"]]

        await eventually(is_blind)
        code, _, said = await upgrade(agents, "2.0")
        assert code == ExitCode.REFUSED
        assert "set health_url or health_address to a port of run_listen" in said
    agents.signal("a", signal.SIGTERM)
    advised = {"health_url": "", "health_command": "true", "health_address": load.address}
    async with serving(agents, load.address, **advised):
        code, _, said = await upgrade(agents, "2.0")
        assert code == ExitCode.OK, said


@pytest.mark.parametrize("release", ["2.0", "4.0"])
async def test_a_release_needs_its_probes_even_if_the_agent_dies_meanwhile(agents, release):
    slowly = {"healthy_after_s": "3", "step_timeout_s": "8"}
    async with serving(agents, **slowly) as load:
        await agents.ask("a", "upgrade", "start", release, "--on-unhealthy", "all")
        await until(lambda: _log(agents).count("1 at ") == 2)  # each release prints that
        agents.signal("a", signal.SIGKILL)
        agents.start("a", **settings_of(agents, load.address) | slowly)

        async def has_ended():
            _, status, _ = await agents.ask("a", "upgrade", "status")
            return status and status["last_rollout"]

        await eventually(has_ended)
        assert await answers(load.address) == ("2.0" if release == "2.0" else "1.0")
    assert not [failure for failure in load.failed if "500" in failure]


async def test_the_agent_is_replaced_before_the_upgrade(agents):
    async with serving(agents) as load:
        await agents.replace("a")
        code, _, said = await upgrade(agents, "2.0")
        assert code == ExitCode.OK, said
        await agents.replace("a")
        # A socket that the first upgrade has left open would disturb only the next takeover.
        code, _, said = await agents.ask("a", "restart", "--soak", "0s", "--wait", "--reason", "x")
        assert code == ExitCode.OK, said
        assert await answers(load.address) == "2.0"
    assert (load.failed, set(load.answers)) == ({}, {"1.0", "2.0"})


async def test_the_agent_is_replaced_while_the_rollout_is_paused(agents):
    async with serving(agents) as load:
        await upgrade(agents, "3.0", *PAUSES)
        before = await agents.members("a")
        agents.signal("a", signal.SIGUSR2)

        async def continues():
            now = await agents.members("a")
            return now and now["a"]["incarnation"] > before["a"]["incarnation"]

        await eventually(continues)
        code, _, said = await agents.ask("a", "upgrade", "abort", "--rollback", "--wait")
        assert code == ExitCode.OK, said
    assert (load.failed, set(load.answers)) == ({}, {"1.0"})


async def test_clients_wait_while_a_program_that_crashed_starts_again(agents):
    async with serving(agents) as load:
        with pytest.raises(OSError, match="it answers ''"):
            await load.ask("/die")
        before = load.answers.total()
        await eventually(lambda: _more(load, before))
        assert await answers(load.address) == "1.0"
    lost = load.failed.total()
    assert lost <= 8, "only what the program had accepted"


async def _more(load, before):
    return load.answers.total() > before + 50


async def test_nothing_is_refused_when_the_installed_version_changes_by_hand(agents):
    async with serving(agents) as load:
        agents.install("a", "2.0")
        await eventually(lambda: _answered(load, "2.0"))
    assert load.failed == {}


async def _answered(load, release):
    return load.answers[release]


async def test_the_program_ends_with_its_agent_and_frees_the_address(agents):
    async with serving(agents) as load:
        pass
    agents.signal("a", signal.SIGTERM)
    assert agents.running["a"].wait(timeout=120) == ExitCode.OK
    with pytest.raises(ConnectionRefusedError):
        await load.ask()


async def test_a_taken_port_is_named_and_the_start_repeated(agents):
    async def said():
        return f"cannot listen on {address} (Address already in use)" in _log(agents)

    with socket.create_server(("127.0.0.1", 0)) as other:
        address = "{}:{}".format(*other.getsockname())
        agents.start("a", run=RUN_ACTIVATED, run_listen=address)
        await eventually(said)
    await eventually(lambda: answers(address))


def _log(agents):
    return (agents.directory / "a.log").read_text()


APPLICATION = """
import os
release = os.environ["RELEASE"].encode()

def wsgi(_environ, start_response):
    start_response("200 OK", [("Content-Length", str(len(release)))])
    return [release]

async def asgi(scope, receive, send):
    assert scope["type"] == "http"
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": release})
"""
SERVERS = {
    "uvicorn": "-m uvicorn --fd 3 --lifespan off --log-level warning application:asgi",
    "gunicorn": "-m gunicorn --workers 2 application:wsgi",
}


@pytest.mark.parametrize("server", SERVERS)
async def test_known_servers_take_over(agents, server):
    pytest.importorskip(server)
    (agents.directory / "application.py").write_text(APPLICATION)
    variables = f"RELEASE={{version}} PYTHONPATH={agents.directory}"
    command = f"env {variables} '{sys.executable}' {SERVERS[server]}"
    async with serving(agents, run=command) as load:
        code, _, said = await upgrade(agents, "2.0")
        assert code == ExitCode.OK, said
        assert await answers(load.address) == "2.0"
    assert (load.failed, set(load.answers)) == ({}, {"1.0", "2.0"})

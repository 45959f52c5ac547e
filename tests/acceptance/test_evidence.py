"""Real agents beside a real server refuse or stop an upgrade that nothing could judge (R101)."""

import asyncio
import signal
import socket
from contextlib import ExitStack

import pytest

from peerupgrade.errors import ExitCode
from tests.acceptance.walk import walks
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio

UPGRADE = "upgrade start 2.0 --soak 0s --bake 0s --on-unhealthy all --wait --timeout 2m"


class Host:
    """One host whose restart step does nothing."""

    def __init__(self, agents):
        self.agents, self.home = agents, agents.directory
        (self.home / "version").write_text("1.0")

    async def start_agent(self, **settings):
        if "a" in self.agents.running:
            self.agents.signal("a", signal.SIGTERM)
        self.agents.run(
            "a",
            cwd=self.home,
            installed_command="cat version",
            install_command="sh -c 'echo $PEERUPGRADE_VERSION >version'",
            drain_command="touch drained",
            undrain_command="rm -f drained",
            health_interval_s="0.2",
            **{"restart_command": "true", **settings},
        )
        await self.agents.formed("a")

    async def typed(self, command):
        code, out, err = await self.agents.typed("a", *command.split())
        return code, " ".join((out + err).split())

    async def says(self, command, words):
        async def has_words():
            return words in (await self.typed(command))[1]

        await eventually(has_words, 20)


@walks("blind")
async def test_a_host_without_a_probe_is_refused_until_it_has_a_verify_step(agents):
    host = Host(agents)
    await host.start_agent()
    code, said = await host.typed(UPGRADE)
    assert (code, "verify_command" in said) == (ExitCode.REFUSED, True), said
    assert (await host.typed("upgrade plan 2.0"))[0] == ExitCode.NOT_SETTLED
    assert (host.home / "version").read_text() == "1.0"
    await host.start_agent(verify_command="true")
    code, said = await host.typed(UPGRADE)
    assert code == ExitCode.OK, said


async def test_a_probe_that_is_redirected_is_refused_until_it_sends_the_headers(agents):
    async def answer(reader, writer):
        is_proxied = b"X-Forwarded-Proto" in await reader.readuntil(b"\r\n\r\n")
        head = "200 OK" if is_proxied else "301 Moved\r\nLocation: https://shop.invalid/"
        writer.write(f"HTTP/1.0 {head}\r\n\r\n".encode())
        writer.close()

    host, port = Host(agents), free_port()
    async with await asyncio.start_server(answer, "127.0.0.1", port):
        await host.start_agent(health_url=f"http://127.0.0.1:{port}/")
        await host.says("upgrade plan 2.0", "no-go")
        code, said = await host.typed(UPGRADE)
        assert (code, "probe_headers" in said) == (ExitCode.REFUSED, True), said
        headers = "X-Forwarded-Proto=https"
        await host.start_agent(health_url=f"http://127.0.0.1:{port}/", probe_headers=headers)
        await host.says("doctor", "status 200")
        assert (await host.typed("upgrade plan 2.0"))[0] == ExitCode.OK


@walks("release_unproven")
async def test_a_deploy_by_hand_counts_once_the_program_was_restarted(agents):
    host, address = Host(agents), ("127.0.0.1", free_port())
    probed = {"health_address": f"127.0.0.1:{address[1]}", "restart_command": ""}
    with ExitStack() as program:
        program.enter_context(socket.create_server(address, backlog=4096))
        await host.start_agent(**probed)
        (host.home / "version").write_text("2.0")
        await host.start_agent(**probed)
        await host.says("why", "stop and start the program of a")
        assert (await agents.ask("a", "status"))[1]["acting"] == "1.0"
        program.close()
        program.enter_context(socket.create_server(address, backlog=4096))
        await host.says("status", "acting 2.0")


@pytest.mark.trial
async def test_a_health_command_holds_a_migration_until_the_operator_vouches(agents):
    host, settings = Host(agents), {"health_command": "true", "migration_command": "touch migrated"}
    await host.start_agent(**settings)
    code, said = await host.typed(UPGRADE)
    assert (code, "version_url or version_command" in said) == (ExitCode.NOT_SETTLED, True), said
    assert not {"drained", "migrated"} & {path.name for path in host.home.iterdir()}
    await host.start_agent(**settings, version_command="cat version")
    assert (await host.typed("upgrade resume"))[0] == ExitCode.OK
    await eventually((host.home / "migrated").exists)

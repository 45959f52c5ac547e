"""An agent credits real sockets to releases, and remembers them across its own restart."""

import socket
from contextlib import ExitStack

import pytest

from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.probes.program_starts import ProbedPorts, ProgramStarts
from peerupgrade.core.model.member import LastStart
from peerupgrade.runtime.program.health_checks import Received
from tests.support.ports import free_port

pytestmark = pytest.mark.asyncio


class Host:
    """A program that only listens, with the release on its disk."""

    def __init__(self, file, sockets):
        self.file, self.sockets, self.port, self.installed = file, sockets, free_port(), "1.0"

    def restart(self, ip="127.0.0.1"):
        self.sockets.close()
        self.sockets.enter_context(socket.create_server((ip, self.port)))

    async def read(self):
        return self.installed, "0"

    async def agent(self, name="127.0.0.1"):
        ports = ProbedPorts(AgentSettings(health_url=f"http://{name}:{self.port}/"))
        starts = ProgramStarts(ports, self.read, self.file, restarts=False)
        await starts.resume(self.installed)
        return starts


@pytest.fixture
def host(tmp_path):
    with ExitStack() as sockets:
        made = Host(tmp_path / "starts", sockets)
        made.restart()
        yield made


async def seen(starts):
    await starts.probe(Received())
    return starts.last_start.release


@pytest.mark.parametrize("name", ["127.0.0.1", "localhost"])
async def test_the_next_agent_knows_the_old_socket(host, name):
    await host.agent(name)
    host.installed = "2.0"
    starts = await host.agent(name)
    assert await seen(starts) == "1.0"
    reported = []
    starts.report = reported.append
    host.restart()
    assert (await seen(starts), reported) == ("2.0", [LastStart("2.0", has_port=True)])


async def test_a_reboot_or_a_damaged_file_makes_a_new_host(host, monkeypatch):
    await host.agent()
    host.installed = "2.0"
    monkeypatch.setattr("peerupgrade.agent.probes.program_starts.boot_id", lambda: "another")
    assert await seen(await host.agent()) == "2.0"
    host.file.write_text("[")
    assert await seen(await host.agent()) == "2.0"


async def test_a_socket_at_another_address_is_not_that_of_the_program(host):
    host.restart("127.0.0.2")
    assert (await host.agent()).last_start is None


@pytest.mark.parametrize(("restarts_in_step", "release"), [(False, "1.0"), (True, "2.0")])
async def test_a_restart_counts_only_from_the_install_step_on(host, restarts_in_step, release):
    starts = await host.agent()

    async def install(_context):
        if restarts_in_step:
            host.restart()
            await seen(starts)
        host.installed = "2.0"

    steps = starts.watching({"install": (install, None)}, is_restart_certain=False)
    host.restart()
    await steps["install"][0](None)
    assert await seen(starts) == release


async def test_the_systemd_step_counts_although_the_socket_stays(host):
    starts = await host.agent()
    host.installed = "2.0"
    steps = starts.watching({"restart": (lambda _: "started", None)}, is_restart_certain=True)
    assert (await steps["restart"][0](None), await seen(starts)) == ("started", "2.0")

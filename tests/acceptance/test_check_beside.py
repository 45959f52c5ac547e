"""`node --check` beside a running agent tells the ports of that agent from those of others."""

import asyncio
import socket

import psutil
import pytest

from peerupgrade.api import discovery
from peerupgrade.cli import main
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio

PORTS = {
    "gossip": 'gossip = "127.0.0.1:{}"',
    "listen": 'listen = "127.0.0.1:{}"',
    "run_listen": 'run_listen = ["127.0.0.1:{}"]',
}


class Unit:
    """An agent with the environment that systemd gives it, and which the test's shell lacks."""

    def __init__(self, agents, capsys):
        self.agents, self._capsys = agents, capsys
        self.file = agents.directory / "peerupgrade.toml"
        self.state_dir = str(agents.directory / "var")
        self.runtime_dir = agents.directory / "unit"
        self.ports = {setting: free_port() for setting in PORTS}

    def configure(self, **ports):
        lines = [PORTS[setting].format(port) for setting, port in (self.ports | ports).items()]
        store = self.agents.settings["STORE"]
        lines += ['name = "host"', 'installed = "1.0"', f'store = "{store}"', 'run = "sleep 600"']
        self.file.write_text("\n".join(lines))

    async def start(self, name):
        self.configure()
        self.runtime_dir.mkdir(mode=0o700)
        self.agents.environment["XDG_RUNTIME_DIR"] = str(self.runtime_dir)
        self.agents.run(name, "--config", str(self.file), state_dir=self.state_dir)
        await until(lambda: discovery.find() and self._is_listening("run_listen"))

    def _is_listening(self, setting):
        return any(one.laddr.port == self.ports[setting] for one in psutil.net_connections("tcp"))

    async def check(self, *options, file=None):
        """Return what `node --check` finds wrong."""
        words = ["node", "--check", "--config", str(file or self.file), *options]
        code = await asyncio.to_thread(main, words)
        wrong = self._capsys.readouterr().err
        assert bool(code) == bool(wrong)
        return wrong


@pytest.fixture
def unit(agents, capsys, monkeypatch):
    made = Unit(agents, capsys)
    agents.forks = None  # a forked agent does not have its own command line
    monkeypatch.setattr(discovery, "_OF_SYSTEMD", made.runtime_dir / "peerupgrade")
    return made


@pytest.mark.parametrize("name", ["host", "named-by-the-unit"])
async def test_the_ports_of_the_unit_are_free_only_for_its_own_node(unit, name):
    await unit.start(name)
    assert await unit.check() == ""
    assert await unit.check("--name", name) == ""
    assert "cannot listen" in await unit.check("--name", "other")
    other = unit.file.with_name("other.toml")
    other.write_text(unit.file.read_text().replace('"host"', '"other"'))
    assert "cannot listen" in await unit.check(file=other)


async def test_a_port_of_another_program_fails_beside_the_unit(unit):
    await unit.start("host")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        for setting in PORTS:
            unit.configure(**{setting: port})
            for options in (("--state-dir", unit.state_dir), ()):
                assert f"cannot listen on 127.0.0.1:{port}" in await unit.check(*options)


async def test_a_user_who_cannot_see_the_sockets_of_the_unit_trusts_it(unit, monkeypatch):
    def refuse(process, kind):
        raise psutil.AccessDenied(process.pid)

    await unit.start("host")
    monkeypatch.setattr(psutil.Process, "net_connections", refuse)
    assert await unit.check() == ""

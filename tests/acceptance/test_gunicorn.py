"""A real gunicorn behind a `current` link, which its agent upgrades but does not run."""

import sys
from contextlib import suppress
from http.client import HTTPException
from urllib.request import urlopen

import pytest
import pytest_asyncio

from peerupgrade.errors import ExitCode
from peerupgrade.testing.child import Child
from tests.support.ports import free_port
from tests.support.waiting import eventually, until_in_thread

pytestmark = [pytest.mark.asyncio, pytest.mark.trial]

APP = """
def application(_, start_response):
    start_response("200 OK", [])
    return [b"{version}"]
"""
# This stands in for systemd, which starts the server again when it has ended.
SERVICE = """
while :; do
    {python} -m gunicorn --preload --chdir current --pid {home}/pid --bind {address} app
done
"""
RELOAD = "kill -HUP $(cat pid)"
RESTART = "pid=$(cat pid); kill $pid; while kill -0 $pid 2>/dev/null; do sleep 0.1; done"


class Host:
    """One host with the releases 1.0 and 2.0 on its disk, of which 1.0 serves."""

    def __init__(self, agents):
        self.agents, self.home = agents, agents.directory
        self.address, self.service = (
            f"127.0.0.1:{free_port()}",
            Child("gunicorn", self.home / "log"),
        )
        for version in ("1.0", "2.0"):
            (self.home / version).mkdir()
            (self.home / version / "app.py").write_text(APP.format(version=version))
        (self.home / "current").symlink_to("1.0")

    async def start(self, restart, *, has_version_probe):
        script = SERVICE.format(python=sys.executable, home=self.home, address=self.address)
        await self.service.launch(["sh", "-c", script], {"HOME": str(self.home)}, self.home)
        await until_in_thread(self.serving)
        (self.home / "restart.sh").write_text(restart)
        url = f"http://{self.address}/"
        self.agents.run(
            "a",
            cwd=self.home,
            installed_command="readlink current",
            install_command="ln -sfn {version} current",
            restart_command="sh restart.sh",
            health_url=url,
            health_interval_s="0.2",
            step_timeout_s="10" if restart == RELOAD else "120",
            **({"version_url": url} if has_version_probe else {}),
        )
        await self.agents.formed("a")
        await eventually(self._is_healthy)

    async def _is_healthy(self):
        return (await self.agents.members("a"))["a"]["health"]["state"] == "healthy"

    def serving(self):
        """The release that answers a client; "" if none does."""
        with (
            suppress(OSError, HTTPException),
            urlopen(f"http://{self.address}/", timeout=30) as page,
        ):
            return page.read().decode()
        return ""

    async def acting(self):
        return (await self.agents.ask("a", "status"))[1]["acting"]

    async def typed(self, command):
        """Run a command, and return its exit code and everything that it has printed."""
        code, out, err = await self.agents.typed("a", *command.split())
        return code, out + err

    async def check_screens(self, *, has_version_probe):
        """Every screen knows which release runs."""
        for command in ("status", "why", "doctor", "upgrade status", "upgrade plan 3.0"):
            said = (await self.typed(command))[1]
            assert "not checked" not in said, said
        members = (await self.typed("members"))[1].splitlines()[1]
        assert members.endswith("asked" if has_version_probe else "started")


@pytest_asyncio.fixture
async def host(agents):
    made = Host(agents)
    yield made
    await made.service.end_all(grace_s=0)


async def test_a_version_probe_notices_a_reload_that_loads_nothing(host):
    await host.start(RELOAD, has_version_probe=True)
    code, said = await host.typed("upgrade start 2.0 --soak 0s --wait --timeout 2m")
    assert code == ExitCode.NOT_SETTLED, said
    assert "the program runs 1.0, but 2.0 is installed" in " ".join(said.split())
    assert (host.serving(), await host.acting()) == ("1.0", "1.0")
    said = " ".join((await host.typed("doctor"))[1].split())
    assert "warning: version_url on a, it has last received version 1.0" in said


async def test_without_a_version_probe_a_reload_pauses_the_rollout(host):
    await host.start(RELOAD, has_version_probe=False)
    code, said = await host.typed("upgrade start 2.0 --soak 0s --wait --timeout 2m")
    assert (code, host.serving(), await host.acting()) == (ExitCode.NOT_SETTLED, "1.0", "1.0")
    assert "nothing shows that 2.0 runs on a" in " ".join(said.split())
    code, said = await host.typed("rollback 1.0 --yes --wait --timeout 2m")
    assert code == ExitCode.OK, said
    await host.check_screens(has_version_probe=False)


@pytest.mark.parametrize("has_version_probe", [True, False], ids=["asked", "started"])
async def test_a_restart_upgrades_and_rolls_back(host, has_version_probe):
    await host.start(RESTART, has_version_probe=has_version_probe)
    for command, version in (("upgrade start 2.0 --soak 0s", "2.0"), ("rollback 1.0 --yes", "1.0")):
        code, said = await host.typed(f"{command} --wait --timeout 2m")
        assert code == ExitCode.OK, said
        assert (host.serving(), await host.acting()) == (version, version)
        assert "which release" not in said, said
        await host.check_screens(has_version_probe=has_version_probe)

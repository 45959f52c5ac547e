"""An agent drains its program when it stops, and undrains it after its start."""

import asyncio
import signal
import socket
import sys
from pathlib import Path

import pytest
import pytest_asyncio

from benchmarks.load import Load
from peerupgrade.errors import ExitCode
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio

SERVER = Path(__file__).with_name("server.py")
STEPS = """
echo $PEERUPGRADE_STEP >>steps
test ! -e $PEERUPGRADE_STEP.fails
case $PEERUPGRADE_STEP in
drain) rm -f ready; while test -e busy; do sleep 0.01; done ;;
undrain) touch ready ;;
esac
"""


class Service:
    """One agent with a server, which gets requests while the file `ready` exists."""

    def __init__(self, agents):
        self.agents, self.home = agents, agents.directory
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        (self.home / "steps.sh").write_text(STEPS)
        (self.home / "steps").touch()

    def start(self, **settings):
        self.agents.start(
            "a",
            cwd=self.home,
            run=f"{sys.executable} {SERVER} {self.port} 1.0 none 0",
            health_url=f"http://127.0.0.1:{self.port}/",
            health_command="test ! -e sick",
            health_interval_s="0.2",
            drain_command="sh -e steps.sh",
            undrain_command="sh -e steps.sh",
            **settings,
        )

    async def stop(self):
        self.agents.signal("a", signal.SIGTERM)
        assert await asyncio.to_thread(self.agents.running["a"].wait, 120) == 0

    async def succeeds(self, line):
        return (await self.agents.ask("a", *line.split()))[0] == ExitCode.OK

    async def has_health(self, state):
        member = (await self.agents.members("a")).get("a")
        return member and member["operating"] and member["health"]["state"] == state

    def steps(self):
        return (self.home / "steps").read_text().split()

    async def request(self):
        (self.home / "busy").touch()
        try:
            is_ready = (self.home / "ready").exists()
            return await Load(f"127.0.0.1:{self.port}").ask() if is_ready else None
        finally:
            (self.home / "busy").unlink()


@pytest_asyncio.fixture
async def service(agents):
    service = Service(agents)
    service.start(stop_timeout_s="2")
    await eventually(lambda: service.has_health("healthy"))
    assert service.steps() == ["undrain"], "a new host is put into service"
    (service.home / "steps").write_text("")
    assert await service.succeeds("slot take a --wait")
    return service


async def test_the_recipe_loses_no_request(service):
    async with Load().clients(service.request) as load:
        await until(lambda: load.answers.total() > 20)
        await service.stop()
        service.start()
        await eventually(lambda: service.succeeds("slot return a"))
        steps, before = service.steps(), load.answers.total()
        await until(lambda: load.answers.total() > before + 20)
    assert load.failed == {}
    assert steps == ["drain", "undrain"]


async def test_without_a_slot_the_drain_is_cut_short(service):
    assert await service.succeeds("slot return a --unused")
    (service.home / "busy").touch()
    await service.stop()
    assert service.steps() == ["drain"]
    assert "cut short after 2 s" in (service.home / "a.log").read_text()
    service.start()
    await until((service.home / "ready").exists)


@pytest.mark.trial
async def test_with_a_slot_the_drain_takes_its_time(service):
    (service.home / "steps.sh").write_text("sleep 4; echo drained >>steps")
    await service.stop()
    assert service.steps() == ["drained"]


@pytest.mark.trial
async def test_replacing_the_agent_runs_no_step(service):
    await service.agents.replace("a")
    await eventually(lambda: service.has_health("healthy"))
    assert service.steps() == []


@pytest.mark.trial
async def test_the_slot_is_kept_until_the_program_is_healthy_and_undrained(service):
    for name in ("drain.fails", "undrain.fails", "sick"):
        (service.home / name).touch()
    await service.stop()
    service.start()
    await eventually(lambda: service.has_health("unhealthy"))
    await service.agents.replace("a")
    await eventually(lambda: service.has_health("unhealthy"))
    assert service.steps() == ["drain"]
    (service.home / "sick").unlink()
    await until(lambda: service.steps().count("undrain") > 1)
    assert not await service.succeeds("slot return a")
    (service.home / "undrain.fails").unlink()
    await eventually(lambda: service.succeeds("slot return a"))


@pytest.mark.trial
async def test_a_rollout_takes_over_a_node_that_was_left_drained(service):
    await service.stop()
    (service.home / "sick").touch()
    (service.home / "steps.sh").write_text(STEPS + "rm -f sick")
    service.start()
    await eventually(lambda: service.has_health("unhealthy"))
    assert await service.succeeds("slot return a --unused")
    assert await service.succeeds("restart --soak 0s --wait --timeout 1m")
    assert service.steps() == ["drain", "drain", "undrain"]


@pytest.mark.trial
async def test_without_the_store_a_node_is_undrained_and_drained(service, store):
    await service.stop()
    await store.stop()
    service.start()
    await until((service.home / "ready").exists)
    await service.stop()
    assert not (service.home / "ready").exists()

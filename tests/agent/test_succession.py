"""A release takes over from another one: what if something goes wrong meanwhile?"""

import asyncio
import os
import signal
import sys
from dataclasses import replace

import psutil
import pytest

from benchmarks.load import Load
from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.agent.settings import AgentSettings
from peerupgrade.agent.supervisor import Supervisor
from peerupgrade.core.membership.session import NodeState
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.turn_callbacks import TurnContext
from tests.agent.test_supervisor import Away
from tests.support.activation import RUN_ACTIVATED
from tests.support.waiting import eventually, until

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.skipif(sys.platform != "linux", reason="it needs a filter of the kernel"),
]

CONTEXT = TurnContext("restart", "2.0", "1.0", 1)


class Service:
    """A program that serves 1.0 while its node is away to get 2.0."""

    def __init__(self, directory, **settings):
        self.load, self.node, self.versions = Load(f"127.0.0.1:{free_port()}"), Away(), ["1.0"]
        given = {"healthy_after_s": 0.5, "step_timeout_s": 20.0, "run_stop_s": 5.0} | settings
        listen = (self.load.address,)
        self.program = Supervisor(
            AgentSettings(run=RUN_ACTIVATED, run_listen=listen, **given),
            directory / "acting",
            self._read,
        )

    async def _read(self):
        return self.versions[-1], "0"

    async def start(self):
        self.node.state, self.node.operating = NodeState.OPERATING, "1.0"
        self.program.start(self.node, "")
        await eventually(self.answers)
        self.node.state, self.node.operating, self.node.keeps_program = NodeState.AWAY, None, True
        self.node.callback()
        install, _ = self.program.turn_steps({"install": (self._install, None)})["install"]
        await install(CONTEXT)
        return self

    def _install(self, context):
        self.versions.append(context.version)

    async def restart(self):
        step, _ = self.program.turn_steps({})["restart"]
        return await step(CONTEXT)

    async def answers(self):
        try:
            return await self.load.ask()
        except OSError:
            return None

    @property
    def processes(self):
        """The running processes of all releases."""
        listing = (one.info for one in psutil.process_iter(["pid", "cmdline", "environ", "status"]))
        own = str(self.program._acting_file)
        return [
            one["pid"]
            for one in listing
            if (one["environ"] or {}).get("PEERUPGRADE_ACTING_FILE") == own
            and one["status"] != psutil.STATUS_ZOMBIE
        ]

    async def until_beside(self):
        """Wait until the next release runs, too."""
        await until(lambda: len(self.processes) == 2)


async def test_it_takes_over_from_a_running_one(tmp_path):
    service = await Service(tmp_path).start()
    assert await service.answers() == "1.0", "it serves during the installation"
    assert "has taken over" in await service.restart()
    assert await service.answers() == "2.0"
    assert len(service.processes) == 1
    assert "1.0 stopped: exited with status 0" in service.node.told
    await service.program.stop()
    assert service.processes == []


async def test_clients_of_a_program_that_crashes_meanwhile_get_the_next_one(tmp_path):
    service = await Service(tmp_path).start()
    earlier = service.program._run.process.pid
    restarting = asyncio.create_task(service.restart())
    await service.until_beside()
    os.kill(earlier, signal.SIGKILL)
    waiting = asyncio.create_task(service.load.ask())
    await restarting
    assert await waiting == "2.0"
    assert len(service.processes) == 1
    await service.program.stop()


async def test_the_next_agent_continues_in_the_middle_of_the_upgrade(tmp_path):
    """Its node may know that it is away before it looks after the program."""
    service = await Service(tmp_path).start()
    earlier, replaced = service.program, service.program.hand_over(0.0)
    sockets = {name: os.dup(fd) for name, fd in replaced.sockets.items()}
    settings, file = earlier._settings, earlier._acting_file
    program = Supervisor(settings, file, service._read, replace(replaced, sockets=sockets))
    earlier.task.cancel()
    earlier._starter.close()
    service.program, service.node.told = program, []
    program.start(service.node, "")
    await until(lambda: service.node.told)
    assert service.node.told == [f"1.0 runs as process {replaced.pid}"]
    assert await service.answers() == "1.0"
    assert "has taken over" in await service.restart()
    assert await service.answers() == "2.0"
    await program.stop()


async def test_both_end_with_the_agent(tmp_path):
    service = await Service(tmp_path, healthy_after_s=10.0).start()
    restarting = asyncio.create_task(service.restart())
    await service.until_beside()
    await service.program.stop()
    assert service.processes == []
    restarting.cancel()


async def test_an_operator_can_interrupt_it(tmp_path):
    service = await Service(tmp_path, healthy_after_s=10.0).start()
    restarting = asyncio.create_task(service.restart())
    await service.until_beside()
    restarting.cancel()
    await until(lambda: len(service.processes) == 1)
    assert await service.answers() == "1.0"
    await service.program.stop()


async def test_it_ends_if_the_node_must_not_serve(tmp_path):
    service = await Service(tmp_path, healthy_after_s=10.0, step_timeout_s=1.0).start()
    restarting = asyncio.create_task(service.restart())
    await service.until_beside()
    service.node.state, service.node.keeps_program = NodeState.SUSPENDED, False
    service.node.callback()
    with pytest.raises(ConfigError, match="did not finish within 1 s"):
        await restarting
    assert service.processes == []
    with pytest.raises(ConnectionRefusedError):
        await service.load.ask()
    await service.program.stop()


async def test_a_program_that_cannot_be_run_leaves_the_earlier_one(tmp_path):
    service = await Service(tmp_path).start()
    service.program._starter._argv = ["/no/such/program"]
    with pytest.raises(ConfigError, match="needs /no/such/program, which is missing"):
        await service.restart()
    assert await service.answers() == "1.0"
    await service.program.stop()


async def test_a_busy_program_still_answers_who_had_connected_before(tmp_path):
    service = await Service(tmp_path).start()
    earlier = service.program._run
    os.kill(earlier.process.pid, signal.SIGSTOP)
    waiting = [asyncio.create_task(service.load.ask()) for _ in range(5)]
    restarting = asyncio.create_task(service.restart())
    await until(lambda: service.program._run is not earlier)
    assert await service.load.ask() == "2.0"
    await asyncio.sleep(1.5)
    os.kill(earlier.process.pid, signal.SIGCONT)
    assert await asyncio.gather(*waiting) == ["1.0"] * 5
    await restarting
    await service.program.stop()

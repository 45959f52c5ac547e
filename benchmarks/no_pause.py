"""Upgrades a service on one machine under load, with and without `run_listen`."""

from __future__ import annotations

import asyncio
import os
import shlex
import signal
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from benchmarks.agents import start_command
from benchmarks.frame import Figures, Goal, Run
from benchmarks.load import Load, under_load
from peerupgrade.adapters.embedded.address import free_port

ABOUT = "upgrades of one machine's service under load: failed requests, and the longest pause"
LASTS = "about a minute"
TAKES = ("trials",)
GOALS = (Goal("failed_requests_run_listen", at_most=0.0),)
_TRIALS = 3
_START_S = 60.0
_SERVICE = """
import asyncio, os, signal, socket, sys

async def answer(reader, writer):
    await reader.readuntil(b"\\r\\n\\r\\n")
    await asyncio.sleep(0.005)
    writer.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + sys.argv[2].encode())
    writer.close()

async def main():
    given = "LISTEN_FDS" in os.environ
    place = ("127.0.0.1", int(sys.argv[1]))
    listening = socket.socket(fileno=3) if given else socket.create_server(place)
    server = await asyncio.start_server(answer, sock=listening)
    over = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, over.set)
    await over.wait()
    server.close()
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

asyncio.run(main())
"""


async def run(run: Run) -> Figures:
    figures = run.figures
    for name in ("run_listen", "plain"):
        loads = [
            await _upgraded(listens=name == "run_listen")
            for _ in run.each(run.trials(_TRIALS), f"upgrading, {name}")
        ]
        pauses_ms = [load.longest_pause_s * 1000 for load in loads]
        figures |= run.note(f"pause_{name}", pauses_ms)
        figures[f"failed_requests_{name}"] = max(load.failed.total() for load in loads)
    return figures


def _settings(home: Path, address: str, *, listens: bool) -> Mapping[str, str]:
    """Install the service, and return the environment of its agent."""
    (home / "service.py").write_text(_SERVICE)
    (home / "VERSION").write_text("1.0")
    service = shlex.join([sys.executable, "service.py", address.rpartition(":")[2]])
    return {
        **os.environ,
        "XDG_RUNTIME_DIR": str(home),
        "PEERUPGRADE_NAME": "n1",
        "PEERUPGRADE_STATE_DIR": "state",
        "PEERUPGRADE_INSTALLED_COMMAND": "cat VERSION",
        "PEERUPGRADE_INSTALL_COMMAND": "sh -c 'echo $PEERUPGRADE_VERSION >VERSION'",
        "PEERUPGRADE_HEALTHY_AFTER_S": "1",
        "PEERUPGRADE_HEALTH_URL": f"http://{address}/",
        "PEERUPGRADE_RUN": f"{service} {{version}}",
        "PEERUPGRADE_RUN_LISTEN": address if listens else "",
    }


async def _upgraded(*, listens: bool) -> Load:
    """Upgrade a service once, and return what its clients have seen."""
    with tempfile.TemporaryDirectory(prefix="peerupgrade-bench-") as home:
        address = f"127.0.0.1:{free_port()}"
        environment = _settings(Path(home), address, listens=listens)
        agent = await start_command(environment, "node", cwd=Path(home))
        try:
            await _until_it_answers(address)
            async with under_load(address) as load:
                words = ("upgrade", "start", "2.0", "--soak", "0s", "--wait")
                upgrading = await start_command(environment, *words, cwd=Path(home))
                if await upgrading.process.wait() or await load.ask() != "2.0":
                    raise RuntimeError("the upgrade has failed")
            return load
        finally:
            agent.signal(signal.SIGTERM)
            await agent.process.wait()


async def _until_it_answers(address: str) -> None:
    async with asyncio.timeout(_START_S):
        while True:
            try:
                await Load(address).ask()
            except OSError:
                await asyncio.sleep(0.1)
            else:
                return

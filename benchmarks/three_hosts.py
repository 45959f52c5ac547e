"""The time that an operator waits for the first rollout of three hosts, and what its plan said.

Each host has a real agent that runs gunicorn, and steps that take no time. The agents have either
the default settings, or those of the template `hosts.toml`. The soak time is the default one.
"""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import signal
import sys
import tempfile
import time
import tomllib
from asyncio.subprocess import DEVNULL
from collections.abc import Mapping
from contextlib import AsyncExitStack
from importlib.resources import files
from pathlib import Path
from typing import Any

from benchmarks.agents import start_command
from benchmarks.frame import Figures, Run, percentile
from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.testing.child import Child

_HOSTS = ("web1", "web2", "web3")
_TRIALS = 3
_START_S = 120.0
_APP = """
VERSION = open("VERSION", "rb").read()

def app(environ, start_response):
    start_response("200 OK", [])
    return [VERSION]
"""


async def measure(run: Run) -> Figures:
    figures: Figures = {}
    for name in ("default", "starter"):
        times = [
            await _roll_out(is_starter=name == "starter")
            for _ in run.each(min(run.trials(_TRIALS), _TRIALS), f"three hosts, {name} settings")
        ]
        figures |= run.note(f"hosts_{name}", [took_s for _, took_s in times], "s")
        figures[f"hosts_{name}_planned_s"] = times[0][0]
        errors = [abs(planned_s - took_s) / took_s for planned_s, took_s in times]
        figures[f"hosts_{name}_error_of_plan"] = percentile(errors, 0.5)
    return figures


def _settings(*, is_starter: bool) -> dict[str, str]:
    """Return the settings of one host, as variables."""
    address = f"127.0.0.1:{free_port()}"
    gunicorn = f"{shlex.quote(sys.executable)} -m gunicorn app:app"
    settings = {
        "installed_command": "cat VERSION",
        "install_command": "sh -c 'echo $PEERUPGRADE_VERSION >VERSION'",
        "run": f"{gunicorn} --bind {address}",
        "health_url": f"http://{address}/",
        "version_url": f"http://{address}/",
    }
    if is_starter:
        starter = tomllib.loads((files("peerupgrade") / "guide/templates/hosts.toml").read_text())
        settings |= {name: str(value) for name, value in starter.items() if name.endswith("_s")}
        settings |= {"run": gunicorn, "run_listen": address}
    return {f"PEERUPGRADE_{name.upper()}": value for name, value in settings.items()}


async def _roll_out(*, is_starter: bool) -> tuple[float, float]:
    """Upgrade a new cluster, and return the planned and the real seconds."""
    async with AsyncExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="peerupgrade-bench-")))
        server = await stack.enter_async_context(EmbeddedServer(home / "store"))
        places = {"XDG_RUNTIME_DIR": str(home), "XDG_STATE_HOME": str(home / "state")}
        environment = {**os.environ, **places, "PEERUPGRADE_STORE": server.url}
        for name in _HOSTS:
            (home / name).mkdir()
            (home / name / "app.py").write_text(_APP)
            (home / name / "VERSION").write_text("1.0")
            own = environment | _settings(is_starter=is_starter)
            agent = await start_command(own, "node", "--name", name, cwd=home / name)
            stack.push_async_callback(agent.process.wait)
            stack.callback(agent.signal, signal.SIGTERM)
        await _until_healthy(environment)
        plan = await _ask(environment, "upgrade", "plan", "2.0")
        began_s = time.monotonic()
        upgrading = await start_command(environment, "upgrade", "start", "2.0", "--wait")
        if await upgrading.process.wait():
            raise RuntimeError("the upgrade has failed")
        return plan["duration_s"], time.monotonic() - began_s


async def _until_healthy(environment: Mapping[str, str]) -> None:
    async with asyncio.timeout(_START_S):
        while True:
            members = (await _ask(environment, "members")).get("members", ())
            states = [(member["health"] or {}).get("state") for member in members]
            if states == ["healthy"] * len(_HOSTS):
                return
            await asyncio.sleep(1)


async def _ask(environment: Mapping[str, str], *words: str) -> dict[str, Any]:
    asking = Child(words[0])
    command = (sys.executable, "-m", "peerupgrade", *words, "--json")
    await asking.launch_worker(command, env=environment, stderr=DEVNULL)
    printed, _ = await asking.process.communicate(b"")
    return json.loads(printed or "{}")

"""Processes that behave like containers: each has an empty home, and a port that nobody chose."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import sys
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp

from peerupgrade import guide
from peerupgrade.adapters.embedded.address import free_port

_APP = "benchmarks.platform_app:make"
_SERVERS = {
    "uvicorn": f"{_APP} --factory --no-access-log --port {{port}}",
    # Its worker is forked after the node was made.
    "gunicorn": f"{_APP}() --preload --worker-class uvicorn_worker.UvicornWorker"
    " --bind 127.0.0.1:{port} --worker-tmp-dir {scratch}",
}
_START_S, _REQUEST_S = 90.0, 20.0


def _recipe() -> str:
    """Return the module that the guide tells its readers to write."""
    (text,) = re.findall(
        r"^# upgrades\.py\n.*?(?=^```)", guide.page("containers"), re.MULTILINE | re.DOTALL
    )
    return str(text)


def _variables(settings: Mapping[str, Any]) -> dict[str, str]:
    return {
        f"PEERUPGRADE_{name.upper()}": value if isinstance(value, str) else json.dumps(value)
        for name, value in settings.items()
    }


@dataclass(eq=False)
class Container:
    """One server with its workers."""

    process: asyncio.subprocess.Process
    port: int
    home: Path
    log: Path

    async def ask(self, path: str) -> tuple[int, str]:
        """Return the status and the text of a response; the status is 0 if there is none."""
        timeout = aiohttp.ClientTimeout(total=_REQUEST_S)
        url = f"http://127.0.0.1:{self.port}{path}"
        try:
            async with aiohttp.request("GET", url, timeout=timeout) as response:
                return response.status, await response.text()
        except (aiohttp.ClientError, TimeoutError) as error:
            return 0, repr(error)

    async def has_started(self) -> bool:
        """Wait until it answers; return False if it ends instead."""
        async with asyncio.timeout(_START_S):
            while self.process.returncode is None:
                if (await self.ask("/page"))[0]:
                    return True
                await asyncio.sleep(0.1)
        return False

    def send(self, number: signal.Signals) -> None:
        """Send a signal to all its processes."""
        if self.process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, number)

    async def stop(self) -> None:
        """Stop it in order."""
        self.process.terminate()
        await self.process.wait()

    async def kill(self) -> None:
        """Kill it without notice."""
        self.send(signal.SIGKILL)
        await self.process.wait()


@dataclass
class Host:
    """Runs containers of `platform_app` in a directory; they share one file as their database."""

    directory: Path
    started: list[Container] = field(default_factory=list)

    async def run(
        self, settings: Mapping[str, Any], server: str = "uvicorn", *, is_broken: bool = False
    ) -> Container:
        """Start a container without waiting for it. Without settings, it has no node.

        The settings reach the guide's recipe as environment variables, so its text is unchanged.
        """
        database = self.directory / "database"
        if not database.exists():
            database.write_text("0")
            (self.directory / "upgrades.py").write_text(_recipe())
        home, port = Path(tempfile.mkdtemp(dir=self.directory)), free_port()
        release = {"settings": settings, "is_broken": is_broken, "database": str(database)}
        places = ("HOME", "TMPDIR", "XDG_STATE_HOME", "XDG_RUNTIME_DIR")
        environment = os.environ | dict.fromkeys(places, str(home)) | _variables(settings)
        environment |= {
            "RELEASE": json.dumps(release),
            "PYTHONPATH": f"{Path(__file__).parents[1]}:{self.directory}",
            "REDIS_URL": settings.get("store", ""),
        }
        words = [one.format(port=port, scratch=self.directory) for one in _SERVERS[server].split()]
        log = home.with_suffix(".log")
        with log.open("wb") as output:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", server, *words),
                cwd=home,
                env=environment,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        self.started.append(Container(process, port, home, log))
        return self.started[-1]

    async def aclose(self) -> None:
        """Kill all containers that still run."""
        for container in self.started:
            await container.kill()

"""etcd, for comparison with broadcasts and raises."""

from __future__ import annotations

import asyncio
import importlib.util
import json
import secrets
import shutil
import sys
import tempfile
import time
import urllib.request
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from benchmarks.peers import end, next_line
from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.lab.loadtest.store import parent_directory
from tests.support import programs

_START_S = 30.0
_POLL_S = 0.02
_FROM_CONDA = "etcd-3.4"


def missing() -> str:
    """Return what is missing and how to install it; "" if nothing is."""
    if _installed() is None and programs.missing(_FROM_CONDA):
        return "etcd is not installed: apt install etcd-server, or install micromamba"
    if importlib.util.find_spec("aetcd") is None:
        return "etcd's Python client is not installed: run scripts/benchmark"
    return ""


def _installed() -> str | None:
    return shutil.which("etcd", path="/usr/local/bin:/usr/bin:/bin")


class EtcdServer:
    """An etcd cluster with a single member."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.port = free_port()
        self.process: asyncio.subprocess.Process

    async def start(self) -> None:
        """Start the installed etcd, or else the one from conda-forge."""
        program = _installed() or await asyncio.to_thread(programs.program, _FROM_CONDA)
        clients, peers = (f"http://127.0.0.1:{port}" for port in (self.port, free_port()))
        self.process = await asyncio.create_subprocess_exec(
            program, "--name", "etcd", "--data-dir", str(self._folder / "etcd"),
            "--listen-client-urls", clients, "--advertise-client-urls", clients,
            "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
            "--initial-cluster", f"etcd={peers}", "--initial-cluster-state", "new",
            stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL,
        )  # fmt: skip

    async def cluster_version(self) -> str:
        """Return the cluster version; "" if the member does not answer."""
        try:
            return await asyncio.to_thread(_cluster_version, self.port)
        except (OSError, ValueError):
            return ""


def _cluster_version(port: int) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/version", timeout=1) as answer:
        return str(json.load(answer)["etcdcluster"])


@asynccontextmanager
async def etcd(*, on_disk: bool = False) -> AsyncIterator[EtcdServer]:
    """Start a single server, and wait until it answers."""
    parent = parent_directory(on_disk=on_disk)
    with tempfile.TemporaryDirectory(prefix="etcd-bench-", dir=parent) as folder:
        server = EtcdServer(Path(folder))
        await server.start()
        try:
            async with asyncio.timeout(_START_S):
                while not (await server.cluster_version()).startswith("3."):
                    await asyncio.sleep(_POLL_S)
            yield server
        finally:
            await end(server.process)


async def election(server: EtcdServer, ttl_s: int, key: str) -> float:
    """Kill a leader; measure the seconds until the next one."""
    async with AsyncExitStack() as stack:
        first, second = [await _candidate(stack, server, key, ttl_s, name) for name in "ab"]
        await asyncio.sleep(secrets.randbelow(1000) / 1000 * ttl_s / 3)
        first.kill()
        began_s = time.monotonic()
        _, led_s = (await next_line(second, "candidate")).split()
        return float(led_s) - began_s


async def _candidate(
    stack: AsyncExitStack, server: EtcdServer, key: str, ttl_s: int, name: str
) -> asyncio.subprocess.Process:
    """Start a candidate, and wait until it is ready; the first one also becomes leader."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "benchmarks.peers.etcd_candidate",
        str(server.port), key, str(ttl_s), name, stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    stack.push_async_callback(end, process)
    await next_line(process, "candidate")
    if name == "a":
        await next_line(process, "candidate")
    return process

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
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import cycle
from pathlib import Path
from typing import Any

from benchmarks.peers import end, next_line
from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.loadtest.store import parent_directory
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
    """One server of an etcd cluster. `port` is for its clients."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.port = free_port()
        self._peer_url = f"http://127.0.0.1:{free_port()}"
        self.process: asyncio.subprocess.Process

    async def start(self, cluster: Sequence[EtcdServer]) -> None:
        """Start the installed etcd, or else the one from conda-forge, as one of `cluster`."""
        program = _installed() or await asyncio.to_thread(programs.program, _FROM_CONDA)
        clients, peers = f"http://127.0.0.1:{self.port}", self._peer_url
        initial = ",".join(map(str, cluster))
        self.process = await asyncio.create_subprocess_exec(
            program, "--name", self._folder.name, "--data-dir", str(self._folder),
            "--listen-client-urls", clients, "--advertise-client-urls", clients,
            "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
            "--initial-cluster", initial, "--initial-cluster-state", "new",
            stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL,
        )  # fmt: skip

    def __str__(self) -> str:
        return f"{self._folder.name}={self._peer_url}"

    def leads(self) -> bool:
        """Return whether this server is the leader of a cluster that is ready."""
        try:
            status = self._ask("v3/maintenance/status", b"{}")
            is_ready = self._ask("version")["etcdcluster"].startswith("3.")
        except (OSError, ValueError):
            return False
        return bool(is_ready and status.get("leader") == status["header"]["member_id"])

    def _ask(self, path: str, body: bytes | None = None) -> Any:
        url = f"http://127.0.0.1:{self.port}/{path}"
        with urllib.request.urlopen(url, body, timeout=1) as answer:
            return json.load(answer)


@asynccontextmanager
async def etcd(servers: int = 1, *, on_disk: bool = False) -> AsyncIterator[EtcdServer]:
    """Start a cluster, and yield its leader, which answers faster than the other servers."""
    parent = parent_directory(on_disk=on_disk)
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="etcd-bench-", dir=parent))
        cluster = [EtcdServer(Path(folder, f"etcd{number}")) for number in range(servers)]
        for server in cluster:
            await server.start(cluster)
            stack.push_async_callback(end, server.process)
        async with asyncio.timeout(_START_S):
            for server in cycle(cluster):
                if await asyncio.to_thread(server.leads):
                    break
                await asyncio.sleep(_POLL_S)
        yield server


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

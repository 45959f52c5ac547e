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
from pathlib import Path
from typing import Any

from benchmarks.peers import end, free_port, next_line
from peerupgrade.loadtest.crowd import memory
from tests.support import programs

_START_S = 30.0
_POLL_S = 0.02
_RISE_S = 60.0
_OLDER, _NEWER = "etcd-3.3", "etcd-3.4"


def missing() -> str:
    """Return what is missing and how to install it; "" if nothing is."""
    if _installed() is None:
        return "etcd is not installed: apt install etcd-server"
    if importlib.util.find_spec("aetcd") is None:
        return "etcd's Python client is not installed: pip install --group peers"
    return ""


def missing_upgrade() -> str:
    """Return what is missing for an upgrade of etcd from one release to the next."""
    return missing() or programs.missing(_OLDER) or programs.missing(_NEWER)


def _installed() -> str | None:
    return shutil.which("etcd", path="/usr/local/bin:/usr/bin:/bin")


class EtcdServer:
    """A member of an etcd cluster."""

    def __init__(self, name: str, folder: Path) -> None:
        self.name, self._folder = name, folder
        self.port, self.peer_port = free_port(), free_port()
        self.process: asyncio.subprocess.Process

    async def start(self, members: Sequence[EtcdServer], program: str | None = None) -> None:
        """Start the process; `members` are all members of its cluster."""
        here = "http://127.0.0.1"
        cluster = ",".join(f"{one.name}={here}:{one.peer_port}" for one in members)
        self.process = await asyncio.create_subprocess_exec(
            program or _installed() or "etcd", "--name", self.name,
            "--data-dir", str(self._folder / self.name),
            "--listen-client-urls", f"{here}:{self.port}",
            "--advertise-client-urls", f"{here}:{self.port}",
            "--listen-peer-urls", f"{here}:{self.peer_port}",
            "--initial-advertise-peer-urls", f"{here}:{self.peer_port}",
            "--initial-cluster", cluster, "--initial-cluster-state", "new",
            stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL,
        )  # fmt: skip

    async def end(self) -> None:
        """Kill the process."""
        await end(self.process)

    async def lead_instead_of(self, other: EtcdServer) -> None:
        """Take leadership from another member if it has it."""
        here = (await asyncio.to_thread(_ask, self.port, "status", {}))["header"]["member_id"]
        status = await asyncio.to_thread(_ask, other.port, "status", {})
        if status["leader"] == status["header"]["member_id"]:
            await asyncio.to_thread(_ask, other.port, "transfer-leadership", {"targetID": here})

    async def cluster_version(self) -> str:
        """Return the cluster version; "" if the member does not answer."""
        try:
            return await asyncio.to_thread(_cluster_version, self.port)
        except (OSError, ValueError):
            return ""


def _cluster_version(port: int) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/version", timeout=1) as answer:
        return str(json.load(answer)["etcdcluster"])


def _ask(port: int, what: str, body: dict[str, str]) -> dict[str, Any]:
    url = f"http://127.0.0.1:{port}/v3beta/maintenance/{what}"  # 3.3 has no /v3
    with urllib.request.urlopen(url, json.dumps(body).encode(), timeout=5) as answer:
        found: dict[str, Any] = json.load(answer)
        return found


@asynccontextmanager
async def etcd_cluster(count: int, program: str | None = None) -> AsyncIterator[list[EtcdServer]]:
    """Start the members of a cluster."""
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(
            tempfile.TemporaryDirectory(prefix="etcd-bench-", dir=memory())
        )
        members = [EtcdServer(f"e{number}", Path(folder)) for number in range(count)]
        for member in members:
            await member.start(members, program)
        for member in members:  # it may have been restarted by then
            stack.push_async_callback(member.end)
        yield members


@asynccontextmanager
async def etcd() -> AsyncIterator[EtcdServer]:
    """Start a single server, and wait until it answers."""
    async with etcd_cluster(1) as (server,):
        await _until_version(server, "3.")
        yield server


async def _until_version(server: EtcdServer, begin: str) -> str:
    async with asyncio.timeout(_START_S):
        while not (version := await server.cluster_version()).startswith(begin):
            await asyncio.sleep(_POLL_S)
    return version


async def rise_of_cluster_version() -> float:
    """Measure how long etcd takes to raise its cluster version after the last upgrade.

    Three members are upgraded from one release to the next. The measurement starts when the
    last one answers with its new version.
    """
    older, newer = (str(programs.program(name)) for name in (_OLDER, _NEWER))
    async with etcd_cluster(3, older) as members:
        old = await _until_version(members[0], "3.")
        for member in members:
            await members[0].lead_instead_of(
                members[-1]
            )  # a new leader checks the version immediately
            await member.end()
            await member.start(members, newer)
            await _until_version(member, "3.")
        began_s = time.monotonic()
        async with asyncio.timeout(_RISE_S):
            while await members[-1].cluster_version() == old:
                await asyncio.sleep(_POLL_S)
        return time.monotonic() - began_s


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

"""What an application pays for embedding a node: for each request, each gate and each start.

Each figure compares an application that has one gate with the same application without a node. The
two take turns, so that other load on the machine affects both. The node has the default settings,
saves its state on a disk, and joins a running cluster.

A request is measured in this process: FastAPI is called as an ASGI server would call it, and
aiohttp, which is its own server, answers over a Unix socket. The starts are real processes. After
each start an operator asks the node for the first time, which makes it load its HTTP server, while
the application goes on answering requests.

The peer for a gate is a feature flag of OpenFeature's provider that keeps its flags in memory.
Both applications import redis-py, so the figures do not include that import.
"""

from __future__ import annotations

import asyncio
import compileall
import os
import sys
import time
import timeit
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, TypeAlias

from aiohttp import ClientConnectionError, ClientSession, web

from benchmarks import embedded_apps
from benchmarks.agents import memory_mib
from benchmarks.embedded_apps import VERSION, make_node
from benchmarks.frame import Figures, Goal, Run, percentile
from peerupgrade import Node
from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.loadtest.store import StorePlace, store_place

ABOUT = "an application with a node and without: a request, a gate, the start, and memory"
LASTS = "about 2 min"
TAKES = ("trials",)
_FRAMEWORKS = ("asgi", "aiohttp")
GOALS = (
    Goal("gate_of_openfeature", at_most=1 / 20),
    *(Goal(f"{name}_request_of_plain", at_most=1.2) for name in _FRAMEWORKS),
    *(Goal(f"{name}_additional_memory_mib", at_most=15.0) for name in _FRAMEWORKS),
)
_ROOT = Path(__file__).parents[1]
_STARTS, _ROUNDS, _REQUESTS, _CALLS = 7, 200, 100, 2_000
_START_S, _POLL_S = 60.0, 0.005

Request: TypeAlias = Callable[[], Awaitable[None]]


async def run(run: Run) -> Figures:
    async with store_place("", on_disk=True) as place, _node(place, "first") as node:
        figures = run.figures
        figures |= await _gates(run, node)
        for framework in _FRAMEWORKS:
            figures |= await _requests(run, place, framework)
            figures |= await _starts(run, place, framework, node)
    return figures


def _node(place: StorePlace, name: str) -> Node:
    return make_node(name, place.url, str(place.home / name))


def _ratio(ours: list[float], others: list[float]) -> float:
    """Return the median ratio of measurements that were taken in pairs."""
    return percentile([own / other for own, other in zip(ours, others, strict=True)], 0.5)


# --- a gate ---------------------------------------------------------------------------------------


async def _gates(run: Run, node: Node) -> Figures:
    from openfeature import api
    from openfeature.provider.in_memory_provider import InMemoryFlag, InMemoryProvider

    api.set_provider_and_wait(InMemoryProvider({"titles": InMemoryFlag("on", {"on": True})}))
    names = {"node": node, "flags": api.get_client()}
    if not (node.is_active(VERSION) and api.get_client().get_boolean_value("titles", False)):
        raise RuntimeError("the gate or the flag is closed, so the wrong case would be measured")

    def took_ns(statement: str, calls: int = _CALLS) -> float:
        return timeit.timeit(statement, globals=names, number=calls) / calls * 1e9

    times = defaultdict[str, list[float]](list)
    for _ in run.each(max(2, round(_ROUNDS * run.scale)), "gates"):
        times["gate"].append(took_ns(f"node.is_active({VERSION!r})"))
        async with node.guard():
            times["gate_in_request"].append(took_ns(f"node.is_active({VERSION!r})"))
        times["openfeature"].append(took_ns("flags.get_boolean_value('titles', False)", 50))
        await asyncio.sleep(0)  # the node must stay master
    figures = {k: v for name, ns in times.items() for k, v in run.note(name, ns, "ns").items()}
    return {**figures, "gate_of_openfeature": _ratio(times["gate"], times["openfeature"])}


# --- a request ------------------------------------------------------------------------------------


async def _requests(run: Run, place: StorePlace, framework: str) -> Figures:
    running = _asgi if framework == "asgi" else _aiohttp
    times = defaultdict[str, list[float]](list)
    async with (
        running(_node(place, framework), place.home / "with.sock") as with_node,
        running(None, place.home / "without.sock") as plain,
    ):
        for _ in run.each(max(2, round(_ROUNDS * run.scale)), f"requests to {framework}"):
            for name, request in (("request", with_node), ("plain_request", plain)):
                began_s = time.perf_counter()
                for _ in range(_REQUESTS):
                    await request()
                times[name].append((time.perf_counter() - began_s) / _REQUESTS * 1e6)
            await asyncio.sleep(0)
    return {
        **_noted(run, framework, times, "us"),
        f"{framework}_request_of_plain": _ratio(times["request"], times["plain_request"]),
    }


def _noted(run: Run, framework: str, samples: Mapping[str, list[float]], unit: str) -> Figures:
    noted = [run.note(f"{framework}_{name}", values, unit) for name, values in samples.items()]
    return {name: value for figures in noted for name, value in figures.items()}


@asynccontextmanager
async def _asgi(node: Node | None, _socket: Path) -> AsyncIterator[Request]:
    """Run the lifespan of the ASGI application, and yield a function that sends it a request."""
    app = embedded_apps.asgi(node)
    inbox, outbox = asyncio.Queue[Any](), asyncio.Queue[Any]()
    life = asyncio.create_task(app({"type": "lifespan"}, inbox.get, outbox.put))
    inbox.put_nowait({"type": "lifespan.startup"})
    await outbox.get()
    scope = {"type": "http", "method": "GET", "path": "/", "query_string": b"", "headers": []}

    async def receive() -> Any:
        return {"type": "http.request"}

    async def send(message: Any) -> None:
        if message.get("status", 200) != 200:
            raise RuntimeError(f"the application has answered {message}")

    try:
        yield lambda: app(dict(scope), receive, send)
    finally:
        inbox.put_nowait({"type": "lifespan.shutdown"})
        await life


@asynccontextmanager
async def _aiohttp(node: Node | None, socket: Path) -> AsyncIterator[Request]:
    """Run the aiohttp application, and yield a function that sends it a request."""
    async with AsyncExitStack() as stack:
        runner = web.AppRunner(embedded_apps.aiohttp(node), access_log=None)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.UnixSite(runner, str(socket)).start()
        reader, writer = await asyncio.open_unix_connection(socket)
        stack.callback(writer.close)

        async def request() -> None:
            writer.write(b"GET / HTTP/1.1\r\nHost: app\r\n\r\n")
            answer = await reader.read(4096)
            if not answer.endswith(b"true}"):
                raise RuntimeError(f"the application has answered {answer!r}")

        await asyncio.sleep(0.1)  # the node notices the end of the startup by polling
        yield request


# --- the start ------------------------------------------------------------------------------------


async def _starts(run: Run, place: StorePlace, framework: str, member: Node) -> Figures:
    times, sizes = defaultdict[str, list[float]](list), defaultdict[str, list[float]](list)
    async with ClientSession() as client:
        # As pip would, so that no measured start has to compile.
        await asyncio.to_thread(compileall.compile_dir, _ROOT / "peerupgrade", quiet=1)
        for _ in run.each(run.trials(_STARTS), f"starts of {framework}"):
            for name, store in (("plain_", None), ("", place)):
                port = free_port()
                began_s = time.monotonic()
                async with _started(client, framework, port, store) as pid:
                    times[f"{name}start"].append((time.monotonic() - began_s) * 1000)
                    sizes[f"{name}memory"].append(memory_mib([pid]))
                    if store is place:
                        asked = await _first_question(client, member, port)
                        times["first_question"].append(asked[0])
                        times["slowest_request_meanwhile"].append(asked[1])
    memory = {name: percentile(values, 0.5) for name, values in sizes.items()}
    return {
        **_noted(run, framework, times, "ms"),
        **_noted(run, framework, sizes, "mib"),
        f"{framework}_start_of_plain": _ratio(times["start"], times["plain_start"]),
        f"{framework}_additional_memory_mib": memory["memory"] - memory["plain_memory"],
    }


@asynccontextmanager
async def _started(
    client: ClientSession, framework: str, port: int, place: StorePlace | None
) -> AsyncIterator[int]:
    """Start an application, and yield its process id once it has answered a request.

    Without a `place`, it has no node.
    """
    cluster = (place.url, str(place.home / str(port))) if place else ()
    # Without -P, benchmarks such as `platform` would hide modules of the standard library.
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-P", embedded_apps.__file__, framework, str(port), *cluster,
        env=os.environ | {"PYTHONPATH": str(_ROOT)},
    )  # fmt: skip
    try:
        async with asyncio.timeout(_START_S):
            while not await _answers(client, port):
                if process.returncode is not None:
                    raise RuntimeError("the application has ended: see its message above")
                await asyncio.sleep(_POLL_S)
        yield process.pid
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()


async def _answers(client: ClientSession, port: int) -> bool:
    try:
        await _get(client, f"http://127.0.0.1:{port}/")
    except ClientConnectionError:
        return False
    return True


async def _get(client: ClientSession, url: str) -> bytes:
    async with client.get(url, raise_for_status=True) as response:
        return await response.read()


async def _first_question(client: ClientSession, member: Node, port: int) -> tuple[float, float]:
    """Ask an application's node for the acting version, and the application itself meanwhile.

    Returns:
        The milliseconds until the node has answered, and those of the slowest request.
    """
    address = ""
    async with asyncio.timeout(_START_S):
        while not address:
            snapshot = (await member.operations.report()).snapshot
            address = snapshot.members[f"web-{port}"].address if snapshot is not None else ""
    began_s, slowest_s = time.monotonic(), 0.0
    question = asyncio.create_task(_get(client, f"{address}/v1/acting"))
    while not question.done():
        sent_s = time.monotonic()
        await _get(client, f"http://127.0.0.1:{port}/")
        slowest_s = max(slowest_s, time.monotonic() - sent_s)
        await asyncio.sleep(_POLL_S)
    await question
    return (time.monotonic() - began_s) * 1000, slowest_s * 1000

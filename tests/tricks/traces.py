"""Runs a node in each integration, and notes how that has changed this process.

The libraries are imported once, and each case runs in a fork in which no node has ever run.
"""

import asyncio
import ctypes
import gc
import os
import signal
import sys
import tempfile
import threading
import time
import traceback
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import django.conf
import taskiq
from aiohttp import web
from django.http import HttpRequest, HttpResponse
from faststream.redis import RedisBroker

from peerupgrade import Node, Settings
from peerupgrade.integrations import aiohttp, arq, asgi, faststream
from peerupgrade.integrations.alembic import Schema
from peerupgrade.integrations.django import node_middleware
from peerupgrade.integrations.prefork import worker_settings
from peerupgrade.integrations.taskiq import NodeMiddleware

STORE, DIRECTORY, *CASES = sys.argv[1:]
REVISION = """
from alembic import op
revision, down_revision, release, phase = "first", None, "2", "expand"
def upgrade():
    op.execute("CREATE TABLE note (id integer)")
"""
handler_in_c = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))


def state():
    found = {f"thread {thread.name}": thread for thread in threading.enumerate()}
    for module in (sys, os, signal, threading, asyncio, time):
        found |= {f"{module.__name__}.{k}": v for k, v in vars(module).items() if callable(v)}
    for number in signal.Signals:
        found[number.name] = signal.getsignal(number), handler_in_c(number)
    for path in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # the descriptor of the listing itself is closed again
            found[f"descriptor {path.name} {path.readlink()}"] = True
    return found | {"environment": dict(os.environ)}


def changes(before):
    now = state()
    return sorted(name for name in before | now if before.get(name) != now.get(name))


@asynccontextmanager
async def compared(*, collects=False):
    before = state()
    yield
    for _ in range(500):  # a stop tells its threads to end, but does not wait for them
        if not changes(before):
            return
        await asyncio.sleep(0.01)
        if collects:
            gc.collect()
    raise AssertionError(changes(before))


def new_node(name, adapt=lambda settings: settings, **more):
    """Return a node with a bake time and a callback, for which it uses the most tricks."""
    more = more or {"name": name, "state_dir": f"{DIRECTORY}/{name}", "bootstrap_expect": 1}
    settings = Settings(cluster=name, store=STORE, installed="1", bake_s=9, quarantine_s=0, **more)
    node = Node(adapt(settings))
    node.on_acting(lambda version, previous: None)
    return node


async def in_block():
    async with compared(collects=True), new_node("block", ephemeral=True):
        pass  # even the files for forks go, together with the object


async def in_thread():
    node = new_node("thread")
    for _ in range(2):
        async with compared():
            before = state()
            node.start_in_thread()
            assert {"sys.exit", "SIGTERM", "thread peerupgrade-watch"} <= {*changes(before)}
            node.stop_thread()


async def in_overlap():
    first, second = new_node("first"), new_node("second")
    async with compared():
        before = state()
        await first.start()
        await second.start()
        await first.stop()
        assert {"sys.exit", "SIGTERM"} <= {*changes(before)}
        await second.kill()


async def in_extension():
    """A handler in C may pass the signal on to the one that it has replaced."""
    set_handler = ctypes.CDLL(None).signal
    async with new_node("extension"):
        replaced = handler_in_c(signal.SIGTERM)
        set_handler(signal.SIGTERM, ctypes.CDLL(None).abs)
    files = [tempfile.mkstemp(dir=DIRECTORY)[0] for _ in range(30)]  # on reused descriptors
    ctypes.PYFUNCTYPE(None, ctypes.c_int)(replaced)(signal.SIGTERM)
    assert not any(os.fstat(file).st_size for file in files)


async def in_prefork():
    node = new_node("prefork", worker_settings)
    async with compared():
        async with node:
            signal.signal(signal.SIGTERM, print)  # a worker installs its handler late
        assert handler_in_c(signal.SIGTERM)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


async def in_asgi():
    signal.signal(signal.SIGTERM, print)
    app = asgi.NodeMiddleware(lambda *_: asyncio.sleep(0), new_node("asgi"))
    events = asyncio.Queue()
    for event in ("startup", "shutdown"):
        events.put_nowait({"type": f"lifespan.{event}"})
    async with compared():
        await app({"type": "lifespan"}, events.get, events.put)
    assert events.get_nowait() == {"type": "lifespan.startup.complete"}


async def in_aiohttp():
    aiohttp.add_node(app := web.Application(), node := new_node("aiohttp"))
    async with compared():
        await (runner := web.AppRunner(app)).setup()
        assert node.operating
        await runner.cleanup()


async def in_django():
    django.conf.settings.configure()
    respond = node_middleware(node := new_node("django"))(lambda request: HttpResponse())
    async with compared():
        node.start_in_thread()
        assert respond(HttpRequest()).status_code == 200
        node.stop_thread()


async def in_arq():
    worker = arq.NodeJobs(node := new_node("arq")).worker(type("Worker", (), {}))
    async with compared():
        await worker.on_startup({})
        assert node.operating
        await worker.on_shutdown({})


async def in_taskiq():
    middleware = NodeMiddleware(node := new_node("taskiq"))
    taskiq.InMemoryBroker().with_middlewares(middleware).is_worker_process = True
    async with compared():
        await middleware.startup()
        assert node.operating
        await middleware.shutdown()


async def in_faststream():
    node = new_node("faststream")
    broker = RedisBroker(STORE, middlewares=[faststream.node_middleware(node)])
    async with compared(), node, broker:
        await broker.publish("hello", "greetings")


async def in_alembic():
    (versions := Path(DIRECTORY, "migrations", "versions")).mkdir(parents=True)
    (versions / "first.py").write_text(REVISION)
    database = Path(DIRECTORY, "database")
    old = new_node("alembic")
    new = new_node("alembic", lambda settings: replace(settings, installed="2", bake_s=0))
    Schema(new, f"sqlite:///{database}", versions.parent)
    async with compared():
        async with old:
            pass
        async with new:
            await new.wait_migrated("2")
    assert b"CREATE TABLE note" in database.read_bytes()


gc.freeze()
for case in CASES:
    if not os.fork():
        problem = ""
        try:
            asyncio.run(asyncio.wait_for(globals()[f"in_{case}"](), 60))
        except Exception:  # noqa: BLE001 - the test shows it
            problem = traceback.format_exc()
        Path(DIRECTORY, f"{case}.txt").write_text(problem)
        os._exit(0)
for _ in CASES:
    os.wait()

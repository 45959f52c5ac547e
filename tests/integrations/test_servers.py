"""Every server in the table of the guide takes a node through start, raise, outage and stop.

The applications are in `tests/examples/servers`; the one for Django extends the program of the
guide. To see a failure sooner, set TESTS_WAIT_S=15.
"""

import asyncio
import json
import os
import re
import shlex
import shutil
import signal
import sys
from collections.abc import Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE
from urllib.parse import urlsplit
from uuid import uuid4

import aiohttp
import psutil
import pytest
import pytest_asyncio
from redis import Redis

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.guide import page
from tests.support.guide import programs
from tests.support.ports import free_port
from tests.support.process import send_signal
from tests.support.programs import PROGRAMS, program
from tests.support.proxy import Proxy
from tests.support.waiting import WAIT_S, eventually, until

BIN = Path(sys.executable).parent
# The lease outlasts the test, so that its end cannot hide a member that was left behind.
TIMES = {"lease_s": 900, "bake_s": 0, "quarantine_s": 0}


async def by_http(running, action, key):
    async def has_answered():
        running.check_alive()
        with suppress(aiohttp.ClientConnectorError):  # the server does not listen yet
            async with aiohttp.request(
                "GET", f"http://127.0.0.1:{running.port}/{action}/{key}"
            ) as response:
                assert (running.home / key).exists(), await response.text()
                return True

    await eventually(has_answered)


async def by_celery(running, action, key):
    from celery import Celery

    with Celery(set_as_current=False) as app, app.connection_for_write(running.broker) as broker:
        app.send_task("celery_tasks.job", (action, key), connection=broker)


async def by_rq(running, action, key):
    from rq import Queue

    with Redis.from_url(running.broker) as broker:
        Queue(connection=broker).enqueue("jobs.job", action, key)


async def by_input(running, action, key):
    running.process.stdin.write(f"{action} {key}\n".encode())


@dataclass(frozen=True)
class Server:
    name: str  # as in the guide
    mode: str
    command: str
    send: Callable = by_http
    workers: int = 2


GUNICORN = "gunicorn wsgi_site --bind 127.0.0.1:{port} --workers 2 --worker-class"
UWSGI = (
    "uwsgi --module wsgi_site --http-socket 127.0.0.1:{port} --master"
    " --processes 2 --need-app --hook-master-start 'unix_signal:15 gracefully_kill_them_all'"
)
CELERY = "celery --app celery_tasks worker --concurrency 2 --without-mingle --pool"
SERVERS = [
    Server("uvicorn", "--workers", "uvicorn asgi_site:app --port {port} --workers 2"),
    *(
        Server("gunicorn", f"{kind}{preload}", f"{GUNICORN} {kind}{threads}{preload}")
        for kind, threads in (("sync", ""), ("gthread", " --threads 2"), ("gevent", ""))
        for preload in ("", " --preload")
    ),
    Server("uWSGI", "", UWSGI),
    Server("uWSGI", "--lazy-apps", f"{UWSGI} --lazy-apps"),
    Server("Celery", "prefork", f"{CELERY} prefork", by_celery),
    Server("Celery", "gevent", f"{CELERY} gevent", by_celery, workers=1),
    Server("RQ", "--config", "rq worker --config jobs --url {broker}", by_rq),
    Server("process pool", "fork", "python jobs.py", by_input),
]
# CI runs every server and every worker class of gunicorn, but not these further modes.
NIGHTLY_MODES = {"sync --preload", "gthread", "gevent", "--lazy-apps"}


def case_of(server):
    marks = pytest.mark.trial if server.mode in NIGHTLY_MODES else ()
    return pytest.param(server, id=f"{server.name} {server.mode}".strip(), marks=marks)


@dataclass
class Running:
    server: Server
    process: asyncio.subprocess.Process
    home: Path
    port: int
    broker: str

    def check_alive(self):
        assert self.process.returncode is None, "the server has ended"

    async def ask(self, action):
        """Return the id of the process that has performed an action, and its result."""
        answer = self.home / uuid4().hex
        await self.server.send(self, action, answer.name)
        await until(lambda: self.check_alive() or answer.exists())
        return json.loads(answer.read_text())

    async def all_answer(self, action, expected, *, after=None):
        """Ask until every worker gives an answer. Before that, it may only answer `after`."""
        workers = set()
        async with asyncio.timeout(WAIT_S):
            while len(workers) < self.server.workers:
                for pid, result in await asyncio.gather(self.ask(action), self.ask(action)):
                    assert result in (expected, after)
                    if result == expected:
                        workers.add(pid)

    async def stop(self):
        send_signal(self.process, signal.SIGTERM)
        # Now and then RQ takes a minute, also without a node: its own thread has missed the stop.
        await until(lambda: self.process.returncode is not None)
        assert self.process.returncode == 0


@asynccontextmanager
async def run(server, home, store, broker, times=TIMES, conduct="healthy"):
    shutil.copytree(Path(__file__).parents[1] / "examples/servers", home)
    (home / "django_wsgi.py").write_text(programs()["django_wsgi"])
    variables = {f"PEERUPGRADE_{name.upper()}": str(value) for name, value in times.items()}
    variables["CONDUCT"] = conduct
    variables |= {"PEERUPGRADE_STORE": store, "REDIS_URL": broker, "HOME": str(home)}
    port = free_port()
    name, *words = (word.format(port=port, broker=broker) for word in shlex.split(server.command))
    path = program(name) if name in PROGRAMS else BIN / name
    process = await asyncio.create_subprocess_exec(
        path, *words, cwd=home, env=os.environ | variables, stdin=PIPE, process_group=0
    )
    try:
        yield Running(server, process, home, port, broker)
    finally:
        if process.returncode is None:  # RQ's children have process groups of their own
            for child in psutil.Process(process.pid).children(recursive=True):
                with suppress(psutil.NoSuchProcess):
                    child.kill()
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.stdin.close()
        await process.wait()


@pytest_asyncio.fixture
async def store(tmp_path):
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        yield server.url


def older(store, changes):
    return Node(Settings(store=store, cluster="shop", ephemeral=True, changes=changes, **TIMES))


async def left_behind(store):
    words = ("members", "--json", "--cluster", "shop", "--store", store)
    process = await asyncio.create_subprocess_exec(BIN / "peerupgrade", *words, stdout=PIPE)
    listed = json.loads((await process.communicate())[0])
    return {kind: listed[kind] for kind in ("members", "excluded") if listed[kind]}


@pytest.mark.asyncio
@pytest.mark.parametrize("server", [case_of(server) for server in SERVERS])
async def test_start_raise_outage_and_stop(server, store, tmp_path):
    port = urlsplit(store).port
    async with (
        older(store, []) as oldest,
        older(store, ["note-titles"]) as previous,
        Proxy(("127.0.0.1", port)) as link,  # only for the nodes, so jobs arrive during the outage
        run(server, tmp_path / "app", store.replace(f":{port}", f":{link.port}"), store) as app,
    ):
        await app.all_answer("gates", [])

        # The workers have only asked gates before this raise, and use a collection before the next.
        await oldest.stop()
        await app.all_answer("gates", ["note-titles"], after=[])
        await app.all_answer("note", "milk")
        if "gevent" in server.mode:
            await app.all_answer("query", 150)

        link.refuse()
        # Each job of RQ is a new process, which cannot even join now.
        failure = "OutageError" if server.name == "RQ" else "UnavailableError"
        assert (await app.ask("note"))[1] == failure
        await app.all_answer("gates", ["note-titles"])
        link.heal()
        await app.all_answer("note", "milk", after=failure)

        await previous.stop()
        await app.all_answer("gates", ["note-titles", "cents"], after=["note-titles"])
        if server.name in ("gunicorn", "uWSGI", "Celery"):
            await app.all_answer("price", "150")  # the view of the guide, or a task

        await app.stop()
    assert await left_behind(store) == {}


def test_the_guide_lists_exactly_the_tested_servers():
    tested = {}
    for server in SERVERS:
        tested.setdefault(server.name, set()).update(server.mode.split())
    table = page("frameworks").partition("\n| server | tested with |")[2].partition("\n\n")[0]
    rows = [line.split("|") for line in table.splitlines()[2:]]
    assert {row[1].strip(): set(re.findall("`(.+?)`", row[2])) for row in rows} == tested

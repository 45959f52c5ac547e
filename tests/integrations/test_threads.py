"""Programs without asyncio, and processes that end without a call of `stop`."""

import asyncio
import os
import sys

import pytest
import pytest_asyncio

import peerupgrade
from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.guide import programs
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def store(tmp_path):
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        yield server


async def python(code, **variables):
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", code, stdout=asyncio.subprocess.PIPE, env=os.environ | variables
    )
    output, _ = await process.communicate()
    assert process.returncode == 0
    return output.decode()


async def test_a_store_that_was_stopped_in_order_needs_no_quarantine(tmp_path):
    """As under `uvicorn --reload`. The quarantine would outlast the test."""
    code = (
        "import peerupgrade as p\n"
        "node = p.Node(p.Settings(name='a', installed='1.0', quarantine_s=3600, listen=''))\n"
        "node.start_in_thread()\n"
        "print(node.operating)"
    )
    for _ in range(2):
        async with asyncio.timeout(120):
            assert await python(code, XDG_STATE_HOME=str(tmp_path)) == "1.0\n"
        await eventually(lambda: asyncio.to_thread(lambda: any(tmp_path.rglob("stopped-in-order"))))


FORKS_IN_AN_OUTAGE = """
import asyncio, os, signal, sys
from upgrades import node

seen = []
node.on_acting(lambda version, previous: seen.append(os.getpid()))

async def work():
    async with node, node.guard() as version:
        print(version, node.is_active("note-titles"), node.is_active("cents"), os.getpid() in seen)

def work_beside_thread():
    with node.guard_sync() as version:
        print(version, node.is_active("note-titles"), node.is_active("cents"), os.getpid() in seen)
    node.stop_thread()

has_thread = sys.argv[1] == "thread"
if has_thread:
    node.start_in_thread()
for _ in sys.stdin:
    if not os.fork():
        try:
            work_beside_thread() if has_thread else asyncio.run(work())
        except Exception as error:
            print(error)
        os._exit(0)
    os.wait()
"""


@pytest.mark.parametrize("has_restarted", [False, True])
@pytest.mark.parametrize("kind", ["thread", "loop"])
async def test_a_worker_that_is_forked_in_an_outage_keeps_the_answers(
    store, tmp_path, kind, has_restarted
):
    """As under `gunicorn --preload --max-requests`; with a loop, the parent runs no node."""
    (tmp_path / "upgrades.py").write_text(programs()["upgrades"])
    given = {"store": store.url, "ephemeral": True, "quarantine_s": 0, "lease_s": 600}
    given["cluster"] = "shop"
    async with peerupgrade.Node(peerupgrade.Settings(changes=["note-titles"], **given)) as older:
        server = await asyncio.create_subprocess_exec(
            *(sys.executable, "-u", "-c", FORKS_IN_AN_OUTAGE, kind),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            cwd=tmp_path,
            env=os.environ | {"REDIS_URL": store.url},
        )
        server.stdin.write(b"fork\n")
        before = await server.stdout.readline()
        await older.kill()  # a store that restarts waits for the end of its lease
    await store.stop()
    if has_restarted:
        await store.start()
    after, _ = await server.communicate(b"fork\n")
    assert before == after == b"note-titles True False True\n"


UNDER_GEVENT = """
from gevent import monkey; monkey.patch_all()
import asyncio, gevent, peerupgrade, subprocess, urllib.request
node = peerupgrade.Node(peerupgrade.Settings(name="a", installed="1.0"))
notes = node.collection("notes")
notes.format("1.0")
loops = []
node.on_acting(lambda *_: subprocess.run("true") and None)
node.before("2.0", name="b")(lambda _: subprocess.run("true") and None)
node.before("2.0", name="a")(lambda _: loops.append(asyncio._get_running_loop()))

@node.migration("2.0")
async def convert(context):
    loops.append(await asyncio.to_thread(asyncio._get_running_loop))

node.start_in_thread()
writers = [gevent.spawn(node.run_sync, notes.put(str(key), key)) for key in range(50)]
gevent.joinall(writers, raise_error=True)
node.installed_changed("2.0")
node.run_sync(node.wait_migrated("2.0"))
answer = urllib.request.urlopen(node._internals.served.url + "/v1/acting")
print(loops, asyncio.run(notes.get("49")).value, answer.status)
node.stop_thread()
"""


@pytest.mark.asyncio
async def test_the_defaults_work_under_gevent(tmp_path):
    home = {"XDG_STATE_HOME": str(tmp_path / "state"), "XDG_RUNTIME_DIR": str(tmp_path)}
    assert await python(UNDER_GEVENT, **home) == "[None, None] 49 200\n"

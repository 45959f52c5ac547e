"""Programs without asyncio, and processes that end without a call of `stop`."""

import asyncio
import os
import sys
from contextlib import asynccontextmanager

import aiohttp
import pytest
import pytest_asyncio

import peerupgrade
from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.guide import programs
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def older(tmp_path, monkeypatch):
    """A node without the change "cents", beside the programs of the guide."""
    for name in ("upgrades", "django_wsgi", "celery_app"):
        (tmp_path / f"{name}.py").write_text(programs()[name])
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    async with EmbeddedServer(tmp_path / "store", tcp=True) as store:
        monkeypatch.setenv("REDIS_URL", store.url)
        given = {"store": store.url, "ephemeral": True, "quarantine_s": 0}
        async with peerupgrade.Node(peerupgrade.Settings(changes=["note-titles"], **given)) as node:
            yield node


@asynccontextmanager
async def running(*words):
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", *words)
    try:
        yield
    finally:
        process.terminate()
        await process.wait()


async def python(code, **variables):
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", code, stdout=asyncio.subprocess.PIPE, env=os.environ | variables
    )
    output, _ = await process.communicate()
    assert process.returncode == 0
    return output.decode()


async def members(node):
    return len((await node.operations.report()).snapshot.members)


@pytest.mark.parametrize(("options", "nodes"), [((), 1), (("--preload",), 2)])
async def test_django_under_gunicorn(older, options, nodes):
    address = f"127.0.0.1:{free_port()}"

    async def price():
        try:
            async with aiohttp.request("GET", f"http://{address}/price") as response:
                return await response.text()
        except aiohttp.ClientError:
            return None

    async with running("gunicorn", "django_wsgi", "--bind", address, *options):
        assert await eventually(price) == "1.50"
        assert await members(older) == 1 + nodes
    assert await members(older) == 1


async def test_celery(older):
    async with running("celery", "-A", "celery_app", "worker", "--concurrency", "1"):
        code = "from celery_app import price; print(price.delay().get(120))"
        assert await python(code) == "1.50\n"
        assert await members(older) == 3, "the worker and its child, but not the sender"
    assert await members(older) == 1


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

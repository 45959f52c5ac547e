"""Worker processes of real servers are members of the cluster."""

import asyncio
import contextlib
import os
import signal
import sys

import psutil
import pytest

import peerupgrade
from peerupgrade.integrations.prefork import worker_settings
from tests.support.guide import programs
from tests.support.ports import free_port
from tests.support.waiting import eventually

SERVERS = {
    "uvicorn": "--port {port}",
    "gunicorn": "--bind 127.0.0.1:{port} --worker-class uvicorn_worker.UvicornWorker",
}


@pytest.fixture(autouse=True)
def surroundings(tmp_path, monkeypatch):
    """The nodes of this test share a server of their own."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    (tmp_path / "prefork_app.py").write_text(programs()["prefork_app"])


@pytest.mark.asyncio
@pytest.mark.parametrize("server", ["gunicorn", pytest.param("uvicorn", marks=pytest.mark.trial)])
async def test_workers_come_and_go_with_their_parent(tmp_path, server):
    settings = peerupgrade.Settings(
        name="observer", cluster="shop", installed="2.0", quarantine_s=0
    )
    async with peerupgrade.Node(settings) as observer:

        async def workers():
            members = (await observer.operations.report()).snapshot.members
            return {name: one.incarnation for name, one in members.items() if name != "observer"}

        async def until(reached):
            return await eventually(lambda: found(reached), timeout_s=120, interval_s=0.05)

        async def found(reached):
            now = await workers()
            return (now,) if reached(now) else None

        parent = await asyncio.create_subprocess_exec(
            *[sys.executable, "-m", server, "prefork_app:app", "--workers", "2"],
            *SERVERS[server].format(port=free_port()).split(),
            cwd=tmp_path,
        )
        try:
            (first,) = await until(lambda now: len(now) == 2)
            assert sorted(first) == ["web-6-1", "web-6-2"]
            processes = psutil.Process(parent.pid).children()
            victim = next(one for one in processes if "resource_tracker" not in str(one.cmdline()))
            os.kill(victim.pid, signal.SIGKILL)
            await until(lambda now: len(now) == 2 and now != first)
            parent.kill()
            await until(lambda now: not now)
        finally:
            with contextlib.suppress(ProcessLookupError):
                parent.kill()
            await parent.wait()


@pytest.mark.asyncio
async def test_gunicorn_cannot_load_the_application_before_it_forks(tmp_path):
    server = await asyncio.create_subprocess_exec(
        *[sys.executable, "-m", "gunicorn", "prefork_app:app", "--preload"],
        *SERVERS["gunicorn"].format(port=free_port()).split(),
        cwd=tmp_path,
        stderr=asyncio.subprocess.PIPE,
    )
    _, errors = await server.communicate()
    assert server.returncode != 0
    assert b"before it starts its workers (--preload, or preload_app" in errors


def test_a_worker_takes_the_lowest_free_number(tmp_path):
    settings = peerupgrade.Settings(name="w", installed="1.0", state_dir=str(tmp_path / "w"))
    assert [worker_settings(settings).name for _ in range(3)] == ["w-1", "w-2", "w-3"]
    assert worker_settings(settings).state_dir == str(tmp_path / "w" / "4")

"""Processes are ended even if the search for them is slow, as it is on a busy machine."""

import asyncio
import threading
import time
from asyncio.subprocess import DEVNULL
from uuid import uuid4

import psutil
import pytest

from peerupgrade.agent.commands import descendants as module
from peerupgrade.agent.commands.descendants import Descendants
from peerupgrade.agent.commands.launch import start_program
from tests.support.system import is_alive
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Starts a script, and returns its descendants, its process and the id that it has written."""
    monkeypatch.setattr(module, "_own_cgroup", lambda: None)

    async def started(script):
        descendants, pid = Descendants(uuid4().hex), tmp_path / "pid"
        options = {"stdout": DEVNULL, "stderr": DEVNULL, "directory": tmp_path}
        process = await start_program("script", ("sh", "-c", script), descendants, **options)
        await until(lambda: pid.exists() and pid.read_text())
        return descendants, process, int(pid.read_text())

    return started


def delay_searches(monkeypatch, wait):
    search = module._processes
    monkeypatch.setattr(module, "_processes", lambda pids: (wait(), search(pids))[1])


@pytest.mark.parametrize("grace_s", [0, 60])
async def test_the_process_group_does_not_wait_for_the_search(start, monkeypatch, grace_s):
    descendants, process, pid = await start("(env -i sleep 200 & echo $! >pid); sleep 200")
    may_search = threading.Event()
    delay_searches(monkeypatch, may_search.wait)
    ending = asyncio.create_task(descendants.end(grace_s=grace_s))
    try:
        await until(lambda: process.returncode is not None and not is_alive(pid))
    finally:
        may_search.set()
        await ending


@pytest.mark.parametrize("hide", ["setsid -f", "env -i setsid"])
async def test_a_search_that_outlasts_the_limit_still_ends_a_daemon(start, monkeypatch, hide):
    script = f"{hide} sh -c 'echo $$ >pid; exec sleep 200' & sleep 200"
    descendants, process, pid = await start(script)
    monkeypatch.setattr(module, "_KILL_S", 0.1)
    delay_searches(monkeypatch, lambda: time.sleep(0.2))
    await descendants.end()
    assert not is_alive(pid)
    await process.wait()


async def test_a_process_is_asked_to_stop_only_once(start, tmp_path):
    """Many servers drop their open requests at a second signal."""
    script = "trap 'echo stop >>asked' TERM; echo $$ >pid; while :; do sleep 1 & wait; done"
    descendants, process, _ = await start(script)
    await descendants.end(grace_s=1)
    await process.wait()
    assert (tmp_path / "asked").read_text() == "stop\n"


async def test_a_process_is_killed_although_an_earlier_one_had_its_id(start):
    descendants, process, pid = await start(
        "setsid -f sh -c 'echo $$ >pid; exec sleep 200'; sleep 200"
    )
    # The system reuses an id only after thousands of others, so date the cached process back.
    psutil.process_iter.cache_clear()
    cached = next(one for one in list(psutil.process_iter()) if one.pid == pid)
    cached._ident = (pid, 0.0)
    try:
        descendants.kill()
        await until(lambda: not is_alive(pid))
    finally:
        await descendants.end()
        await process.wait()

"""As process 1 of a container, the agent reaps what others have left to it."""

import asyncio
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from peerupgrade.agent.commands import descendants
from tests.support.waiting import until, wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="containers run on Linux")


@pytest.mark.asyncio
async def test_an_ended_process_that_nobody_asks_for_is_reaped(monkeypatch):
    monkeypatch.setattr(descendants, "_REAP_S", 0.1)
    orphan = os.posix_spawnp("true", ["true"], os.environ)
    reaping = asyncio.create_task(descendants.reap_orphans())
    own = await asyncio.create_subprocess_exec("sh", "-c", "sleep 0.3; exit 3")
    await until(lambda: not psutil.pid_exists(orphan))
    assert await own.wait() == 3
    reaping.cancel()


IN_A_CONTAINER = """
sh -c 'for _ in 1 2 3; do setsid sleep 600 & done'
exec "$0" node --name n1 --installed 1.0 --quarantine-s 0 --state-dir "$1" --store redis://127.0.0.1:1
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a container")
def test_the_agent_does_so_as_process_1(tmp_path):
    container = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    peerupgrade = Path(sys.executable).with_name("peerupgrade")
    script = ["sh", "-c", IN_A_CONTAINER, peerupgrade, tmp_path / "state"]
    with (tmp_path / "log").open("w") as log:
        outer = subprocess.Popen([*container, *script], stdout=log, stderr=log)
    try:
        # Until the agent has replaced the shell, the shell would reap them.
        wait_until(lambda: (tmp_path / "state").exists() and len(orphans_in(outer)) == 3)
        orphans = orphans_in(outer)
        for orphan in orphans:
            orphan.kill()
        wait_until(lambda: not any(psutil.pid_exists(orphan.pid) for orphan in orphans))
        assert outer.poll() is None
    finally:
        outer.kill()
        outer.wait()


def orphans_in(outer):
    """The processes in a container whose parent has ended and left them to process 1."""
    orphans = []
    for process in psutil.Process(outer.pid).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if process.name() == "sleep":
                orphans.append(process)
    return orphans

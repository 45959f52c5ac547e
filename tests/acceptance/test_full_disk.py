"""A program that needs no disk keeps serving when the disk of its agent is full."""

import os
import signal
import subprocess
from contextlib import suppress

import pytest

from tests.support.system import is_alive
from tests.support.waiting import until

pytestmark = [pytest.mark.asyncio, pytest.mark.trial]


@pytest.fixture
def disk(tmp_path):
    path = tmp_path / "disk"
    path.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=1m", "none", path]
    if subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("only root can mount a small file system")
    yield path
    subprocess.run(["umount", "--lazy", path], check=True)


@pytest.mark.parametrize("event", ["nothing", "raise", "replacement", "restart"])
async def test_a_program_that_crashes_is_started_again(agents, disk, tmp_path, event):
    def fill():
        with suppress(OSError), (disk / "log").open("ab", buffering=0) as log:
            while True:
                log.write(bytes(4096))

    def program():
        pid = int(started.read_text().split()[-1]) if started.stat().st_size else None
        return pid if pid and is_alive(pid) else None

    started, log = tmp_path / "started", tmp_path / "a.log"
    started.touch()
    (tmp_path / "a.version").write_text("2.0")
    agents.settings |= {"ON_STOP": "stay"}
    own = {"state_dir": str(disk / "a"), "run": f"sh -c 'echo $$ >>{started}; exec sleep 600'"}
    await agents.form("b")
    agents.start("a", **own)
    await until(lambda: "The program is running" in log.read_text())
    # Deleting the description of the program must not free the only block that the agent needs.
    (disk / "kept").hardlink_to(disk / "a/program")
    fill()
    if event == "raise":
        agents.install("b", "2.0")
        await until(lambda: "No space left" in log.read_text())
    elif event == "replacement":
        await agents.replace("a")
    elif event == "restart":
        agents.signal("a", signal.SIGTERM)
        agents.start("a", **own)
    await until(program)
    os.kill(crashed := program(), signal.SIGKILL)
    await until(lambda: program() not in (None, crashed))
    assert (disk / "a/acting").read_text() == "1.0\n"

"""Machines with a real systemd and sshd, and a workstation from which a test uses them."""

import os
import re
import select
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.environment import for_downloads

ROOT = Path(__file__).parents[2]
_NETWORK = ROOT / "tests" / "guide" / "templates" / "network"
_END = re.compile(rb"(.*)\n== status (\d+)\n", re.DOTALL)
_SILENCE_S = 600  # only a command that hangs prints nothing for so long

needs_machines = pytest.mark.skipif(
    os.geteuid() != 0 or not all(map(shutil.which, ("systemd-nspawn", "sshd", "ip"))),
    reason="needs root, and apt install systemd-container openssh-server iproute2",
)


class Workstation:
    """A terminal on the workstation, whose directory and variables last between commands."""

    def __init__(self, shell):
        self._shell = shell

    def attempt(self, commands):
        """Return the exit status of the first command that fails, or 0, and what all print."""
        self._shell.stdin.write(
            f"status=0; trap 'status=$?; break' ERR; for _ in once; do\n{commands}\n"
            "done </dev/null 2>&1; trap - ERR; printf '\\n== status %d\\n' $status\n".encode()
        )
        printed = b""
        while not (ended := _END.fullmatch(printed)):
            is_ready = select.select([self._shell.stdout], [], [], _SILENCE_S)[0]
            more = os.read(self._shell.stdout.fileno(), 65536) if is_ready else b""
            assert more, f"{commands} does not end; it has printed:\n{printed.decode()}"
            printed += more
        return int(ended[2]), ended[1].decode()

    def run(self, commands):
        """Run commands that must succeed, and return what they print."""
        status, printed = self.attempt(commands)
        assert status == 0, f"{commands}\n{printed}"
        return printed


@contextmanager
def machines(directory, *names, packages=()):
    """Boot machines, and yield their workstation. Their pip can install the clone and packages."""
    wheels, network = directory / "wheels", directory / "network"
    pip = (sys.executable, "-m", "pip", "--python", "/usr/bin/python3")  # that of the machines
    download = (*pip, "download", "-qq", "--dest", wheels)
    wanted = (ROOT, "hatchling", *packages, "--constraint", ROOT / "scripts" / "constraints.txt")
    subprocess.run([*download, *wanted], env=for_downloads(), check=True)
    network.mkdir()
    command = ("unshare", "--mount", "--net", _NETWORK, network, wheels, *names)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, bufsize=0, **pipes) as shell:
        yield Workstation(shell)

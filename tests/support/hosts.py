"""Machines for tests: network namespaces around one router, without a route to anywhere else."""

import os
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil

ROUTER = "192.0.2.9"


def can_make_hosts():
    """True if this process may create network namespaces, and has the programs for them."""
    if not all(map(shutil.which, ("ip", "unshare", "nsenter"))):
        return False
    made = subprocess.run(["unshare", "--net", "--uts", "true"], capture_output=True, check=False)
    return made.returncode == 0


class Host:
    """A machine with its own network, host name and home. All share the working directory."""

    def __init__(self, name, directory):
        self.name, self._directory, self._processes = name, directory, []
        home = directory / f"{name}.home"
        (home / "run").mkdir(parents=True, mode=0o700)
        self._environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(home),
            "XDG_RUNTIME_DIR": str(home / "run"),
        }
        # This process keeps the namespaces, and ends when its input does.
        self._keeper = subprocess.Popen(
            ["unshare", "--net", "--uts", "sh", "-c", f"hostname {name} && echo && exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._keeper.stdout.readline()
        self.run("ip link set lo up")

    def _popen(self, script, output):
        return subprocess.Popen(
            ["nsenter", "--target", str(self._keeper.pid), "--net", "--uts", "sh", "-ec", script],
            cwd=self._directory,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, script, status=0):
        """Run shell commands and return their output. With None, any exit status will do."""
        process = self._popen(script, subprocess.PIPE)
        self._processes.append(process)
        output, _ = process.communicate(timeout=300)
        assert status in (None, process.returncode), f"{self.name}: {script}\n{output}"
        return output

    def start(self, script, log):
        """Run shell commands in the background, with their output in a file."""
        with (self._directory / log).open("a") as output:
            self._processes.append(self._popen(script, output))

    def connect(self, router, address):
        """Plug this machine into the router, through which it reaches all others."""
        router.run(f"""
            echo 1 >/proc/sys/net/ipv4/ip_forward
            ip link add {self.name} type veth peer name eth0 netns {self._keeper.pid}
            ip address add {ROUTER} peer {address} dev {self.name}
            ip link set {self.name} up
        """)
        self.run(f"""
            ip address add {address} peer {ROUTER} dev eth0
            ip link set eth0 up
            ip route add 192.0.2.0/24 via {ROUTER}
        """)

    def kill(self):
        """Kill everything that was started on this machine."""
        for process in self._processes:
            if process.poll() is None:
                parent = psutil.Process(process.pid)
                parent.suspend()  # or it could start another child
                for one in (parent, *parent.children(recursive=True)):
                    with suppress(psutil.NoSuchProcess):
                        one.kill()
                process.wait()

    def close(self):
        self.kill()
        self._keeper.communicate()

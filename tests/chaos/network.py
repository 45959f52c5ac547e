"""A network that can be split: each machine is a network namespace on one of two bridges.

The process of the run moves into a namespace of its own first, so nothing here has a way to the
outside, or changes the network of the host. All of it ends with the processes of the run.
"""

import ctypes
import os
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

_NEW_NETWORK, _NEW_USER = 0x40000000, 0x10000000  # `os` has these only from Python 3.12 on
_OWN = "/proc/thread-self/ns/net"
_SUBNET = "10.99.0"


def _call(name, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def _ip(*commands):
    path = f"{os.environ['PATH']}:/usr/sbin:/sbin"
    lines = "\n".join(commands).encode()
    subprocess.run(["ip", "-batch", "-"], input=lines, check=True, env={"PATH": path})


def _keep_namespace():
    """Keep this thread's namespace until the process ends, and return a path to it."""
    return f"/proc/{os.getpid()}/fd/{os.open(_OWN, os.O_RDONLY)}"


def enter(path):
    """Move this thread, and whatever it starts from now on, into a network namespace."""
    with Path(path).open("rb") as namespace:
        _call("setns", namespace.fileno(), _NEW_NETWORK)


@dataclass(frozen=True)
class Machine:
    """A namespace with one address; `plug` is the other end of its cable."""

    path: str
    address: str
    plug: str


class Network:
    """Makes machines, and cuts them off. Create it before the process has a second thread."""

    def __init__(self):
        user, group = os.getuid(), os.getgid()
        try:
            _call("unshare", _NEW_NETWORK | (_NEW_USER if user else 0))
            if user:
                Path("/proc/self/setgroups").write_text("deny")
                Path("/proc/self/uid_map").write_text(f"0 {user} 1")
                Path("/proc/self/gid_map").write_text(f"0 {group} 1")
        except OSError as error:
            raise SystemExit(
                f"cannot create a network namespace ({error}): run this as root, and in a container"
                " with --cap-add SYS_ADMIN --cap-add NET_ADMIN"
            ) from None
        self._own, self._machines = _keep_namespace(), 0
        _ip(
            "link set lo up",
            *(f"link add {side} up type bridge" for side in ("near", "far")),
            f"address add {_SUBNET}.254/24 dev near",
        )

    def add_machine(self):
        self._machines += 1
        address, plug = f"{_SUBNET}.{self._machines}", f"plug{self._machines}"
        _call("unshare", _NEW_NETWORK)
        try:
            machine = Machine(_keep_namespace(), address, plug)
            _ip(
                f"link add eth0 type veth peer name {plug} netns {self._own}",
                f"address add {address}/24 dev eth0",
                "link set eth0 up",
                "link set lo up",
            )
        finally:
            enter(self._own)
        _ip(f"link set {plug} master near up")
        return machine

    @contextmanager
    def on(self, machine):
        """Start the processes of the block on that machine. The block must not await anything."""
        enter(machine.path)
        try:
            yield
        finally:
            enter(self._own)

    @contextmanager
    def split(self, machines):
        """Let these machines reach only each other. All other packets vanish without an error."""
        _ip(*(f"link set {machine.plug} master far" for machine in machines))
        try:
            yield
        finally:
            _ip(*(f"link set {machine.plug} master near" for machine in machines))

"""Tests that run side by side get different ports."""

import socket
import subprocess
import sys

import pytest

from tests.support import ports

TAKE = """
import pathlib, sys
from tests.support import ports
ports._POSITION = pathlib.Path(sys.argv[1])
for _ in range(50):
    digits = ports.free_digits()
    print(ports.free_port(), *(f"{digits}{last}" for last in range(10)))
"""


@pytest.fixture
def position(tmp_path, monkeypatch):
    """A position of its own, so that this test does not use up the ports of the others."""
    monkeypatch.setattr(ports, "_POSITION", tmp_path / "position")
    return ports._POSITION


def test_no_port_goes_to_two_processes(position):
    command = [sys.executable, "-c", TAKE, position]
    takers = [subprocess.Popen(command, stdout=subprocess.PIPE) for _ in range(3)]
    taken = [port for taker in takers for port in taker.communicate()[0].split()]
    assert len(set(taken)) == 3 * 50 * 11


def test_a_port_in_use_is_skipped(position, monkeypatch):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        used = server.getsockname()[1]
        monkeypatch.setattr(ports, "PORTS", range(used, used + 100))
        assert ports.free_port() != used


def test_the_range_starts_over_at_its_end(position):
    position.write_text(str(ports.PORTS.stop))
    assert ports.free_port() in ports.PORTS

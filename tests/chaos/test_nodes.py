"""A replaced machine leaves nothing behind for which a run would blame its successor."""

import os
import signal
import subprocess
import sys

import pytest

from tests.chaos.nodes import INSTALL, AgentPlace
from tests.chaos.release import Release


@pytest.fixture
def place(tmp_path):
    place = AgentPlace(1, tmp_path, None, newest=tmp_path, releases=[tmp_path])
    place.install(Release(3))
    return place


def start_installation(place, journal):
    return subprocess.Popen(
        [sys.executable, INSTALL, journal, place.name, "1", place.software, "1.3"],
        env={**os.environ, "PEERUPGRADE_VERSION": "1.4"},
    )


@pytest.mark.parametrize("renamed", [False, True])
def test_a_new_machine_does_not_inherit_a_spoiled_installation(place, tmp_path, renamed):
    place.spoil_installation()
    assert start_installation(place, tmp_path / "journal").wait() == 0
    assert place.software.read_text() == ""

    if renamed:
        place.take_name("other")
    else:
        place.lose_disk()

    assert place.software.read_text() == "1.3"


def test_an_installation_ends_with_its_machine(place, tmp_path):
    os.mkfifo(tmp_path / "journal")  # nobody reads it, so the installation cannot finish
    with start_installation(place, tmp_path / "journal") as installation:
        try:
            while place.installed != Release(4):
                assert installation.poll() is None
            place.lose_machine()
            assert installation.wait(10) == -signal.SIGKILL
        finally:
            installation.kill()

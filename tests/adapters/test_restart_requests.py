"""A request to restart this service is found among the descendants of a process."""

import sys
from subprocess import PIPE, Popen

import pytest

from peerupgrade.adapters.restart_requests import family, is_restart_requested

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")


@pytest.mark.parametrize("action", ["restart", "status"])
def test_the_command_of_a_child_is_found_while_it_runs(tmp_path, action):
    (tmp_path / "supervisorctl").write_text("echo $$; read line")
    command = ["sh", "-c", f"sh ./supervisorctl {action} web; exit"]
    with Popen(command, cwd=tmp_path, stdin=PIPE, stdout=PIPE) as parent:
        child = int(parent.stdout.readline())
        assert list(family([parent.pid])) == [parent.pid, child]
        assert is_restart_requested([parent.pid]) == (action == "restart")
    assert not is_restart_requested([parent.pid])

"""A command leaves nothing behind, and no other process is touched."""

import subprocess
import sys

import psutil

from tests.support import own_group


def test_orphans_end_in_whatever_group_they_are():
    script = "for start in env setsid; do $start sleep 60 >/dev/null & echo $!; done; exit 3"
    command = [sys.executable, "-P", own_group.__file__, "sh", "-c", script]
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as stranger:
        done = subprocess.run(command, stdout=subprocess.PIPE, check=False)
        assert stranger.poll() is None
    assert done.returncode == 3
    assert [psutil.pid_exists(int(pid)) for pid in done.stdout.split()] == [False, False]

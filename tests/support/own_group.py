"""Runs a command in a process group of its own, and afterwards kills all that it has started.

Servers and steps start further groups, and lose their parent when a test fails. Linux hands such
orphans to the nearest "subreaper" above them. This process is one, so its children lead to every
group that the command has started, and to no other.
"""

import ctypes
import os
import signal
import subprocess
import sys
from contextlib import suppress

import psutil

_PR_SET_CHILD_SUBREAPER = 36


def main(command):
    if ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        sys.exit("this process cannot adopt orphans, so it could not end them")
    try:
        return subprocess.Popen(command, start_new_session=True).wait()
    finally:
        while children := psutil.Process().children():
            for child in children:
                with suppress(ProcessLookupError):
                    os.killpg(os.getpgid(child.pid), signal.SIGKILL)
                child.wait()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

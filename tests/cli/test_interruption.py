"""One Ctrl-C ends a command, wherever it waits."""

import os
import pty
import signal
import subprocess
import sys

import psutil
from fake_node import AT_2, MEMBERS, FakeNode, serving

from peerupgrade.api import server
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.errors import ExitCode
from tests.support.process import popen
from tests.support.values import replace
from tests.support.waiting import wait_until

# A signal that arrives just before the event loop begins to wait does not interrupt the wait.
# Neither does one that another thread receives, and that is easy to bring about.
WITH_ANOTHER_THREAD = """
import signal, sys, threading
from peerupgrade.api import client
from peerupgrade.cli import main

client._SILENCE_MAX_S = 600.0
threading.Thread(target=threading.Event().wait, daemon=True).start()
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
sys.exit(main())
"""


def interrupted(process):
    """Send one SIGINT as soon as the process waits; return its exit code and the rest of stderr."""
    with process:
        try:
            wait_until(lambda: psutil.Process(process.pid).status() == psutil.STATUS_SLEEPING)
            process.send_signal(signal.SIGINT)
            return process.wait(60), process.stderr.read()
        finally:
            process.kill()


def test_while_nothing_happens(monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_TOKEN", "secret")
    monkeypatch.setattr(server, "KEEP_ALIVE_S", 600.0)
    with serving(FakeNode()) as (url, _):
        command = [sys.executable, "-c", WITH_ANOTHER_THREAD, "watch", "--server", url]
        process = popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert b"The cluster acts at 1.0" in process.stdout.readline()
        assert interrupted(process) == (ExitCode.INTERRUPTED, b"")


def test_at_a_question(node):
    question = b"Roll back? [y/N] "
    members = {name: replace(one, installed=parse_version("2.0")) for name, one in MEMBERS.items()}
    node.knows(record=replace(AT_2, level=HIGHEST_LEVEL), members=members, collections={}, slots={})
    ours, theirs = pty.openpty()
    with os.fdopen(ours), os.fdopen(theirs) as terminal:
        command = [sys.executable, "-m", "peerupgrade", "rollback", "1.0"]
        process = popen(command, stdin=terminal, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        assert process.stderr.read(len(question)) == question
        assert interrupted(process) == (ExitCode.INTERRUPTED, b"")
    assert node.asked == []

"""Runs `peerupgrade` commands in forks of one process that has imported everything.

A command of its own needs a second of CPU time to import its libraries, and the tests have more
than a thousand. `fork_server.py SOCKET` is the server. For each connection it forks twice: one
process runs the command, the other one waits for it, reports its status, and kills it if the client
goes away.

    install(directory)   starts the server, and writes a program `peerupgrade` for shells
    Command(...)         runs a command, like subprocess.Popen
"""

import gc
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

from tests.support.waiting import wait_until

# The first line of a script cannot name an interpreter with a space in its path.
CLIENT = """#!/bin/sh
"exec" "{python}" "-IS" "$0" "$@"
import json, os, signal, socket, sys
server = socket.socket(socket.AF_UNIX)
server.connect({address!r})
order = json.dumps([sys.argv[1:], os.getcwd(), dict(os.environ)]).encode()
socket.send_fds(server, [len(order).to_bytes(4, "big")], [0, 1, 2])
server.sendall(order)
replies = server.makefile("r")
command = int(replies.readline())
for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, lambda number, _: os.kill(command, number))
status = int(replies.readline())
if status < 0:
    signal.signal(-status, signal.SIG_DFL)
    os.kill(os.getpid(), -status)
sys.exit(status)
"""


def install(directory, release=None):
    """Start the server, and write the program into a directory for PATH. Returns the server.

    Args:
        directory: for the program, and for the socket `fork-server`.
        release: directory of another release of peerupgrade. Default: this one.
    """
    address = str(directory / "fork-server")
    here = Path.cwd()  # has the tests, and this release
    path = os.pathsep.join(str(one) for one in (release, here) if one)
    server = subprocess.Popen(
        [sys.executable, "-P", "-m", __name__, address], env={**os.environ, "PYTHONPATH": path}
    )
    wait_until(lambda: Path(address).exists())
    program = directory / "peerupgrade"
    program.write_text(CLIENT.format(python=sys.executable, address=address))
    program.chmod(0o755)
    return server


class Command:
    """A running command, with those parts of subprocess.Popen that the tests use.

    Args:
        address: of the server.
        words: arguments of `peerupgrade`.
        cwd: directory. Default: this process's.
        env: environment.
        stderr: file for what it prints; stdout is this process's.
    """

    def __init__(self, address, words, *, cwd, env, stderr):
        self._server = socket.socket(socket.AF_UNIX)
        self._server.connect(address)
        order = json.dumps([words, str(cwd or Path.cwd()), env]).encode()
        with Path(os.devnull).open() as nothing:
            files = [nothing.fileno(), sys.__stdout__.fileno(), stderr.fileno()]
            socket.send_fds(self._server, [len(order).to_bytes(4, "big")], files)
        self._server.sendall(order)
        self._replies = self._server.makefile("r")
        self.pid = int(self._replies.readline())
        self.returncode = None

    def poll(self):
        """Return the exit status, or None while it runs."""
        with suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout=None):
        """Wait for the exit status; if negative, the signal that has killed it."""
        if self.returncode is None:
            if not select.select([self._server], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired("peerupgrade", timeout)
            self.returncode = int(self._replies.readline())
            self._replies.close()
            self._server.close()
        return self.returncode

    def kill(self):
        """Send SIGKILL."""
        if self.returncode is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)


def serve(address):
    """Fork for each connection."""
    import encodings.idna  # noqa: F401

    import redis.asyncio  # noqa: F401
    import uvloop  # noqa: F401

    import peerupgrade.agent.agent  # noqa: F401
    import peerupgrade.cli.commands as commands
    from tests.support.parsing import prepare_options_of_node

    for group in commands.GROUPS.values():
        for command in group:
            __import__(f"peerupgrade.cli.{command.run.partition(':')[0]}")
    prepare_options_of_node()
    gc.freeze()  # or each fork would scan, and thereby copy, all that was imported
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(address)
        server.listen(100)
        while True:
            client, _ = server.accept()
            if os.fork() == 0:
                server.close()
                attend(client)
                os._exit(0)
            client.close()


def attend(client):
    """Run one command in a process of its own, and report its process id and its status."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    head, files, _, _ = socket.recv_fds(client, 4, 3)
    order = client.makefile("rb").read(int.from_bytes(head, "big"))
    command = os.fork()
    if command == 0:
        client.close()
        os._exit(run(files, *json.loads(order)))
    for file in files:
        os.close(file)
    client.sendall(b"%d\n" % command)
    threading.Thread(target=die_with, args=[client, command], daemon=True).start()
    _, status = os.waitpid(command, 0)
    with suppress(OSError):  # the client has gone
        client.sendall(b"%d\n" % os.waitstatus_to_exitcode(status))


def run(files, words, directory, environment):
    """Run a command as the process that it would have had."""
    from peerupgrade.cli import main

    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    os.setsid()
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    sys.orig_argv = [sys.executable, "-P", "-m", "peerupgrade", *words]
    try:
        return main(words)
    finally:
        sys.stdout.flush()
        sys.stderr.flush()


def die_with(client, command):
    """Kill the command when its client goes away."""
    client.recv(1)
    with suppress(ProcessLookupError):
        os.kill(command, signal.SIGKILL)


if __name__ == "__main__":
    assert threading.active_count() == 1
    serve(sys.argv[1])

"""A child process that exchanges lines of JSON with the test."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from contextlib import nullcontext

from peerupgrade.testing.child import Child, send_signal

__all__ = ["Process", "popen", "send_signal"]


def popen(command, **options):
    """Start a program that Ctrl-C can end, even if the tests were started in the background."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        return subprocess.Popen(command, **options)
    finally:
        signal.signal(signal.SIGINT, before)


class Process(Child):
    """A Python program that reads its settings from WORKER_SETTINGS.

    Args:
        name: of the worker.
        program: path of the program.
        log: path of a file for what it says on stderr; None: where ours goes.
        variables: added to its environment.
    """

    def __init__(self, name, program, log=None, **variables):
        super().__init__(name, log)
        self.program = program
        self.variables = variables
        self.said = []
        self.changed = asyncio.Condition()

    async def start(self, settings, **options):
        env = {**os.environ, **self.variables, "WORKER_SETTINGS": json.dumps(settings)}
        with self.log.open("ab") if self.log else nullcontext() as stderr:
            argv = (sys.executable, str(self.program))
            await self.launch_worker(argv, stderr=stderr, env=env, **options)
        self.reading = asyncio.create_task(self._read())

    async def _read(self):
        while message := await self.receive():
            async with self.changed:
                self.said.append(message)
                self.changed.notify_all()
        await self.process.wait()
        async with self.changed:
            self.said.append({"exit": self.status})
            self.changed.notify_all()

    async def hear(self, *keys, since=0, timeout_s=120):
        """Wait for a message with one of the keys, starting with message number `since`."""

        def found():
            return next((what for what in self.said[since:] if any(k in what for k in keys)), None)

        async with self.changed:
            await asyncio.wait_for(self.changed.wait_for(found), timeout_s)
        return found()

    async def ask(self, answer, **command):
        since = len(self.said)
        self.tell(**command)
        return (await self.hear(answer, "exit", since=since)).get(answer)

    @property
    def operated(self):
        """Every version at which the node was about to operate, in order."""
        return [what["operates"] for what in self.said if "operates" in what]

    async def end(self, how=None):
        self.signal(signal.SIGCONT)
        self.signal(how or signal.SIGKILL)
        await asyncio.shield(self.reading)  # a cancelled call can be repeated
        self.process.stdin.close()

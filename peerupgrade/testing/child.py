"""The harness for the real processes of the demo, the load test, upgrade tests and our own tests.

Each child has a session of its own, so Ctrl-C reaches only this process, which then ends them.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
from asyncio.subprocess import PIPE, Process
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from uuid import uuid4

from peerupgrade.agent.commands.descendants import Descendants
from peerupgrade.agent.commands.launch import start_program

LINE_BYTES_MAX = 2**24
_LOG_BYTES_MAX = 500_000


def send_signal(process: Process, number: int) -> None:
    """Send a signal without polling, which could take the exit status from another waiter."""
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.kill(process.pid, number)


class Child:
    """A process that can be started again once it has ended. Messages call it by its `name`."""

    process: Process

    def __init__(self, name: str, log: Path = Path(os.devnull)) -> None:
        self.name, self.log = name, log
        self._descendants = Descendants(f"test-{uuid4().hex}")

    async def launch(
        self, argv: Sequence[str], variables: Mapping[str, str], directory: Path | None = None
    ) -> None:
        """Start a program that prints into the log, and gets SIGTERM if this process dies."""
        with self.log.open("ab") as log:
            self.process = await start_program(
                self.name,
                argv,
                self._descendants,
                stdout=log,
                stderr=log,
                directory=directory,
                inherited=variables,
            )

    async def launch_worker(self, argv: Sequence[str], **options: Any) -> None:
        """Start a program that exchanges lines of JSON, and ends by itself when its input does.

        Its descendants are not marked, because ssh may leave a connection that others share.
        """
        self.process = await asyncio.create_subprocess_exec(
            *argv, stdin=PIPE, stdout=PIPE, limit=LINE_BYTES_MAX, start_new_session=True, **options
        )

    def tell(self, /, **message: Any) -> None:
        """Send a message to a worker."""
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(message).encode() + b"\n")

    async def receive(self) -> Any:
        """Return a worker's next message, or None at the end of its output."""
        assert self.process.stdout is not None
        async for line in self.process.stdout:  # a login shell may print a greeting first
            if line.startswith(b'{"') and line.endswith(b"\n"):
                return json.loads(line)
        return None

    @property
    def status(self) -> int | None:
        """The exit status; None while the process runs."""
        return self.process.returncode

    @property
    def is_running(self) -> bool:
        """True if the process was started, and has not ended."""
        return hasattr(self, "process") and self.status is None

    @property
    def printed(self) -> int:
        """The number of bytes in the log."""
        return self.log.stat().st_size

    def text(self, start: int = 0) -> str:
        """Return the end of the log after the first `start` bytes, with any secrets that it has."""
        with self.log.open("rb") as log:
            log.seek(max(start, self.printed - _LOG_BYTES_MAX))
            return log.read().decode(errors="replace")

    def signal(self, number: int) -> None:
        """Send a signal to the process if it runs."""
        if self.is_running:
            send_signal(self.process, number)

    async def kill(self) -> None:
        """Kill the process and its group, as a crash would. Other descendants live on."""
        if self.is_running:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            await self.process.wait()
        self._descendants.close()

    async def end_all(self, grace_s: float) -> None:
        """Ask the process and all its descendants to stop, and kill them after `grace_s`."""
        await self._descendants.end(grace_s=grace_s)
        if self.is_running:
            await self.process.wait()

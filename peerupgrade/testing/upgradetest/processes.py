"""A command of an upgrade test, with everything that it starts and prints."""

from __future__ import annotations

import asyncio
import re
import subprocess
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import psutil

from peerupgrade.base.wording.secrecy import masked
from peerupgrade.testing.child import Child

# As Python, Node.js or Java, and Go print them. The group is the type of the error.
_TRACEBACK = re.compile(
    r"Traceback \(most recent call last\):\n(?:.*\n)+?(?:[ |]*\| )?([\w.]+)(?::.*)?$"
    r"|\b(\w*(?:Error|Exception|error))\b.*\n\s+at .*:\d"
    r"|\b(panic)\b.*\n+goroutine \d",
    re.MULTILINE,
)
_PYTHON_TRACEBACK = "Traceback (most recent call last)"
_LINES_MAX, _LINE_CHARS_MAX = 30, 300
_GRACE_S = 2.0
_REST_S, _BUSY_S_MAX = 0.25, 10.0
_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_LIBRARY_FRAME = re.compile(r'(?m)^  File "[^"]*(?:/lib/python|<frozen)[^\n]*\n(?:    .*\n)*')


def failing_at_any_line(command: str) -> str:
    """Return a script that ends at the first line of a command that fails.

    `set -e` alone would ignore a line such as `first && second` whose first part fails. So the
    status is repeated after each line at which, according to the shell, a statement is complete.
    """
    if "\n" not in command.strip():
        return command
    script = "set -e\n"
    for line in command.split("\n"):
        script += f"{line}\n"
        parsed = subprocess.run(
            ["/bin/sh", "-nc", f"{{ {script}}}"], capture_output=True, check=False
        )
        if parsed.returncode == 0:
            script += "(exit $?)\n"
    return script


class Process(Child):
    """One run of a shell command.

    Attributes:
        name: How reports call it, such as "the old server".
        address: Where a server listens, as `host:port`.
    """

    def __init__(self, name: str, log: Path, release: str = "") -> None:
        super().__init__(name, log)
        self.release, self.address, self.is_stopped = release, "", False

    async def start(self, command: str, directory: Path, variables: Mapping[str, str]) -> None:
        """Start the command."""
        await self.launch(("/bin/sh", "-c", failing_at_any_line(command)), variables, directory)

    @property
    def ending(self) -> str:
        """A clause that says how the command has ended."""
        status = self.status or 0
        how = f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
        return f"{self.name} {how}"

    def text(self, start: int = 0) -> str:
        """Return the output without its colours."""
        return _COLOUR.sub("", super().text(start))

    def tracebacks(self, start: int = 0) -> set[str]:
        """Return the types of the errors whose tracebacks follow the first `start` bytes."""
        text = self.text(start)
        types = {"".join(groups).rpartition(".")[2] for groups in _TRACEBACK.findall(text)}
        # A logger may put the traceback into JSON, or a prefix before each of its lines.
        return types or ({"Exception"} if _PYTHON_TRACEBACK in text else set())

    def output(self, start: int = 0) -> str:
        """Return the first traceback after `start`, without the frames of libraries; or the end."""
        text = self.text(start).replace(f"{self.log.parent}/", "")
        lines = _LIBRARY_FRAME.sub("", text).strip("\n").splitlines()
        first = next(
            (at for at, line in enumerate(lines) if _PYTHON_TRACEBACK in line), -_LINES_MAX
        )
        return "\n".join(masked(line)[:_LINE_CHARS_MAX] for line in lines[first:][:_LINES_MAX])

    def copy_log(self, directory: Path, prefix: str) -> None:
        """Write the end of its output to a file that is named after it, without known secrets."""
        name = re.sub(r"\W+", "-", f"{prefix}{self.name.removeprefix('the ')}")
        (directory / f"{name}.log").write_text(masked(self.text(0)), encoding="utf-8")

    async def rest(self) -> None:
        """Wait until it hardly uses the processor, the only sign that any worker is done."""
        until_s, used_s = time.monotonic() + _BUSY_S_MAX, -1.0
        while time.monotonic() < until_s and self.status is None:
            before_s, used_s, is_running = used_s, 0.0, False
            for process in await self._descendants.alive():
                with suppress(psutil.Error):
                    used_s += sum(process.cpu_times()[:4])
                    is_running |= process.status() in (
                        psutil.STATUS_RUNNING,
                        psutil.STATUS_DISK_SLEEP,
                    )
            if not is_running and used_s - before_s < _REST_S / 5:
                return
            await asyncio.sleep(_REST_S)

    async def stop(self) -> None:
        """End the command and all its descendants."""
        if not self.is_stopped:
            await self.end_all(_GRACE_S)
            self.is_stopped = True

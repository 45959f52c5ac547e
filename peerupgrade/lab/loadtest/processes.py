"""Worker processes for nodes, watchers or subscribers, controlled over stdin and stdout.

Each request and each response is one line of JSON. All times are from CLOCK_MONOTONIC, which all
processes of a machine share. A worker ends when its standard input is closed, so none outlives the
process that has started it.
"""

from __future__ import annotations

import asyncio
import json
import signal
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import uvloop

from peerupgrade.adapters.stdout import buffer_stdout
from peerupgrade.errors import PeerUpgradeError, UnavailableError

_LINE_BYTES_MAX = 2**24


class WorkerProcess:
    """A child process of a load test, whose methods are called over stdin and stdout.

    Args:
        module: The Python module to run, which calls `run_worker`.
        names: The names of the nodes that the process hosts.
    """

    def __init__(self, module: str, names: Sequence[str]) -> None:
        self.module, self.names = module, list(names)
        self.process: asyncio.subprocess.Process
        self.answers = True  # False while it is killed or paused on purpose
        self._asking = asyncio.Lock()

    async def start(self) -> None:
        """Start the worker process, with pipes for its requests and responses."""
        self.process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", self.module,
            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, limit=_LINE_BYTES_MAX,
            start_new_session=True,  # Ctrl-C reaches only this process, which then ends the workers
        )  # fmt: skip

    async def ask(self, do: str, **what: Any) -> Any:
        """Call the method named `do` in the worker process, and return its result.

        `what` has the method's keyword arguments.

        Raises:
            UnavailableError: The method has raised a `PeerUpgradeError`.
            RuntimeError: The process has ended.
        """
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        async with self._asking:
            self.process.stdin.write(json.dumps({"do": do, **what}).encode() + b"\n")
            line = await self.process.stdout.readline()
        if not line:
            raise RuntimeError(f"the worker of {self.names[0]} has ended: see its message above")
        reply = json.loads(line)
        if "error" in reply:
            raise UnavailableError(reply["error"], hint=reply["hint"])
        return reply["result"]

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the worker process."""
        self.process.send_signal(number)

    async def kill(self) -> None:
        """Kill the process if it still runs."""
        if self.process.returncode is None:
            self.process.kill()
        await self.process.wait()


@asynccontextmanager
async def workers(
    module: str, shares: Sequence[Sequence[str]]
) -> AsyncIterator[list[WorkerProcess]]:
    """Start a worker process for each non-empty list of node names; kill all at the end."""
    made = [WorkerProcess(module, share) for share in shares if share]
    try:
        await asyncio.gather(*(worker.start() for worker in made))
        yield made
    finally:
        await asyncio.gather(*(worker.kill() for worker in made if hasattr(worker, "process")))


async def ask_all(asked: Sequence[WorkerProcess], do: str, **what: Any) -> list[Any]:
    """Call the method named `do` in all running worker processes, and return the results."""
    return list(
        await asyncio.gather(*(worker.ask(do, **what) for worker in asked if worker.answers))
    )


def shared(names: Sequence[str], processes: int) -> list[list[str]]:
    """Divide node names evenly among a number of processes."""
    return [list(names[at::processes]) for at in range(processes)]


def run_worker(make: type) -> None:
    """Run as a worker process of a load test, and serve the parent's requests on stdin.

    Each request names a method, which is called on one instance of the class `make`. The result is
    written to stdout.
    """
    buffer_stdout()
    uvloop.run(_serve_requests(make))


async def _serve_requests(make: type) -> None:
    worker = make()
    reader = asyncio.StreamReader(limit=_LINE_BYTES_MAX)
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), sys.stdin
    )
    while line := await reader.readline():
        ask = json.loads(line)
        try:
            reply = {"result": await getattr(worker, ask.pop("do"))(**ask)}
        except PeerUpgradeError as error:
            reply = {"error": error.message, "hint": error.hint}
        print(json.dumps(reply), flush=True)  # noqa: T201 - the response

"""Worker processes for nodes, watchers or subscribers, controlled over stdin and stdout.

Each request and each response is one line of JSON. All times are from CLOCK_MONOTONIC, which all
processes of a machine share. Passwords travel only in these requests.

A worker ends when its standard input is closed. If the command's machine or network fails, nothing
closes it. So the command keeps sending empty lines, and a worker also ends when they stop.
"""

from __future__ import annotations

import asyncio
import json
import os
import resource
import select
import signal
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import cycle
from typing import Any, NoReturn, TypeAlias

import uvloop

from peerupgrade.adapters.stdout import buffer_stdout
from peerupgrade.errors import PeerUpgradeError, UnavailableError
from peerupgrade.loadtest.hosts import THIS_MACHINE, Host
from peerupgrade.testing.child import LINE_BYTES_MAX, Child

_CLOCK_READINGS = 15
_END_S = 10.0
_KEEPALIVE_S, _SILENCE_S = 0.5, 30
_command_heard = asyncio.Event()
_ANSWER_S, _ANSWER_EACH_S = 120.0, 2.0  # the time limit of a request, and its addition per node

Marks: TypeAlias = dict[str, dict[str, float]]  # the times of events, by node and event


class WorkerProcess(Child):
    """A child process of a load test, whose methods are called over stdin and stdout.

    Args:
        module: The Python module to run, which calls `run_worker`.
        names: The names of the nodes that the process hosts.
        host: The machine on which it runs.

    Attributes:
        offset_s, error_s: How far its clock is ahead of ours, and by how much that may be wrong.
    """

    def __init__(self, module: str, names: Sequence[str], host: Host = THIS_MACHINE) -> None:
        super().__init__(module)
        self.module, self.names, self.host = module, list(names), host
        self.offset_s = self.error_s = 0.0
        self.owes_answer = False
        self._asking = asyncio.Lock()

    async def start(self) -> None:
        """Start the worker process, with pipes for its requests and responses."""
        await self.launch_worker((*self.host.python, "-m", self.module))
        _keep_alive(self.process)

    async def ask(self, do: str, **what: Any) -> Any:
        """Call the worker's method `do`. Raise `UnavailableError` if that fails or it has died."""
        reply = None
        async with self._asking:
            self.owes_answer = True
            self.tell(do=do, **what)
            with suppress(TimeoutError):
                async with asyncio.timeout(_ANSWER_S + _ANSWER_EACH_S * len(self.names)):
                    reply = await self.receive()
        if reply is None:
            raise UnavailableError(
                f"the load test has lost the worker of {self.names[0]} on {self.host}",
                hint="see any message above, and check the memory of that machine"
                + (
                    ", the network, and that the launcher passes input on" if self.host.name else ""
                ),
            )
        self.owes_answer = False
        if "do" in reply:
            raise UnavailableError(
                f"the launcher for host {self.host} echoes its input, as a terminal does",
                hint="remove its option -t",
            )
        if "error" in reply:
            where = f"on host {self.host}, " if self.host.name else ""
            raise UnavailableError(where + reply["error"], hint=reply["hint"])
        return reply["result"]

    async def compare_clocks(self) -> None:
        """Measure the offset of another host's clock, by Cristian's algorithm.

        The worker has read its clock at some point of a round trip. So the middle of the shortest
        round trip is wrong by at most half of it.
        """
        readings = []
        for _ in range(_CLOCK_READINGS if self.host.name else 0):
            asked_s, its_s = time.monotonic(), await self.ask("clock_s")
            half_s = (time.monotonic() - asked_s) / 2
            readings.append((half_s, its_s - asked_s - half_s))
        self.error_s, self.offset_s = min(readings, default=(0.0, 0.0))

    def on_own_clock(self, marks: Marks) -> Marks:
        """Convert times from the worker's clock to that of this process."""
        return {
            name: {what: at_s - self.offset_s for what, at_s in of_node.items()}
            for name, of_node in marks.items()
        }

    async def kill(self) -> None:
        """Kill the process if it still runs."""
        if self.host.name and self.process.stdin is not None:
            # A signal would reach only the launcher, and the nodes would still write to the store.
            self.process.stdin.close()
            with suppress(TimeoutError):
                await asyncio.wait_for(self.process.wait(), _END_S)
        await super().kill()


def _keep_alive(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None and process.stdin and not process.stdin.is_closing():
        process.stdin.write(b"\n")
        asyncio.get_running_loop().call_later(_KEEPALIVE_S, _keep_alive, process)


async def hear_from_command() -> None:
    """In a worker, wait for the next line from the command, which shows that it is still there."""
    _command_heard.clear()
    await _command_heard.wait()


@asynccontextmanager
async def workers(
    module: str, shares: Sequence[Sequence[str]], hosts: Sequence[Host] = (THIS_MACHINE,)
) -> AsyncIterator[list[WorkerProcess]]:
    """Start a worker process for each non-empty list of node names; kill all at the end."""
    made = [WorkerProcess(module, *place) for place in zip(filter(None, shares), cycle(hosts))]
    try:
        for number, worker in enumerate(made):
            if worker.host.name and number >= len(hosts):  # sshd drops too many logins at once
                await made[number - len(hosts)].ask("clock_s")
            await worker.start()
        yield made
    finally:
        await asyncio.gather(*(worker.kill() for worker in made if hasattr(worker, "process")))


async def ask_all(asked: Sequence[WorkerProcess], do: str, **what: Any) -> list[Any]:
    """Call the method named `do` in all worker processes, and return the results."""
    return list(await asyncio.gather(*(worker.ask(do, **what) for worker in asked)))


def shared(names: Sequence[str], processes: int) -> list[list[str]]:
    """Divide node names evenly among a number of processes."""
    return [list(names[at::processes]) for at in range(processes)]


def run_worker(make: type) -> None:
    """Run as a worker process of a load test, and serve the parent's requests on stdin.

    Each request names a method, which is called on one instance of the class `make`. The result is
    written to stdout. At the end, the instance's method `close` is called if it has one.
    """
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    buffer_stdout()
    uvloop.run(_serve_requests(make))


async def _serve_requests(make: type) -> None:
    worker = make()
    reader = asyncio.StreamReader(limit=LINE_BYTES_MAX)

    def end() -> NoReturn:
        """End at once, even in the middle of a request."""
        getattr(worker, "close", lambda: None)()
        os._exit(0)

    def end_if_abandoned(*_: object) -> None:
        # Unread input means that the command is alive, and that this process was paused or busy.
        if not select.select([sys.stdin], [], [], 0)[0]:
            end()

    class Requests(asyncio.StreamReaderProtocol):
        def data_received(self, data: bytes) -> None:
            # Unlike a timer of the event loop, the alarm also fires while a write to stdout blocks.
            signal.alarm(_SILENCE_S)
            _command_heard.set()
            super().data_received(data)

        def connection_lost(self, _error: Exception | None) -> None:
            end()

    signal.signal(signal.SIGALRM, end_if_abandoned)
    signal.alarm(_SILENCE_S)
    await asyncio.get_running_loop().connect_read_pipe(lambda: Requests(reader), sys.stdin)
    while line := await reader.readline():
        if line.strip():
            # The leading newline separates the reply from whatever a login script has printed.
            print(f"\n{json.dumps(await _reply(worker, **json.loads(line)))}", flush=True)  # noqa: T201
    end()


async def _reply(worker: object, /, do: str, **what: Any) -> dict[str, Any]:
    try:
        return {"result": await getattr(worker, do)(**what)}
    except PeerUpgradeError as error:
        failure = error
    except OSError as error:
        failure = UnavailableError(str(error) or repr(error))
    return {"error": failure.message, "hint": failure.hint}

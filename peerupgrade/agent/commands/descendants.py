"""Finds and ends all processes that a program has started, so that none outlives it (R34).

Theory of operation: a process may leave its process group and session, and may lose its parent. It
is still found by any of three marks:

    control group   A process cannot leave it by itself. This needs Linux with cgroup v2 and the
                    permission to create a group, as root or with systemd's `Delegate=yes`.
    environment     A variable that every descendant inherits, except through `env -i` or sudo.
    ancestry        Children of the processes found, as long as their parents live.

A process without any of these marks is not found. Processes of other users are found, but only root
can end them; an error names those that are left.

The search for these marks reads every process of the machine, which can take seconds if it is busy.
So the program's process group gets each signal first, and no time limit interrupts a search.
"""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path

import psutil

from peerupgrade.agent.commands.process_groups import ProcessGroup
from peerupgrade.base.backoff import Backoff
from peerupgrade.errors import ProgramError

VARIABLE = "PEERUPGRADE_STARTED_AS"
_CGROUP_ROOTS = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified"))
_POLL = Backoff(0.01, 0.2)
_KILL_S = 5.0  # a process that survives SIGKILL for this long hangs in a system call
_SHOWN = 5
_REAP_S = 5.0


class Descendants:
    """Finds and ends a program together with all processes that it has started.

    `name` is unique on the machine for this run. With it, a later agent finds the same processes.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        own = _own_cgroup()
        self._cgroup = None if own is None else own / f"peerupgrade-{name}"
        self._groups: list[ProcessGroup] = []
        self._known = frozenset[psutil.Process]()  # found before a signal ended their parents

    def add_group(self, pid: int) -> None:
        """Note the id of a process that was started with these marks, in a session of its own."""
        self._groups.append(ProcessGroup(pid))

    @property
    def variables(self) -> Mapping[str, str]:
        """The environment variables that mark the program, and that its descendants inherit."""
        return {VARIABLE: self.name}

    def joining(self) -> Callable[[], None]:
        """Return a `preexec_fn` that moves a new child process into the program's Linux cgroup."""
        procs = None
        if self._cgroup is not None:
            with suppress(OSError):  # the environment marks the process, too
                self._cgroup.mkdir(exist_ok=True)
                procs = os.fsencode(self._cgroup / "cgroup.procs")

        def join() -> None:
            if procs is None:
                return
            with suppress(OSError):
                fd = os.open(procs, os.O_WRONLY)
                os.write(fd, b"0")
                os.close(fd)

        return join

    async def alive(self, session: int | None = None) -> list[psutil.Process]:
        """Return the program's running processes, optionally only those of one Unix session."""
        processes = await asyncio.to_thread(self._alive)
        return [process for process in processes if session in (None, _session(process))]

    def _alive(self) -> list[psutil.Process]:
        found = [*_in_cgroup(self._cgroup), *filter(psutil.Process.is_running, self._known)]
        children = defaultdict[int, list[psutil.Process]](list)
        for process in _processes(psutil.pids()):
            with suppress(psutil.Error, OSError):
                children[process.ppid()].append(process)
            with suppress(psutil.Error, OSError):
                if process.environ().get(VARIABLE) == self.name:
                    found.append(process)
        processes = set[psutil.Process]()
        while found:
            processes.add(process := found.pop())
            found += children.pop(process.pid, ())
        return sorted(filter(_is_running, processes), key=lambda process: process.pid)

    async def end(
        self,
        *,
        grace_s: float = 0.0,
        session: int | None = None,
        stop_signal: int = signal.SIGTERM,
    ) -> None:
        """Signal the processes, and kill them after `grace_s`, or raise `StillRunningError`.

        Without a grace period, only SIGKILL is sent. A `session` limits this to its processes.
        """
        if grace_s:
            await self._ask_to_stop(session, stop_signal, grace_s)
        self._signal_groups(session, signal.SIGKILL)
        if left := await self.alive(session):
            _each(left, psutil.Process.kill)
            left = await self._wait(session, _KILL_S, psutil.Process.kill)
        if left:
            raise StillRunningError(
                f"these processes cannot be ended: {_names(left)}",
                hint=f"end them as root: kill -9 {' '.join(str(process.pid) for process in left)}",
            )
        self.close()

    async def _ask_to_stop(self, session: int | None, number: int, grace_s: float) -> None:
        """Signal each process once, because many servers drop their requests at a second signal."""
        self._signal_groups(session, number)
        left = await self.alive(session)
        asked = {process for process in left if any(group.has(process) for group in self._groups)}

        def ask_once(process: psutil.Process) -> None:
            if process not in asked:  # new ones may appear while we wait
                asked.add(process)
                process.send_signal(number)

        if left:
            _each(left, ask_once)
            await self._wait(session, grace_s, ask_once)

    def _signal_groups(self, session: int | None, number: int) -> None:
        for group in self._groups:
            if session in (None, group.id):
                self._known = self._known.union(group.family())
                group.send_signal(number)

    def kill(self) -> None:
        """Send SIGKILL to the program and all its descendants, without waiting."""
        self._signal_groups(None, signal.SIGKILL)
        _each(self._alive(), psutil.Process.kill)

    async def gone(self, session: int) -> None:
        """Wait until the processes in a Unix session have ended, which leaves out daemons."""
        await self._wait(session, inf, lambda _process: None)

    async def _wait(
        self, session: int | None, limit_s: float, send: Callable[[psutil.Process], None]
    ) -> list[psutil.Process]:
        """Call `send` with each process at every poll; return those that outlast `limit_s`."""
        pause_s = _POLL.first_s
        deadline_s, is_last = time.monotonic() + limit_s, False
        while (left := await self.alive(session)) and not is_last:
            _each(left, send)
            await asyncio.sleep(pause_s)
            pause_s, is_last = _POLL.after(pause_s), time.monotonic() >= deadline_s
        return left

    def close(self) -> None:
        """Forget the program's processes, and remove their Linux cgroup unless one remains."""
        self._groups, self._known = [], frozenset()
        if self._cgroup is not None:
            with suppress(OSError):
                self._cgroup.rmdir()


class StillRunningError(ProgramError):
    """When: processes that a command has started cannot be killed. State after: they still run.

    What to do: end them as root.
    """


def _each(processes: Sequence[psutil.Process], signal: Callable[[psutil.Process], None]) -> None:
    for process in processes:
        with suppress(psutil.Error):
            signal(process)


def _names(processes: Sequence[psutil.Process]) -> str:
    named = [f"{process.pid} ({_name(process)})" for process in processes[:_SHOWN]]
    more = [f"{len(processes) - _SHOWN} more"] if len(processes) > _SHOWN else []
    return ", ".join(named + more)


def _name(process: psutil.Process) -> str:
    try:
        return process.name()  # its arguments may contain secrets
    except psutil.Error:
        return "unknown"


def _is_running(process: psutil.Process) -> bool:
    """True if a process still runs, and is neither a zombie nor the agent itself."""
    try:
        return bool(process.status() != psutil.STATUS_ZOMBIE) and process.pid != os.getpid()
    except psutil.NoSuchProcess:
        return False


def _session(process: psutil.Process) -> int | None:
    try:
        return os.getsid(process.pid)
    except ProcessLookupError:
        return None


def _processes(pids: Iterable[int]) -> Iterator[psutil.Process]:
    """Yield the processes that have these ids now.

    `psutil.process_iter` would not do. It caches a process until its next call, and if the system
    has reused the id by then, the new process can be neither signalled nor asked for its parent.
    """
    for pid in pids:
        with suppress(psutil.Error):
            yield psutil.Process(pid)


def _in_cgroup(group: Path | None) -> Iterator[psutil.Process]:
    if group is None:
        return
    with suppress(OSError):
        yield from _processes(map(int, (group / "cgroup.procs").read_text("ascii").split()))


def _own_cgroup() -> Path | None:
    """Return the control group of this process; None without cgroup v2."""
    try:
        lines = Path("/proc/self/cgroup").read_text("utf-8").splitlines()
    except OSError:
        return None
    own = next((line[3:] for line in lines if line.startswith("0::")), None)
    groups = [root / (own or "").lstrip("/") for root in _CGROUP_ROOTS]
    return next((group for group in groups if own and (group / "cgroup.procs").exists()), None)


async def reap_orphans() -> None:
    """Collect the exit status of orphaned zombie processes, until this task is cancelled.

    When the parent of a process ends, process 1 inherits it. Process 1 must collect its exit
    status, or it stays in the process table, which fills up. Normally an init does this, but in a
    container without one, the agent is process 1.
    """
    ended = set[int]()
    while True:
        now = await asyncio.to_thread(_ended_children)
        # Reap only zombies that were seen twice. The event loop collects the agent's own children
        # at once, and needs their exit status.
        for pid in now & ended:
            with suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)  # noqa: ASYNC222 - it does not block
        ended = now - ended
        await asyncio.sleep(_REAP_S)


def _ended_children() -> set[int]:
    zombies = set[int]()
    for child in psutil.Process().children():
        with suppress(psutil.NoSuchProcess):
            if child.status() == psutil.STATUS_ZOMBIE:
                zombies.add(child.pid)
    return zombies

"""Finds and ends all processes that a program has started, so that none outlives it (R34).

Theory of operation: a process may leave its process group and session, and may lose its parent. It
is still found by any of three marks:

    control group   A process cannot leave it by itself. This needs Linux with cgroup v2 and the
                    permission to create a group, as root or with systemd's `Delegate=yes`.
    environment     A variable that every descendant inherits, except through `env -i` or sudo.
    ancestry        Children of the processes found, as long as their parents live.

A process without any of these marks is not found. Processes of other users are found, but only root
can end them; an error names those that are left.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from peerupgrade.errors import ProgramError
from peerupgrade.runtime.driving.waiters import finishes_within

VARIABLE = "PEERUPGRADE_STARTED_AS"
_CGROUP_ROOTS = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified"))
_POLL_S = (0.01, 0.2)
_KILL_S = 5.0  # a process that survives SIGKILL for this long hangs in a system call
_SHOWN = 5
_REAP_S = 5.0


class Descendants:
    """Finds and ends a program together with all processes that it has started.

    Args:
        name: A name for this run of the program that is unique on the machine. With the same name,
            a later agent finds the same processes.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        own = _own_cgroup()
        self._cgroup = None if own is None else own / f"peerupgrade-{name}"

    @property
    def variables(self) -> Mapping[str, str]:
        """The environment variables that mark the program, and that its descendants inherit."""
        return {VARIABLE: self.name}

    def joining(self) -> Callable[[], None]:
        """Return a `preexec_fn` that moves a new child process into the program's Linux cgroup."""
        group = self._cgroup
        if group is not None:
            try:
                group.mkdir(exist_ok=True)
            except OSError:
                group = None  # the environment marks the process, too
        procs = None if group is None else os.fsencode(group / "cgroup.procs")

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
        processes = set(_in_cgroup(self._cgroup))
        for process in psutil.process_iter(["environ"]):
            if (process.info["environ"] or {}).get(VARIABLE) == self.name:
                processes.add(process)
        for process in tuple(processes):
            with suppress(psutil.Error):
                processes.update(process.children(recursive=True))
        return sorted(
            (process for process in processes if _is_running(process)),
            key=lambda process: process.pid,
        )

    async def end(
        self,
        *,
        grace_s: float = 0.0,
        session: int | None = None,
        stop_signal: int = signal.SIGTERM,
    ) -> None:
        """Stop the program and its descendants, and kill those that remain after `grace_s`.

        Args:
            grace_s: The grace period. With 0, only SIGKILL is sent.
            session: If given, only the processes of the session with this id are ended.
            stop_signal: The signal that asks the processes to stop.

        Raises:
            StillRunningError: Some processes cannot be ended.
        """
        if grace_s:
            stopped = set[psutil.Process]()

            def stop_once(process: psutil.Process) -> None:
                if process not in stopped:  # signal each once; new ones may appear while we wait
                    stopped.add(process)
                    process.send_signal(stop_signal)

            await finishes_within(self.gone(session, stop_once), grace_s)
        await finishes_within(self.gone(session, psutil.Process.kill), _KILL_S)
        left = await self.alive(session)
        if left:
            raise StillRunningError(
                f"these processes cannot be ended: {_names(left)}",
                hint=f"end them as root: kill -9 {' '.join(str(process.pid) for process in left)}",
            )
        self.close()

    def kill(self) -> None:
        """Send SIGKILL to the program and all its descendants, without waiting."""
        _each(self._alive(), psutil.Process.kill)

    async def gone(
        self, session: int | None = None, send: Callable[[psutil.Process], None] | None = None
    ) -> None:
        """Wait until the program and all its descendants have ended.

        Args:
            session: If given, only the processes of this Unix session count. That leaves out
                daemons, which start a session of their own.
            send: Is called with each remaining process at every poll, to send it a signal.
        """
        pause_s, longest_s = _POLL_S
        while left := await self.alive(session):
            if send is not None:
                _each(left, send)
            await asyncio.sleep(pause_s)
            pause_s = min(longest_s, pause_s * 2)

    def close(self) -> None:
        """Remove the Linux cgroup that held the program's processes, unless a process remains."""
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
        return " ".join(process.cmdline())[:60] or process.name()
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


def _in_cgroup(group: Path | None) -> Iterator[psutil.Process]:
    if group is None:
        return
    with suppress(OSError):
        for pid in (group / "cgroup.procs").read_text("ascii").split():
            with suppress(psutil.NoSuchProcess):
                yield psutil.Process(int(pid))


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

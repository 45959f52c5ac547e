"""Replaces the agent by its next release in the same process, while its program keeps running.

Theory of operation: `exec` keeps the process id, so the program keeps its parent, its sockets and
its requests. The old agent disconnects without leaving the cluster, and describes the program in an
environment variable. Until the new agent is admitted, its member cannot acknowledge anything, so
the acting version does not change under the program.

The file descriptors that are handed over are inheritable only during `exec`. Unlike asyncio, uvloop
passes every inheritable descriptor to each child. The next release of the program would then keep
the listening sockets of the previous one open, and clients would wait there in vain.

An agent that is killed cannot hand anything over. For that case, a file describes the program.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import stat
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import inf
from pathlib import Path
from threading import Thread
from typing import NoReturn

import msgspec
import psutil

from peerupgrade.adapters.clock import BoottimeClock
from peerupgrade.agent.commands.descendants import VARIABLE, Descendants
from peerupgrade.agent.config.command_line import UNKNOWN_STATUS, exit_words
from peerupgrade.agent.config.working_directory import working_directory
from peerupgrade.agent.output.program_output import ProgramOutput
from peerupgrade.agent.program.signals import (
    REQUESTS,
    STOPS,
    catch_signal,
    collect_signals,
    hold_signals,
)
from peerupgrade.base.reading import bounded
from peerupgrade.errors import PeerUpgradeError, ProgramError, TimeLimitError

log = logging.getLogger("peerupgrade")

CHECK = "--check"
CHECKED = "the settings are valid"  # printed by `--check`; the running agent of 0.6.0 looks for it
_VARIABLE = "_PEERUPGRADE_HANDOVER"
_CHECK_S = 60.0
_PAUSE_S = 5.0


@dataclass(frozen=True, slots=True)
class RunningProgram:
    """Describes a program that keeps running while its agent is replaced.

    Attributes:
        versions: The installed and the lowest supported version of the running release.
        output_fd: The read end of the pipe with the program's output.
        until_s: The end of the node's lease in seconds since boot, or 0 without a lease.
        sockets: The listening sockets that the agent has given to the program, by address.
        mark: The name with which the program's processes are marked, so that all of them can be
            found. It is empty if the program was left running by an agent that was killed.
    """

    pid: int
    versions: tuple[str, str]
    output_fd: int
    until_s: float
    stop_signal: int = signal.SIGTERM
    sockets: Mapping[str, int] = field(default_factory=dict)
    mark: str = ""


@dataclass(frozen=True, slots=True)
class Handover:
    """The state that an agent passes to the agent that replaces it in the same process.

    Attributes:
        listen: The address of the HTTP interface.
        store_fd: If the nodes have started their own store, a file descriptor that keeps that store
            running during the replacement; otherwise -1.
        node: The name of the cluster, the name of the node and its state directory, or empty if
            they are unknown. The next agent must use the same ones.
        held: The configured addresses on which the old agent listens.
        signals_fd: A pipe with the signals that arrived during the replacement, or -1.
    """

    listen: str = ""
    store_fd: int = -1
    program: RunningProgram | None = None
    node: tuple[str, ...] = ()
    held: tuple[str, ...] = ()
    signals_fd: int = -1

    def set_inheritable(self, *, inheritable: bool) -> None:
        """Set whether the file descriptors that are handed over stay open across `exec`."""
        program = self.program
        kept = () if program is None else (program.output_fd, *program.sockets.values())
        for fd in (*kept, self.store_fd, self.signals_fd):
            if fd >= 0:
                os.set_inheritable(fd, inheritable)


def received_handover() -> Handover:
    """Return the state passed on by the agent that this one has replaced; empty at a first start.

    Signals that arrived during the replacement are raised again, so that none is lost.
    """
    text = os.environ.pop(_VARIABLE, "")
    handover = msgspec.json.decode(text, type=Handover) if text else Handover()
    handover.set_inheritable(inheritable=False)
    if handover.signals_fd >= 0:
        collect_signals(handover.signals_fd)
        os.close(handover.signals_fd)
    return replace(handover, signals_fd=-1)


async def check_next_agent(handover: Handover) -> None:
    """Check that the installed release of peerupgrade accepts the settings, with `--check`.

    The running agent does this before it replaces itself by that release, because the supervised
    program would die if the new agent could not start. `handover` has no program or descriptors.

    Raises:
        ProgramError: The release rejects the settings.
        TimeLimitError: The check takes too long.
    """
    checking = await asyncio.create_subprocess_exec(
        *_command(),
        CHECK,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        cwd=working_directory(),
        env={**os.environ, _VARIABLE: msgspec.json.encode(handover).decode()},
    )
    try:
        async with asyncio.timeout(_CHECK_S):
            assert checking.stdout is not None
            chunks = _parts(checking.stdout)
            output = await bounded.joined(chunks, bounded.FILE_BYTES_MAX)
            await checking.wait()
    except bounded.TooLargeError as error:
        with suppress(ProcessLookupError):
            checking.kill()
        raise ProgramError(f"cannot read the output of the check: {error.strerror}") from None
    except TimeoutError:
        checking.kill()
        raise TimeLimitError(f"the check took longer than {_CHECK_S:g} s") from None
    if checking.returncode:
        printed = output.decode(errors="replace").strip().splitlines()
        how = exit_words(checking.returncode, "failed")
        raise ProgramError(
            f"the check {how}", hint=printed[-1] if printed else "it printed nothing"
        )


async def _parts(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    while part := await reader.read(bounded.MIB):
        yield part


def exec_next_agent(handover: Handover, variables: Mapping[str, str]) -> NoReturn:
    """Replace this process by an agent of the installed peerupgrade, or raise `ProgramError`."""
    command = _command()
    environment = {**os.environ, **variables, _VARIABLE: msgspec.json.encode(handover).decode()}
    handover.set_inheritable(inheritable=True)
    try:
        os.chdir(working_directory())  # a link may have moved
        os.execve(command[0], command, environment)  # noqa: S606 - no shell is needed
    except OSError as error:
        handover.set_inheritable(inheritable=False)
        raise ProgramError(
            f"the next agent cannot be started with {error.filename} ({error.strerror})",
            hint="repair the installation of peerupgrade, then start the agent again",
        ) from error


def _command() -> list[str]:
    return [sys.executable, *sys.orig_argv[1:]]


def start_again(handover: Handover, error: PeerUpgradeError, variables: Mapping[str, str]) -> None:
    """Retry the failed start of an agent that has inherited a running program.

    Exiting would kill the program, so the process pauses and then executes the agent again. If a
    signal asks the agent to stop, or the node's membership is about to expire, the function stops
    the program and returns instead.

    `error` is why the start has failed, for the log. `variables` are added to the environment of
    the next attempt.
    """
    program = handover.program
    assert program is not None
    signal.pthread_sigmask(signal.SIG_BLOCK, REQUESTS)
    output = ProgramOutput.adopted(program.output_fd)
    log.error("the agent cannot start, and tries again; its program goes on: %s", error)

    async def after_pause() -> None:
        if await _may_go_on(program):
            signals_fd = await hold_signals()
            hold = replace(program, output_fd=output.hand_over())
            exec_next_agent(replace(handover, program=hold, signals_fd=signals_fd), variables)

    asyncio.run(after_pause())


async def _may_go_on(program: RunningProgram) -> bool:
    """Pause after the agent's start has failed, and return True if it should try again.

    If a signal arrives or the node's membership expires during the pause, stop the program that the
    agent has inherited, and return False.
    """
    loop = asyncio.get_running_loop()
    stopped = loop.create_future()
    for number in STOPS + REQUESTS:  # threads left by the failed start do not block these signals
        catch_signal(number, stopped.cancel)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOPS)
    lease_s = program.until_s - BoottimeClock().now_s() if program.until_s else inf
    await asyncio.wait((stopped,), timeout=min(_PAUSE_S, max(0.0, lease_s)))
    if not stopped.done() and lease_s > _PAUSE_S:
        return True
    with suppress(psutil.Error, KeyError):
        name = psutil.Process(program.pid).environ()[VARIABLE]
        process = AdoptedProcess(program.pid)
        process.send_signal(program.stop_signal)
        await asyncio.wait((loop.create_task(process.wait()),), timeout=_PAUSE_S)
        await Descendants(name).end(grace_s=_PAUSE_S, stop_signal=program.stop_signal)
    return False


class AdoptedProcess:
    """A process that an earlier agent started, with the interface of an asyncio subprocess."""

    def __init__(self, pid: int) -> None:
        self.pid = pid

    async def wait(self) -> int:
        """Wait for the process to end; return its exit status, or the negated killing signal.

        The result is `UNKNOWN_STATUS` if the process ended during the replacement of the agent, or
        if it is the child of an agent that was killed.
        """
        loop = asyncio.get_running_loop()
        ended = loop.create_future()

        def watch() -> None:
            status = UNKNOWN_STATUS
            try:
                status = os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
            except ChildProcessError:  # the child of a killed agent, or it has ended
                with suppress(psutil.NoSuchProcess):
                    psutil.Process(self.pid).wait()
            loop.call_soon_threadsafe(ended.set_result, status)

        Thread(target=watch, name="adopted-program", daemon=True).start()
        return int(await ended)

    def send_signal(self, number: int) -> None:
        """Send a signal to the adopted process."""
        os.kill(self.pid, number)


class LeftRunning(msgspec.Struct, frozen=True):
    """The saved description of a running program, by which the next agent finds it after a crash.

    Attributes:
        created_s: The start time of the process, which distinguishes it from a later one with the
            same id.
        command: A hash of the command, which itself may contain secrets.
        versions: The installed and the lowest supported version of the running release.
    """

    pid: int
    created_s: float
    command: str
    versions: tuple[str, str]

    def open_output(self) -> int:
        """Reopen the pipe with the program's output, and return its descriptor.

        The pipe lost its reader when the earlier agent died. Linux lets the program's user open it
        again through /proc. If that fails, the descriptor is that of /dev/null.
        """
        with suppress(OSError):
            output = os.open(f"/proc/{self.pid}/fd/1", os.O_RDONLY | os.O_NONBLOCK)
            if stat.S_ISFIFO(os.fstat(output).st_mode):
                os.set_blocking(output, True)
                return output
            os.close(output)
        log.warning("the output of process %d cannot be read until it is restarted", self.pid)
        return os.open(os.devnull, os.O_RDONLY)


def write_left_running(record: Path, pid: int, command: str, versions: tuple[str, str]) -> None:
    """Save a description of the started program, so that a later agent can adopt it.

    `record` is the file to write, `command` is a hash of the program's command, and `versions` are
    its installed and its lowest supported version. Errors are ignored: without the file, the later
    agent restarts the program instead.
    """
    with suppress(OSError, psutil.NoSuchProcess):
        created_s = psutil.Process(pid).create_time()
        record.write_bytes(msgspec.json.encode(LeftRunning(pid, created_s, command, versions)))


def read_left_running(record: Path) -> LeftRunning | None:
    """Return the program that the file `record` describes; None if either is gone or invalid."""
    with suppress(OSError, msgspec.DecodeError, psutil.NoSuchProcess):
        left = msgspec.json.decode(bounded.file_bytes(record), type=LeftRunning)
        process = psutil.Process(left.pid)
        if process.create_time() == left.created_s and process.status() != psutil.STATUS_ZOMBIE:
            return left
    return None

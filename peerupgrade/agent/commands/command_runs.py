"""Runs the commands of settings, without a shell.

Theory of operation: a query (which version is installed?) changes nothing, but a step of an upgrade
does. A leftover installer could overwrite the files of a rollback, so all processes that a step has
started end with the step (R34). This holds even if the agent dies meanwhile: each running step has
a file in the state directory, and the next agent ends the processes of these steps before it reads
the installed version.

    the step fails or times out      all its processes are killed
    it succeeds                      it is complete once the processes in its session have ended;
                                     daemons, which have their own session, may continue
    it starts the program itself     (restart, on_acting_command) all its processes may continue
"""

from __future__ import annotations

import asyncio
import logging
import os
from asyncio.subprocess import STDOUT, Process
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

from peerupgrade.agent.commands.command_output import OUTPUT_BYTES_MAX, CommandOutput
from peerupgrade.agent.commands.descendants import Descendants, StillRunningError
from peerupgrade.agent.commands.launch import start_program
from peerupgrade.agent.config.command_line import exit_words, split_command
from peerupgrade.agent.config.working_directory import lost_directory
from peerupgrade.agent.output.program_message import and_printed
from peerupgrade.agent.output.program_output import Lines
from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError, DiskError, ProgramError, TimeLimitError
from peerupgrade.runtime.driving.waiters import finishes_within

log = logging.getLogger("peerupgrade")

WRITABLE_HINT = "free disk space, or let this user write the directory"
_SHOWN_CHARS_MAX = 200
_IDLE_POLL_S = 0.1
_COPY_S = 0.3
_SIZE_POLL_S = 0.02
_SHOW_S = 2.0


@dataclass(frozen=True, slots=True)
class Ran:
    """A finished command's exit status or negated signal, and the end of all its output."""

    status: int
    output: str

    @property
    def summary(self) -> str:
        """The end of the command's output, as one short line."""
        return " ".join(self.output.split())[-_SHOWN_CHARS_MAX:]

    def check(self, where: str) -> None:
        """Raise `ProgramError` with the output if the command, named by `where`, has failed."""
        if self.status != 0:
            printed = and_printed(self.output) or " and printed nothing"
            message = f"{where} {exit_words(self.status, 'failed')}{printed}"
            raise ProgramError(message, hint=lost_directory())


async def ask_program(
    setting: str,
    command: str,
    *,
    timeout_s: float,
    variables: Mapping[str, str] | None = None,
    answer: str = "",
) -> str:
    """Run a command that changes nothing, and return what it prints on stdout.

    It runs without a shell, and is killed with its descendants after `timeout_s`. Messages name it
    by its `setting`. If it must print something, `answer` describes that, as in "the version".

    Raises:
        ProgramError: The command cannot be started, failed, or printed no readable answer.
        TimeLimitError: The command timed out.
        ConfigError: The command line is invalid.
    """
    descendants = Descendants(uuid4().hex)
    argv = split_command(setting, command)
    with closing(CommandOutput()) as output, closing(CommandOutput()) as errors:
        process = await start_program(
            setting,
            argv,
            descendants,
            stdout=output.to,
            stderr=errors.to,
            variables=variables or {},
        )
        status = await _until_end(
            setting, process, descendants, timeout_s, answer=output if answer else None
        )
        text, complaint = output.tail(), errors.tail()
        Ran(status, complaint or text).check(setting)
        if answer:
            output.check_encoding(setting)
        if answer and not text:
            hint = f"it must print {answer}"
            if complaint:
                hint += " on stdout, not stderr; for both, use sh -c '... 2>&1' around the command"
            raise ProgramError(f"{setting} printed {complaint[:60]!r}", hint=hint)
        return text


class StepPrograms:
    """Runs an agent's commands that change the machine, such as the one that installs a release.

    It also ends the processes that such commands leave behind, even after a crash of the agent.
    """

    def __init__(self) -> None:
        self._directory: Path | None = None  # None: running steps are not recorded
        self._running: set[str] = set()

    async def keep_in(self, directory: Path) -> None:
        """Keep a file for each running upgrade step in a directory, to clean up after a crash.

        If an earlier agent has left such files, the processes of those steps are ended now.

        Raises:
            DiskError: The directory cannot be created.
            StillRunningError: A leftover process cannot be ended.
        """
        try:
            directory.mkdir(parents=True, exist_ok=True)  # noqa: ASYNC240 - takes no time
        except OSError as error:
            raise DiskError(f"{directory} cannot be created ({error.strerror})") from error
        self._directory = directory
        await self._end_earlier()

    async def run(
        self,
        setting: str,
        command: str,
        *,
        timeout_s: float | None,
        variables: Mapping[str, str],
        leaves_program: bool = False,
        show: Callable[[str], Awaitable[None]] | None = None,
    ) -> Ran:
        """Run a command to its end, and return its exit status and output.

        It is started and limited as in `ask_program`. With `leaves_program`, it may leave processes
        running on purpose. `show` is called regularly with the end of the output; if it raises an
        exception, the command is killed.

        Raises:
            ProgramError: The command cannot be started, or leftover processes cannot be ended.
            TimeLimitError: The command timed out.
            DiskError: The running command cannot be noted in the state directory.
            ConfigError: The command line is invalid.
        """
        descendants = Descendants(uuid4().hex)
        argv = split_command(setting, command)
        await self._end_earlier()
        with self._recorded(setting, descendants.name) as note, closing(CommandOutput()) as output:
            output.outlast_agent()
            process = await start_program(
                setting, argv, descendants, stdout=output.to, stderr=STDOUT, variables=variables
            )
            if leaves_program:
                try:
                    note(str(process.pid))
                except ConfigError:
                    await _kill(process, descendants)
                    raise
            async with _copied(output, setting):
                ending = _until_end(
                    setting, process, descendants, timeout_s, waits=not leaves_program
                )
                status = await (ending if show is None else _shown(ending, output, show))
            left = [
                child.pid for child in await descendants.alive() if _writes_to(child.pid, output.to)
            ]
            if left:
                log.warning(
                    "%s left process %d running, whose output is discarded from now on:"
                    " redirect it, for example with >>/var/log/myapp.log 2>&1",
                    *(setting, left[0]),
                )
            return Ran(status, output.tail())

    @contextmanager
    def _recorded(self, where: str, name: str) -> Iterator[Callable[[str], object]]:
        """Note a running upgrade command in a file, so that it can be ended after an agent's crash.

        The file exists during the block. Its `name` is the mark by which the command's processes
        can be found. `where` names the command in error messages.

        Yields:
            A function that writes a Unix session id to the file. The next agent then ends only the
            processes of that session.
        """
        if self._directory is None:
            yield lambda _session: None
            return
        marker = self._directory / name

        def write(session: str) -> None:
            try:
                marker.write_text(session)
            except OSError as error:
                raise DiskError(
                    f"{where} cannot run, because {marker.parent} cannot be written"
                    f" ({error.strerror})",
                    hint=WRITABLE_HINT,
                ) from error

        write("")
        self._running.add(name)
        ended = True
        try:
            yield write
        except StillRunningError:
            ended = False  # the file stays, so that the next step ends these processes
            raise
        finally:
            self._running.discard(name)
            if ended:
                marker.unlink(missing_ok=True)

    async def until_idle(self) -> None:
        """Wait until none of the commands started by `run` is still running."""
        while self._running:  # noqa: ASYNC110 - rare, and steps take long
            await asyncio.sleep(_IDLE_POLL_S)

    async def _end_earlier(self) -> None:
        """End what earlier steps have left running, because it could disturb the next one (R34)."""
        for marker in () if self._directory is None else tuple(self._directory.iterdir()):
            if marker.name not in self._running:
                session = bounded.file_text(marker)
                await Descendants(marker.name).end(session=int(session) if session else None)
                marker.unlink(missing_ok=True)


STEP_PROGRAMS = StepPrograms()


async def _shown(
    status: Awaitable[int], output: CommandOutput, show: Callable[[str], Awaitable[None]]
) -> int:
    """Return a command's exit status once it ends; meanwhile pass its latest output to `show`."""
    ending = asyncio.ensure_future(status)
    try:
        while not (await asyncio.wait((ending,), timeout=_SHOW_S))[0]:
            await show(output.tail())
        return ending.result()
    finally:
        ending.cancel()
        await asyncio.wait((ending,))


async def _exit_status(where: str, process: Process, answer: CommandOutput | None) -> int:
    """Return a command's exit status; raise `ProgramError` if a given `answer` grows too large."""
    if answer is None:
        return await process.wait()
    while True:
        await finishes_within(process.wait(), _SIZE_POLL_S)
        if answer.size_bytes > OUTPUT_BYTES_MAX:
            raise ProgramError(
                f"{where} printed more than {OUTPUT_BYTES_MAX:,} bytes",
                hint="let it print only its answer",
            )
        if process.returncode is not None:
            return process.returncode


async def _until_end(
    where: str,
    process: Process,
    descendants: Descendants,
    timeout_s: float | None,
    *,
    waits: bool = False,
    answer: CommandOutput | None = None,
) -> int:
    """Return a command's exit status; if it fails or times out, kill all its descendants.

    With `waits`, a successful command counts as finished only when all processes in its Unix
    session have ended. If the captured output `answer` is given and grows too large, the command is
    killed and `ProgramError` is raised. `where` names the command in error messages.
    """
    try:
        async with asyncio.timeout(timeout_s) as limit:
            status = await _exit_status(where, process, answer)
            if status == 0:
                if waits:
                    await descendants.gone(process.pid)
                descendants.close()
                return status
    except BaseException as error:
        await _kill(process, descendants)
        if not isinstance(error, TimeoutError) or not limit.expired():
            raise
        raise TimeLimitError(
            f"{where} did not finish within {timeout_s:g} s",
            hint="it was killed, together with all processes that it had started",
        ) from None
    await descendants.end()
    return status


async def _kill(process: Process, descendants: Descendants) -> None:
    """Kill a command with its descendants, and wait until the event loop has seen its end.

    If the loop were closed before that, Python would later warn of a process that still runs.
    """
    await descendants.end()
    await process.wait()


@asynccontextmanager
async def _copied(output: CommandOutput, source: str) -> AsyncIterator[None]:
    """During the block, copy a command's output to the log, labelled with its setting's name."""
    lines = Lines(source)

    async def copy_new() -> None:
        if data := output.take_new():
            await asyncio.to_thread(lines.add, data)

    async def copy() -> None:
        while not ended.is_set():
            await copy_new()
            await finishes_within(ended.wait(), _COPY_S)
        await copy_new()
        lines.end()

    ended = asyncio.Event()
    copying = asyncio.create_task(copy())
    try:
        yield
    finally:
        ended.set()
        await copying


def _writes_to(pid: int, pipe: int) -> bool:
    """Check whether a process has `pipe` as its stdout or stderr; False without /proc."""
    for fd in (1, 2):
        with suppress(OSError):
            if os.path.samestat(os.fstat(pipe), Path(f"/proc/{pid}/fd/{fd}").stat()):
                return True
    return False

"""Runs a Redis or Valkey server as a child process.

Theory of operation: the server reads its configuration from stdin, so the password appears neither
in the process list nor on disk. It listens on a unix socket in a private directory, or on a random
loopback port. Three things prevent leftover servers and two servers on the same files:

- the kernel sends the server SIGTERM when its parent dies, whatever the cause (Linux);
- launcher and server both hold the lock on the data directory, so it is free only when both have
  ended;
- the server has its own session, so Ctrl-C reaches only the launcher, which stops it cleanly.

A server ends by itself when it cannot write, for example on a full disk. `keep_running` starts it
again once the disk has room.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import re
import secrets
import shutil
import subprocess
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path
from typing import Self
from urllib.parse import quote

from peerupgrade.adapters.embedded.address import Address, choose_address, quoted
from peerupgrade.adapters.embedded.binary import (
    HOW_TO_GET_A_SERVER,
    SERVER_VARIABLE,
    ServerBinary,
    available_servers,
    find_server,
)
from peerupgrade.adapters.embedded.directory import POLL_S, DirectoryLock, make_private
from peerupgrade.adapters.processes import die_with_parent, start_process
from peerupgrade.adapters.threads import in_thread
from peerupgrade.base.backoff import Backoff
from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError, DiskError, ProgramError, UnavailableError

_log = logging.getLogger(__name__)

_READY_S = 10.0
_CHECK_S = 1.0  # between two checks of the socket, or of the server
_RESTART_S_MAX = 30.0  # between two attempts to start it again
_ROOM_BYTES = 1 << 16  # a disk with less is full
# The limit for one probe. It is short, because another program on the port may never answer.
_PROBE_S = 0.5
# Marker files. A clean shutdown creates the first, and the next start renames it to the second.
_STOPPED, _INTACT = "stopped-in-order", "intact"
# A server with replicas may take 10 s to shut down, so that they can catch up.
_STOP_S = 12.0
_LOG_TAIL_LINES = 10
_LOG_PREFIX = re.compile(r"^\d+:[A-Z] .{10,30} [-*#.] ")
# What a server says at every start.
_LOG_NOISE = re.compile(
    r"oO0Oo|version=|Configuration loaded|Reading config|Server initialized|Memory overcommit"
)
_DAMAGED = re.compile(r"AOF manifest|append only file|RDB", re.IGNORECASE)


@contextlib.asynccontextmanager
async def keep_running(
    directory: Path, ensure: Callable[[], Awaitable[bool]]
) -> AsyncIterator[None]:
    """Keep a server running with `ensure`, which returns whether it had to start it."""

    async def watch() -> None:
        pause_s = _CHECK_S
        while True:
            await asyncio.sleep(pause_s)
            try:
                if not await ensure():
                    pause_s = _CHECK_S
                    continue
                is_full = shutil.disk_usage(directory).free < _ROOM_BYTES
                why = " because its disk is full" if is_full else ""
                _log.warning("the store in %s has ended%s, and was started again", directory, why)
            except (ConfigError, OSError) as error:
                _log.warning("cannot restart the embedded server: %s", error)
            pause_s = Backoff(_CHECK_S, _RESTART_S_MAX).after(pause_s)

    watching = asyncio.create_task(watch())
    try:
        yield
    finally:
        watching.cancel()
        await asyncio.wait((watching,))


def is_intact(directory: Path) -> bool:
    """True if the server in this data directory was shut down cleanly before its current start."""
    return (directory / _INTACT).exists()


class EmbeddedServer:
    """A Redis or Valkey server that runs as a child process; use it with `async with`.

    It can be started again after ``stop`` or ``kill`` and keeps its data (if it is `persistent`),
    password and address. Start the server from a thread that lives at least as long, because the
    kernel ends the server when that thread ends.

    Args:
        data_dir: The directory for the server's data, which is locked while the server runs.
        binary: The server program. By default, one is searched for.
        tcp: Whether to listen on a loopback port, even if a Unix socket is possible.
        port: The preferred port, or 0 for none.
        password: The password for clients. By default, one is generated.
        persistent: Whether the server saves its writes on disk.
        extra_config: Further lines of Redis configuration.
    """

    def __init__(
        self,
        data_dir: Path,
        *,
        binary: ServerBinary | None = None,
        tcp: bool = False,
        port: int = 0,
        password: str | None = None,
        persistent: bool = True,
        extra_config: Sequence[str] = (),
    ) -> None:
        if password == "":
            raise ConfigError(
                "the embedded server needs a password", hint="omit it to generate one"
            )
        self._data_dir = data_dir.absolute()
        self._log_path = self._data_dir / "server.log"
        self._binary = binary
        self._tcp, self._port = tcp, port
        self._password = secrets.token_hex(32) if password is None else password
        self._persistent = persistent
        self._extra_config = tuple(extra_config)
        self._address: Address | None = None
        self._lock: DirectoryLock | None = None
        # Not asyncio's: the server may be started in one event loop and stopped in another.
        self._process: subprocess.Popen[bytes] | None = None

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def url(self) -> str:
        """URL for clients, including the password. Available after the first start."""
        address = self._address
        if address is None:
            raise UnavailableError(f"{self} was never started", hint="call start() first")
        password = quote(self._password, safe="")
        if address.socket_path is None:
            return f"redis://:{password}@127.0.0.1:{address.port}/0"
        return f"unix://:{password}@{quote(str(address.socket_path))}?db=0"

    @property
    def pid(self) -> int:
        """Process id of the running server."""
        return self._running().pid

    def __str__(self) -> str:
        return f"the embedded server in {self._data_dir}"

    async def start(self) -> None:
        """Start the server and wait until it answers.

        Raises:
            ConfigError: There is no server program, or the directory is in use.
            DiskError: The directory cannot be used.
            ProgramError: The server does not start, for example because it rejects its
                configuration.
        """
        if self._process is not None and self._process.poll() is None:
            raise ConfigError(f"{self} is already running", hint="call stop() first")
        if self._process is not None:
            self._forget()  # it has died
        if self._binary is None:
            self._binary = await in_thread(find_server)
        try:
            make_private(self._data_dir)
            self._lock = await DirectoryLock.acquire(self._data_dir)
            self._address = self._address or choose_address(
                self._data_dir, tcp=self._tcp, port=self._port
            )
            (self._data_dir / _INTACT).unlink(missing_ok=True)
            with contextlib.suppress(FileNotFoundError):
                (self._data_dir / _STOPPED).rename(self._data_dir / _INTACT)
            log_start = _size(self._log_path)
            self._process = self._spawn(self._binary)
            self._lock.name_server(self._process.pid)
            await self._until_ready(self._process, log_start)
        except OSError as error:
            await self.kill()
            raise DiskError(
                f"{self} cannot use {error.filename or 'its files'} ({error.strerror})",
                hint="choose a data directory that this user can create and write",
            ) from error
        except BaseException:
            await self.kill()
            raise

    async def ensure_running(self) -> bool:
        """Call `start` unless the server is running, and return whether that was necessary."""
        if self._process is not None and self._process.poll() is None:
            return False
        await self.start()
        return True

    async def stop(self) -> None:
        """Shut the server down cleanly; does nothing if it is not running."""
        process = self._process
        if process is not None:
            process.terminate()
            if not await _ended(process, _STOP_S):
                process.kill()
                await _ended(process, _STOP_S)
            if process.returncode == 0 and self._persistent:
                with contextlib.suppress(OSError):
                    (self._data_dir / _STOPPED).touch()
        self._forget()

    def wait(self) -> None:
        """Block until the server has ended, or a cleanup job has removed its socket file."""
        process, address = self._running(), self._address
        assert address is not None
        while address.exists and process.poll() is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_CHECK_S)

    async def kill(self) -> None:
        """Kill the server with SIGKILL, as a crash would."""
        if self._process is not None:
            self._process.kill()
            await _ended(self._process, _STOP_S)
        self._forget()

    def _running(self) -> subprocess.Popen[bytes]:
        if self._process is None or self._process.poll() is not None:
            raise UnavailableError(f"{self} is not running", hint="call start() first")
        return self._process

    def _forget(self) -> None:
        self._process = None
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def _spawn(self, binary: ServerBinary) -> subprocess.Popen[bytes]:
        assert self._lock is not None
        log_fd = os.open(self._log_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            process = start_process(
                [binary.path, "-"],
                stdin=subprocess.PIPE,
                # Output from before it has read its configuration belongs in the log, too.
                stdout=log_fd,
                stderr=log_fd,
                start_new_session=True,
                pass_fds=(self._lock.fd,),
                preexec_fn=die_with_parent(os.getpid()),  # see there why it is safe
            )
        except OSError as error:
            raise ProgramError(
                f"{binary} does not run ({error.strerror})", hint=HOW_TO_GET_A_SERVER
            ) from error
        finally:
            os.close(log_fd)
        assert process.stdin is not None
        # If it has already died, its log has the reason.
        with contextlib.suppress(BrokenPipeError), process.stdin as stdin:
            stdin.write(self._config())
        return process

    def _config(self) -> bytes:
        assert self._address is not None
        # Without a log that is synced after every write, a crash would lose acknowledged writes.
        lines = [  # mutant: store log, store sync
            *self._address.config(),
            f"requirepass {quoted(self._password)}",
            "protected-mode yes",
            "daemonize no",
            f"dir {quoted(self._data_dir)}",
            f"logfile {quoted(self._log_path)}",
            "loglevel warning",
            f"appendonly {'yes' if self._persistent else 'no'}",
            "appendfsync always",
            'save ""',
            "maxmemory-policy noeviction",
            *self._extra_config,
        ]
        return "".join(f"{line}\n" for line in lines).encode()

    async def _until_ready(self, process: subprocess.Popen[bytes], log_start: int) -> None:
        assert self._address is not None
        deadline_s = time.monotonic() + _READY_S
        while True:
            if await _answers(self._address, self._password):
                return
            if process.poll() is not None:
                what = f"ended with status {process.returncode} while starting"
                break
            if time.monotonic() > deadline_s:
                what = f"was not ready after {_READY_S:g} s"
                break
            await asyncio.sleep(POLL_S)
        tail = _tail(self._log_path, log_start).replace(self._password, "***")
        hint = f"see the complete log in {self._log_path}"
        if _DAMAGED.search(tail):
            hint = (
                f"restore {self._data_dir}/appendonly* from a backup; or remove it, and the nodes"
                " bring back the state of the cluster, without shared data and holds"
            )
            if others := set(await in_thread(available_servers)) - {self._binary}:
                choices = " or ".join(sorted(f"{SERVER_VARIABLE}={one.path}" for one in others))
                hint = (
                    "the files may be intact, but written by another server program, so first try"
                    f" again with {choices}; if that fails, too, {hint}"
                )
        raise ProgramError(f"{self} {what}; the end of its log:\n{tail or '(empty)'}\n", hint=hint)


async def _ended(process: subprocess.Popen[bytes], within_s: float) -> bool:
    deadline_s = time.monotonic() + within_s
    while process.poll() is None:
        if time.monotonic() > deadline_s:
            return False
        await asyncio.sleep(POLL_S)
    return True


async def _answers(address: Address, password: str) -> bool:
    """Check that the server accepts the password and answers PING.

    Uses a plain socket: a client library may need seconds for its first attempt against a server
    that is still starting.
    """
    secret = password.encode()
    request = b"*2\r\n$4\r\nAUTH\r\n$%d\r\n%b\r\n*1\r\n$4\r\nPING\r\n" % (len(secret), secret)
    try:
        async with asyncio.timeout(_PROBE_S):
            reader, writer = await address.connect()
            try:
                writer.write(request)
                replies = [await reader.readline(), await reader.readline()]
            finally:
                writer.close()
                with contextlib.suppress(OSError):
                    await writer.wait_closed()
    except (OSError, TimeoutError):
        return False
    return replies == [b"+OK\r\n", b"+PONG\r\n"]  # the second is -LOADING for a while


def _size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0


def _tail(path: Path, start: int) -> str:
    with path.open("rb") as log:
        end = bounded.file_end(log, min(max(0, _size(path) - start), bounded.MIB))
    lines = end.decode(errors="replace").splitlines()
    told = [_LOG_PREFIX.sub("", line) for line in lines if not _LOG_NOISE.search(line)]
    return "\n".join([line for line in told if line.strip()][-_LOG_TAIL_LINES:])

"""Lets all nodes with the same directory share one Redis server, which ends after the last node.

Theory of operation: a keeper process owns the server, so it outlives the node that started it.
Three file locks coordinate the processes; the kernel releases each when its holder dies:

- `users`: every node holds it shared. The keeper waits for it exclusively; once it has it, no node
  is left and it stops the server. A node that starts meanwhile waits for that.
- the directory itself: held by the node that starts a keeper, and by the keeper until the server
  answers. So there is only one keeper, and no node reads the address too early.
- `lock`, of the server and its launcher (see `directory`): free while no server runs. Every node
  checks it each second and, if it is free, starts the server again on the same files and address.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import subprocess
import sys
import threading
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

from peerupgrade.adapters.embedded.directory import make_private, try_lock
from peerupgrade.adapters.embedded.server import EmbeddedServer, keep_running
from peerupgrade.adapters.processes import start_process
from peerupgrade.adapters.replacing import replace_text
from peerupgrade.adapters.threads import in_thread
from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError, DiskError, ProgramError

_POLL_S = 0.01
_STARTED = "started"


@asynccontextmanager
async def shared_server(directory: Path) -> AsyncIterator[str]:
    """Yield the URL of the Redis server in a directory, starting the server if necessary.

    Raises:
        ProgramError: No server can be started.
        DiskError: The directory cannot be used.
    """
    with ExitStack() as stack:
        try:
            make_private(directory)
            users_fd = _open(directory / "users")
            stack.callback(os.close, users_fd)
            while not try_lock(users_fd, fcntl.LOCK_SH):  # noqa: ASYNC110 - a keeper is ending
                await asyncio.sleep(_POLL_S)
            await in_thread(_ensure_running, directory)
            url = bounded.file_text(directory / "url")
        except OSError as error:
            raise DiskError(
                f"{error.filename or directory} cannot be used ({error.strerror})",
                hint="check its permissions, or give the URL of a store",
            ) from error

        async def ensure() -> bool:
            if _has_server(directory):
                return False
            await in_thread(_ensure_running, directory)
            return True

        async with keep_running(directory, ensure):
            yield url


def hold_server(directory: Path) -> int:
    """Return a descriptor that keeps the local server running, even without nodes, until closed."""
    fd = _open(directory / "users")
    fcntl.flock(fd, fcntl.LOCK_SH)
    return fd


def _ensure_running(directory: Path) -> None:
    starting_fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(starting_fd, fcntl.LOCK_EX)
        if not _has_server(directory):
            _start_keeper(directory, starting_fd)
    finally:
        os.close(starting_fd)


def _open(path: Path) -> int:
    return os.open(path, os.O_RDWR | os.O_CREAT, 0o600)


def _has_server(directory: Path) -> bool:
    fd = _open(directory / "lock")
    try:
        return not try_lock(fd, fcntl.LOCK_SH)
    finally:
        os.close(fd)


def _python() -> str:
    """Return the interpreter. A server that embeds Python, such as uWSGI, names itself instead."""
    own = Path(sys.prefix, "bin", "python{}.{}".format(*sys.version_info))
    return sys.executable if "python" in Path(sys.executable).name or not own.exists() else str(own)


def _start_keeper(directory: Path, starting_fd: int) -> None:
    """Start the background process that runs the shared Redis server; wait until Redis answers.

    `starting_fd` holds the lock that keeps other nodes from starting a server at the same time. The
    background process inherits it.
    """
    keeper = start_process(
        [_python(), "-m", __name__, str(directory), str(starting_fd)],
        # So that the keeper finds the same packages, including the server in the wheel.
        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
        cwd=directory,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
        pass_fds=(starting_fd,),
    )
    said = keeper.communicate()[0].decode(errors="replace").strip()
    if said != _STARTED:
        raise ProgramError(said or f"no server was started in {directory}")


def _keep(directory: Path, starting_fd: int) -> None:
    """Run the local nodes' shared Redis server, until no node uses it any longer.

    This function is the body of a background process. `starting_fd` holds the lock that keeps other
    nodes from starting a server at the same time, and is closed once the server answers.
    """
    if os.fork():
        os._exit(0)
    url_path = directory / "url"
    known = urlsplit(bounded.file_text(url_path) if url_path.exists() else "")
    # Nodes that still run know its password and port.
    server = EmbeddedServer(directory, password=known.password, port=known.port or 0)
    try:
        asyncio.run(server.start())
        replace_text(url_path, server.url, mode=0o600)
    except (ConfigError, OSError) as error:
        print(error)  # noqa: T201 - read by the process that started the keeper
        asyncio.run(server.stop())
        return
    users_fd = _open(directory / "users")
    print(_STARTED, flush=True)  # noqa: T201
    os.close(starting_fd)
    nowhere = os.open(os.devnull, os.O_RDWR)
    os.dup2(nowhere, 1)
    os.dup2(nowhere, 2)
    threading.Thread(target=_end_unused, args=(users_fd, server.pid), daemon=True).start()
    server.wait()
    asyncio.run(server.stop())


def _end_unused(users_fd: int, server_pid: int) -> None:
    fcntl.flock(users_fd, fcntl.LOCK_EX)
    os.kill(server_pid, signal.SIGTERM)


if __name__ == "__main__":
    _keep(Path(sys.argv[1]), int(sys.argv[2]))

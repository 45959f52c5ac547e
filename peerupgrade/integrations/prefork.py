"""Gives each worker process of a server, such as `uvicorn --workers` or gunicorn, its own node.

    node = peerupgrade.Node(worker_settings(settings))

Each worker is a member of the cluster. Theory of operation: a worker takes the lowest free number,
and holds a lock on it until its process ends, however it ends. A worker that replaces a crashed one
therefore gets its number and name, and continues with its persisted state. A worker that stops
cannot know whether it will be replaced, so it stays a member for a while. Otherwise the acting
version could rise and lock its replacement out (R52).
"""

from __future__ import annotations

import os
from dataclasses import fields, replace
from io import FileIO
from itertools import count
from pathlib import Path

from peerupgrade.adapters.disk import WORKER_LOCK, open_state_directory
from peerupgrade.adapters.posix import IS_POSIX, keep_from_forks
from peerupgrade.adapters.processes import die_with_parent
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.resources.connections import state_directory
from peerupgrade.settings import Settings, WorkerSettings

if IS_POSIX:
    import fcntl

_locks: list[FileIO] = []


def worker_settings(settings: Settings) -> Settings:
    """Return the settings for this worker process, with its own node name and state directory.

    Call it once, in the worker. Ephemeral nodes and standalone nodes need no name and no state
    directory, so their settings are returned unchanged.

    Args:
        settings: The settings that all workers of this machine have in common. The workers are
            named `name-1`, `name-2` and so on.

    Raises:
        ConfigError: The application is loaded before gunicorn starts its workers (`--preload`).
        DiskError: The state directory cannot be written.
    """
    if settings.ephemeral or settings.standalone or not IS_POSIX:  # Windows runs no members
        return settings
    if _is_worker():
        given = {field.name: getattr(settings, field.name) for field in fields(settings)}
        settings = WorkerSettings(**given)
        end_with_parent = die_with_parent(os.getppid())
        if end_with_parent is not None:
            end_with_parent()  # servers leave their workers behind if they are killed
    for number in count(1):
        state_dir = f"{settings.state_dir}/{number}" if settings.state_dir else ""
        own = replace(settings, name=f"{settings.name}-{number}", state_dir=state_dir)
        if _lock(state_directory(own)):
            return own
    raise AssertionError("there is always a free number")


def _is_worker() -> bool:
    """True in a worker of uvicorn, gunicorn or uWSGI; gunicorn's master gets a `ConfigError`."""
    if servers.is_gunicorn() and not servers.is_worker():
        raise ConfigError(
            "gunicorn loads the application before it starts its workers (--preload, or preload_app"
            " in its configuration), so all of them would be the same member",
            hint="start gunicorn without it",
        )
    return servers.is_worker()


def _lock(directory: Path) -> bool:
    """Lock a directory until this process ends; return False if another process has it."""
    os.close(open_state_directory(directory))
    file = os.open(directory / WORKER_LOCK, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(file)
        return False
    _locks.append(FileIO(file, closefd=False))
    keep_from_forks(_locks[-1])
    return True  # the file stays open, so that the lock is kept

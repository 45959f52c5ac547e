"""Finds the directory against which relative paths in the settings are resolved.

This is the directory in which the agent was started. If a symbolic link has led there, such as
`/opt/myapp/current`, it is the link's current target. Shells name the link in the variable PWD.
Service managers do not, so the link is searched where deployments keep it: beside the releases, or
one level above.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cache
from pathlib import Path
from shutil import which


def _current() -> Path | None:
    """Return the current directory with symbolic links resolved, or None if it was removed."""
    with suppress(OSError):
        return Path.cwd()
    return None


@cache
def _start() -> tuple[Path | None, Path | None]:
    """Return the directory in which this process started, and the symbolic link used to reach it.

    The directory is None if it was removed, and the link is None if there is no known link.
    """
    directory = _current()
    named = Path(os.environ.get("PWD", ""))
    if directory is None or (named.is_absolute() and named.resolve() == directory):
        return directory, None if named == directory else named
    links = [
        path
        for parent in directory.parents[:2]
        for path in _links_in(parent)
        if path.resolve() == directory
    ]
    return directory, links[0] if len(links) == 1 else None


def _links_in(directory: Path) -> list[Path]:
    with suppress(OSError), os.scandir(directory) as entries:
        return [Path(entry) for entry in entries if entry.is_symlink()]
    return []


def working_directory() -> Path:
    """Return the directory against which relative paths in the settings are resolved.

    This is the current directory, unless the agent was started through a symbolic link that now
    points elsewhere. In that case, the path of the link is returned.
    """
    (started_in, link), current = _start(), _current()
    if link is None or current not in (None, started_in) or not link.is_dir():
        return Path()
    return Path() if link.resolve() == current else link


def located(path: str) -> str:
    """Resolve a path from the settings against the agent's working directory."""
    directory = working_directory()
    return path if directory == Path() else str(directory / path)


def find_program(name: str) -> str | None:
    """Return the path of the executable that a command with this name starts, or None."""
    return which(located(name) if os.sep in name else name)


def lost_directory() -> str:
    """Return a message if the agent's working directory was removed, and "" otherwise."""
    if working_directory() != Path() or _current() is not None:
        return ""
    started_in, link = _start()
    return f"{link or started_in or 'the directory'}, in which the agent was started, is gone"

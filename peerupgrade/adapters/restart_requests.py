"""Finds out whether a child process is asking a service manager to restart this process.

The script of a package calls `systemctl restart` and waits for it. The signal that follows comes
from the service manager and does not say who has asked, so the waiting command is the only trace.
This works only on Linux, and may miss a command that lives briefly. Callers must be safe then.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from peerupgrade.base.reading import bounded

LOOK_S = 0.02  # how often to look; a manager that signals the whole group ends the command, too
LINGER_S = 1.0  # how long after such a command a stop still counts as its result

_OF_SYSTEMD = frozenset({"systemctl", "service", "invoke-rc.d", "deb-systemd-invoke"})
_OF_OTHERS = frozenset({"supervisorctl", "rc-service", "sv", "monit", "pm2"})
_RESTART = re.compile(r"(try-|cond|(try-)?reload-or-)?restart")


def children(pid: int) -> list[int]:
    """Return the ids of the processes that a process has started, or none if that is unknown."""
    found: list[int] = []
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            found += map(int, _read(thread / "children").split())
    return found


def family(pids: Iterable[int]) -> Iterator[int]:
    """Yield the ids of some processes and of all their descendants."""
    for pid in pids:
        yield pid
        yield from family(children(pid))


def words_of(pid: int, file: str = "cmdline") -> list[str]:
    """Return the command line of a process, or with "environ" its variables."""
    return _read(Path(f"/proc/{pid}/{file}")).split("\0")[:-1]


def is_restart_requested(pids: Iterable[int]) -> bool:
    """True if one of these processes or their descendants is asking to restart this service."""
    unit = own_unit(_read(Path("/proc/self/cgroup")))
    return any(asks_for_restart(words_of(pid), unit) for pid in family(pids))


def own_unit(cgroups: str) -> str:
    """Return the name of the systemd service in a process's list of control groups, or ""."""
    units = re.findall(r"/(?!user@)([^/\n]+)\.service\b", cgroups)
    return str(units[-1]) if units else ""


def asks_for_restart(argv: Sequence[str], unit: str) -> bool:
    """True if a command restarts the systemd service `unit`, or one of another service manager."""
    if not any(map(_RESTART.fullmatch, argv)):
        return False
    programs = {Path(word).name for word in argv[:3]}  # a script follows its interpreter
    if programs & _OF_SYSTEMD:
        return not unit or unit in argv or f"{unit}.service" in argv
    return bool(programs & _OF_OTHERS)


def _read(path: Path) -> str:
    try:
        return os.fsdecode(bounded.file_bytes(path))
    except OSError:  # the process has ended
        return ""

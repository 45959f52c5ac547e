"""Detects whether a command reboots the machine, a shutdown has begun, or a reboot has happened."""

from __future__ import annotations

import re
import shlex
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path

from peerupgrade.agent.commands.command_runs import ask_program
from peerupgrade.agent.commands.shell_text import calls
from peerupgrade.errors import ConfigError

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_SYSTEMD = Path("/run/systemd")
_REBOOT = re.compile(
    r"((\S*/)?systemctl( -\S+)* (reboot|soft-reboot|kexec|(start|isolate) reboot\.target)"
    r"|((/usr)?/s?bin/)?(reboot|shutdown( \S+)* (-[a-zA-Z]*r[a-zA-Z]*|--reboot)|(tel)?init 6))"
    r"( |$)"
)
_ASK_S = 5.0
_STATE = "systemctl show --value --property=SystemState"
# Before systemd stops anything, logind waits for programs that delay the shutdown.
_PREPARING = (
    "busctl get-property org.freedesktop.login1 /org/freedesktop/login1"
    " org.freedesktop.login1.Manager PreparingForShutdown"
)
_USERSPACE = "systemctl show --value --property=ActiveEnterTimestampMonotonic sysinit.target"


class Reboots(Enum):
    """Whether a command requests a reboot when it succeeds, judged from the command's text."""

    NO = auto()
    PERHAPS = auto()
    YES = auto()


def reboots(command: str) -> Reboots:
    """Return whether a command reboots the machine, judged from its text and its scripts.

    The result is `YES` if every successful run ends with a request to reboot, `PERHAPS` if such a
    request appears elsewhere in the text, and otherwise `NO`.
    """
    reboot_calls = [
        call for call in calls(shlex.split(command)) if _REBOOT.match(" ".join(call.argv))
    ]
    if any(call.is_last for call in reboot_calls):
        return Reboots.YES
    return Reboots.PERHAPS if reboot_calls else Reboots.NO


async def is_going_down() -> bool:
    """Check whether systemd has begun or scheduled a shutdown; False without systemd."""
    return (
        (_SYSTEMD / "shutdown/scheduled").exists()
        or await _ask_systemd(_PREPARING) == "b true"
        or await _ask_systemd(_STATE) == "stopping"
    )


async def current_start() -> str:
    """Return a text that identifies the current boot of this machine, for `has_rebooted`.

    It has two lines: the kernel's boot id, and the time at which systemd started the system. A soft
    reboot changes only the second.
    """
    return f"{boot_id()}\n{await _ask_systemd(_USERSPACE)}"


def boot_id() -> str:
    """Return the kernel's id for the current boot of this machine; "" except on Linux."""
    return _BOOT_ID.read_text().strip() if _BOOT_ID.exists() else ""


async def has_rebooted(since: str) -> bool:
    """Check whether the machine has rebooted since `current_start` returned the text `since`."""
    lines = zip(since.split("\n"), (await current_start()).split("\n"), strict=False)
    return any(before and now and before != now for before, now in lines)


async def _ask_systemd(command: str) -> str:
    if (_SYSTEMD / "system").is_dir():
        with suppress(ConfigError):
            return await ask_program("the query", command, timeout_s=_ASK_S)
    return ""

"""The machines that run the workers of a load test, and how a command is started on them."""

from __future__ import annotations

import asyncio
import re
import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from peerupgrade import __version__
from peerupgrade.errors import ConfigError, UnavailableError

# Nobody could answer a prompt, and a dead connection must not hang the test.
SSH = "ssh -T -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=10 -- {host}"
_ANSWER_S = 60.0
# A login script can print text around the version, even on the same line, such as a window title.
_RELEASE = re.compile(r"(\d+\.\d+\.\d+[\w.+]*)\r?\n")


@dataclass(frozen=True, slots=True)
class Host:
    """A machine. `python` is the whole command that starts its interpreter, with any launcher."""

    name: str = ""
    python: tuple[str, ...] = (sys.executable,)

    def __str__(self) -> str:
        return self.name or "this machine"


THIS_MACHINE = Host()


def hosts_of(names: Sequence[str], launcher: str, python: str) -> list[Host]:
    """Return the hosts that the options name; raise `ConfigError` if the launcher is unusable."""
    hint = "write it as in --launcher 'kubectl exec -i {host} --'"
    try:
        words = shlex.split(launcher or SSH)
    except ValueError as error:
        raise ConfigError(f"the launcher cannot be read: {error}", hint=hint) from None
    if not any("{host}" in word for word in words):
        raise ConfigError("the launcher does not contain {host}", hint=hint)
    python = python or sys.executable
    python = python if launcher else shlex.quote(python)  # ssh passes its command to a shell
    return [
        Host(name, (*(word.replace("{host}", name) for word in words), python))
        for name in dict.fromkeys(names)
    ]


async def check_hosts(hosts: Sequence[Host]) -> None:
    """Raise `UnavailableError` unless every host answers, and has this release of peerupgrade."""
    problems = await asyncio.gather(*(_problem(host) for host in hosts if host.name))
    if any(problems):
        raise UnavailableError(
            "; ".join(filter(None, problems)),
            hint=f"each host must be reachable without a prompt, and have peerupgrade {__version__}"
            " in the interpreter that --python names",
        )


async def _problem(host: Host) -> str:
    pipe = asyncio.subprocess.PIPE
    try:
        process = await asyncio.create_subprocess_exec(
            *host.python, "-m", "peerupgrade", "--version",
            stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe, start_new_session=True,
        )  # fmt: skip
    except OSError as error:
        return f"host {host} cannot be reached with {host.python[0]} ({error.strerror})"
    try:
        printed, errors = await asyncio.wait_for(process.communicate(), _ANSWER_S)
    except TimeoutError:
        return f"host {host} has not answered within {_ANSWER_S:.0f} s"
    finally:
        with suppress(ProcessLookupError):
            process.kill()
    releases = _RELEASE.findall(printed.decode(errors="replace"))
    if process.returncode or not releases:
        said = errors.decode(errors="replace").strip().rpartition("\n")[2][:300]
        return f"host {host} cannot run peerupgrade ({said or f'exit status {process.returncode}'})"
    release = releases[-1]
    return "" if release.endswith(__version__) else f"host {host} has peerupgrade {release}"

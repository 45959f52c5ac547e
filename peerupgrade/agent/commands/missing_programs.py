"""Finds configured commands that cannot be run, before an upgrade depends on them.

A command may need several files: its program, the interpreter that the first line of a script
names, and the script that is given to a shell.
"""

from __future__ import annotations

import os
import platform
import re
import sys
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from itertools import dropwhile
from pathlib import Path
from shutil import which
from typing import NamedTuple

from peerupgrade.agent.commands.shell_text import SHELL, calls
from peerupgrade.agent.config.command_line import split_command
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.config.working_directory import (
    find_program,
    located,
    lost_directory,
    working_directory,
)
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.application import LookUp
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.turn_callbacks import RunStep, TurnContext

_VERSION = "{version}"
_PYTHON = re.compile(r"python[\d.]*")
_FLAGS = re.compile(r"-[^-cmosOWX]+")  # of a shell or Python, without a value
_STARTERS = frozenset(("chrt", "ionice", "nice", "nohup", "setsid", "stdbuf", "timeout"))
_ASSIGNMENT = re.compile(r"\w+=")
_OPTION = re.compile(r"-.*|\d.*|[A-Z]+\d*")  # of a starter, or its value: -k 5 -s KILL 10s
_OF_SHELLS = frozenset((".", "cd", "eval", "exec", "export", "set", "source", "ulimit", "umask"))
_FIRST_BYTES = 1024
_ELF = b"\x7fELF"  # the first bytes of a Linux executable
_LOADER = re.compile(rb"/[\w./-]+/ld[\w-]*\.so[\w.]*")
# Fields of the ELF header: 32 or 64 bits, and the kind of processor.
_WIDTH, _PROCESSOR = slice(4, 5), slice(18, 20)
# The first line that begins with #!, behind comments or a byte order mark.
_INTERPRETER = re.compile(rb"(?:\xef\xbb\xbf)?(?:[ \t]*(?:#(?!!)[^\n]*)?\n)*#!([^\n]*\n?)")
_AFTER_INSTALL = frozenset(("run", "restart_command", "verify_command", "undrain_command")) | {
    phase.command for phase in HookPhase
}
_AFTER_PREPARE = _AFTER_INSTALL | {"drain_command", "install_command"}


class Lack(NamedTuple):
    """A problem that keeps a command from running: `what` it needs, and a `hint` to fix that."""

    what: str
    hint: str


def brought_by(steps: Container[str]) -> frozenset[str]:
    """Return the names of the command settings whose programs an upgrade may still install.

    `steps` has the names of the configured upgrade steps. The prepare or install step may install
    programs for later commands, so it is no error if those programs are missing now. The result is
    empty if neither of the two steps is configured.
    """
    if "prepare" in steps:
        return _AFTER_PREPARE
    return _AFTER_INSTALL if "install" in steps else frozenset()


def missing_programs(
    settings: AgentSettings, brought: Container[str], version: str
) -> Iterator[ConfigError]:
    """Yield an error for each command that cannot be run, except those of `brought_by`.

    `version` replaces `{version}` in the command `run`.
    """
    for where, command in settings.commands():
        argv = split_command(where, command)
        if where == "run":
            argv = [word.replace(_VERSION, version) for word in argv]
        if "{" in argv[0] or (where in brought and find_program(argv[0]) is None):
            continue
        lack = find_lack(argv)
        if lack is None and where == "run" and settings.run_listen:
            lack = _lack_of_sockets(argv)
        if lack is not None:
            yield ConfigError(f"{where} needs {lack.what}", hint=lack.hint)


def with_lookup(look_up: LookUp, prepare: RunStep | None) -> RunStep:
    """Wrap the prepare step of an upgrade, so that it fails if a later command could not run.

    The check comes after `prepare`, which may install programs, and before any node is taken out of
    service. `prepare` is None if no such step is configured. `look_up` gets the version to upgrade
    to, and yields an error for each command that could not run.
    """

    async def run(context: TurnContext) -> str | None:
        note = None if prepare is None else await call_step(prepare, context)
        for problem in look_up(context.version):
            raise problem
        return note

    return run


def find_lack(argv: Sequence[str]) -> Lack | None:
    """Inspect a command's program, interpreter and script; return what is lacking, or None."""
    program = find_program(argv[0])
    if program is None:
        shown = _shown(argv[0])
        if Path(located(argv[0])).is_file():
            hint = f"make it executable: chmod +x {shown}"
        elif _ASSIGNMENT.match(argv[0]):
            hint = "variables need env before them, as in: env PORT=80 myapp"
        elif os.sep in argv[0]:
            hint = _quote(argv) or _install(argv[0])
        elif argv[0] in _OF_SHELLS:
            hint = f"only shells know it: use sh -c '{argv[0]} ...'"
        else:
            hint = "install it, or give its whole path: it is not in the PATH of the agent"
        return Lack(f"{shown}, which is missing or not executable", hint)
    name, arguments = Path(program).name, argv[1:]
    if name == "env" or name in _STARTERS:
        behind = (
            _behind_env(arguments) if name == "env" else [*dropwhile(_OPTION.fullmatch, arguments)]
        )
        return find_lack(behind) if behind else None
    return _lack_of_file(program) or _lack_of_argument(name, arguments)


def _shown(file: str) -> str:
    """Return the name of a file, cut if it may be a variable or a whole command in quotes."""
    return masked(
        file if os.path.lexists(located(file)) else re.sub(r"(?s)([=\s]).*", r"\1...", file)
    )


def _lack_of_sockets(argv: Sequence[str]) -> Lack | None:
    """Return a problem if a launcher such as npm would not pass on the sockets of `run_listen`."""
    for invocation in calls(argv):
        if invocation.is_last and (name := Path(invocation.argv[0]).name) in ("npm", "npx"):
            what = f"the sockets of run_listen, which {name} does not pass on"
            return Lack(what, "start the server directly, as in: node server.js")
    return None


def _quote(argv: Sequence[str]) -> str:
    """Return a hint to quote the program's path if its spaces have split the command, or ""."""
    for end in range(2, len(argv) + 1):
        path = " ".join(argv[:end])
        if Path(located(path)).is_file():
            escaped = path.replace(" ", "\\ ")
            return (
                f"quote the path, because it has a blank: '{path}'. Quotes around the whole value"
                f" of a variable are ignored, so write '{escaped}' there"
            )
    return ""


def _install(path: str) -> str:
    hint = "install it, or correct the setting"
    if Path(path).is_absolute():
        return hint
    lost = lost_directory()
    return lost or f"{hint}; relative paths count from {working_directory().absolute()}"


def _behind_env(words: Sequence[str]) -> Sequence[str]:
    """Return the command that `env` runs when it is given the arguments `words`.

    The result is empty if there is no command, or if the arguments may change where `env` looks for
    the program, as `PATH=...` does.
    """
    for number, word in enumerate(words):
        if word.startswith("PATH=") or (word.startswith("-") and word not in ("-i", "-S")):
            return ()
        if "=" not in word and not word.startswith("-"):
            return words[number:]
    return ()


def _beginning(path: str) -> bytes:
    with suppress(OSError), Path(path).open("rb") as file:  # some programs are not readable
        return file.read(_FIRST_BYTES)
    return b""


def _is_foreign(program: bytes) -> bool:
    """Check whether the header of a Linux executable names a processor that cannot run here."""
    own = _beginning(sys.executable)
    if not program.startswith(_ELF) or program[_WIDTH] != own[_WIDTH]:
        return False
    emulators = Path("/proc/sys/fs/binfmt_misc").glob("qemu-*")
    return program[_PROCESSOR] != own[_PROCESSOR] and not any(emulators)


def _has_carriage_returns(text: bytes) -> bool:
    return text.partition(b"\n")[0].endswith(b"\r")


def _lack_of_file(path: str) -> Lack | None:
    """Return a problem visible in a program's first bytes, such as a missing `#!` interpreter."""
    beginning = _beginning(path)
    if _is_foreign(beginning):
        hint = f"install the build for {platform.machine()}"
        return Lack(f"{path}, which is built for another kind of processor", hint)
    loader = _LOADER.search(beginning) if beginning.startswith(_ELF) else None
    if loader is not None and not Path(loader[0].decode()).exists():
        hint = f"install the build of {path} for the C library of this system"
        return Lack(f"{loader[0].decode()}, which loads {path}, and which is missing", hint)
    shebang = None if b"\0" in beginning else _INTERPRETER.match(beginning)
    if shebang is None:
        return None
    if _has_carriage_returns(shebang[1]):
        return _carriage_returns(path)
    interpreter, _, rest = shebang[1].decode(errors="replace").strip().partition(" ")
    words = [interpreter]
    if Path(interpreter).name == "env":
        rest = rest.strip()
        words = [*_behind_env(rest.split() if rest.startswith("-") else [rest])[:1]] or words
    if not beginning.startswith(b"#!"):  # sh runs it in any case
        if SHELL.fullmatch(Path(words[0]).name):
            return None
        return Lack(
            f"{path}, which does not begin with #!, so sh would run it, not {words[0]}",
            "remove what precedes #! in it, which may be an invisible byte order mark",
        )
    if find_program(words[0]) is None:
        hint = f"install it, or correct the first line of {path}"
        return Lack(f"{words[0]}, which {path} names in its first line, and which is missing", hint)
    return None


def _lack_of_argument(program: str, arguments: Sequence[str]) -> Lack | None:
    """Return why the script among the arguments of a shell or Python cannot be run, or None."""
    is_shell = SHELL.fullmatch(program) is not None
    arguments = [*dropwhile(_FLAGS.fullmatch, arguments)]
    if not (is_shell or _PYTHON.fullmatch(program)) or not arguments:
        return None
    script = arguments[0]
    if script.startswith("-") or "{" in script:
        return None
    path = located(script)
    if not Path(path).exists():
        on_path = which(script) if is_shell else None
        return None if on_path else Lack(f"{_shown(script)}, which is missing", _install(script))
    if is_shell and _has_carriage_returns(_beginning(path)):
        return _carriage_returns(script)
    return None


def _carriage_returns(path: str) -> Lack:
    return Lack(
        f"{path}, whose lines end with a carriage return (CRLF), as on Windows",
        f"remove them: sed -i 's/\\r$//' {path}",
    )

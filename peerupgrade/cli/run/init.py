"""The first settings of a node, and a systemd unit for its agent: `init`."""

from __future__ import annotations

import getpass
import json
import os
import pwd
import re
import select
import shlex
import shutil
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from importlib.resources import files
from pathlib import Path
from textwrap import wrap
from typing import Annotated, Any

from cyclopts import Parameter

from peerupgrade.agent.config.command_line import split_command
from peerupgrade.agent.config.configuration import DECLARED
from peerupgrade.agent.config.hosts import PORTS_TO_OPEN, is_remote
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.base.reading.declarations import check
from peerupgrade.base.reading.sources import HOST, host_name
from peerupgrade.cli.declare import command
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.errors import ConfigError
from peerupgrade.settings import check_name

_SERVICE_USER = "peerupgrade"
_HEALTHY_AFTER_S = 2  # the default is for a program of which only its uptime is known
_TABLES = (
    "",
    "# Tables come last: a setting below one would belong to it.",
    "#[labels]",
    '#rack = "r1"',
    "",
)
_QUESTIONS = {
    "name": "Name of this node",
    "store": "URL of the Redis or Valkey server (empty: a small one on this machine)",
    "installed_command": "Command that prints the installed version",
    "run": "Command of the program that the agent runs (empty: it runs by itself)",
}
_CLUSTER_QUESTION = (
    "Name of the cluster, the same on all hosts of this application and on no others"
    " (empty: default)"
)
_HEALTH_QUESTION = "URL that answers if the program is healthy (empty: none)"
_VERSION_QUESTION = "URL or command that tells which version the program runs (empty: none)"
# Directories that the unit hides from its program, unless that is there.
_HIDDEN = {
    ("ProtectHome=yes", "ProtectHome=read-only"): ("/home", "/root", "/run/user"),
    ("PrivateTmp=yes", "PrivateTmp=no"): ("/tmp", "/var/tmp"),  # noqa: S108 - none is written
}
_UNUSABLE = re.compile(r"[\"'\\]")
# One without its scheme is refused as a URL, instead of being written as a command.
_URL = re.compile(r"\w+://|[\w.-]+:[0-9]+(/|$)")
_Text = Annotated[str | None, Parameter(show_default=False)]


@command("init")
def init(  # noqa: PLR0913 - each is an option
    directory: Annotated[Path, Parameter(help="Where to write the files.")] = Path(),
    /,
    *,
    name: Annotated[_Text, Parameter(help="Name of the node. Default: the host's name.")] = None,
    store: Annotated[_Text, Parameter(help="URL of the store.")] = None,
    cluster: Annotated[
        _Text, Parameter(help="Name of the cluster. Each application on a store needs its own.")
    ] = None,
    installed_command: Annotated[
        _Text, Parameter(help="Command that prints the installed version.")
    ] = None,
    run: Annotated[_Text, Parameter(help="Command of the program that the agent runs.")] = None,
    health_url: Annotated[
        _Text, Parameter(help="URL that answers if the program is healthy.")
    ] = None,
    version_url: Annotated[
        _Text, Parameter(help="URL of the version that the program runs.")
    ] = None,
    version_command: Annotated[
        _Text, Parameter(help="Command that prints the version that the program runs.")
    ] = None,
) -> None:
    """Write the first settings of a node, and a systemd unit for its agent.

    On a terminal it asks for what is not given. With --name, --store, --installed-command and
    --run, it asks nothing. Existing files are never changed.

    If the store is on another machine, the settings turn on gossip between machines, and the
    same file serves all hosts unless you give a name.

    Examples:
        peerupgrade init
        peerupgrade init /etc/peerupgrade --cluster shop --run "myapp --port 80"
    """
    given = {"name": name, "store": store, "installed_command": installed_command, "run": run}
    settings = directory.resolve() / "peerupgrade.toml"
    unit = settings.with_name("peerupgrade.service")
    for path in (settings, unit):
        if path.exists():
            raise ConfigError(f"{path} exists", hint="name another directory, or remove it")
    default = {"name": host_name()}
    is_fed = _has_input()
    answers = {
        setting: _ask(_QUESTIONS[setting], default.get(setting, "")) if value is None else value
        for setting, value in given.items()
    }

    def ask_more(question: str) -> str:
        # A script may give or feed only the answers above, and would then wait for ever.
        is_answering = None in given.values() and (not is_fed or _has_input())
        return _ask(question, "") if is_answering else ""

    probes = _probes(health_url, version_url, version_command, ask_more)
    # A name that was made up here would keep a further host out of its cluster.
    answers |= {"cluster": ask_more(_CLUSTER_QUESTION) if cluster is None else cluster} | probes
    for setting, value in answers.items():
        if value != value.encode(errors="replace").decode():
            raise ConfigError(f"{setting} is not valid text", hint="give it in UTF-8")
        check(setting, value, DECLARED[setting].kind)
    if answers["cluster"]:
        check_name("cluster", answers["cluster"])
    AgentSettings(**probes)  # refuses a probe with which no agent would start
    directory.mkdir(parents=True, exist_ok=True)
    user = _user(runs_program=bool(answers["run"]))
    values = answers | _recommended(
        has_probed_program=bool(answers["run"] and any(probes.values()))
    )
    if has_remote_store := is_remote(answers["store"]):
        values["gossip_between_machines"] = True
        if name is None and answers["name"] == default["name"]:
            values["name"] = HOST
    _write(settings, _toml(values))
    if user != getpass.getuser():
        shutil.chown(settings, user)
    command = _command()
    needed = [settings, Path(command[0]), Path(sys.executable).resolve(), Path(__file__)]
    needed += _programs(answers["installed_command"], answers["run"], answers["version_command"])
    _write(unit, _unit(settings, user, command, needed))
    print_message(f"wrote {settings} and {unit}")
    if has_remote_store:
        print_message(PORTS_TO_OPEN)
    for problem in _service_problems(user, needed):
        print_message(f"warning: the unit cannot be used: {problem}")
    print_message(f"try it: peerupgrade node --config {shlex.quote(str(settings))}")


def _recommended(*, has_probed_program: bool) -> dict[str, Any]:
    """Return the settings that suit a new host better than the defaults do."""
    wait = {"healthy_after_s": _HEALTHY_AFTER_S} if has_probed_program else {}
    return {"catch_up": True, **wait}


def _probes(
    health_url: str | None, url: str | None, command: str | None, ask: Callable[[str], str]
) -> dict[str, Any]:
    """Return the settings of the health and the version probe, and `ask` for those not given."""
    if url and command:
        raise ConfigError(
            "--version-url and --version-command are alternatives", hint="give only one of them"
        )
    if health_url is None:
        health_url = ask(_HEALTH_QUESTION)
    if url is None and command is None:
        answer = ask(_VERSION_QUESTION)
        url, command = (answer, "") if _URL.match(answer) else ("", answer)
    return {"health_url": health_url, "version_url": url or "", "version_command": command or ""}


def _has_input() -> bool:
    """True if an answer is already waiting on the standard input."""
    with suppress(OSError, ValueError, TypeError):  # it is closed, or is not a file
        return bool(select.select([sys.stdin], [], [], 0)[0])
    return False


def _ask(question: str, default: str) -> str:
    if not sys.stdin.isatty():
        return default
    shown = f" [{default}]" if default else ""
    print(f"{question}{shown}: ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip() or default


def _toml(values: dict[str, Any]) -> str:
    lines = ["# Settings of this node. `peerupgrade settings` prints all others."]
    for setting, value in values.items():
        lines += ["", *(f"# {line}" for line in wrap(DECLARED[setting].description, 96))]
        text = _toml_text(value) if isinstance(value, str) else json.dumps(value)
        lines.append(f"{'' if value else '#'}{setting} = {text}")
    return "\n".join((*lines, *_TABLES))


def _toml_text(text: str) -> str:
    """Quote a string for TOML; JSON quoting would escape an emoji as an invalid surrogate pair."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return '"' + "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in escaped) + '"'


def _user(*, runs_program: bool) -> str:
    """Choose the user that the agent's systemd unit runs as.

    When run as root, this is the user `peerupgrade` if that exists and the agent runs the program
    itself. Otherwise it is the current user, because only root may restart another unit.
    """
    if os.geteuid() == 0 and runs_program:
        with suppress(KeyError):
            return pwd.getpwnam(_SERVICE_USER).pw_name
    return getpass.getuser()


def _programs(*commands: str) -> Iterator[Path]:
    for text in filter(None, commands):
        with suppress(ConfigError):  # the agent says what is wrong with it
            program = shutil.which(split_command("init", text)[0])
            if program is not None:
                yield Path(program).absolute()


def _command() -> list[str]:
    """Return the command that starts peerupgrade from the current Python environment."""
    python = Path(sys.executable)
    script = python.with_name("peerupgrade")
    return [str(script)] if script.exists() else [str(python), "-m", "peerupgrade"]


def _unit(settings: Path, user: str, command: list[str], needed: list[Path]) -> str:
    """Return the text of the bundled systemd unit, adapted to this command, settings and user.

    `needed` lists the files that the agent must be able to read. If the unit's sandbox would hide
    one of them, for example in /home or /tmp, that protection is relaxed.
    """
    text = (files("peerupgrade") / "guide" / "templates" / "peerupgrade.service").read_text("utf-8")
    changes = {
        "/opt/peerupgrade/bin/peerupgrade": " ".join((_quoted(command[0]), *command[1:])),
        "/etc/peerupgrade/peerupgrade.toml": _quoted(str(settings).replace("$", "$$")),
        "User=peerupgrade": f"User={user}",
    }
    for (before, after), hidden in _HIDDEN.items():
        if any(path.is_relative_to(directory) for path in needed for directory in hidden):
            changes[before] = after
    for before, after in changes.items():
        text = text.replace(before, after)
    return text


def _quoted(path: str) -> str:
    """Quote a path for a systemd unit file, where % begins a specifier."""
    text = path.replace("%", "%%")
    return f'"{text}"' if " " in text else text


def _service_problems(user: str, needed: list[Path]) -> Iterator[str]:
    for path in needed:
        if _UNUSABLE.search(str(path)):
            yield f"systemd accepts no quotes and no backslashes in {path}"
    if user == getpass.getuser():
        return
    account = pwd.getpwnam(user)
    groups = os.getgrouplist(user, account.pw_gid)
    for path in dict.fromkeys(parent for file in needed for parent in reversed(file.parents)):
        at = path.stat()
        bits = stat.S_IXUSR if at.st_uid == account.pw_uid else stat.S_IXOTH
        if bits is stat.S_IXOTH and at.st_gid in groups:
            bits = stat.S_IXGRP
        if not at.st_mode & bits:
            yield f"user {user} cannot enter {path}: install what is in it elsewhere, as in /opt"
            return


def _write(path: Path, text: str) -> None:
    """Create a file that only this user can read, as the store's URL may contain a password."""
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(text.encode(errors="surrogateescape"))  # a path in the unit may be any bytes

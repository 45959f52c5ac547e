"""The command `node`, which runs an agent beside a program in any language."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Mapping
from dataclasses import fields
from typing import Annotated, Any, get_origin

from cyclopts import Group, Parameter

from peerupgrade.agent.config.configuration import DECLARED, unknown_version, warnings
from peerupgrade.base.reading.declarations import Declaration
from peerupgrade.base.reading.missing import SeveralMissingError
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import flag, option
from peerupgrade.cli.options.declared import Option, make_options
from peerupgrade.cli.terminal.show import print_message

_FIRST_SETTINGS = ("name", "cluster", "installed", "store", "run")
_FIRST_GROUP = Group("A first node", sort_key=-1)


def _option(declared: Declaration) -> Option:
    if declared.name in _FIRST_SETTINGS:
        return declared, declared.plain, (Parameter(group=_FIRST_GROUP),)
    if get_origin(declared.plain) is Mapping:
        return declared, tuple[str, ...], (Parameter(metavar="KEY=VALUE..."),)
    if declared.plain is bool:
        return declared, declared.plain, (Parameter(negative=""),)
    if declared.name.endswith("_s"):
        return declared, declared.plain, (Parameter(metavar="SECONDS"),)
    return declared, declared.plain, ()


# Secrets are never options, which every user of the machine can see.
Options = make_options(
    __name__,
    (
        _option(declared)
        for declared in DECLARED.values()
        if not declared.secret and not declared.is_table
    ),
)
_NOT_GIVEN: Any = Options()


@command("node", common="--name --cluster --installed --store --run --config --check")
def node(
    *,
    config: Annotated[
        str | None,
        option(
            "TOML file with settings.", "PEERUPGRADE_CONFIG, else ./peerupgrade.toml if it exists"
        ),
    ] = None,
    check: Annotated[bool, flag("Only check the settings, and exit.")] = False,
    options: Annotated[Options, Parameter(name="*")] = _NOT_GIVEN,  # type: ignore[valid-type]
) -> int:
    """Run a node beside a program written in any language.

    A node needs a name and its installed version. Once a node has been upgraded under its name,
    the cluster waits up to five minutes for an old node that you have stopped. After that, the
    upgrade finishes, and that node is too old to return.

    SIGTERM, SIGINT and the end of its terminal stop the node. SIGHUP makes it read
    the installed version and its settings again. After an upgrade of peerupgrade
    itself, or a change of settings, SIGUSR2 replaces the agent, while its program keeps
    running.

    Each option is also a variable of the environment (PEERUPGRADE_VERSION_SCHEME) and a key
    of the TOML file (version_scheme). Options override the environment, which overrides the file.
    In the environment, spaces or commas separate the items of a list. Tables such as [[checks]]
    work only in the file. Give secrets in the environment or in files: options are visible to
    every user of the machine.

    Examples:
        peerupgrade node --name n1 --cluster shop --installed 1.0
        peerupgrade node --name n1 --installed-command "cat VERSION"
        peerupgrade node --name n1 --installed-package app --run app
        peerupgrade node --config node.toml --store-file store.txt
    """
    from peerupgrade.agent.agent import run_agent
    from peerupgrade.agent.program.handover import CHECKED

    values = {field.name: getattr(options, field.name) for field in fields(options)}
    given = {name: value for name, value in values.items() if value is not None}
    for warning in warnings(given):
        print_message(warning)
    try:
        code = run_agent(given, config, check=check)
    except SeveralMissingError as error:
        if not given and config is None and str(unknown_version()) in map(str, error.missing):
            error.add_note(f"\nTo try a first node, run:\n\n    {_first_command()}")
        raise
    if check:
        print(CHECKED)
    return code


def _first_command() -> str:
    """Return a command for a first node. After `python -m`, the script may not be on the PATH."""
    is_module = sys.argv[0].endswith("__main__.py")
    python = f"{shlex.quote(sys.orig_argv[0])} -m " if is_module else ""
    return f"{python}peerupgrade node --name n1 --cluster trial --installed 1.0"

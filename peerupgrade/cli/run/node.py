"""The command `node`, which runs an agent beside a program in any language."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from typing import Annotated, Any, get_origin

from cyclopts import Parameter

from peerupgrade.agent.config.configuration import DECLARED, warnings
from peerupgrade.base.reading.declarations import Declaration
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import flag
from peerupgrade.cli.options.declared import Option, make_options
from peerupgrade.cli.terminal.show import print_message


def _option(declared: Declaration) -> Option:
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


@command("node")
def node(
    *,
    config: Annotated[
        str | None,
        Parameter(
            help="TOML file with settings.",
            show_default="PEERUPGRADE_CONFIG, else ./peerupgrade.toml if it exists",
        ),
    ] = None,
    check: Annotated[bool, flag("Only check the settings, and exit.")] = False,
    options: Annotated[Options, Parameter(name="*")] = _NOT_GIVEN,  # type: ignore[valid-type]
) -> int:
    """Run a node beside a program written in any language.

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
        peerupgrade node --name n1 --cluster shop --installed-command "cat VERSION"
        peerupgrade node --name n1 --cluster shop --installed-package app --run app
        peerupgrade node --config node.toml --store-file /run/secrets/store
    """
    from peerupgrade.agent.agent import run_agent
    from peerupgrade.agent.program.handover import CHECKED

    values = {field.name: getattr(options, field.name) for field in fields(options)}
    given = {name: value for name, value in values.items() if value is not None}
    for warning in warnings(given):
        print_message(warning)
    code = run_agent(given, config, check=check)
    if check:
        print(CHECKED)
    return code

"""The JSON that commands print: `schema`."""

from __future__ import annotations

from dataclasses import replace
from importlib import import_module
from typing import Annotated, Any

import msgspec
from cyclopts import Parameter

from peerupgrade.api.endpoints import Contract
from peerupgrade.cli.commands import GROUPS, Command
from peerupgrade.cli.declare import command
from peerupgrade.cli.terminal.show import print_value
from peerupgrade.errors import NotFoundError


@command("schema")
def schema(
    *command: Annotated[str, Parameter(help="Words of the command, for example: upgrade status")],
) -> None:
    """Print the JSON schema of what a command prints with -o json.

    Examples:
        peerupgrade schema members
        peerupgrade schema upgrade status
    """
    print_value(schema_of(" ".join(command)))


def schema_of(words: str) -> dict[str, object]:
    """Return the JSON schema of a command such as "upgrade status", or raise `NotFoundError`."""
    commands = {listed.words: listed for group in GROUPS.values() for listed in group}
    known = {name: listed for name, listed in commands.items() if listed.responds or listed.prints}
    scenarios = "loadtest.results:ScenarioResults"
    known["load-test scenario"] = replace(known["load-test"], prints=scenarios)
    deploys = "api.structs.deploys:Deploys"
    known["history deploys"] = replace(known["history"], responds="", prints=deploys)
    if words not in known:
        raise NotFoundError(
            f"there is no schema for {words!r}", hint=f"available: {', '.join(sorted(known))}"
        )
    json_schema = msgspec.json.schema(_type_of(known[words]))
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **json_schema}


def _type_of(command: Command) -> Any:
    if command.responds:
        return getattr(Contract, command.responds).response
    module, _, name = command.prints.partition(":")
    return getattr(import_module(f"peerupgrade.{module}"), name)

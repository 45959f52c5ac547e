"""Several clusters: `fleet start`, `fleet status`."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated, TypeAlias

from cyclopts import Parameter

from peerupgrade.cli.declare import command
from peerupgrade.cli.fleet.clusters import Fleet, FleetState, read_cluster, read_fleet
from peerupgrade.cli.fleet.rolling import Order, roll_fleet
from peerupgrade.cli.options.common import By, NotedReason, author, option
from peerupgrade.cli.options.strategy import AS_IT_IS, ChosenStrategy, NewVersion
from peerupgrade.cli.options.target import Output
from peerupgrade.cli.terminal.show import print_table, print_value
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import ExitCode

_File: TypeAlias = Annotated[Path, Parameter(help="TOML file that lists the clusters.")]
_DEFAULT = Path("fleet.toml")


@command("fleet start", prints="cli.fleet.clusters:FleetState")
async def start(
    version: NewVersion,
    /,
    *,
    file: _File = _DEFAULT,
    chosen: ChosenStrategy = AS_IT_IS,
    skip: Annotated[tuple[str, ...], option("Cluster to leave out. Can be repeated.")] = (),
    reason: NotedReason = "",
    by: By = None,
    output: Output = "table",
) -> int:
    """Upgrade one cluster after the other, and stop at the first that needs you.

    Each cluster is upgraded node by node, as with `upgrade start`, and must run the version for a
    while before the next one follows. The command stops with exit code 3 if `peerupgrade status`
    says that an upgraded cluster needs an operator. Repeat it after the repair or an interruption:
    it continues where it stopped. With --skip, it neither upgrades nor waits for that cluster.

    Examples:
        peerupgrade fleet start 2.0 --file fleet.toml --bake 1h
    """
    fleet = read_fleet(file)
    order = Order(version, author(by), reason, chosen.given())
    await roll_fleet(fleet.without(skip), order)
    return await _show(fleet, output)


@command("fleet status", prints="cli.fleet.clusters:FleetState")
async def status(*, file: _File = _DEFAULT, output: Output = "table") -> int:
    """Show every cluster of a fleet on one line.

    A fleet is a list of clusters in a TOML file, which `fleet start` upgrades in turn.

    Examples:
        peerupgrade fleet status --file fleet.toml
    """
    return await _show(read_fleet(file), output)


async def _show(fleet: Fleet, output: Output) -> int:
    states = tuple(state for state, _ in await asyncio.gather(*map(read_cluster, fleet.clusters)))
    if output == "json":
        print_value(FleetState(states))
    else:
        print_table(
            ("CLUSTER", "STATE", "ACTING", "INSTALLED", "NOTE"),
            (
                (state.name, state.state, state.acting, _counts(state.members), state.note)
                for state in states
            ),
        )
    return ExitCode.OK


def _counts(members: dict[str, int]) -> str:
    return ", ".join(f"{count} with {plain(version)}" for version, count in members.items())

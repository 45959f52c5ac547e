"""Commands about the master, the node that makes decisions: `master show`, `master resign`."""

from __future__ import annotations

from dataclasses import replace

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.target import DEFAULT, Target, choose, connect
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import NotFoundError, UnavailableError


@command("master show", responds="cluster")
async def show(*, target: Target = DEFAULT) -> None:
    """Show the master and its epoch.

    The master is the node that makes the decisions. The epoch is a number that grows with each new
    master.

    Examples:
        peerupgrade master show
    """
    client = connect(target)
    cluster = await client.cluster()
    if not target.printed_json(client):
        print(f"{plain(cluster.master)} (epoch {cluster.epoch})")


@command("master resign", responds="resign")
async def resign(*, target: Target = DEFAULT) -> None:
    """Hand mastership over to another node, for example before maintenance.

    Without --server or --node, the master is asked if it runs on this machine.

    Examples:
        peerupgrade master resign
    """
    chosen = choose(target)
    client = chosen.client
    if not target.server and not target.node:
        cluster = chosen.cluster if chosen.visitor else target.cluster
        master = (await client.cluster()).master
        try:
            client = connect(replace(target, node=master, cluster=cluster), or_store=False)
        except (NotFoundError, UnavailableError) as error:
            raise type(error)(
                f"the master ({plain(master)}) does not run on this machine",
                hint="repeat the command on its machine, or give its URL with --server",
            ) from error
    await client.resign()
    target.print_outcome(client, "the master resigned; another node takes over")

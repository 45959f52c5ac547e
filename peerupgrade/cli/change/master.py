"""Commands about the master, the node that makes decisions: `master show`, `master resign`."""

from __future__ import annotations

from dataclasses import replace

from peerupgrade.api.client import Client
from peerupgrade.api.discovery import find_reachable
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.target import DEFAULT, Target, choose, connect
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import NotFoundError, RefusedError, UnavailableError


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

    Without --server or --node, the master is asked if it runs on this machine. A master without an
    HTTP address, as most ephemeral nodes are, cannot be asked, but hands over when it is stopped.

    Examples:
        peerupgrade master resign
    """
    chosen = choose(target)
    client = chosen.client
    if chosen.check is not None:  # the order goes to the master by its name, which skips this
        await chosen.check(is_order=True)
    if not target.server and not target.node:
        cluster = await client.cluster()
        name = chosen.cluster if chosen.visitor else target.cluster
        try:
            local = replace(target, node=cluster.master or "", cluster=name, store="")
            client = connect(local, or_store=False)
            if target.store and (await client.cluster()).generation != cluster.generation:
                raise NotFoundError("that node belongs to another store")  # noqa: TRY301
        except (NotFoundError, UnavailableError) as error:
            raise type(error)(
                f"the master ({plain(cluster.master)}) cannot be found on this machine",
                hint=await _way_to_resign(chosen.client),
            ) from error
    try:
        await client.resign()
    except RefusedError as error:
        master = (await client.cluster()).master
        is_here = not target.server and any(node.name == master for node in find_reachable())
        if error.rule != Rule.NOT_MASTER or is_here:
            raise
        hint = await _way_to_resign(client)
        raise RefusedError(error.message, rule=error.rule, hint=hint) from error
    target.print_outcome(client, "the master resigned, and the nodes elect the next one")


async def _way_to_resign(client: Client) -> str:
    """Say how to make a master hand over that the command has not reached."""
    master = next((member for member in (await client.members()).members if member.master), None)
    if master is None:
        return "there is no master now; peerupgrade why says what to do"
    name = plain(master.name)
    if not master.address:
        return f"{name} has no HTTP address; stop or restart it, and it hands over as it stops"
    return (
        f"on the machine of {name}, or on any that reaches its URL, run peerupgrade master resign"
        f" --server {plain(master.address)}; if it has the setting token, set PEERUPGRADE_TOKEN"
    )

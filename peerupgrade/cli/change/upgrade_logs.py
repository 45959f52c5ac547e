"""The command `upgrade logs`, which shows the output of a node's program and upgrade steps."""

from __future__ import annotations

from typing import Annotated
from urllib.parse import urlsplit

import msgspec
from cyclopts import Parameter
from cyclopts.validators import Number

from peerupgrade.adapters.addresses import addresses_of, is_local, loopback_id
from peerupgrade.adapters.stdout import has_reader
from peerupgrade.api.client import Client
from peerupgrade.api.discovery import find_reachable
from peerupgrade.api.structs.status import Output
from peerupgrade.base.reading.texts import visible_variable
from peerupgrade.base.wording.quoting import shell_word
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.any_node import AnyNodeClient
from peerupgrade.cli.options.common import flag
from peerupgrade.cli.options.target import DEFAULT, NodeName, Target, choose, next_poll, node_at
from peerupgrade.cli.terminal.show import Outage, print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.model.networks import may_be_same
from peerupgrade.errors import NotFoundError, UnavailableError

_PAGE = 1000


@command("upgrade logs", responds="output")
async def logs(
    name: NodeName,
    /,
    *,
    lines: Annotated[
        int,
        Parameter(
            name=("--lines", "-n"), help="Lines to show.", validator=Number(gte=1, lte=_PAGE)
        ),
    ] = 50,
    follow: Annotated[bool, flag("Print new lines, too.", name=("--follow", "-f"))] = False,
    target: Target = DEFAULT,
) -> None:
    """Show what the program of a node and the steps of its upgrades have printed.

    Any node can be asked about any other. A node on another machine must listen on an
    address that this one reaches; unless it has a certificate, name that address with --server.
    The newest 2,000 lines are kept.

    Examples:
        peerupgrade upgrade logs n2
        peerupgrade upgrade logs n2 --follow
    """
    client = await _client_of(name, target)
    try:
        output = await client.output(count=lines)
    except UnavailableError as error:
        hint = f"{error.hint}. If {name} is on another machine, {_remote_hint(name)}"
        raise UnavailableError(error.args[0], hint=hint) from error
    if not follow and target.printed_json(client):
        return
    last = _print(output, as_json=target.as_json)
    if follow:
        await _print_new_lines(name, target, client, last)
    elif not last:
        print_message(f"neither a step nor a program of {name} has printed anything")


async def _print_new_lines(name: str, target: Target, client: Client | None, last: int) -> None:
    outage = Outage()
    while has_reader():
        await next_poll()
        try:
            client = client or await _client_of(name, target)
            output = await client.output(after=last or None, count=_PAGE)
        except (NotFoundError, UnavailableError) as error:
            outage.report(error)
            client = None  # the agent may be starting again, at another port and with a new token
        else:
            outage.end()
            last = _print(output, as_json=target.as_json) or last


async def _client_of(name: str, target: Target) -> Client:
    """Return a client for the named node, found on this machine or by its member address.

    Raises:
        NotFoundError: There is no such member, or it serves no HTTP.
        UnavailableError: It listens on the loopback interface of another machine, or at an address
            that cannot be verified.
    """
    chosen = choose(target)
    for running in find_reachable():
        if running.name == name and running.cluster == (chosen.cluster or running.cluster):
            return AnyNodeClient([running], visible_variable("PEERUPGRADE_TOKEN"))
    if target.server and (await chosen.client.cluster()).answered_by == name:
        return chosen.client  # perhaps through a tunnel, where its own address is useless
    members = (await chosen.client.members()).members
    named = next((member for member in members if member.name == name), None)
    if named is None or not named.address:
        known = ", ".join(plain(member.name) for member in members if member.address)
        what = "is not a member" if named is None else "has no HTTP address"
        raise NotFoundError(f"{name} {what}", hint=f"nodes that can be asked: {known or 'none'}")
    if not may_be_same(named.loopback or "", loopback_id()) and await _leads_here(named.address):
        raise UnavailableError(
            f"{name} runs on another machine, where its address is {plain(named.address)}",
            hint=_remote_hint(name),
        )
    # Any program may have taken the port of a dead node, and only a certificate would show that.
    if not named.address.startswith("https://"):
        raise UnavailableError(
            f"the token is not sent to {plain(named.address)}, because nothing proves that {name}"
            " listens there",
            hint=f"run peerupgrade upgrade logs {name} on its machine, as its user; if it is down,"
            " read output.log in its state directory. If it runs and you trust that address, name"
            f" it: peerupgrade upgrade logs {name} --server {shell_word(named.address)}",
        )
    return node_at(named.address).client


async def _leads_here(url: str) -> bool:
    try:
        host = urlsplit(url if "://" in url else f"//{url}").hostname
    except ValueError:  # the client says what is wrong with it
        return False
    return any(map(is_local, await addresses_of(host or "")))


def _remote_hint(name: str) -> str:
    return (
        f"run peerupgrade upgrade logs {name} there. To ask from here, give {name} the settings"
        ' listen = "0.0.0.0:8008", token, and certificate or insecure_http; open that port, and set'
        " PEERUPGRADE_TOKEN here. If its host name does not lead to it, give it address, too"
    )


def _print(output: Output, *, as_json: bool) -> int:
    """Print a node's output lines; return the id of the last line, or 0 if there is none."""
    for line in output.lines:
        text = f"{plain(line.at)} {plain(line.source)}: {plain(line.text)}"
        print(msgspec.json.encode(line).decode() if as_json else text, flush=True)
    return output.lines[-1].id if output.lines else 0

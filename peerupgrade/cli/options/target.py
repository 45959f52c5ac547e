"""Chooses the node that a command asks, by options that these commands share.

Annotations are not postponed here, because cyclopts would resolve them in the module of a subclass.
"""

import asyncio
import logging
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Annotated, Literal, TypeAlias

import msgspec
from cyclopts import Group, Parameter

from peerupgrade.api.certificates import own_certificate
from peerupgrade.api.client import Client
from peerupgrade.api.discovery import Running, directory_of_nodes, find
from peerupgrade.cli.options.common import flag
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.errors import ConfigError, NotFoundError, UnavailableError
from peerupgrade.reading.texts import variable

if TYPE_CHECKING:
    from peerupgrade.runtime.visitor import Visitor

_POLL_S = 0.5
_SESSION_HINT = "If it runs in a login session, set XDG_RUNTIME_DIR as it is there"

_NODE = Group("Node to ask")
_OUTPUT = Group("Output")

NodeName: TypeAlias = Annotated[str, Parameter(help="Name of the node.")]
NodeNames: TypeAlias = Annotated[
    tuple[str, ...],
    Parameter(name="NAME", negative="", show_default=False, help="Names of one or more nodes."),
]
Output: TypeAlias = Annotated[
    Literal["table", "json"],
    Parameter(
        name=("--output", "-o"),
        group=_OUTPUT,
        help="Output format. `peerupgrade schema COMMAND` describes the JSON.",
    ),
]


@Parameter(name="*")
@dataclass(frozen=True, slots=True, kw_only=True)
class AskedNode:
    """Options that choose a node."""

    server: Annotated[
        str,
        Parameter(
            env_var="PEERUPGRADE_SERVER",
            group=_NODE,
            help="URL of the node.",
            show_default="one that runs on this machine as this user",
        ),
    ] = ""
    cluster: Annotated[
        str,
        Parameter(
            env_var="PEERUPGRADE_CLUSTER",
            show_default=False,
            group=_NODE,
            help="Cluster that the node belongs to.",
        ),
    ] = ""
    node: Annotated[str, Parameter(show_default=False, group=_NODE, help="Name of the node.")] = ""
    store: Annotated[
        str,
        Parameter(
            show_default=False, group=_NODE, help="URL of the store, to ask in place of a node."
        ),
    ] = ""


@Parameter(name="*")
@dataclass(frozen=True, slots=True, kw_only=True)
class Target(AskedNode):
    """Options of all commands that print what a node responds."""

    output: Output = "table"
    json: Annotated[bool, flag("Same as --output json.", group=_OUTPUT)] = False

    @property
    def as_json(self) -> bool:
        """True if a program reads the output."""
        return self.json or self.output == "json"

    def printed_json(self, client: Client) -> bool:
        """Print the latest response as the node sent it, if a program reads the output."""
        if self.as_json:
            print(msgspec.json.format(client.received, indent=2).decode())
        return self.as_json

    def print_outcome(self, client: Client, message: str) -> None:
        """End a command that changes something: with a message, or the latest response as JSON."""
        if not self.printed_json(client):
            print_message(message)


DEFAULT = Target()


async def next_poll() -> None:
    """Wait before asking again."""
    await asyncio.sleep(_POLL_S)


@dataclass(frozen=True, slots=True)
class ChosenNode:
    """Node to ask. `cluster`: its cluster; empty if unknown."""

    client: Client
    cluster: str = ""


def connect(target: AskedNode) -> Client:
    """Make a client for the chosen node; see `choose`."""
    return choose(target).client


def choose(target: AskedNode) -> ChosenNode:
    """Choose the node to ask, and find its token.

    The token is never an option, which every user of the machine could see.

    Raises:
        UnavailableError: no node of this user runs on this machine.
        NotFoundError: no running node matches.
        ConfigError: nodes of several clusters match.
    """
    if target.store:
        if target.server or target.node:
            raise ConfigError(
                "--store is given together with a node to ask",
                hint="remove --store; or --node, --server and PEERUPGRADE_SERVER",
            )
        visitor = visit(target.store, target.cluster)
        return ChosenNode(visitor.client(), visitor.settings.cluster)
    token, server = variable("PEERUPGRADE_TOKEN"), target.server
    if not server:
        running = _match(find(), target)
        return ChosenNode(_client(running, token), running.cluster)
    if not token:  # a given token always applies
        for running in find():
            if running.url == server:
                return ChosenNode(_client(running), running.cluster)
    return ChosenNode(Client(server, token, client_certificate=own_certificate()))


@cache
def visit(store: str, cluster: str) -> "Visitor":
    """Start the node of this process that answers for a store; it ends with the process."""
    from peerupgrade.runtime.visitor import Visitor  # other commands need not load the runtime

    # The command reports a store that fails, so the warnings of the connections would repeat it.
    logging.getLogger("peerupgrade.adapters").addHandler(logging.NullHandler())
    visitor = Visitor(store, cluster or "default")
    visitor.start_in_thread()
    return visitor


def _client(running: Running, token: str = "") -> Client:
    return Client(
        running.url,
        token or running.token,
        certificate=running.certificate,
        client_certificate=own_certificate(),
    )


def _match(running: list[Running], target: AskedNode) -> Running:
    """Choose any matching node, because each can answer for its cluster."""
    if not running:
        raise UnavailableError(
            f"no node of this user runs on this machine: none is in {directory_of_nodes()}",
            hint="start one with peerupgrade node, or give --server, PEERUPGRADE_SERVER or --store."
            f" {_SESSION_HINT}",
        )
    matching = [
        one
        for one in running
        if target.cluster in ("", one.cluster) and target.node in ("", one.name)
    ]
    if not matching:
        found = ", ".join(f"{one.name} of {one.cluster}" for one in running)
        raise NotFoundError(
            f"no such node runs on this machine: none is in {directory_of_nodes()}",
            hint=f"running here: {found}. {_SESSION_HINT}",
        )
    clusters = sort_naturally({one.cluster for one in matching})
    if len(clusters) > 1:
        raise ConfigError(
            f"nodes of several clusters run here: {', '.join(clusters)}",
            hint="choose with --cluster",
        )
    return matching[0]

"""Chooses the node to which a command sends its requests, from options that commands share.

Annotations are not postponed here, because cyclopts would resolve them in the module of a subclass.
"""

import asyncio
import os
import re
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Annotated, Literal, TypeAlias

import msgspec
from cyclopts import Group, Parameter

from peerupgrade.api.certificates import own_certificate
from peerupgrade.api.client import Client
from peerupgrade.api.discovery import Running, directory_of_nodes, find_at, find_reachable
from peerupgrade.base.reading.texts import variable, visible_variable
from peerupgrade.cli.options.any_node import AnyNodeClient
from peerupgrade.cli.options.common import flag, option
from peerupgrade.cli.options.other_store import StoreCheck, has_other_address
from peerupgrade.cli.terminal.remedies import keep_options
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.errors import ConfigError, NotFoundError, UnavailableError

if TYPE_CHECKING:
    from peerupgrade.runtime.visitor import Visitor

_POLL_S = 0.5
_SERVE_HINT = "A program with `async with node` is found only after `await node.serve()`."
_SESSION_HINT = "If it runs in a login session, use the XDG_RUNTIME_DIR of that session"

_NODE = Group("Node to ask")
_OUTPUT = Group("Output")

NodeName: TypeAlias = Annotated[str, Parameter(help="Name of the node.")]
NodeNames: TypeAlias = Annotated[
    tuple[str, ...], option("Names of one or more nodes.", name="NAME")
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
    """The command-line options that choose the node to which a command sends its requests."""

    server: Annotated[
        str,
        option(
            "URL of the node.",
            "one that runs on this machine as this user",
            env_var="PEERUPGRADE_SERVER",
            group=_NODE,
        ),
    ] = ""
    cluster: Annotated[
        str, option("Cluster that the node belongs to.", env_var="PEERUPGRADE_CLUSTER", group=_NODE)
    ] = ""
    node: Annotated[str, option("Name of the node.", group=_NODE)] = ""
    store: Annotated[
        str,
        option(
            "URL of the store, to ask in place of a node. If no node runs here, the store of"
            " PEERUPGRADE_STORE or the settings file is asked.",
            group=_NODE,
        ),
    ] = ""


@Parameter(name="*")
@dataclass(frozen=True, slots=True, kw_only=True)
class Target(AskedNode):
    """The options that choose the node to ask and the output format, shared by most commands."""

    output: Output = "table"
    json: Annotated[bool, flag("Same as --output json.", group=_OUTPUT)] = False

    @property
    def as_json(self) -> bool:
        """True if the user asked for JSON output."""
        return self.json or self.output == "json"

    def printed_json(self, client: Client) -> bool:
        """Print the client's latest response if the user asked for JSON; return whether it did."""
        if self.as_json:
            print(msgspec.json.format(client.received, indent=2).decode())
        return self.as_json

    def print_outcome(self, client: Client, message: str) -> None:
        """Print the result of a change: a message, or the latest response if JSON was asked for."""
        if not self.printed_json(client):
            print_message(message)


DEFAULT = Target()


async def next_poll() -> None:
    """Sleep for the interval between two requests of a command that polls a node."""
    await asyncio.sleep(_POLL_S)


@dataclass(frozen=True, slots=True)
class ChosenNode:
    """The node that a command asks: a client for it, and its cluster's name ("" if unknown).

    `visitor` is the helper in this process that answers from the store, if no real node is asked.
    `running` is the node that was found on this machine, unless a URL or a store was given.
    """

    client: Client
    cluster: str = ""
    visitor: "Visitor | None" = None
    running: Running | None = None
    check: StoreCheck | None = None


# Each command runs in a task of its own, so the next one in the same process chooses afresh.
_FIRST_CHOICE = ContextVar[tuple[tuple[str, ...], ChosenNode]]("first choice")


def connect(target: AskedNode, *, or_store: bool = True, needs_cluster: bool = True) -> Client:
    """Return a client for the node that the options choose, by default one on this machine."""
    return choose(target, or_store=or_store, needs_cluster=needs_cluster).client


def choose(target: AskedNode, *, or_store: bool = True, needs_cluster: bool = True) -> ChosenNode:
    """Choose the node that a command asks; return a client for it, and its cluster's name.

    The client has the token for that node's HTTP API, if one is known. The token cannot be given as
    an option, because every user of the machine could see it there.

    If no node is named and none runs here, the configured store answers, unless `or_store` is off.
    If `needs_cluster` is off, the store of the option `--store` may be empty.

    A command that chooses again, because nodes restart while it waits, keeps its first cluster.

    Raises:
        UnavailableError: No node of this user runs on this machine.
        NotFoundError: No running node matches.
        ConfigError: Nodes of several clusters match, or the options contradict each other.
    """
    keep_options(_typed_options(target))
    options = (target.server, target.cluster, target.node, target.store)
    first_options, first = _FIRST_CHOICE.get(((), None))
    if first is not None and first_options == options:
        return _choose_again(target, first, or_store=or_store)
    chosen = _choose_first(target, or_store=or_store, needs_cluster=needs_cluster)
    _FIRST_CHOICE.set((options, chosen))
    return chosen


def connect_for_verdict(target: AskedNode) -> Client:
    """Return the client of `choose_for_verdict`."""
    return choose_for_verdict(target).client


def choose_for_verdict(target: AskedNode) -> ChosenNode:
    """Like `choose`, but ask the store in place of a local node with 0.6.0, if that is possible.

    Such a node makes no verdict, and cannot choose among the cases of a rollback.
    """
    chosen = choose(target)
    running = chosen.running
    if running is None or running.assesses or not running.store or target.node:
        return chosen
    from peerupgrade.cli.options.store import visit_beside

    visitor = visit_beside(running.store, running.cluster)
    if visitor is None:
        return chosen
    url, token = visitor.client().url, visitor.settings.token
    stand_in = Running(running.cluster, running.name, url, os.getpid(), token)
    client = AnyNodeClient([stand_in], check=chosen.check)
    return ChosenNode(client, running.cluster, visitor)


def _choose_first(target: AskedNode, *, or_store: bool, needs_cluster: bool) -> ChosenNode:
    if target.store:
        if target.server or target.node:
            raise ConfigError(
                "--store is given together with a node to ask",
                hint="remove --store; or --node, --server and PEERUPGRADE_SERVER",
            )
        from peerupgrade.cli.options.store import visit_given  # it loads the runtime

        return _through(visit_given(target.store, target.cluster, needs_cluster=needs_cluster))
    if target.server:
        return node_at(target.server)
    nodes = find_reachable()
    try:
        matching = _match(nodes, target)
    except (NotFoundError, UnavailableError) as no_node:
        if target.node or not or_store:
            raise
        from peerupgrade.cli.options.store import visit_configured

        return _through(visit_configured(target.cluster, no_node))
    named, check = variable("PEERUPGRADE_STORE"), None
    if not target.node and has_other_address(named, matching[0]):
        check = StoreCheck(named, matching[0])
    return _any_of(matching, check)


def _choose_again(target: AskedNode, first: ChosenNode, *, or_store: bool) -> ChosenNode:
    """Find a node of the cluster that the command has begun with, whatever has started since."""
    if first.visitor is not None:
        return first
    if target.server:
        return node_at(target.server)
    began = first.running
    assert began is not None
    here = find_reachable()
    nodes = [node for node in here if _are_peers(began, node)]
    try:
        _check_not_only_others(began, nodes, here)
        return _any_of(_match(nodes, target), first.check)
    except (NotFoundError, UnavailableError) as no_node:
        if target.node or not or_store:
            raise
        from peerupgrade.cli.options.store import visit_configured

        is_other = partial(has_other_address, running=began)
        return _through(visit_configured(began.cluster, no_node, is_other))


def _check_not_only_others(began: Running, peers: list[Running], here: list[Running]) -> None:
    if here and not peers:
        raise UnavailableError(
            f"the nodes on this machine belong to another cluster or store than {began.name} of"
            f" {began.cluster}, which this command has asked so far",
            hint=f"start {began.name} again",
        )


def _are_peers(one: Running, other: Running) -> bool:
    """True unless two local nodes are known to differ in their cluster or its store."""
    if one.store == "":  # it has started its own
        return one.cluster == other.cluster and not other.store
    return one.cluster == other.cluster and not has_other_address(one.store, other)


def _any_of(matching: list[Running], check: StoreCheck | None) -> ChosenNode:
    # Clusters on different stores may have the same name, and a command must not go to another.
    alike = [node for node in matching if node.store == matching[0].store]
    alike.sort(key=lambda node: not node.assesses)
    client = AnyNodeClient(alike, visible_variable("PEERUPGRADE_TOKEN"), check)
    return ChosenNode(client, alike[0].cluster, running=alike[0], check=check)


def node_at(url: str) -> ChosenNode:
    """Return the node at a URL, with its own token if it runs here and no other token is given."""
    token = visible_variable("PEERUPGRADE_TOKEN")
    if not token and (running := find_at(url)):
        return ChosenNode(AnyNodeClient([running]), running.cluster)
    return ChosenNode(Client(url, token, client_certificate=own_certificate()))


def without_credentials(url: str) -> str:
    """Return the URL of a node as it may be shown."""
    return re.sub(r"^(\w+://)?.*@", r"\1", url)


def _through(visitor: "Visitor") -> ChosenNode:
    return ChosenNode(visitor.client(), visitor.settings.cluster, visitor)


def _typed_options(target: AskedNode) -> dict[str, str]:
    """Return the options that another command in this shell needs to reach the same node."""
    options = {"--node": target.node}
    if target.server != variable("PEERUPGRADE_SERVER"):
        options["--server"] = without_credentials(target.server)
    if target.store:
        from peerupgrade.cli.options.store import without_password

        options["--store"] = without_password(target.store)
    if target.cluster != variable("PEERUPGRADE_CLUSTER"):
        options["--cluster"] = target.cluster
    return {name: value for name, value in options.items() if value}


def _match(running: list[Running], target: AskedNode) -> list[Running]:
    """Return the running nodes that match the options; each answers for the same cluster."""
    if not running:
        raise UnavailableError(
            f"no node of this user runs on this machine: none is in {directory_of_nodes()}",
            hint="start your program or `peerupgrade node`, or give --server, PEERUPGRADE_SERVER,"
            f" --store or PEERUPGRADE_STORE. {_SERVE_HINT} {_SESSION_HINT}",
        )
    matching = [
        node
        for node in running
        if target.cluster in ("", node.cluster) and target.node in ("", node.name)
    ]
    if not matching:
        names = ", ".join(f"{node.name} of {node.cluster}" for node in running)
        raise NotFoundError(
            f"no such node runs on this machine: none is in {directory_of_nodes()}",
            hint=f"running here: {names}. {_SERVE_HINT} {_SESSION_HINT}",
        )
    clusters = sort_naturally({node.cluster for node in matching})
    if len(clusters) > 1:
        raise ConfigError(
            f"nodes of several clusters run here: {', '.join(clusters)}",
            hint="choose with --cluster",
        )
    return matching

"""Reads the file that lists the clusters of a fleet, and asks each cluster for its state."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any, TypeVar

import msgspec
from msgspec import Meta, Struct, field
from msgspec.structs import replace

from peerupgrade.api.assessed import assessment_of
from peerupgrade.api.certificates import own_certificate
from peerupgrade.api.client import Client
from peerupgrade.api.structs.status import Cluster
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.base.reading.texts import check_visible, read_value, visible_variable
from peerupgrade.base.reading.toml_file import read_toml
from peerupgrade.core.assessment.values import State
from peerupgrade.core.model.rollout_options import portable_options
from peerupgrade.errors import ConfigError, NotFoundError, UnavailableError

_T = TypeVar("_T")


class FleetCluster(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One of several clusters to upgrade in order (a fleet), as the fleet's TOML file lists it.

    Attributes:
        name: The name shown in messages.
        servers: The URLs of some of its nodes. The first that answers is asked.
        token_file: A file with the token for the nodes' HTTP API. The default is the environment
            variable `PEERUPGRADE_TOKEN`.
        certificate: A file with the TLS certificate of its nodes, if no authority has signed that
            certificate.
        strategy: Options for this cluster's upgrade, which override those on the command line.
    """

    name: Annotated[str, Meta(min_length=1)]
    servers: Annotated[tuple[str, ...], Meta(min_length=1)]
    token_file: str = ""
    certificate: str = ""
    strategy: dict[str, Any] = field(default_factory=dict)

    def clients(self) -> list[Client]:
        """Return a client for each listed node; raise `ConfigError` if the token is unreadable."""
        if self.token_file:
            token = read_value(self.token_file, f"token_file of {self.name}")
        else:
            token = visible_variable("PEERUPGRADE_TOKEN")
        certificates = {"certificate": self.certificate, "client_certificate": own_certificate()}
        return [Client(url, token, **certificates) for url in self.servers]

    async def ask(self, question: Callable[[Client], Awaitable[_T]]) -> _T:
        """Put `question` to each listed node until one answers, or raise `PeerUpgradeError`."""
        *others, last = self.clients()
        for client in others:
            with suppress(UnavailableError, NotFoundError):
                return await question(client)
        return await question(last)


class Fleet(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The contents of a fleet file, which lists clusters to upgrade one after the other.

    Attributes:
        clusters: The clusters, in the order in which they are upgraded.
        soak_s: The seconds that each cluster must run the version before the next is upgraded.
    """

    clusters: Annotated[tuple[FleetCluster, ...], Meta(min_length=1)]
    soak_s: Annotated[float, Meta(ge=0)] = 0.0

    def without(self, names: Collection[str]) -> Fleet:
        """Return the fleet without some clusters, or raise `ConfigError` for an unknown name."""
        known = [cluster.name for cluster in self.clusters]
        if unknown := [name for name in names if name not in known]:
            hint = f"its clusters are {', '.join(known)}"
            raise ConfigError(f"the fleet has no cluster {unknown[0]!r}", hint=hint)
        return replace(self, clusters=tuple(one for one in self.clusters if one.name not in names))


def read_fleet(path: Path) -> Fleet:
    """Read the TOML file that lists the clusters of a fleet, or raise `ConfigError`."""
    table = read_toml(path, Fleet.__struct_fields__)
    try:
        fleet = msgspec.convert(table, Fleet)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{path}: {error}", hint="see peerupgrade guide rollouts") from None
    for cluster in fleet.clusters:
        for key in ("servers", "token_file", "certificate", "strategy"):
            check_visible(f"{key} of {cluster.name} in {path}", getattr(cluster, key))
    names = [cluster.name for cluster in fleet.clusters]
    if len(set(names)) < len(names):
        raise ConfigError(f"{path} has two clusters of one name", hint="rename one")
    clusters = [
        replace(cluster, strategy=portable_options(cluster.strategy)) for cluster in fleet.clusters
    ]
    return replace(fleet, clusters=tuple(clusters))


class ClusterState(Struct, frozen=True):
    """The state of one cluster, as `peerupgrade fleet status` shows it.

    Attributes:
        state: `unreachable`, `upgrading`, `paused`, `blocked` or `ready`. A cluster is blocked if
            it needs an operator.
        members: How many members have each version installed.
        note: The verdict of `peerupgrade status`, or why the cluster does not answer.
        ended_at_ms: When its last upgrade was completed.
        now_ms: The current time, on the same clock as `ended_at_ms`.
        verdict: The state of that verdict.
    """

    name: str
    state: str
    acting: str | None = None
    members: dict[str, int] = field(default_factory=dict)
    note: str = ""
    ended_at_ms: int | None = None
    now_ms: int | None = None
    verdict: State = State.UNKNOWN


class FleetState(Struct, frozen=True):
    """The JSON output of `fleet start` and `fleet status`, in the order of the fleet file."""

    clusters: tuple[ClusterState, ...]


async def read_upgrade(client: Client) -> Upgrade:
    """Return a node's response with its verdict, or raise `NotFoundError` if it makes none."""
    upgrade = await client.upgrade()
    if upgrade.assessment is None:
        raise NotFoundError(
            f"the node at {client.url} has peerupgrade 0.6.0, which gives a fleet no verdict",
            hint="list a newer node in `servers`, or use the command line of 0.6.0",
        )
    return upgrade


async def read_cluster(cluster: FleetCluster) -> tuple[ClusterState, Upgrade]:
    """Return a cluster's state, and the response with the verdict from which that was derived."""

    async def read(client: Client) -> tuple[Cluster, Upgrade]:
        return await client.cluster(), await read_upgrade(client)

    try:
        known, upgrade = await cluster.ask(read)
    except (UnavailableError, NotFoundError) as error:
        return ClusterState(cluster.name, "unreachable", note=str(error)), Upgrade(live=False)
    verdict = assessment_of(upgrade).verdict
    state, note = _state_of(known, upgrade, verdict.state), verdict.text
    if state == "unreachable":
        note = known.note or upgrade.note
    summary = ClusterState(
        cluster.name,
        state,
        known.acting,
        known.members_by_installed,
        note,
        known.last_upgrade.ended_at_ms if known.last_upgrade is not None else None,
        known.now_ms,
        verdict.state,
    )
    return summary, upgrade


def _state_of(known: Cluster, upgrade: Upgrade, verdict: State) -> str:
    if known.live is False or upgrade.live is False:
        return "unreachable"
    if upgrade.rollout is not None and upgrade.rollout.pause is not None:
        return "paused"
    if not verdict.is_fine:
        return "blocked"
    # What may be a mere restart may also be the first sign of a bad release. But a contraction that
    # waits for its time says nothing about the release, and must not hold the fleet up for hours.
    is_busy = upgrade.rollout or known.upgrade or upgrade.switch_pending or not known.settled
    return "upgrading" if is_busy or known.degraded or upgrade.failing else "ready"

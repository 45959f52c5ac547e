"""Commands that hold back the acting version: `hold`, `release`, `bake end`, `freeze`."""

from __future__ import annotations

from datetime import timedelta
from typing import Annotated, TypeAlias

from cyclopts import Parameter

from peerupgrade.api.client import Client
from peerupgrade.api.structs.status import ClusterRecord
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import By, NotedReason, Reason, author, option
from peerupgrade.cli.options.duration import DURATION
from peerupgrade.cli.options.strategy import warn_of_zones
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.show import print_staleness, print_table
from peerupgrade.cli.terminal.values import moment, plain

_Period: TypeAlias = Annotated[
    str, Parameter(help="First and last day, for example 2026-12-20..2027-01-04.")
]


@command("hold", responds="hold")
async def hold(
    *,
    reason: Reason,
    for_: Annotated[
        timedelta | None,
        DURATION,
        option("Duration, for example 2h or 1h30m.", "until released", name="--for"),
    ] = None,
    by: By = None,
    target: Target = DEFAULT,
) -> None:
    """Hold back the acting version; software can still be installed.

    The acting version does not rise until `peerupgrade release`, or until the time given with --for
    is over. The command succeeds only once the order is stored so safely that a failover of the
    store cannot lose it.

    A cluster has one hold. A new one replaces an earlier operator's, also if it ends sooner, so
    look at `peerupgrade status` first.

    Examples:
        peerupgrade hold --reason "month-end closing" --for 2h
    """
    client = connect(target)
    for_s = None if for_ is None else for_.total_seconds()
    cluster = await client.hold(by=author(by), reason=reason, for_s=for_s)
    until = cluster.hold.until if cluster.hold is not None else None
    end = moment(until) if until else "it is released"
    target.print_outcome(
        client, f"the acting version is held at {plain(cluster.acting)} until {end}"
    )


@command("release", responds="release")
async def release(*, reason: NotedReason = "", by: By = None, target: Target = DEFAULT) -> None:
    """Let the acting version rise again after `peerupgrade hold`, or after an abort.

    The command also succeeds once if the hold of an abort has ended by itself.

    Examples:
        peerupgrade release
    """
    client = connect(target)
    await client.release(by=author(by), reason=reason)
    target.print_outcome(client, "the hold is released")


@command("bake end", responds="end_bake")
async def end_bake(*, reason: NotedReason = "", by: By = None, target: Target = DEFAULT) -> None:
    """End the bake time, so that the next version becomes active now.

    The bake time is how long all nodes must run a new release before the acting version rises. It
    comes from the setting bake_s or from a rollout's --bake, whichever is longer. `peerupgrade
    status` shows how much is left.

    The command ends it for every change that all nodes have, for columns that wait to be dropped,
    and for an update of peerupgrade itself. It overrules crashes and failed requests.
    Afterwards, the previous release can no longer be deployed.

    Examples:
        peerupgrade bake end --reason "the release is fine"
    """
    client = connect(target)
    await client.end_bake(by=author(by), reason=reason)
    target.print_outcome(client, "the bake time is over")


@command("freeze add", responds="add_freeze")
async def add_freeze(
    period: _Period, /, *, reason: Reason, by: By = None, target: Target = DEFAULT
) -> None:
    """Upgrade nothing in a period.

    During this period, called a freeze, no rollout takes a node down, and the acting version does
    not rise. Node upgrades that have begun are finished, and rollbacks are always possible. A
    period that ends on a date includes that day. Times are in UTC, unless a time zone follows.

    Examples:
        peerupgrade freeze add 2026-12-20..2027-01-04 --reason holidays
        peerupgrade freeze add "2026-11-27..2026-11-30 Europe/Berlin" --reason sales
    """
    warn_of_zones(period)
    client = connect(target)
    _show_freezes(
        target, client, await client.add_freeze(period=period, by=author(by), reason=reason)
    )


@command("freeze list", responds="cluster")
async def list_freezes(*, target: Target = DEFAULT) -> None:
    """List the freezes: periods in which nothing is upgraded.

    Examples:
        peerupgrade freeze list
    """
    client = connect(target)
    _show_freezes(target, client, await client.cluster())


@command("freeze remove", responds="remove_freeze")
async def remove_freeze(
    period: _Period, /, *, reason: NotedReason = "", by: By = None, target: Target = DEFAULT
) -> None:
    """Remove a freeze: a period in which nothing is upgraded.

    Examples:
        peerupgrade freeze remove 2026-12-20..2027-01-04
    """
    client = connect(target)
    _show_freezes(
        target, client, await client.remove_freeze(period=period, by=author(by), reason=reason)
    )


def _show_freezes(target: Target, client: Client, cluster: ClusterRecord) -> None:
    """Print the cluster's freezes as a table or as JSON."""
    if target.printed_json(client):
        return
    print_staleness(cluster)
    if cluster.freezes:
        print_table(
            ("PERIOD", "BY", "REASON"),
            ((freeze.period, freeze.by, freeze.reason) for freeze in cluster.freezes),
        )
    else:
        print("no freezes")

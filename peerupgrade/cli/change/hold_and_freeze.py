"""Commands that hold back the acting version: `hold`, `release`, `bake end`, `freeze`."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import Annotated, TypeAlias

from cyclopts import Parameter

from peerupgrade.api.client import Client
from peerupgrade.api.screen_words import release_text
from peerupgrade.api.structs.status import ClusterRecord, Hold
from peerupgrade.base.wording.quoting import shell_word
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import By, NotedReason, Reason, author, option
from peerupgrade.cli.options.duration import DURATION
from peerupgrade.cli.options.strategy import warn_of_zones
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.show import print_message, print_staleness, print_table
from peerupgrade.cli.terminal.values import moment, plain
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import ExitCode, RefusedError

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

    The version is held until the last of all holds has ended. A new hold replaces only one with the
    same owner and the same reason. The command names the other holds.

    Examples:
        peerupgrade hold --reason "month-end closing" --for 2h
    """
    client = connect(target)
    for_s = None if for_ is None else for_.total_seconds()
    before = await client.cluster()
    cluster = await client.hold(by=author(by), reason=reason, for_s=for_s)
    own = next(reversed(cluster.holds), None)  # the newest
    end = moment(own.until) if own is not None and own.until else "it is released"
    target.print_outcome(
        client, f"the acting version is held at {plain(cluster.acting)} until {end}"
    )
    # A renewal is no news, but a node of 0.6.0 also replaces the owner's holds for other reasons.
    _print_ended([one for one in before.holds if not _is_renewed(one, own)], cluster)
    _print_remaining(target, [one for one in cluster.holds if one != own])


@command("release", responds="release")
async def release(
    *,
    owner: Annotated[str, option("End the holds of this operator.", "your own")] = "",
    reason: NotedReason = "",
    by: By = None,
    target: Target = DEFAULT,
) -> int:
    """Let the acting version rise again after `peerupgrade hold`, an abort or a downgrade.

    The command ends every hold that you have caused, and names those that remain. The holds of
    others end only with --owner.

    If there is no hold, and you give no --by, it lets hosts start again with a release that was
    rolled back. Until then, they replace it by the last good one.

    The exit code is 5 if nothing was released although a hold remains. With --by it is 0 then, too,
    so that a script can always end with this command.

    Examples:
        peerupgrade release
        peerupgrade release --owner ann@desk --reason "ann is on holiday"
    """
    client, caller = connect(target), author(by)
    before = await client.cluster()
    if before.assessment is None:  # without an owner, 0.6.0 may end the holds of everybody
        signed = (one.by for one in before.holds if one.by.startswith(f"{caller} ("))
        owner = owner or next(signed, caller)  # a node appends the name of the token
    allows = by is None and not owner
    try:
        answer = await client.release(by=caller, reason=reason, owner=owner, allow_removed=allows)
        cluster: ClusterRecord = answer
        told = answer.shown_text if answer.allowed else ""
    except RefusedError as refusal:
        if refusal.rule != Rule.NO_HOLD:  # which is how 0.6.0 says that nothing was released
            raise
        cluster, told = await client.cluster(), ""
    released = [one for one in before.holds if one not in cluster.holds]
    target.print_outcome(client, told or release_text(owner or caller, len(released)))
    _print_ended(released, cluster)
    _print_remaining(target, cluster.holds)
    is_still_held = bool(cluster.holds) and not released
    return ExitCode.NOT_SETTLED if is_still_held and by is None else ExitCode.OK


def _is_renewed(earlier: Hold, own: Hold | None) -> bool:
    return own is not None and (earlier.by, earlier.reason) == (own.by, own.reason)


def _print_ended(earlier: Iterable[Hold], cluster: ClusterRecord) -> None:
    """Say which of the earlier holds a command has ended."""
    for hold in earlier:
        if hold not in cluster.holds:
            print_message(f"this has ended the hold of {_described(hold)}")


def _print_remaining(target: Target, holds: Iterable[Hold]) -> None:
    for hold in () if target.as_json else holds:  # the JSON has them
        end = f"peerupgrade release --owner {shell_word(hold.by)}"
        print_message(f"the version is still held by {_described(hold)}; to end that: {end}")


def _described(hold: Hold) -> str:
    until = f", until {moment(hold.until)}" if hold.until else ""
    return f"{plain(hold.by)} ({plain(hold.reason)}{until})"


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

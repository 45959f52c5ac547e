"""The hold: `hold`, `release`."""

from __future__ import annotations

from datetime import timedelta
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.author import By, NotedReason, Reason, author
from peerupgrade.cli.options.duration import DURATION
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.show import moment, plain


@command("hold", responds="hold")
async def hold(
    *,
    reason: Reason,
    for_: Annotated[
        timedelta | None,
        DURATION,
        Parameter(
            name="--for",
            help="Duration, for example 2h or 1h30m.",
            show_default="until released",
        ),
    ] = None,
    by: By = None,
    target: Target = DEFAULT,
) -> None:
    """Hold back the acting version; software can still be installed.

    The hold is acknowledged once no failover of the store can lose it.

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
    """Release the hold, so that the acting version can rise.

    Examples:
        peerupgrade release
    """
    client = connect(target)
    await client.release(by=author(by), reason=reason)
    target.print_outcome(client, "the hold is released")

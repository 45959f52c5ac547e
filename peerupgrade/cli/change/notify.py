"""The command `notify`, which sends a test notification."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import By, author
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.show import print_pairs
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import ExitCode, NotFoundError


@command("notify", responds="notify")
async def notify(
    text: Annotated[str, Parameter(help="Text of the message.")] = "this is a test",
    /,
    *,
    by: By = None,
    target: Target = DEFAULT,
) -> int:
    """Send a test message to the receivers of notifications.

    The answering node sends it. Exit code: 5 if a receiver does not accept it.

    Examples:
        peerupgrade notify
    """
    client = connect(target)
    receivers = (await client.notify(text=text, by=author(by))).receivers
    if not receivers:
        raise NotFoundError(
            "the node has no receiver of notifications",
            hint="set notify_url or notify_command; see peerupgrade guide rollouts",
        )
    if not target.printed_json(client):
        print_pairs((name, plain(why or "accepted")) for name, why in receivers.items())
    return ExitCode.NOT_SETTLED if any(receivers.values()) else ExitCode.OK

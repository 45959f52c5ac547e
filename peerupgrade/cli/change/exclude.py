"""Removing members: `exclude`."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.author import By, author
from peerupgrade.cli.options.common import flag
from peerupgrade.cli.options.target import DEFAULT, NodeName, Target, connect


@command("exclude", responds="exclude")
async def exclude(
    name: NodeName,
    /,
    *,
    reason: Annotated[str, Parameter(help="Reason, shown to every operator.")],
    by: By = None,
    confirm_stopped: Annotated[bool, flag("Confirm that its process no longer runs.")] = False,
    target: Target = DEFAULT,
) -> None:
    """Remove a member that will not return, so that the upgrade can finish.

    Its process must have stopped, or it could continue to operate at the old
    version. A member with a lease stops by itself; for any other one, confirm that
    it has stopped.

    Examples:
        peerupgrade exclude n3 --confirm-stopped --reason "its disk is broken"
    """
    client = connect(target)
    await client.exclude(name=name, by=author(by), reason=reason, confirm_stopped=confirm_stopped)
    target.print_outcome(
        client, f"{name} is excluded; if it is started again, it joins as a new member"
    )

"""Commands that remove members (`exclude`) or permit taking one down (`slot take`, `return`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Annotated, Literal

from cyclopts import Parameter
from cyclopts.validators import Number

from peerupgrade.cli.change.each_node import send_for
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import By, author, flag
from peerupgrade.cli.options.target import DEFAULT, NodeName, NodeNames, Target, connect
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.waiting import Wait
from peerupgrade.errors import ConfigError, NotFoundError, RefusedError

_TEMPORARY = ("budget_spent", "slot_taken", "slot_in_use", "unverified")

_Wait = Annotated[bool, flag("Wait until the slot can be taken or returned.")]


@command("exclude", responds="exclude")
async def exclude(
    names: NodeNames,
    /,
    *,
    reason: Annotated[str, Parameter(help="Reason, shown to every operator.")],
    by: By = None,
    confirm_stopped: Annotated[
        bool, flag("Confirm that its node and program have stopped.")
    ] = False,
    target: Target = DEFAULT,
) -> None:
    """Remove members that will not return, so that the upgrade can finish.

    Each member's process must have stopped, or it could keep behaving as the old version. A member
    with a lease stops by itself. For any other member, confirm that it has stopped.

    A node that was stopped cleanly may still be serving: an agent stops only a program that it runs
    itself, and not one with its own systemd unit. This command neither stops nor drains a program.

    Examples:
        peerupgrade exclude n3 --confirm-stopped --reason "its disk is broken"
        peerupgrade exclude n7 n8 n9 --confirm-stopped --reason "the rack is gone"
    """
    client, distinct = connect(target), list(dict.fromkeys(names))
    send = partial(client.exclude, by=author(by), reason=reason, confirm_stopped=confirm_stopped)
    for name in distinct:
        await send_for(name, distinct, send)
        if not target.as_json:
            print_message(f"{name} is excluded")
    if not target.as_json:
        print_message(
            "If an excluded node is started again, it joins as a new member. An exclusion neither"
            " stops nor drains a program. One that its agent did not run may still be serving, so"
            " stop it and take it out of the load balancer."
        )
    target.printed_json(client)


@command("slot take", responds="take_slot")
async def take_slot(
    name: NodeName,
    /,
    *,
    budget: Annotated[
        int, Parameter(help="Nodes that may be down at the same time.", validator=Number(gte=1))
    ] = 1,
    wait: _Wait = False,
    by: By = None,
    target: Target = DEFAULT,
) -> None:
    """Request permission to take a node down.

    This keeps two scripts from taking down two nodes at the same time. The permission, called a
    slot, lasts until it is returned. If the same operator asks again, it is granted again. Nodes
    that are down for other reasons count towards --budget.

    If you then stop an agent that runs the program, it runs the drain step first, and the undrain
    step when the program is healthy again. If you stop the program in any other way, drain it
    yourself.

    Examples:
        peerupgrade slot take n3 --wait
        systemctl restart peerupgrade
        peerupgrade slot return n3 --wait
    """
    client, operator = connect(target), author(by)
    await _granted(lambda: client.take_slot(name=name, by=operator, budget=budget), wait=wait)
    target.print_outcome(client, f"{name} may be taken down")
    if not target.as_json:
        print_message(
            "It is not drained yet. Stop the agent that runs its program, which drains it first,"
            " or drain it yourself."
        )


@command("slot return", responds="return_slot")
async def return_slot(
    name: NodeName,
    /,
    *,
    unused: Annotated[
        bool, flag("The node was not taken down, or only for a moment that nobody noticed.")
    ] = False,
    gone: Annotated[bool, flag("The node has left and will not return.")] = False,
    wait: _Wait = False,
    by: By = None,
    target: Target = DEFAULT,
) -> None:
    """Return the slot of a node: the permission to take it down.

    Without --unused or --gone, this is refused until the node, or the program that its agent
    checks, has been down and is up again.

    Examples:
        peerupgrade slot return n3 --wait
    """
    if unused and gone:
        raise ConfigError("--unused and --gone exclude each other", hint="give one of them")
    outcome: Literal["up", "unused", "gone"] = "unused" if unused else "gone" if gone else "up"
    client, operator = connect(target), author(by)
    await _granted(lambda: client.return_slot(name=name, by=operator, outcome=outcome), wait=wait)
    target.print_outcome(client, f"the slot of {name} is returned")


async def _granted(request: Callable[[], Awaitable[object]], *, wait: bool) -> None:
    """Send a request; with `wait`, repeat it while it is refused for a temporary reason."""
    waiting, gone = Wait(), list[NotFoundError]()

    async def look() -> bool | None:
        try:
            await request()
        except RefusedError as refusal:
            if not wait or refusal.rule not in _TEMPORARY:
                raise
            waiting.report(f"waiting: {refusal}")
            return None
        except NotFoundError as error:  # the member is gone, which no wait changes
            gone.append(error)
        return True

    if not await look():  # a wrong address is no reason to wait
        await waiting.until(look)
    if gone:
        raise gone[0]

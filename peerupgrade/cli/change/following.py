"""Follows a rollout for `--wait`, until it has succeeded or failed."""

from __future__ import annotations

from contextlib import suppress

from peerupgrade.api.client import Client
from peerupgrade.api.outcome import Goal, Outcome, identified, outcome_of
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.cli.change.rollout_screen import print_end
from peerupgrade.cli.options.target import Target
from peerupgrade.cli.terminal import rollout_progress
from peerupgrade.cli.terminal.assessment import finding_lines, print_as_messages
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.cli.waiting import NodeWait
from peerupgrade.errors import ExitCode, NotFoundError, UnavailableError

_LAST_LOOKS = 5


async def follow_rollout(goal: Goal, target: Target, wait: NodeWait, upgrade: Upgrade) -> int:
    """Print a rollout's progress from the response `upgrade` on; return the exit code."""
    goal, delays = identified(goal, upgrade), rollout_progress.Delays()

    async def look(client: Client) -> Outcome | None:
        nonlocal goal, upgrade
        upgrade = await client.upgrade()
        goal = identified(goal, upgrade)
        if (outcome := outcome_of(goal, upgrade)) is None:
            wait.report(rollout_progress.waiting_text(upgrade))
            for text in delays.lasting(upgrade):
                print_message(text)
        return outcome

    try:
        outcome = outcome_of(goal, upgrade) or await wait.asking(look)
    except TimeoutError:
        target.printed_json(wait.client)
        awaited = rollout_progress.timeout_text(upgrade) if wait.answers else "no node answers"
        print_as_messages(finding_lines(upgrade.unchecked))
        print_message(f"the time of --timeout is over, and {awaited}")
        print_message(f"to wait again: peerupgrade {_command_that_waits(goal, upgrade)} --wait")
        return ExitCode.NOT_SETTLED
    if outcome.may_clear:
        upgrade, outcome = await _after_last_steps(goal, wait, upgrade, outcome)
    return print_end(target, wait.client, upgrade, goal, outcome)


async def _after_last_steps(
    goal: Goal, wait: NodeWait, upgrade: Upgrade, outcome: Outcome
) -> tuple[Upgrade, Outcome]:
    """Give a success a moment to finish what follows it, and return the last such response.

    The master completes an upgrade just after the nodes have switched. Without this wait, the last
    screen would often say "In progress". Nothing that happens meanwhile takes the success back.
    """
    client, received, looks = wait.client, wait.client.received, 0

    async def look() -> bool | None:
        nonlocal upgrade, outcome, received, looks
        looks += 1
        with suppress(NotFoundError, UnavailableError):
            later = await client.upgrade()
            if (found := outcome_of(goal, later)) is not None and not found.failure:
                upgrade, outcome, received = later, found, client.received
                return None if found.may_clear and looks < _LAST_LOOKS else True
        return True

    with suppress(TimeoutError):
        await wait.until(look)
    client.received = received  # --json prints it
    return upgrade, outcome


def _command_that_waits(goal: Goal, upgrade: Upgrade) -> str:
    """Return the command that follows a rollout further, and judges its end by the same goal."""
    # `upgrade status --wait` takes a completed rollback for a failure of the upgrade.
    is_rollback = goal.rolls_back and upgrade.rollout is not None and upgrade.rollback_to
    return f"rollback {plain(upgrade.rollback_to)}" if is_rollback else "upgrade status"

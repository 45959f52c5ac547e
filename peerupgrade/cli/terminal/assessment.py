"""Asks a node for all that the assessment needs, and lays out its result for the commands."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from peerupgrade.api.assessing import assess_answers
from peerupgrade.api.client import Client
from peerupgrade.api.structs.status import Finding, Why
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.assessment.assess import Assessment
from peerupgrade.core.assessment.outcome import Goal
from peerupgrade.core.assessment.seen import Note
from peerupgrade.errors import NotFoundError, UnavailableError

_WARNINGS_MAX = 5


async def ask_for_assessment(
    client: Client, upgrade: Upgrade, why: Why | None = None, goal: Goal | None = None
) -> Assessment:
    """Assess the cluster in the state of `upgrade`, and ask the node for what that lacks.

    `client.received` stays as it was, because --json prints it.
    """
    received, members = client.received, None
    if upgrade.live is not False:  # otherwise each request would wait for the store again
        members = (await client.members()).members
        why = why or await client.why()
    client.received = received
    return assess_answers(upgrade, members, why, goal)


async def assess_beside(client: Client, upgrade: Upgrade, goal: Goal | None = None) -> Assessment:
    """Like `ask_for_assessment`, for a command that must not fail if the node stops just now."""
    received = client.received
    with suppress(NotFoundError, UnavailableError):
        return await ask_for_assessment(client, upgrade, goal=goal)
    client.received = received
    print_message("warning: the node has not listed the members, so their state is not checked")
    return assess_answers(upgrade, None, None, goal)


def remark_lines(assessment: Assessment, verdict: str = "") -> list[tuple[str, str]]:
    """Return the lines that qualify a verdict: further warnings, and what is not checked.

    Scripts read the screens, so commands print these after their other lines, and align them apart.
    """
    return [*warning_lines(assessment.warnings, told=verdict), *unchecked_lines(assessment)]


def warning_lines(notes: Iterable[Note], told: str = "") -> Iterator[tuple[str, str]]:
    """Yield a line for each of the first few warnings that are not in the text `told`."""
    texts = [note.text for note in notes if note.text not in told]
    for text in texts[:_WARNINGS_MAX]:
        yield "warning", plain(text)
    if len(texts) > _WARNINGS_MAX:
        yield "warning", f"and {len(texts) - _WARNINGS_MAX} more; see peerupgrade why"


def unchecked_lines(assessment: Assessment) -> Iterator[tuple[str, str]]:
    """Yield a line for each thing that nothing has checked, with the setting that would."""
    return finding_lines(assessment.unchecked)


def finding_lines(findings: Iterable[Note | Finding]) -> Iterator[tuple[str, str]]:
    """Yield a line for each finding, with its hint, under the name of its subject."""
    for finding in findings:
        yield plain(finding.subject), plain(f"{finding.text}; {finding.hint}")


def print_as_messages(lines: Iterable[tuple[str, str]]) -> None:
    """Print such lines to stderr, for a command that has no screen or prints JSON."""
    for name, text in lines:
        print_message(f"{name}: {text}")


async def print_problems(client: Client, told: str = "") -> None:
    """Print what is wrong and what is not checked, after a wait that has no screen of its own.

    Warnings that are in the text `told` are left out.
    """
    with suppress(NotFoundError, UnavailableError):  # the wait has succeeded all the same
        assessment = await ask_for_assessment(client, await client.upgrade())
        print_as_messages((*warning_lines(assessment.problems, told), *unchecked_lines(assessment)))

"""Lays out the parts of a node's assessment that several commands print."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from peerupgrade.api.assessed import assessment_of
from peerupgrade.api.client import Client
from peerupgrade.api.structs.status import Assessment, Finding, Note
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import NotFoundError, UnavailableError

_WARNINGS_MAX = 5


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
        assessment = assessment_of(await client.upgrade())
        print_as_messages((*warning_lines(assessment.problems, told), *unchecked_lines(assessment)))

"""Joins the parts of messages, so that they read as English and not as a chain of colons."""

from __future__ import annotations


def counted(number: int, noun: str) -> str:
    """Format a number with its noun, as in `2 nodes`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def with_detail(text: str, detail: str) -> str:
    """Append a reason or a hint, if there is one: after a colon, unless either part has one."""
    if not detail:
        return text
    return f"{text}{';' if ': ' in text or ': ' in detail else ':'} {detail}"


def explained(statement: str, reason: str) -> str:
    """Return a sentence of the log, with a reason in words that may come from a program.

    A reason gets no full stop, because it may end with a command or a path that people copy.
    """
    return f"{statement}: {reason}" if reason else f"{statement}."

"""Joins the parts of messages, so that they read as English and not as a chain of colons."""

from __future__ import annotations


def counted(number: int, noun: str) -> str:
    """Format a number with its noun, as in `2 nodes`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def with_detail(text: str, detail: str) -> str:
    """Append any reason or hint after a colon, or a semicolon if either part has a colon."""
    if not detail:
        return text
    return f"{text}{';' if ': ' in text or ': ' in detail else ':'} {detail}"


def explained(statement: str, reason: str) -> str:
    """Join a statement and an optional reason, which may come from a program, into a log line.

    A reason gets no full stop, because it may end with a command or a path that people copy.
    """
    return f"{statement}: {reason}" if reason else f"{statement}."

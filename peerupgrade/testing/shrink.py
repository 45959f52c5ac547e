"""Reduces a failure to the few events that are enough to cause it."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import TypeVar

_Event = TypeVar("_Event")


def shortest_failure(
    events: list[_Event], fails: Callable[[list[_Event]], bool], replays: float = inf
) -> list[_Event]:
    """Return a short sublist of `events` that still fails, by removing ever smaller chunks.

    This is a simple form of delta debugging. `fails` replays a list of events, and returns whether
    the failure still occurs. It is called at most `replays` times.
    """
    size = max(1, len(events) // 2)
    while replays:
        at, before = 0, len(events)
        while at < len(events) and replays:
            fewer = events[:at] + events[at + size :]
            replays -= 1
            if fails(fewer):
                events = fewer
            else:
                at += size
        if size == 1 and len(events) == before:
            break
        size = max(1, size // 2)
    return events

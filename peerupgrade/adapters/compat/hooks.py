"""Keeps plain hooks working that were written for releases which ran them in the event loop."""

from __future__ import annotations

# What asyncio, sqlite3 and signal say when they are used from the wrong thread.
_WRONG_THREAD = ("no running event loop", "no current event loop", "same thread", "main thread")


def needs_event_loop(error: Exception) -> bool:
    """Return True if a hook has failed only because it ran in a thread of its own."""
    return any(words in str(error) for words in _WRONG_THREAD)

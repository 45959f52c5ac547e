"""Requests to the lock servers that elect the master, and their reply."""

from __future__ import annotations

from typing import TypeAlias

from msgspec import Struct


class AcquireLock(Struct, frozen=True):
    """Take the master's lock on one server if it is free; the random `token` names its holder."""

    token: str
    ttl_ms: int


class ExtendLock(Struct, frozen=True):
    """Extend the master's lock if it still holds `token`; an expired lock stays expired."""

    token: str
    ttl_ms: int
    epoch: int


class ReleaseLock(Struct, frozen=True):
    """Release the master's lock if it holds `token`, and broadcast `LockReleased`."""

    token: str
    successor: str = ""


LockRequest: TypeAlias = AcquireLock | ExtendLock | ReleaseLock


class LockReply(Struct, frozen=True):
    """A lock server's reply. In a refusal, `remaining_ms` is how long the other lock lasts."""

    granted: bool
    remaining_ms: int = 0
    epoch: int = 0  # the highest epoch stored on this lock server
    answered: bool = True


def lock_token(random_bits: int, ttl_ms: int) -> str:
    """Return a token that also tells other nodes how long its lock lasts.

    If a server's clock is set back, they shorten the lock to that time (R95). Their own setting
    would not do, because it may be shorter than the holder's.
    """
    return f"{random_bits:032x}/{ttl_ms}"


def ttl_in(token: str) -> int:
    """Return the duration in a token; 0 if it has none."""
    return int(token.partition("/")[2] or 0)

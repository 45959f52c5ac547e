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

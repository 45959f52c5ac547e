"""Requests to the lock servers that elect the master, and their reply."""

from __future__ import annotations

from typing import TypeAlias

from msgspec import Struct


class AcquireLock(Struct, frozen=True):
    """Take the master's lock on one server for `ttl_ms`, if no other node holds it.

    The node that gets this lock on a majority of the servers, including the store, can become
    master. `token` is a random value that identifies the holder.
    """

    token: str
    ttl_ms: int


class ExtendLock(Struct, frozen=True):
    """Extend the master's lock if it still holds `token`; an expired lock stays expired.

    The master sends this regularly to keep its role. `token` is the random value with which it took
    the lock, and `epoch` is its number as master.
    """

    token: str
    ttl_ms: int
    epoch: int


class ReleaseLock(Struct, frozen=True):
    """Release the master's lock if it holds `token`, and notify the other nodes.

    A node does so to give up being or becoming master. `token` is the random value with which it
    took the lock. `successor` is passed on in the notification.
    """

    token: str
    successor: str = ""


LockRequest: TypeAlias = AcquireLock | ExtendLock | ReleaseLock


class LockReply(Struct, frozen=True):
    """One server's reply to a request for the lock that makes a node master.

    If it is not granted, `remaining_ms` says how long another node's lock remains valid.
    """

    granted: bool
    remaining_ms: int = 0
    epoch: int = 0  # the highest epoch stored on this lock server
    answered: bool = True

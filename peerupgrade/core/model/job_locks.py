"""The locks of master jobs that run on other nodes than the master (R90).

Theory of operation: the master runs its own jobs under its own lock. It offers the other jobs, and
the store gives each of those to the first node that asks. That node holds a job lock, which expires
unless it is extended, and which has an epoch of its own as the job's fencing token.

An offer ends with the term of the master that made it. A job lock does not: its holder extends it
until the job has ended, and the next master waits for that before it runs the job itself.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

from msgspec import Struct

from peerupgrade.core.model.versions import Version

# The jobs that are on offer, each with the nodes that may not have it because it fails there.
Offers: TypeAlias = Mapping[str, tuple[str, ...]]
JobPair: TypeAlias = tuple[str, str]  # the names of two jobs, sorted


class PastJobs(Struct, frozen=True):
    """All jobs that a node has had since it ran the release `since`, as its disk remembers them."""

    since: Version
    names: tuple[str, ...] = ()


class JobLock(Struct, frozen=True):
    """A node's right to run one job, until a time on the store's clock."""

    node: str
    epoch: int
    until_ms: int
    ttl_ms: int

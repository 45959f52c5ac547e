"""Tells the cluster whether this process takes the jobs of a backlog, or only sends them.

A bake time and a rollback both need to know whether a job has a worker; see `core/data/workers.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from peerupgrade.core.model.member import ANY_QUEUE
from peerupgrade.integrations.backlog import Backlog
from peerupgrade.runtime.node import Node, internals_of


def announce_sender(node: Node, backlog: Backlog | None) -> None:
    """Announce that this process only sends jobs, until `announce_worker` is called."""
    if backlog is not None:
        internals_of(node).application.intakes.setdefault(backlog.name, tuple)


def announce_worker(
    node: Node,
    backlog: Backlog | None,
    read_queues: Callable[[], Iterable[str]] = lambda: (ANY_QUEUE,),
) -> None:
    """Announce that this process takes jobs, from the queues that `read_queues` names."""
    if backlog is not None:
        internals_of(node).application.intakes[backlog.name] = read_queues

"""Counts the open jobs of a backlog."""

from __future__ import annotations

import asyncio

from peerupgrade.adapters.ports import Store
from peerupgrade.core.data.open_jobs import (
    BacklogCount,
    backlog_count,
    is_job_record,
    job_version,
    possible_backlogs,
)
from peerupgrade.core.data.progress import format_version
from peerupgrade.core.messages.replies import JobsCounted, Scanned
from peerupgrade.core.messages.requests import CountJobs, Scan
from peerupgrade.core.model.snapshot import FormedSnapshot

_SAMPLE = 100
_READING_S = 2.0  # for each backlog, because a long queue must not delay a rollback


async def read_backlog(store: Store, snapshot: FormedSnapshot, name: str) -> BacklogCount:
    """Count the open jobs of a backlog. A collection that is no backlog has none.

    That is one step, unless the store has to repair its index, which the next call then continues.
    """
    is_announced = possible_backlogs(snapshot).get(name)
    if not is_announced and not await _has_job_records(store, snapshot.record.scheme, name):
        return BacklogCount()
    clock = asyncio.get_running_loop().time
    limit_s, count = clock() + _READING_S, BacklogCount(is_exact=False)
    while not count.is_exact and clock() < limit_s:
        reply = await store.call(CountJobs(name))
        if not isinstance(reply, JobsCounted):
            break
        count = backlog_count(reply)
    return count


async def _has_job_records(store: Store, scheme: str, name: str) -> bool:
    """False if a sample shows one of the program's own collections, which must get no index."""
    reply = await store.call(Scan(name, "0", _SAMPLE))
    documents = reply.documents if isinstance(reply, Scanned) else ()
    versions = {key: job_version(document.payload) for key, document in documents}
    if not all(is_job_record(key, version) for key, version in versions.items()):
        return False
    # A few jobs may be those of a reverted change, whose version the cluster has forgotten.
    return not versions or any(not one or format_version(scheme, one) for one in versions.values())

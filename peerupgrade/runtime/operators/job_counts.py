"""Counts the open jobs of newer versions, by reading the collections of the backlogs."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import cache

import msgspec

from peerupgrade.adapters.ports import Store
from peerupgrade.core.data.open_jobs import (
    SCHEDULE,
    BacklogCount,
    OpenJobs,
    backlog_count,
    is_job_record,
    is_newer_job,
    job_version,
    possible_backlogs,
)
from peerupgrade.core.data.progress import format_version
from peerupgrade.core.messages.replies import JobsCounted, Scanned
from peerupgrade.core.messages.requests import CountJobs, Scan
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.model.versions import Version

_PAGE = 1000
_SAMPLE = 100
_READING_S = 2.0  # for each backlog, because a long queue must not delay a rollback


async def count_open_jobs(
    store: Store, snapshot: FormedSnapshot, version: Version
) -> list[OpenJobs]:
    """Return the backlogs that have jobs newer than `version`, or were not read to their end."""
    record = snapshot.record
    if version >= record.acting and not record.downgrades:  # nobody has behaved as a newer version
        return []
    counts = [
        await _count(store, record.scheme, name, version, is_announced=is_announced)
        for name, is_announced in possible_backlogs(snapshot).items()
    ]
    return [one for one in counts if one.jobs or one.schedules or not one.is_complete]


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


async def _count(
    store: Store, scheme: str, name: str, version: Version, *, is_announced: bool
) -> OpenJobs:
    is_newer = cache(lambda sent_under: is_newer_job(scheme, sent_under, version))
    is_version = cache(lambda text: not text or format_version(scheme, text) is not None)
    clock = asyncio.get_running_loop().time
    limit_s, cursor, newer = clock() + _READING_S, "", set[str]()  # a scan may repeat a key
    while cursor != "0" and clock() < limit_s:
        reply = await store.call(Scan(name, cursor or "0", _PAGE))
        if not isinstance(reply, Scanned):
            break
        for key, document in reply.documents:
            value = _value(document.payload)
            is_job = is_job_record(key, value)
            if not (is_announced or (is_job and is_version(value))):
                return OpenJobs(name, version)  # it is one of the program's own collections
            if is_job and is_newer(value):
                newer.add(key)
        cursor = reply.cursor
    keys = tuple(key.partition(":")[0] for key in newer if not key.startswith(SCHEDULE))
    schedules = len(newer) - len(keys)
    return OpenJobs(name, version, len(keys), schedules, is_complete=cursor == "0", keys=keys)


def _value(payload: bytes) -> str | None:
    with suppress(msgspec.MsgspecError, ValueError):
        return msgspec.msgpack.decode(payload, type=str)
    return None

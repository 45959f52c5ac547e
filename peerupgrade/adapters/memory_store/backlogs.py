"""Requests to record the jobs of a backlog, and to count them.

Redis keeps an index for the count; see `_job_index.lua`. This store simply looks at every record.
"""

from __future__ import annotations

from collections import Counter

from peerupgrade.adapters.memory_store.documents import (
    PURGED_MAX,
    change_document,
    is_expired,
    purge,
    stale_reply,
)
from peerupgrade.adapters.memory_store.state import CollectionState, JobEntry, Transaction
from peerupgrade.core.data.open_jobs import FORMAT, SCHEDULE, is_job_record
from peerupgrade.core.messages.replies import JobsCounted, Reply, Stale, Written
from peerupgrade.core.messages.requests import CountJobs, Delete, EndJob, OpenJob, Put, TrackJobs


def track_jobs(tx: Transaction, request: TrackJobs) -> Reply:
    """Add, renew and end the records of jobs, in the given order."""
    if request.origin is not None and (refused := stale_reply(tx, request.origin)):
        return refused
    if tx.layout != request.layout:
        return Stale("layout")
    backlog = tx.state.collections.get(request.collection, CollectionState())
    purge(tx, backlog, max(PURGED_MAX, 2 * len(request.changes)))
    backlog.ended = {key: at_ms for key, at_ms in backlog.ended.items() if tx.now_ms < at_ms}
    stamps = tuple(
        _end(tx, backlog, change) if isinstance(change, EndJob) else _open(tx, backlog, change)
        for change in request.changes
    )
    if backlog.last_stamp or backlog.documents or backlog.ended:
        tx.state.collections[request.collection] = backlog
    return Written(stamps)


def _end(tx: Transaction, backlog: CollectionState, job: EndJob) -> int:
    if job.remembered_ms:
        backlog.ended[job.key] = tx.now_ms + job.remembered_ms
    return change_document(tx, backlog, Delete(job.key))


def _open(tx: Transaction, backlog: CollectionState, job: OpenJob) -> int:
    known = backlog.documents.get(job.key)
    is_open = known is not None and not is_expired(tx, known)
    # A write that arrives after the end of its job would leave a record that nobody deletes.
    if is_open != job.renews or (not is_open and job.key in backlog.ended):
        return 0
    queue = job.queue or backlog.jobs.get(job.key, JobEntry()).queue
    stamp = change_document(tx, backlog, Put(job.key, FORMAT, job.payload, job.ttl_ms))
    backlog.jobs[job.key] = JobEntry(queue, tx.now_ms + job.due_in_ms)
    backlog.added[job.payload] = backlog.added.get(job.payload, 0) + 1
    return stamp


def count_jobs(tx: Transaction, request: CountJobs) -> JobsCounted:
    """Count the open jobs of a backlog, and those that are due, by payload and queue."""
    backlog = tx.state.collections.get(request.collection, CollectionState())
    every, due = Counter[tuple[bytes, str]](), Counter[tuple[bytes, str]]()
    for key, document in backlog.documents.items():
        if not is_expired(tx, document):
            entry = backlog.jobs.get(key, JobEntry(key if key.startswith(SCHEDULE) else ""))
            is_job = key in backlog.jobs or (is_job_record(key, "") and 0 not in document.payload)
            group = (document.payload if is_job else b"", entry.queue)
            every[group] += 1
            due[group] += entry.due_ms <= tx.now_ms
    groups = tuple((*group, every[group], due[group]) for group in sorted(every))
    return JobsCounted(groups, dict(backlog.added))

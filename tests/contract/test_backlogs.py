"""The records of a backlog and their count are the same in Redis and in memory.

A plain `Write` stands for release 0.6.0, which changes the records without the index.
"""
# ruff: noqa: F811 - the fixtures are imported

import pytest
from msgspec import msgpack

from peerupgrade.core.data.open_jobs import JobGroup, backlog_count, schedule_key
from peerupgrade.core.messages.replies import Stale
from peerupgrade.core.messages.requests import (
    CountJobs,
    Delete,
    EndJob,
    Import,
    OpenJob,
    Put,
    StoredDocument,
    TrackJobs,
    Write,
)
from tests.contract.conftest import SERVERS, server_id
from tests.contract.test_data import origin, stage  # noqa: F401 - a fixture
from tests.contract.test_partition import MOVING, partition  # noqa: F401 - a fixture

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.parametrize("place", SERVERS, indirect=True, ids=server_id),
]

HOUR_MS = 3_600_000
OLD, NEW = msgpack.encode("1.0"), msgpack.encode("2.0")


def key(number):
    return f"{number:032x}"


async def track(stage, *changes, **more):
    return await stage.call(TrackJobs("notes", changes, **more))


async def is_put(stage, change):
    return (await track(stage, change)).stamps != (0,)


async def count(store):
    """Return the complete count, and how many requests it has taken."""
    for requests in range(1, 20):
        if (reply := await store.call(CountJobs("notes"))).is_complete:
            return backlog_count(reply), requests
    raise AssertionError("the repair does not end")


async def groups(stage):
    counted, _ = await count(stage.side.store)
    return counted.groups


async def write_without_index(stage, *changes):
    await stage.call(Write(origin(stage), "notes", changes))


async def test_jobs_are_counted_by_version_and_queue(stage):
    assert await groups(stage) == ()
    jobs = [(OLD, "mail", 0), (OLD, "mail", HOUR_MS), (OLD, "mail:big", 0), (NEW, "", HOUR_MS)]
    await track(stage, *(OpenJob(key(at), *job) for at, job in enumerate(jobs)))
    await stage.call(CountJobs("notes"))  # both stores give the same reply
    assert await groups(stage) == (
        JobGroup("1.0", "mail", open=2, due=1),
        JobGroup("1.0", "mail:big", open=1, due=1),
        JobGroup("2.0", "", open=1, due=0),
    )
    await track(stage, *(EndJob(key(at)) for at in range(3)), EndJob(key(9)))
    assert await groups(stage) == (JobGroup("2.0", "", open=1, due=0),)


async def test_a_renewal_moves_the_due_time_and_never_adds_a_record(stage):
    later = OpenJob(key(1), OLD, "", HOUR_MS, 2 * HOUR_MS, renews=True)
    assert not await is_put(stage, later)
    assert await is_put(stage, OpenJob(key(1), OLD, "mail"))
    assert await is_put(stage, later)
    assert not await is_put(stage, OpenJob(key(1), OLD, "mail"))  # a repetition undoes nothing
    assert await groups(stage) == (JobGroup("1.0", "mail", open=1, due=0),)


async def test_a_record_that_arrives_after_the_end_of_its_job_is_ignored(stage):
    await track(stage, EndJob(key(1), HOUR_MS))
    assert not await is_put(stage, OpenJob(key(1), OLD))
    assert await groups(stage) == ()


async def test_the_end_of_a_job_is_forgotten_in_time(stage):
    ends = stage.side.keys.job_index("notes")[2]
    await stage.side.raw.zadd(ends, {key(1): 1, key(2): 1})
    assert await is_put(stage, OpenJob(key(1), OLD))
    assert not await stage.side.raw.exists(ends)


async def test_an_expired_record_is_not_counted(stage):
    # The payload is valid text, as the stage needs it.
    await track(stage, OpenJob(key(1), b"x", ttl_ms=HOUR_MS))
    await stage.let_records_expire()
    reply = await stage.side.store.call(CountJobs("notes"))
    assert (reply.groups, reply.is_complete) == ((), True)


async def test_only_a_request_that_names_its_writer_is_fenced(stage):
    job = OpenJob(key(1), OLD)
    assert await track(stage, job, origin=origin(stage, raised=1)) == Stale("acting")
    assert await track(stage, job, layout=2) == Stale("layout")
    assert await groups(stage) == ()
    await track(stage, job, origin=origin(stage))
    assert await groups(stage) == (JobGroup("1.0", "", open=1, due=1),)


async def test_the_index_follows_a_release_that_does_not_know_it(stage):
    await track(stage, OpenJob(key(1), OLD, "mail"), OpenJob(key(2), OLD, "mail", HOUR_MS))
    # The number of records stays the same, and a write with the index follows.
    await write_without_index(stage, Delete(key(1)), Put(f"{key(3)}:name", "0", NEW))
    await track(stage, OpenJob(key(4), OLD, "mail", HOUR_MS))
    waiting = JobGroup("1.0", "mail", open=2, due=0)
    assert await groups(stage) == (waiting, JobGroup("2.0", "", open=1, due=1))
    await write_without_index(stage, Delete(f"{key(3)}:name"))
    assert await groups(stage) == (waiting,)


async def test_schedules_are_named_and_other_records_are_left_out(stage):
    indexed, plain = schedule_key("sweep", "1.0"), schedule_key("mail from us", "2.0")
    await track(stage, OpenJob(indexed, OLD, indexed))
    others = (Put("note", "0", OLD), Put(key(1), "0", b"\0\0"))
    await write_without_index(stage, Put(plain, "0", NEW), *others)
    counted, _ = await count(stage.side.store)
    assert (counted.groups, counted.schedules) == ((), (("mail from us", "2.0"), ("sweep", "1.0")))


async def test_a_long_backlog_is_indexed_in_pages_and_then_counted_in_one_step(stage):
    await write_without_index(stage, *(Put(key(number), "0", OLD) for number in range(3000)))
    store = stage.side.store
    counted, requests = await count(store)
    assert (counted.groups, requests > 1) == ((JobGroup("1.0", "", 3000, 3000),), True)
    await track(stage, EndJob(key(0)), OpenJob(key(3000), OLD))
    assert await count(store) == (counted, 1)
    await write_without_index(stage, *(Delete(key(number)) for number in range(3000)))
    assert await groups(stage) == (JobGroup("1.0", "", 1, 1),)


async def test_an_abandoned_repair_starts_over(stage):
    await write_without_index(stage, *(Put(key(number), "0", OLD) for number in range(3000)))
    assert not (await stage.side.store.call(CountJobs("notes"))).is_complete
    await write_without_index(stage, *(Put(key(number), "0", NEW) for number in range(3000, 3100)))
    await stage.side.raw.hset(stage.side.keys.job_index("notes")[3], "at_ms", "1")
    assert [group.open for group in await groups(stage)] == [3000, 100]


async def test_a_partition_indexes_the_copies_that_it_gets_but_not_those_of_ended_jobs(partition):
    await partition.fence(MOVING)
    await partition.call(TrackJobs("notes", (EndJob(key(1)),), layout=MOVING.layout))
    copies = tuple((key(number), StoredDocument("0", number, OLD)) for number in (1, 2))
    await partition.call(Import("notes", MOVING.layout, copies))
    counted = backlog_count(await partition.store.call(CountJobs("notes")))
    assert counted.groups == (JobGroup("1.0", "", open=1, due=1),)

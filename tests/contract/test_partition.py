"""The fence of a partition: the scripts answer as `adapters.memory_store` says."""

from contextlib import aclosing

import pytest
import pytest_asyncio

from peerupgrade.adapters.clock import unix_ms
from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.servers import Servers
from peerupgrade.adapters.redis.store import RedisStore
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.core.messages.replies import (
    Audited,
    Batch,
    Conflict,
    Done,
    Fenced,
    Imported,
    Mismatch,
    NothingToConvert,
    Removed,
    Stale,
    Unmoved,
    Unverified,
    Written,
)
from peerupgrade.core.messages.requests import (
    Admit,
    Audit,
    Author,
    Convert,
    Delete,
    Exclude,
    Fence,
    Fetch,
    Import,
    Init,
    Origin,
    Put,
    ReadMember,
    ReadRecord,
    ReadSnapshot,
    Remove,
    Resolve,
    Scan,
    StoredDocument,
    Write,
)
from peerupgrade.core.model.collections import KEEP_TTL
from peerupgrade.core.model.record import ClusterRecord, Downgrade, Repartition
from peerupgrade.core.model.schemes import parse_version
from tests.contract.conftest import SERVERS, server_id
from tests.contract.stage import count_stamps
from tests.support.operator_client import operator_client
from tests.support.values import replace

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.parametrize("place", SERVERS, indirect=True, ids=server_id),
]

# The cluster stays new however long the tests last: see `skip_forgotten_stamps`.
NOW_MS = unix_ms() + 3_600_000
V1, V2 = parse_version("1.0"), parse_version("2.0")
RECORD = ClusterRecord(
    "g", revision=7, epoch=3, acting=V1, floor=V1, data=V1, raised_revision=5, settled_revision=5,
    created_at_ms=NOW_MS, identity="of another server", partitions=4,
)  # fmt: skip
RAISED = replace(RECORD, revision=9, acting=V2, floor=V2, raised_revision=9)
SETTLED = replace(RAISED, revision=10, settled_revision=9)


class Partition:
    """A partition on a server, and the same one in memory."""

    def __init__(self, url, name):
        keys = Keys(name)
        link = RedisLink(parse_store_url(url), timeout_s=5.0, slot_key=keys.record)
        self.servers = Servers()
        self.store = RedisStore(link, keys.cluster, timeout_s=5.0, servers=self.servers)
        count_stamps(self.store)
        self.raw, self.record_key = operator_client(url), keys.record
        self.state, self.identity = StoreState(writers={}), ""

    async def call(self, request):
        reply = await self.store.call(request)
        expected, _ = execute(self.state, request, 2000, self.identity)
        assert reply == expected
        return reply

    async def fence(self, record=RECORD, writer="", incarnation=0, members_revision=0, identity=""):
        identity = identity or self.identity
        return await self.call(Fence(identity, record, writer, incarnation, members_revision))

    async def write(self, incarnation=4, raised_revision=5, format_="1.0"):
        origin = Origin("a", incarnation, "g", raised_revision)
        return await self.call(Write(origin, "notes", (Put("k", format_, b"x"),)))

    async def fail_over(self):
        """Have another server process, which keeps what there is."""
        await self.raw.hset(self.record_key, "identity", "before")
        self.state.record = replace(self.state.record, identity="before")
        self.store.known = None


@pytest_asyncio.fixture
async def partition(place, name):
    made = Partition(place.url, name)
    made.identity = (await made.store.call(ReadRecord())).identity
    yield made
    await made.servers.aclose()
    await made.raw.aclose()


async def test_only_a_fenced_partition_accepts_writes(partition):
    assert await partition.write() == Stale("fence")
    await partition.fence(writer="a", incarnation=4, members_revision=8)
    assert await partition.write() == Written((1,))
    assert await partition.write(incarnation=3) == Stale("member")
    assert await partition.write(raised_revision=4) == Stale("acting")


async def test_what_was_read_before_a_failover_does_not_fence_it(partition):
    reply = await partition.fence(identity="before")
    assert isinstance(reply, Unverified)


async def test_a_server_that_may_have_lost_writes_refuses_them_until_it_is_fenced(partition):
    await partition.fence(writer="a", incarnation=4, members_revision=8)
    await partition.fail_over()
    assert await partition.write() == Stale("fence")
    await partition.fence()
    assert await partition.write() == Stale("member")  # it may have been excluded since
    await partition.fence(writer="a", incarnation=4, members_revision=8)
    assert await partition.write() == Written((1,))


async def test_messages_that_arrive_late_change_nothing(partition):
    await partition.fence(RAISED, writer="a", incarnation=4, members_revision=8)
    await partition.fence(RECORD, writer="a", incarnation=0, members_revision=7)
    assert await partition.write(raised_revision=9) == Written((1,))
    await partition.fence(RAISED, writer="a", incarnation=0, members_revision=9)
    await partition.fence(RAISED, writer="a", incarnation=4, members_revision=8)
    assert await partition.write(raised_revision=9) == Stale("member")
    assert await partition.write(raised_revision=9, incarnation=0) == Stale("member")


async def test_an_exclusion_changes_the_record_so_that_fences_are_renewed(place, name):
    link = RedisLink(parse_store_url(place.url), timeout_s=5.0, slot_key=Keys(name).record)
    async with aclosing(RedisStore(link, name, timeout_s=5.0)) as store:
        await store.call(Init("g", 1, 0, partitions=4))
        admitted = await store.call(
            Admit("a", "t", (), 0, "", 1, installed=V1, lowest=V1, highest_level=2)
        )
        before = (await store.call(ReadRecord())).record
        done = await store.call(Exclude("a", "ann", "dead", True, admitted.incarnation))
        found = await store.call(ReadMember("a"))
        assert found.view.record == done.view.record
        assert done.view.record.revision == before.revision + 1
        assert done.view.record.exclusion == (before.era, found.members_revision)


async def test_an_exclusion_makes_a_partition_forget_its_writers(partition):
    await partition.fence(writer="a", incarnation=4, members_revision=8)
    excluded = replace(RECORD, revision=8, exclusion=(RECORD.era, 9))
    await partition.fence(excluded)  # whoever it was
    assert await partition.write() == Stale("member")
    late = await partition.fence(writer="a", incarnation=4, members_revision=8)
    assert isinstance(late, Conflict)
    assert await partition.write() == Stale("member")
    await partition.fence(excluded, writer="a", incarnation=4, members_revision=9)
    await partition.fence(replace(excluded, revision=9))
    assert await partition.write() == Written((1,))


async def test_what_the_clusters_store_has_lost_does_not_count_after_its_verification(partition):
    await partition.fence(RAISED, writer="a", incarnation=4, members_revision=8)
    verified = replace(RECORD, verification=NOW_MS + 5000)
    await partition.fence(verified, writer="a", incarnation=4, members_revision=2)
    assert await partition.write() == Written((1,))


async def test_another_cluster_takes_over_only_if_it_is_newer(partition):
    await partition.fence(writer="a", incarnation=4, members_revision=8)
    await partition.fence(
        replace(RECORD, generation="older", created_at_ms=NOW_MS - 100, revision=99)
    )
    assert await partition.write() == Written((1,))
    await partition.fence(
        replace(RECORD, generation="newer", created_at_ms=NOW_MS + 100, revision=1)
    )
    assert await partition.write() == Stale("member")


async def test_formats_are_refused_as_the_record_says(partition):
    returning = Downgrade(V1, "ann", "", 0, formats=("1.0",), formats_enforced=True)
    record = replace(RECORD, downgrade=returning)
    await partition.fence(record, writer="a", incarnation=4, members_revision=8)
    assert await partition.write(format_="2.0") == Stale("acting")
    assert await partition.write() == Written((1,))


async def test_records_are_converted_and_scanned_once_the_fence_says_that_all_have_settled(
    partition,
):
    await partition.fence(writer="a", incarnation=4, members_revision=8)
    await partition.write()
    await partition.fence(RAISED)
    convert = Convert(Origin("a", 4, "g", 9), "notes", "2.0")
    assert await partition.call(convert) == NothingToConvert()
    await partition.fence(SETTLED)
    assert isinstance(await partition.call(convert), Batch)
    assert await partition.call(Audit("any", 3, "notes", "2.0", 100)) == Audited(False, 1)
    assert isinstance(await partition.call(Audit("any", 2, "notes", "2.0", 100)), Fenced)


async def test_a_member_and_the_record_are_read_together(partition):
    reply = await partition.call(ReadMember("a"))
    assert (reply.incarnation, reply.view.record) == (0, None)
    assert isinstance(await partition.fence(), Done)


MOVING = replace(
    RECORD,
    revision=8,
    layout=2,
    repartition=Repartition(before=1, to=4, by="ann", reason="", at_ms=1, revision=6),
)
ENDED = replace(MOVING, revision=9, repartition=None)


class TestMove:
    """Records come from an earlier layout (R39)."""

    async def fenced(self, partition, record=MOVING):
        await partition.fence(record, writer="a", incarnation=4, members_revision=8)

    async def write(self, partition, *changes, layout=2):
        return await partition.call(Write(Origin("a", 4, "g", 5), "notes", changes, layout))

    async def copy(self, partition, **records):
        copies = tuple(
            (key, found and StoredDocument("1.0", *found)) for key, found in records.items()
        )
        return await partition.call(Import("notes", 2, copies))

    async def has(self, partition, **payloads):
        reply = await partition.call(Fetch("notes", tuple(payloads)))
        assert [one and one.payload for one in reply.documents] == list(payloads.values())
        page = await partition.store.call(Scan("notes", "0", 100, expired=True))
        expected = partition.state.collections["notes"].documents
        assert dict(page.documents) == expected

    async def test_writes_name_the_layout(self, partition):
        await self.fenced(partition)
        assert await self.write(partition, Put("k", "1.0", b"x"), layout=0) == Stale("layout")
        assert await self.write(partition, Put("k", "1.0", b"x")) == Written((2 * 2**40 + 1,))
        await self.fenced(partition, replace(MOVING, revision=9, layout=3))
        assert await self.write(partition, Put("k", "1.0", b"x")) == Stale("layout")

    async def test_a_copy_is_not_durable_without_its_replicas(self, partition):
        await self.fenced(partition)
        partition.store._replicas.least = partition.store._replicas.wait_ms = 1
        assert await partition.store.call(Import("notes", 2, ())) == Imported(durable=False)

    async def test_a_copy_never_replaces_what_the_partition_knows(self, partition):
        assert await self.copy(partition, a=(1, b"old")) == Stale("fence")
        await self.fenced(partition)
        await self.write(partition, Put("new", "1.0", b"x"), Delete("gone"))
        copies = {"new": (1, b"old"), "gone": (2, b"old"), "there": (3, b"old"), "never": None}
        for _ in range(2):
            assert await self.copy(partition, **copies) == Imported()
        await self.has(partition, new=b"x", gone=None, there=b"old", never=None)
        snapshot = (await partition.store.call(ReadSnapshot())).snapshot
        assert snapshot.collections["notes"].counts == {"1.0": 2}

    async def test_a_write_that_depends_on_an_unknown_record_needs_its_copy(self, partition):
        await self.fenced(partition)
        change = Put("k", "1.0", b"y", expect=5)
        assert await self.write(partition, Put("l", "1.0", b"x"), change) == Unmoved(1)
        await self.copy(partition, k=(5, b"old"))
        assert isinstance(await self.write(partition, change), Written)

    async def test_a_write_keeps_the_expiry_of_a_record_that_is_being_moved(self, partition):
        await self.fenced(partition)
        keys, late_ms = ("expiring", "expired", "permanent", "missing"), 2**42
        changes = [Put(key, "1.0", b"y", KEEP_TTL) for key in keys]
        assert await self.write(partition, *changes) == Unmoved(0)
        copies = ((1, b"x", late_ms), (2, b"x", 1), (3, b"x"), None)
        await self.copy(partition, **dict(zip(keys, copies, strict=True)))
        assert await self.write(partition, *changes) == Mismatch(1, 0)
        assert await self.write(partition, changes[3]) == Mismatch(0, 0)
        await self.write(partition, changes[0], changes[2])
        await self.fenced(partition, ENDED)
        assert await self.write(partition, Put("new", "1.0", b"y", KEEP_TTL)) == Mismatch(0, 0)
        documents = (await partition.store.call(Fetch("notes", keys[::2]))).documents
        assert [one.expires_at_ms for one in documents] == [late_ms, 0]
        assert {one.payload for one in documents} == {b"y"}

    async def test_expired_records_are_kept_until_the_end(self, partition):
        await self.fenced(partition)
        await self.copy(partition, k=(5, b"old", 1), l=None)
        await self.write(partition, Put("m", "1.0", b"x"))
        await self.copy(partition, k=(5, b"old"), l=(6, b"old"))
        await self.has(partition, k=None, l=None, m=b"x")
        await self.fenced(partition, ENDED)
        assert await self.copy(partition, k=(5, b"old")) == Stale("layout")
        await self.write(partition, Put("m", "1.0", b"y"))
        assert set(partition.state.collections["notes"].documents) == {"m"}
        await self.has(partition, k=None, l=None, m=b"y")

    async def test_copied_records_are_removed(self, partition):
        await self.fenced(partition)
        await self.copy(partition, k=(5, b"old"), l=(6, b"old"), m=None)
        assert await partition.call(Remove("notes", ("k", "none"))) == Removed(2)
        await self.has(partition, k=None, l=b"old")

    async def test_nothing_is_converted_or_resolved(self, partition):
        settled = replace(MOVING, acting=V2, floor=V2)
        await self.fenced(partition, settled)
        await self.copy(partition, k=(5, b"old"))
        assert await partition.call(Convert(Origin("a", 4, "g", 5), "notes", "2.0")) == (
            NothingToConvert()
        )
        assert isinstance(await partition.call(Resolve("notes", "", "skip", "ann")), Conflict)


async def test_a_job_or_hook_cannot_write_after_its_successor(partition):
    async def write(job, epoch):
        origin, author = Origin("a", 4, "g", 5), Author(job, epoch)
        return await partition.call(Write(origin, "notes", (Put("k", "1.0", b"x"),), 0, author))

    await partition.fence(writer="a", incarnation=4)
    for job, epoch in (("sweep", 2), ("sweep", 7), ("sweep", 7), ("dust", 2), ("", 3), ("", 4)):
        assert isinstance(await write(job, epoch), Written)
    assert await write("sweep", 6) == await write("", 2) == Stale("replaced")

"""The shared data gets other partitions while real nodes use it."""

import asyncio
from contextlib import suppress
from random import Random

import psutil
import pytest
import pytest_asyncio

from benchmarks.load import Load
from peerupgrade import ConflictError, DataError, RefusedError, UnavailableError
from peerupgrade.core.raising.repartition import ChangePartitions
from tests.runtime.collections.conftest import Cluster, register_2
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio

KEYS = [f"k{number}" for number in range(40)]


@pytest_asyncio.fixture
async def cluster(server, tmp_path):
    cluster = Cluster(server, tmp_path)
    yield cluster
    await cluster.aclose()


def register(node):
    node.collection("notes").format("1.0")


async def repartition(node, partitions):
    """Change the number, and wait for the end."""
    await node.operations.run_command(ChangePartitions(partitions, "ann"))
    async with asyncio.timeout(120):
        while (record := node.status().record).repartition or record.partitions != partitions:
            await asyncio.sleep(0.005)


class Writer:
    """The only writer of some keys, so it knows what each must contain."""

    def __init__(self, notes, keys, seed):
        self.notes, self.keys, self.rng = notes, keys, Random(seed)
        self.known, self.count = dict.fromkeys(keys), 0

    async def act(self):
        key, self.count = self.rng.choice(self.keys), self.count + 1
        record = await self.notes.get(key)
        assert (record.value if record else None) == self.known[key]
        match self.rng.randrange(3):
            case 0:
                await self.notes.delete(key)
                self.known[key] = None
                return
            case 1:
                await self.notes.put(key, self.count)
            case 2:
                stamp = record.stamp if record else 0
                await self.notes.put(key, self.count, expect=stamp)
                with pytest.raises(ConflictError):
                    await self.notes.put(key, "lost", expect=stamp)
        self.known[key] = self.count


async def test_partitions_on_one_server_share_a_few_connections(cluster):
    async def put(key):
        async def is_written():
            with suppress(UnavailableError):  # fifty at once can be too many for a busy machine
                return await notes.put(key, 1)

        await eventually(is_written)

    node = await cluster.start("a", "1.0", register)
    files = psutil.Process().num_fds()
    for partitions in (300, 7):
        await repartition(node, partitions)
        notes = node.collection("notes")
        for begin in range(0, 1000, 50):
            await asyncio.gather(*(put(str(begin + at)) for at in range(50)))
        assert {one.key async for one in notes.scan()} == set(map(str, range(1000)))
        assert psutil.Process().num_fds() < files + 20


async def test_programs_notice_nothing_when_the_number_of_partitions_changes(cluster):
    nodes = [await cluster.start(name, "1.0", register) for name in "abc"]
    notes = [node.collection("notes") for node in nodes]
    writers = [Writer(one, KEYS[at::3], at) for at, one in enumerate(notes)]
    for number in range(2000):
        await notes[0].put(f"old {number}", number)
    async with Load(pause_s=0).clients(*(writer.act for writer in writers), finish=True) as load:
        for partitions in (4, 7, 1, 2):
            await repartition(cluster.nodes["b"], partitions)
            await asyncio.sleep(0.2)
    assert load.failed == {}
    assert min(writer.count for writer in writers) > 20
    expected = {key: value for writer in writers for key, value in writer.known.items() if value}
    expected |= {f"old {number}": number for number in range(2000)}
    assert {one.key: one.value async for one in notes[1].scan()} == expected
    assert {key: one.value for key, one in (await notes[2].get_many(expected)).items()} == expected


async def test_records_are_converted_after_they_were_moved_to_one_partition(cluster):
    node = await cluster.start("a", "1.0", register_2, partitions=3)
    await node.collection("notes").put("k", {"text": "one two", "words": 2})
    await repartition(node, 1)
    node.installed_changed("2.0")
    async with asyncio.timeout(120):
        while str(node.status().record.data) != "2.0":
            await asyncio.sleep(0.01)
    assert (await node.collection("notes").get("k")).format == "2.0"


async def test_what_was_together_may_be_apart_afterwards(cluster):
    node = await cluster.start("a", "1.0", register)
    notes = node.collection("notes")

    async def write_both(*keys):
        batch = notes.batch()
        for key in keys:
            batch.put(key, "x")
        await batch.commit()

    await write_both("a", "b", "c", "d")
    await repartition(node, 16)
    with pytest.raises(DataError, match="'c' and 'd', which are in different partitions"):
        await write_both("a", "b", "c", "d")
    await write_both("{a}1", "{a}2")
    with pytest.raises(RefusedError, match="already has 16 partitions"):
        await repartition(node, 16)

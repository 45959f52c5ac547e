"""The script that converts what peerupgrade 0.1.0 has stored, with every race played in order.

`tests/releases/test_stored.py` opens the same data with whole nodes.
"""

import json
from contextlib import aclosing

import pytest
import pytest_asyncio

from peerupgrade.adapters.disk import has_persisted_state, read_state
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis.first_format import convert_first_format
from peerupgrade.core.messages.requests import ReadRecord, ReadSnapshot
from peerupgrade.errors import ServerRefusesError
from tests.contract.stage import RedisSide
from tests.releases.fill_states import CLUSTER
from tests.releases.samples import restored, sample_of
from tests.releases.stored import restore, restore_files
from tests.support.releases import RELEASES
from tests.support.shims import needs_identity

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def side(binary, tmp_path):
    async with EmbeddedServer(tmp_path / "server", binary=binary, tcp=True) as server:
        restore(json.loads((RELEASES[0] / "stored.json").read_text()), server.url, tmp_path)
        async with aclosing(RedisSide(server.url, "data")) as side:
            await side.start()
            yield side


async def convert(side, meanwhile=None):
    """Convert the cluster; `meanwhile` runs after it was read and before it is replaced."""

    class Overtaken:
        calls = 0

        async def run(self, *request):
            self.calls += 1
            if self.calls == 2 and meanwhile:
                await meanwhile()
            return await line.run(*request)

    async with aclosing(await side.link.connect()) as line:
        await convert_first_format(Overtaken(), side.keys)


async def test_the_first_request_converts_it(side):
    about = side.keys.data("notes")[1]
    began_at_ms = await side.raw.hget(about, "began_at_ms")
    await side.raw.sadd(side.keys.collections, "never converted")
    assert str((await side.store.call(ReadRecord())).record.acting) == "2.0"
    assert await side.raw.hmget(about, "began_at_ms", "started_at_ms") == [None, began_at_ms]
    assert not await side.raw.exists(side.keys.data("never converted")[1])


async def test_renamed_and_missing_fields_get_their_values(side):
    await side.raw.hset(side.keys.record, "_doubted_at_ms", "77")
    snapshot = (await side.store.call(ReadSnapshot())).snapshot
    assert snapshot.unverified_since_ms == 77
    assert snapshot.slots["b"].was_away
    (hook,) = snapshot.steps.values()
    assert 0 < hook.started_at_ms <= hook.saved_at_ms
    assert snapshot.record.announced_steps == ((hook.phase, hook.version),)


async def test_the_state_directory_of_a_node_in_its_turn_is_converted(tmp_path):
    restore_files(sample_of("0.1.0", "states", "rolling_back"), tmp_path)
    assert has_persisted_state(tmp_path / "a")
    state = read_state(tmp_path / "a")
    progress = state.turn_progress
    assert (str(progress.before), str(progress.version), progress.state) == (
        "2.0",
        "1.5",
        "running",
    )


async def test_an_abandoned_turn_stays_abandoned(tmp_path):
    async with (
        restored(sample_of("0.1.0", "states", "rollback_in_turn"), tmp_path) as url,
        aclosing(RedisSide(url, CLUSTER)) as side,
    ):
        await side.start()
        (turn,) = (await side.store.call(ReadRecord())).record.rollout.turns
    assert turn.abandoned


async def test_what_another_node_has_converted_meanwhile_is_left_alone(side):
    after_the_other = {}

    async def another_node_is_faster():
        await convert(side)
        await side.raw.hset(side.keys.record, "epoch", "77")
        after_the_other.update(await side.raw.hgetall(side.keys.record))

    await convert(side, another_node_is_faster)
    assert await side.raw.hgetall(side.keys.record) == after_the_other


async def test_what_is_deleted_meanwhile_does_not_return(side):
    await convert(side, side.flush)
    assert await side.names() == []


async def test_what_has_changed_meanwhile_is_read_again(side):
    await convert(side, lambda: side.raw.hset(side.keys.record, "epoch", "77"))
    assert (await side.store.call(ReadRecord())).record.epoch == 77


async def test_it_is_refused_once_an_older_master_holds_the_lock(side):
    before = await side.raw.hgetall(side.keys.record)
    with pytest.raises(ServerRefusesError, match="still used by nodes with peerupgrade"):
        await convert(side, lambda: side.raw.set(side.keys.lock, "of an old master"))
    assert await side.raw.hgetall(side.keys.record) == before


@needs_identity
async def test_the_server_that_has_stored_it_is_recognised_under_its_new_name(side):
    # Only a promoted server needs the new name; any other is recognised by its process alone.
    port = (await side.raw.info())["tcp_port"]
    await side.raw.execute_command("REPLICAOF", "127.0.0.1", port)
    await side.raw.execute_command("REPLICAOF", "NO", "ONE")
    info = await side.raw.info()
    await side.raw.hset(side.keys.record, "identity", f"{info['run_id']}:{info['master_replid']}")
    await convert(side)
    assert await side.raw.hget(side.keys.record, "identity") == await side.identity()

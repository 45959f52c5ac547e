"""The store keeps a raise until every member has acknowledged its floor (R73)."""

import pytest

from peerupgrade.adapters.memory_store import acknowledge, execute
from peerupgrade.core.messages.broadcasts import FloorAcknowledged
from peerupgrade.core.messages.locks import AcquireLock, ReleaseLock
from peerupgrade.core.messages.requests import Claim, ReadRecord, SetHold
from tests.contract.stage import HOUR_MS, SELF, V1, V2, RedisSide, admit, clock_ms, commit, formed
from tests.support.shims import change_scripts
from tests.support.values import replace

pytestmark = pytest.mark.asyncio
NAMES = ("a", "floor", 'ü "incarnation":"1"')


async def announced(stage, level=4):
    """Commit a floor with its raise, and return the acknowledgements that are due."""
    await formed(stage, V1, *(admit(name, name, V2, highest_level=4) for name in NAMES))
    await stage.call(commit(stage, level=level))
    floor = commit(stage, step="floor", floor=V2)
    floor = replace(floor, raise_ahead=replace(floor.record, acting=V2, prepared=V2))
    _, heard = execute(stage.state, floor, clock_ms(), SELF)
    await stage.side.store.call(floor)
    if isinstance(stage.side, RedisSide):  # a busy machine must not let it expire
        stage.left_ms = await stage.side.raw.pttl(stage.side.keys.ahead)
        await stage.side.raw.persist(stage.side.keys.ahead)
    else:
        state = stage.side.cluster.state
        stage.left_ms = state.ahead.until_ms - clock_ms()
        state.ahead = replace(state.ahead, until_ms=clock_ms() + HOUR_MS)
    await stage.compare(heard)
    record, members = stage.state.record, stage.state.members.values()
    return [FloorAcknowledged(m.id, m.incarnation, record.epoch, record.revision) for m in members]


async def acting_after(stage, *messages):
    for message in messages:
        due = acknowledge(stage.state, message, 0)
        heard = execute(stage.state, due, clock_ms(), SELF)[1] if due else []
        stage.side.store.send_to_master(message)
        await stage.side.store.call(ReadRecord())  # the message has no reply to wait for
        await stage.compare([*heard, message])
    return stage.state.record.acting


@pytest.mark.parametrize("level", [2, 4])
async def test_the_last_acknowledgement_commits_the_raise_once(stage, level):
    first, second, last = await announced(stage, level)
    assert 0 < stage.left_ms <= 1000
    assert await acting_after(stage, first, second, second) == V1
    assert await acting_after(stage, last, last) == V2


async def test_a_server_that_logs_every_write_counts_acknowledgements(stage, monkeypatch):
    without = "local redis = setmetatable({set_repl = false}, {__index = redis}) "
    change_scripts(monkeypatch, lambda source: without + source)
    assert await acting_after(stage, *await announced(stage)) == V2


async def test_strangers_and_other_starts_or_floors_do_not_count(stage):
    *others, last = await announced(stage)
    changes = ({"id": "z"}, {"incarnation": 1}, {"epoch": 0}, {"floor_revision": 1})
    assert await acting_after(stage, *others, *(replace(last, **one) for one in changes)) == V1


async def replace_master(stage):
    await stage.ask_lock(ReleaseLock("m1"))
    await stage.ask_lock(AcquireLock("n1", HOUR_MS))
    await stage.call(Claim("n", "n1", 0))


MEANWHILE = {
    "record": lambda stage: stage.call(SetHold("ann", "look", kind="pause")),
    "member": lambda stage: stage.call(admit("a", "a", V1, highest_level=4)),
    "master": replace_master,
    "server": lambda stage: stage.change_identity(),
}


@pytest.mark.parametrize("changed", MEANWHILE)
async def test_the_raise_is_refused_after_any_change(stage, changed):
    *others, last = await announced(stage)
    await acting_after(stage, *others)
    await MEANWHILE[changed](stage)
    assert await acting_after(stage, last) == V1

"""What a server drops from a full history. The store in memory has no limit."""

import pytest
import pytest_asyncio

from peerupgrade.core.messages.requests import Leave
from tests.contract.conftest import SERVERS, server_id
from tests.contract.stage import admit, commit, formed
from tests.contract.test_way_back import CONTAINER

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.parametrize("place", SERVERS, indirect=True, ids=server_id),
]

FULL = 10_000


@pytest_asyncio.fixture(autouse=True)
async def _formed(stage):
    await formed(stage)


async def fill(stage, kinds, **more):
    """Add entries as earlier commits would have, numbered by their `inputs`."""
    async with stage.side.raw.pipeline(transaction=False) as pipeline:
        for number, kind in enumerate(kinds):
            fields = {"at_ms": 1, "kind": kind, "by": "m", "inputs": number, **more}
            pipeline.xadd(stage.side.keys.history, fields)
        await pipeline.execute()


async def kept(stage, kind):
    history = reversed(await stage.side.store.history(2 * FULL))
    return [entry["inputs"] for entry in history if entry["kind"] == kind]


async def test_commands_outlast_the_steps_of_old_rollouts(stage):
    await fill(stage, ["held", *["slot taken", "turn given", "turn ended"] * (FULL // 3)])
    await stage.side.store.call(commit(stage))
    assert await kept(stage, "held") == ["0"]
    turns = await kept(stage, "turn ended")
    assert FULL // 7 < len(turns) < FULL // 5
    assert turns[-1] == str(FULL - 1)


async def test_a_history_without_steps_loses_its_oldest_entries_but_no_routine_one(stage):
    await fill(stage, ["left"], routine="1")
    await fill(stage, ["held"] * FULL)
    await stage.side.store.call(commit(stage))
    holds = await kept(stage, "held")
    assert 0.89 * FULL < len(holds) < 0.91 * FULL
    assert (holds[-1], await kept(stage, "left")) == (str(FULL - 1), ["0"])


async def test_routine_entries_are_kept_again_after_an_older_release_has_trimmed_them(stage):
    await stage.side.raw.hset(stage.side.keys.record, "_routine_entries", 600)
    for name in "xyz":
        admitted = await stage.side.store.call(admit(name, "t", **CONTAINER))
        await stage.side.store.call(Leave(name, admitted.incarnation, "g"))
    assert len(await kept(stage, "left")) == 3

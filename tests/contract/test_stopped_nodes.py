"""The notes about nodes that have left but are expected back (R70), in every store."""

import json

import pytest

from peerupgrade.core.messages.replies import Admitted, Attached, Done, NotMember
from peerupgrade.core.messages.requests import Exclude, Init, Leave
from peerupgrade.core.model.member import STOPPED_MAX
from tests.contract.stage import V1, V2, MemorySide, acting, admit, attach, commit, formed, told
from tests.support.values import replace

pytestmark = pytest.mark.asyncio


async def stop(stage, name, *, is_expected_back=True):
    incarnation = stage.state.members[name].incarnation
    await told(stage, Leave(name, incarnation, "g", is_expected_back=is_expected_back), Done)


def stopped(stage):
    return [node.id for node in stage.state.stopped]


async def test_a_note_lasts_until_the_name_returns(stage):
    await formed(stage, V1, admit(), admit("b", "b1"), admit("c", "c1"))
    await stop(stage, "a")
    await stop(stage, "b")
    await stop(stage, "c", is_expected_back=False)
    assert (stopped(stage), stage.state.members) == (["a", "b"], {})
    await told(stage, admit("a", "a2"), Admitted)
    assert stopped(stage) == ["b"]
    assert not stage.state.members["a"].is_upgraded_in_place


async def test_only_an_operator_ends_the_wait(stage):
    await formed(stage)
    await stop(stage, "a")
    await told(
        stage, Exclude("a", "m", "silent", False, 1, "m1", stage.state.record.epoch), NotMember
    )
    await told(stage, Exclude("a", "ann", "retired", False, 0), Done)
    assert stopped(stage) == []
    await told(stage, Exclude("a", "ann", "retired", False, 0), NotMember)


@pytest.mark.parametrize("has_left", [False, True])
async def test_a_name_that_returns_with_a_newer_release_is_upgraded_in_place(stage, has_left):
    await formed(stage)
    if has_left:
        await stop(stage, "a")
    await told(stage, admit("a", "a2", V2, earlier_tokens=("a1",)), Admitted)
    await told(stage, admit("a", "a3", V2, earlier_tokens=("a2",)), Admitted)
    await stop(stage, "a")
    await told(stage, admit("a", "a4", V2), Admitted)
    await stage.change_identity()
    await told(stage, attach(stage, is_upgraded_in_place=False), Attached)
    assert stage.state.members["a"].is_upgraded_in_place


async def test_a_new_name_is_upgraded_in_place_only_if_its_disk_says_so(stage):
    await formed(stage)
    await stop(stage, "a")
    await stage.call(commit(stage, **acting(V2)))
    await told(stage, admit("a", "a2", V2), Admitted)  # it has missed the raise
    await told(stage, admit("b", "b1", V2, is_upgraded_in_place=True), Admitted)
    assert [one.is_upgraded_in_place for one in stage.state.members.values()] == [False, True]


async def test_a_cluster_that_has_not_formed_knows_no_upgrade(stage):
    await stage.call(Init("g", 2, 0))
    await stage.call(admit())
    await stop(stage, "a")
    await told(stage, admit("a", "a2", V2), Admitted)
    assert not stage.state.members["a"].is_upgraded_in_place


async def test_only_the_latest_notes_are_kept(stage):
    await formed(stage)
    names = [f"n{number}" for number in range(STOPPED_MAX + 1)]
    for name in names:
        await stage.call(admit(name, name))
        await stop(stage, name)
    assert stopped(stage) == names[1:]


async def test_an_expired_note_is_dropped(stage):
    await formed(stage, V1, admit(), admit("b", "b1"))
    await stop(stage, "a")
    stage.state.stopped = (replace(stage.state.stopped[0], at_ms=1),)
    if isinstance(stage.side, MemorySide):
        stage.side.cluster.state.stopped = stage.state.stopped
    else:
        raw, key = stage.side.raw, stage.side.keys.record
        (note,) = json.loads(await raw.hget(key, "_stopped"))
        await raw.hset(key, "_stopped", json.dumps([note | {"at_ms": "1"}]))
    await stop(stage, "b")
    assert stopped(stage) == ["b"]


async def test_a_wiped_store_gets_the_awaited_nodes_back(stage):
    await formed(stage, V1, admit(), admit("b", "b1"))
    await stop(stage, "b")
    await stage.call(commit(stage, awaited=stage.state.stopped))
    request = attach(stage)
    await stage.flush()
    await told(stage, request, Attached)
    await stop(stage, "a")  # this encodes the restored note again
    assert stopped(stage) == ["b", "a"]

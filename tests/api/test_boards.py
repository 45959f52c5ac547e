"""What live pages receive: everything first, then what has changed."""

import asyncio
from contextlib import aclosing

import pytest
from fake_node import HOLD, MEMBERS, RECORD, FakeNode

from peerupgrade.api import boards
from peerupgrade.api.boards import Boards
from tests.support.values import replace

pytestmark = pytest.mark.asyncio


async def test_only_changes_follow_the_first_message():
    node = FakeNode()
    async with aclosing(Boards(node).follow()) as viewer:
        first = await anext(viewer)
        assert [one.name for one in first.members] == ["n1", "n2", "n4"]
        assert (first.cluster.acting, first.why.blockers[0].subject) == ("1.0", "n2")
        node.knows(record=replace(RECORD, hold=HOLD))
        held = await anext(viewer)
        assert held.cluster.hold.by == "ann@desk"
        assert (held.upgrade, held.why) == (None, None)
        node.knows(members={"n1": MEMBERS["n1"]})
        assert "n2" in (await anext(viewer)).gone


async def test_any_number_of_viewers_costs_the_node_the_same():
    node = FakeNode()
    shared = Boards(node)
    viewers = [shared.follow() for _ in range(50)]
    firsts = await asyncio.gather(*(anext(viewer) for viewer in viewers))
    assert {one.answered_by for one in firsts} == {"n1"}
    assert node.followers == 1
    for viewer in viewers:
        await viewer.aclose()
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert node.followers == 0
    async with aclosing(shared.follow()) as later:
        assert (await anext(later)).cluster is not None


async def test_a_viewer_that_comes_just_as_the_last_one_leaves_is_served():
    shared = Boards(FakeNode())
    for _ in range(2):  # as when a page is loaded again
        async with aclosing(shared.follow()) as viewer:
            assert (await anext(viewer)).cluster is not None


async def test_a_viewer_that_comes_just_after_the_reports_have_ended_gets_new_ones():
    node = FakeNode()
    follow = node.follow

    async def only_one():
        node.follow = follow
        yield node.the_report

    node.follow, shared = only_one, Boards(node)
    async with aclosing(shared.follow()) as first, aclosing(shared.follow()) as second:
        await anext(first)
        await anext(second)
        assert node.followers == 1


async def test_a_slow_viewer_gets_everything_again(monkeypatch):
    monkeypatch.setattr(boards, "_UNREAD_MAX", 2)
    node = FakeNode()
    async with aclosing(Boards(node).follow()) as viewer:
        await anext(viewer)
        for revision in range(20, 26):
            node.knows(record=replace(RECORD, revision=revision))
            await asyncio.sleep(0.05)
        latest = await anext(viewer)
        while latest.cluster.revision < 25:
            latest = await anext(viewer)
        assert latest.members or latest.cluster.revision == 25


async def test_a_slow_viewer_learns_of_a_member_that_left_meanwhile(monkeypatch):
    monkeypatch.setattr(boards, "_UNREAD_MAX", 2)
    node = FakeNode()
    shared = Boards(node)
    async with aclosing(shared.follow()) as slow, aclosing(shared.follow()) as quick:
        shown = {one.name for one in (await anext(slow)).members}
        for revision in range(20, 26):
            node.knows(record=replace(RECORD, revision=revision), members={"n1": MEMBERS["n1"]})
            while (
                board := await anext(quick)
            ).cluster is None or board.cluster.revision < revision:
                pass
        async for board in slow:
            shown -= set(board.gone)
            if board.cluster is not None and board.cluster.revision == 25:
                break
    assert shown == {"n1"}


async def test_viewers_connect_again_if_the_node_fails():
    class Failing(FakeNode):
        async def follow(self):
            yield self.the_report
            raise OSError("gone")

    async with aclosing(Boards(Failing()).follow()) as viewer:
        assert len([board async for board in viewer]) == 1

"""Scrapes read the store only as often as the size of the cluster allows."""

import asyncio
from dataclasses import replace as changed

import pytest

from peerupgrade.api import recent_report
from peerupgrade.api.recent_report import RecentReport
from tests.api.fake_node import SNAPSHOT, FakeNode
from tests.support.values import replace

pytestmark = pytest.mark.asyncio


class Follower(FakeNode):
    """A node that is not the master, in a cluster of `size` members."""

    def __init__(self, size, *, observes=False):
        super().__init__()
        self.the_gossip, self.reads, self.now_s = None, 0, 0.0
        self.answers, self.is_live = asyncio.Event(), True
        self.answers.set()
        one = next(iter(SNAPSHOT.members.values()))
        members = dict.fromkeys((f"m{number}" for number in range(size - 1)), one)
        members[self.status().name] = replace(one, observes=observes)
        self.the_report = changed(self.the_report, snapshot=replace(SNAPSHOT, members=members))

    def cached_report(self):
        return changed(self.the_report, snapshot=None, live=self.is_live)

    async def report(self):
        self.reads += 1
        await self.answers.wait()
        return self.the_report


async def reads_in_an_hour(node, **options):
    recent = RecentReport(node, clock=lambda: node.now_s, **options)
    for node.now_s in range(0, 3600, 15):
        assert (await recent.get()).report is node.the_report
    return node.reads


async def test_a_thousand_nodes_read_only_every_few_minutes():
    assert 4 <= await reads_in_an_hour(Follower(1000)) <= 15


async def test_others_read_at_every_scrape():
    assert await reads_in_an_hour(Follower(100)) == 240
    assert await reads_in_an_hour(Follower(1000, observes=True)) == 240
    assert await reads_in_an_hour(Follower(1000), is_member=False) == 240


async def test_a_reused_report_tells_its_age():
    node = Follower(1000)
    recent = RecentReport(node, clock=lambda: node.now_s)
    await recent.get()
    node.now_s = 200
    assert (await recent.get()).age_s == 200


async def test_a_store_that_is_known_to_be_down_is_not_asked():
    node = Follower(3)
    node.is_live = False
    assert (await RecentReport(node).get(), node.reads) == (None, 0)


async def test_scrapes_share_one_read_and_do_not_wait_for_a_store_that_hangs(monkeypatch):
    monkeypatch.setattr(recent_report, "_PATIENCE_S", 0.01)
    node = Follower(3)
    node.answers.clear()
    recent = RecentReport(node, clock=lambda: node.now_s)
    assert await asyncio.gather(recent.get(), recent.get()) == [None, None]
    node.answers.set()
    assert (await recent.get()).report is node.the_report
    assert node.reads == 1

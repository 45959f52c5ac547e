"""Watching a cluster costs its store next to nothing."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack, aclosing
from dataclasses import replace

import pytest

import peerupgrade
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.api.responses import cluster_response
from peerupgrade.core.mastership import attendance
from peerupgrade.core.messages.broadcasts import MemberChanged
from peerupgrade.core.messages.requests import ReadSnapshot, SetHold
from peerupgrade.runtime.operators import store_copy
from peerupgrade.runtime.operators.store_copy import StoreCopy
from tests.core.builders import member, record, snapshot
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio


async def test_a_watched_store_is_read_once_and_still_every_change_is_seen(tmp_path, monkeypatch):
    monkeypatch.setattr(store_copy, "_CHECK_INS_S", 3600.0)  # the next test is about these reads
    monkeypatch.setattr(attendance, "_AT_REST_S", 3600.0)
    async with EmbeddedServer(tmp_path / "server") as server:
        nodes = [
            peerupgrade.Node(
                peerupgrade.Settings(
                    name=name,
                    installed="1.0",
                    store=server.url,
                    state_dir=str(tmp_path / name),
                    bootstrap_expect=2,
                    quarantine_s=0.1,
                )
            )
            for name in "ab"
        ]
        async with AsyncExitStack() as stack:
            await asyncio.gather(*(stack.enter_async_context(node) for node in nodes))
            watching, reads = nodes[1].operations, []
            call = watching.ports.store.call

            async def counted(request):
                if isinstance(request, ReadSnapshot):
                    reads.append(request)
                return await call(request)

            watching.ports.store.call = counted
            async with aclosing(watching.follow()) as reports:

                async def shows(reached):
                    async with asyncio.timeout(120):
                        async for report in reports:
                            if report.snapshot and reached(report.snapshot):
                                return

                await shows(lambda found: found.record.is_settled)
                begun = len(reads)
                nodes[0].installed_changed("2.0")
                await shows(lambda found: str(found.members["a"].installed) == "2.0")
                for reason in ("closing", "lunch", "audit"):
                    await nodes[0].operations.submit(SetHold("ann", reason))
                    await shows(lambda found, why=reason: why in str(found.record.hold_list))
                # What happened before the subscription may cost a second read, later changes none.
                assert len(reads) <= begun + 1
                await nodes[0].stop()  # the next master reads the store, too
                await shows(lambda found: "a" not in found.members)


async def test_a_watched_store_is_read_for_the_check_ins():
    copy = StoreCopy()
    copy.begin_read()
    copy.read(0.0, snapshot(record(), member("a", check_in_ms=5000)))
    assert [copy.must_read(now_s, 0) for now_s in (4.9, 5.0)] == [False, True]


async def test_a_node_that_is_drained_shows_the_newest_state(tmp_path):
    """It saves no records then, so what it has on disk is older."""
    async with EmbeddedServer(tmp_path / "server") as server, AsyncExitStack() as stack:
        settings = peerupgrade.Settings(
            name="a", installed="1.0", store=server.url, bootstrap_expect=2, quarantine_s=0.1
        )
        nodes = [
            peerupgrade.Node(replace(settings, name=name, state_dir=str(tmp_path / name)))
            for name in "ab"
        ]
        await asyncio.gather(*(stack.enter_async_context(node) for node in nodes))
        drained = nodes[1].operations
        async with asyncio.timeout(60), aclosing(drained.follow()) as reports:
            await drained.set_away(True)
            for _ in range(3):  # it has read the store again after its subscription
                await anext(reports)
            await nodes[0].operations.submit(SetHold("ann", "lunch"))
            async for report in reports:
                if "lunch" in str(report.snapshot.record.hold):
                    break


async def test_a_report_has_no_record_that_is_newer_than_its_members(tmp_path):
    """Or it shows that a rollout is paused, but not the failed step that has caused it."""
    async with EmbeddedServer(tmp_path / "server") as server:
        settings = peerupgrade.Settings(
            name="a", installed="1.0", store=server.url, state_dir=str(tmp_path), quarantine_s=0.1
        )
        async with peerupgrade.Node(settings) as node:
            operations = node.operations

            async def changes_after_the_read():
                await operations.submit(SetHold("ann", "lunch"))
                await until(lambda: operations.core.membership.newest_record.hold)

            operations.ports.store.refusal = changes_after_the_read
            report = await operations.report()
    assert report.live
    assert report.snapshot.record.hold is None


async def test_whoever_begins_to_watch_during_an_outage_sees_the_last_known_state(tmp_path):
    async with EmbeddedServer(tmp_path / "server") as server:
        settings = peerupgrade.Settings(
            name="a",
            installed="1.0",
            store=server.url,
            state_dir=str(tmp_path / "a"),
            quarantine_s=0.1,
        )
        async with peerupgrade.Node(settings) as node:
            await node.wait_settled("1.0")
            known = await node.operations.report()
            os.kill(server.pid, signal.SIGSTOP)
            try:
                async with aclosing(node.operations.follow()) as reports:
                    report = await anext(reports)
            finally:
                os.kill(server.pid, signal.SIGCONT)
    assert not report.live
    assert report.snapshot == known.snapshot
    assert report.as_of_ms == known.as_of_ms


async def test_members_from_before_a_raise_are_not_reported_as_current_in_an_outage(tmp_path):
    def make(name, installed):
        common = {"store": server.url, "quarantine_s": 0.1, "on_stop": "leave"}
        directory = str(tmp_path / name)
        settings = peerupgrade.Settings(
            name=name, installed=installed, state_dir=directory, **common
        )
        return peerupgrade.Node(settings)

    async with EmbeddedServer(tmp_path / "server") as server, make("old", "1.0") as old:
        await old.wait_settled("1.0")
        async with make("new", "2.0") as new:
            assert (await new.operations.report()).blockers
            await old.stop()
            await new.wait_settled("2.0")
            os.kill(server.pid, signal.SIGSTOP)
            try:
                async with aclosing(new.operations.follow()) as following:
                    reports = await asyncio.gather(new.operations.report(), anext(following))
            finally:
                os.kill(server.pid, signal.SIGCONT)
            status = new.status()
    for report in reports:
        cluster = cluster_response(report, status, None)
        assert (cluster.acting, cluster.members_by_installed) == ("2.0", {})
        assert "the members have changed since" in cluster.note
        assert "old" not in {blocker.subject for blocker in report.blockers}


async def test_messages_that_arrive_before_an_older_reply_are_kept():
    view, following = snapshot(record(), member("a")), StoreCopy()
    following.begin_read()
    following.read(0.0, view)
    assert not following.must_read(0.1, 0)
    following.begin_read()
    following.receive(MemberChanged("b", member("b"), view.members_revision + 1))
    following.read(0.2, view)  # as it was before the message
    assert set(following.snapshot.members) == {"a", "b"}
    assert not following.must_read(0.3, 0)


async def test_the_store_is_read_again_after_a_gap_or_without_a_reply():
    view, following = snapshot(record(), member("a")), StoreCopy()
    following.begin_read()
    following.receive(MemberChanged("b", member("b"), view.members_revision + 2))
    following.read(0.0, view)
    assert following.must_read(0.1, 0)
    following.begin_read()
    following.read(0.2, view)
    assert not following.must_read(0.3, 0)
    following.begin_read()
    following.read(0.4, None)
    assert following.must_read(0.5, 0)

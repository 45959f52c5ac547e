"""A slow startup gets what it can be waiting for, and migrations wait for its end (R68)."""

import asyncio
from contextlib import suppress

import pytest

import peerupgrade
from peerupgrade.core.model.notes import SwitchObstacle
from peerupgrade.core.raising.schema_bake import announcement
from peerupgrade.core.raising.startup import is_upgrade_due
from peerupgrade.runtime.node import internals_of
from tests.core.builders import member, record, snapshot


@pytest.fixture
def ran():
    return []


@pytest.fixture
def deploy(cluster, ran):
    """Replace 1.0 by a worker of 2.0, and a server that stays in its startup."""

    async def start(*, before=False, expect=peerupgrade.Node.expect_startup):
        def hooks(node):
            for phase in ("migration", "before")[: 1 + before]:

                async def hook(_context, phase=phase):
                    ran.append(phase)

                getattr(node, phase)("2.0")(hook)

        await cluster.start("old", "1.0")
        await cluster.start(
            "worker", "2.0", lambda node: (hooks(node), node.on_health(lambda: True))
        )
        web = await cluster.start("web", "2.0", expect)
        await cluster.stop("old", leave=True)
        return web

    return start


def as_integration(node):
    internals_of(node).expect_reported_startup()


async def poll(has_risen):
    async with asyncio.timeout(60):
        while not has_risen():
            await asyncio.sleep(1)


WAITS = {
    "gate": lambda node: poll(lambda: node.is_active("2.0")),
    "acting": lambda node: poll(lambda: node.acting == "2.0"),
    "status": lambda node: poll(lambda: str(node.status().operating) == "2.0"),
}


@pytest.mark.parametrize("before", [False, True])
async def test_the_previous_release_returns_after_a_slow_startup(cluster, deploy, ran, before):
    web = await deploy(before=before)
    assert not web.is_active("2.0")
    await cluster.advance(minutes=5)
    (blocker,) = (await cluster.nodes["worker"].operations.report()).blockers
    assert "has not finished its startup" in blocker.evidence
    await cluster.stop("web", leave=False)
    await cluster.advance(minutes=1)
    assert (await cluster.start("back", "1.0")).operating == "1.0"
    assert ran == ["before"] * before


@pytest.mark.parametrize("wait", WAITS)
async def test_migrations_follow_a_startup_that_has_waited_for_the_version(
    cluster, deploy, ran, wait
):
    web = await deploy()
    await WAITS[wait](web)
    await cluster.advance(minutes=5)
    assert ran == []
    web.startup_done()
    await cluster.advance(seconds=5)
    assert ran == ["migration"]


async def test_a_startup_gets_the_migrations_that_it_waits_for(deploy, ran):
    web = await deploy()
    await web.wait_settled("2.0", timeout_s=10)
    await web.wait_migrated("2.0", timeout_s=10)
    assert ran == ["migration"]


@pytest.mark.parametrize("remedy", ["downgrade", "fix"])
async def test_if_that_startup_fails_both_ways_stay_open(cluster, deploy, ran, remedy):
    await WAITS["gate"](await deploy(before=True))
    await cluster.stop("web", leave=True)
    await cluster.advance(minutes=5)
    assert ran == ["before"]
    if remedy == "fix":
        (await cluster.start("fixed", "2.0", peerupgrade.Node.expect_startup)).startup_done()
        await cluster.advance(seconds=5)
        assert ran == ["before", "migration"]
    else:
        await cluster.downgrade("1.0")
        assert (await cluster.start("back", "1.0")).operating == "1.0"
    assert cluster.store.state.record.pause is None


async def test_a_startup_may_begin_after_the_start_of_its_node(cluster):
    await cluster.start("old", "1.0")
    node = await cluster.start("new", "2.0")
    node.expect_startup()
    await cluster.stop("old", leave=True)
    await cluster.advance(minutes=1)
    assert str(cluster.store.state.record.floor) == "1.0"
    node.startup_done()
    await node.wait_settled("2.0", timeout_s=5)


async def test_beside_an_older_member_no_startup_counts_as_over(cluster):
    await cluster.start("old", "1.0")
    node = await cluster.start("new", "2.0", peerupgrade.Node.expect_startup)
    with pytest.raises(TimeoutError):
        await WAITS["gate"](node)
    assert "startup" in cluster.store.state.members["new"].health.note


@pytest.mark.parametrize(
    ("expect", "waits", "grace_s"),
    [
        (peerupgrade.Node.expect_startup, "until the raise", 0),
        (peerupgrade.Node.expect_startup, "in vain", 0),
        (peerupgrade.Node.expect_startup, "for the past", 20),
        (as_integration, "until the raise", 20),
    ],
)
async def test_wait_settled_ends_a_startup(cluster, deploy, ran, expect, waits, grace_s):
    web = await deploy(expect=expect)
    with suppress(TimeoutError):
        await web.wait_settled(
            "1.0" if waits == "for the past" else "2.0", 0 if waits == "in vain" else 10
        )
    if grace_s:
        await cluster.advance(seconds=grace_s - 1)
        assert ran == []
    await cluster.advance(seconds=3)
    assert ran == ["migration"]


@pytest.mark.parametrize(
    ("expect", "migrates"), [(peerupgrade.Node.expect_startup, True), (as_integration, False)]
)
async def test_a_program_stops_right_after_wait_settled(cluster, deploy, ran, expect, migrates):
    await (await deploy(expect=expect)).wait_settled("2.0", timeout_s=10)
    await cluster.stop("web", leave=True)
    await cluster.advance(seconds=30)
    assert ran == ["migration"] * migrates


async def test_a_reported_startup_does_not_end_by_a_wait_for_the_past(cluster, deploy):
    web = await deploy(expect=as_integration)
    await web.wait_settled("1.0")
    await cluster.advance(seconds=60)
    assert str(cluster.store.state.record.floor) == "1.0"


@pytest.mark.parametrize(
    ("expect", "migrates"), [(peerupgrade.Node.expect_startup, True), (as_integration, False)]
)
async def test_a_program_that_works_without_startup_done_is_upgraded(deploy, ran, expect, migrates):
    web = await deploy(expect=expect)
    for _ in range(55):
        async with web.guard():
            await asyncio.sleep(1)
    assert (web.operating, ran) == ("2.0", ["migration"] * migrates)


@pytest.mark.parametrize(
    "write", ["new collection", "no downgrade", "refusing downgrade", "format", "active_format"]
)
async def test_a_startup_may_retry_a_write_in_a_new_format(cluster, deploy, ran, write):
    def refuse(_value):
        raise ValueError("this value has no old form")

    web = await deploy(expect=as_integration)
    notes = web.collection("notes")
    if write != "new collection":
        notes.format("1.0")
    downgrade = {"no downgrade": None, "refusing downgrade": refuse}.get(write, str)
    notes.format("2.0", upgrade=None if write == "new collection" else str, downgrade=downgrade)
    async with asyncio.timeout(30):
        while True:
            with suppress(peerupgrade.DataError, ValueError):
                if write != "active_format" or notes.active_format == "2.0":
                    await notes.put("k", "v", format="2.0" if write == "format" else None)
                    if (await notes.get("k")).format == "2.0":
                        break
            await asyncio.sleep(1)
    await cluster.advance(seconds=5)
    assert ran == []


async def test_a_write_that_needs_no_new_format_raises_no_version(cluster, deploy):
    notes = (await deploy()).collection("notes")
    notes.format("1.0")
    notes.format("2.0", upgrade=str, downgrade=str)
    for _ in range(30):
        await notes.put("state", "connecting")
        await asyncio.sleep(1)
    assert str(cluster.store.state.record.floor) == "1.0"


@pytest.mark.parametrize("expect", [peerupgrade.Node.expect_startup, as_integration])
async def test_time_alone_never_ends_a_startup(cluster, deploy, ran, expect):
    await deploy(expect=expect)
    await cluster.advance(seconds=120)
    assert ran == []
    assert "startup" in cluster.store.state.members["web"].health.note


@pytest.mark.parametrize(("other", "is_due"), [("new", True), ("old", False)])
def test_a_startup_does_not_keep_a_contraction_waiting_for_ever(other, is_due):
    failure = SwitchObstacle.DUE_CONTRACTION.value
    waiting = member("a", steps={announcement("", "new"): ()}, failure=failure)
    beside = member("b", steps={announcement("", other): ()})
    assert not is_upgrade_due(snapshot(record(), beside))
    assert is_upgrade_due(snapshot(record(), waiting, beside)) == is_due

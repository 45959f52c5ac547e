"""A slow startup gets what it can be waiting for, and no timer destroys anything (R68)."""

import asyncio

import pytest

import peerupgrade


@pytest.fixture
def ran():
    return []


@pytest.fixture
def deploy(cluster, ran):
    """Replace 1.0 by a worker of 2.0, and a server that stays in its startup."""

    async def start(*, before=False):
        def hooks(node):
            for phase in ("migration", "before")[: 1 + before]:

                async def hook(_context, phase=phase):
                    ran.append(phase)

                getattr(node, phase)("2.0")(hook)

        await cluster.start("old", "1.0")
        await cluster.start(
            "worker", "2.0", lambda node: (hooks(node), node.on_health(lambda: True))
        )
        web = await cluster.start("web", "2.0", peerupgrade.Node.expect_startup)
        await cluster.stop("old", leave=True)
        return web

    return start


async def poll(has_risen):
    async with asyncio.timeout(60):
        while not has_risen():
            await asyncio.sleep(1)


WAITS = {
    "gate": lambda node: poll(lambda: node.is_active("2.0")),
    "acting": lambda node: poll(lambda: node.acting == "2.0"),
    "status": lambda node: poll(lambda: str(node.status().operating) == "2.0"),
    "wait_settled": lambda node: node.wait_settled("2.0", timeout_s=10),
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

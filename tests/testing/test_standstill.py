"""A test that waits in vain fails with the blockers, and one that only waits long does not."""

import asyncio

import pytest

from peerupgrade.testing import Cluster, VirtualTimeLoop, standstill
from peerupgrade.testing.standstill import StandstillError

LONG_S = 2 * 3600  # more than the virtual time after which a standstill is noticed


@pytest.fixture(autouse=True)
def noticed_sooner(monkeypatch):
    """Each virtual hour takes up to a second of real time."""
    monkeypatch.setattr(standstill, "_VIRTUAL_S", 3600.0)


def run(test, patience_s=0.0, **settings):
    """Run a test on a cluster in which a has 2.0 and b has 1.0."""
    cluster = Cluster()
    cluster.patience_s = patience_s

    async def main():
        await cluster.start("a", "1.0", lock_ttl_s=150, **settings)
        await cluster.start("b", "1.0", lock_ttl_s=150, **settings)
        await cluster.install("a", "2.0")
        await test(cluster)

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        try:
            runner.run(main())
        finally:
            runner.run(cluster.stop_all())


async def waits_for_the_raise(cluster):
    await cluster.nodes["a"].wait_settled("2.0")


async def waits_for_an_event(_cluster):
    await asyncio.Event().wait()


async def polls(cluster):
    while not cluster.nodes["a"].is_active("2.0"):
        await cluster.advance(seconds=5)


async def waits_beside_a_routine(cluster):
    async def routine():
        while True:
            await asyncio.sleep(600)

    running = asyncio.create_task(routine())
    await cluster.nodes["a"].wait_migrated("2.0")
    running.cancel()


async def waits_after_a_write(cluster):
    notes = cluster.nodes["a"].collection("notes")
    notes.format("1.0")
    await notes.put("monday", "rain")
    await cluster.nodes["a"].wait_settled("2.0")


@pytest.mark.parametrize(
    "test",
    [waits_for_the_raise, waits_for_an_event, polls, waits_beside_a_routine, waits_after_a_write],
)
def test_a_wait_in_vain_fails_with_the_blockers_and_its_place(test):
    with pytest.raises(StandstillError, match=r"b has 1\.0 installed.*install 2\.0 on b") as caught:
        run(test)
    assert f"in {test.__name__}\n" in str(caught.value)


async def sleeps_once(cluster):
    await cluster.advance(seconds=LONG_S)


async def sleeps_in_steps(cluster):
    for _ in range(LONG_S // 300):
        await cluster.advance(minutes=5)


async def has_a_timeout(cluster):
    with pytest.raises(TimeoutError):
        await cluster.nodes["a"].wait_settled("2.0", timeout_s=LONG_S)


async def is_helped_later(cluster):
    async def install():
        await cluster.advance(seconds=LONG_S)
        await cluster.install("b", "2.0")

    await asyncio.gather(install(), waits_for_the_raise(cluster))


@pytest.mark.parametrize("test", [sleeps_once, sleeps_in_steps, has_a_timeout, is_helped_later])
def test_a_long_wait_that_ends_by_itself_goes_on(test):
    async def timed(cluster):
        await test(cluster)
        assert asyncio.get_running_loop().time() >= LONG_S

    run(timed)


def test_a_long_bake_time_is_waited_for():
    async def test(cluster):
        await cluster.install("b", "2.0")
        await waits_for_the_raise(cluster)
        assert asyncio.get_running_loop().time() >= LONG_S

    run(test, bake_s=LONG_S)


@pytest.mark.parametrize("patience_s", [None, 3600.0])
def test_short_steps_go_on_while_there_is_patience(patience_s):
    async def test(cluster):
        for _ in range(LONG_S // 30):
            await cluster.advance(seconds=30)
        assert cluster.nodes["a"].acting == "1.0"

    run(test, patience_s)


def test_virtual_time_goes_on_after_years():
    async def main():
        await asyncio.sleep(10 * 365 * 24 * 3600)
        await asyncio.sleep(0.001)
        return asyncio.get_running_loop().time()

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        assert runner.run(main()) > 10 * 365 * 24 * 3600

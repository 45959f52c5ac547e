"""A readiness probe that answers 503 on purpose is no bad release, but lasting errors are (R69)."""

import asyncio
from math import inf

import pytest

from peerupgrade.core.model.rollout_options import DEFAULT_STRATEGY
from peerupgrade.core.rollout.commands import StartRollout
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.program.answers import Answers
from tests.integrations.test_answers import ask, deployed


async def roll_out(cluster, status, *, lasts_s, undrain_s=0, drain_s=0, every_s=0.5):
    """Upgrade two nodes whose new release answers `status` for a time; return what has happened."""
    now_s, until_s, turns = asyncio.get_running_loop().time, {}, []

    def release(node):
        name = node.settings.name

        @node.on_turn("drain")
        async def drain(_turn):
            turns.append((name, now_s()))
            until_s[name] = now_s() + drain_s
            await asyncio.sleep(drain_s)

        @node.on_turn("install")
        async def install(turn):
            until_s[name] = now_s() + lasts_s
            node.installed_changed(turn.version)

        @node.on_turn("undrain")
        async def undrain(_turn):
            await asyncio.sleep(undrain_s)

    nodes = [await cluster.start(name, "1.0", release, lock_ttl_s=3) for name in "ab"]
    await cluster.advance(minutes=2)
    start = StartRollout(nodes[0].scheme.parse("2.0"), "ann", strategy=DEFAULT_STRATEGY)
    await nodes[0].operations.run_command(start)
    for _ in range(800):
        for node in nodes:
            await ask(node, f"/{status if now_s() < until_s.get(node.settings.name, 0) else 200}")
        await cluster.advance(seconds=every_s)
        record = cluster.store.state.record
        for blocker in (await nodes[0].operations.report()).blockers if every_s > 1 else ():
            assert "warm up" not in blocker.evidence or blocker.remedy == "no action needed"
        if record.rollout is None or record.rollout.pause:
            break
    if len(turns) > 1:
        assert turns[1][1] > until_s[turns[0][0]], "no node was ready"
    return "paused" if record.rollout and record.rollout.pause else str(record.acting), len(turns)


@pytest.mark.parametrize(
    ("status", "times", "outcome"),
    [
        (503, {"lasts_s": 40}, ("2.0", 2)),
        *(
            (503, {"lasts_s": lasts_s, "every_s": every_s}, ("2.0", 2))
            for lasts_s in (15, 30, 45)
            for every_s in (2, 5, 9)
        ),
        (503, {"lasts_s": inf, "every_s": 9}, ("paused", 1)),
        (503, {"lasts_s": 100, "undrain_s": 100}, ("2.0", 2)),
        (503, {"lasts_s": 0, "drain_s": 100}, ("2.0", 2)),
        (503, {"lasts_s": inf}, ("paused", 1)),
        (503, {"lasts_s": inf, "undrain_s": 100}, ("paused", 1)),
        (500, {"lasts_s": 40}, ("paused", 1)),
    ],
)
async def test_a_rollout_waits_for_a_warm_up_and_stops_at_errors(cluster, status, times, outcome):
    assert await roll_out(cluster, status, **times) == outcome


async def answer(cluster, node, status, seconds):
    for _ in range(seconds):
        await ask(node, f"/{status}")
        await cluster.advance(seconds=1)


async def test_containers_that_warm_up_and_drain_do_not_restart_the_bake_time(cluster):
    node = await deployed(cluster, bake_s=200)
    for name in "abc":
        container = await cluster.start(name, "2.0", bake_s=200, ephemeral=True)
        await answer(cluster, container, 503, 30)
        await answer(cluster, container, 200, 15)
        await answer(cluster, container, 503, 10)
        await container.announce_shutdown()
        await answer(cluster, container, 503, 20)
        await cluster.stop(name, leave=True)
    await cluster.advance(seconds=2)
    assert node.is_active("2.0")


async def test_the_minute_of_a_warm_up_begins_when_the_startup_ends(cluster):
    await cluster.start("old", "1.0")
    node = await cluster.start("new", "2.0", lambda node: node.expect_startup(), bake_s=30)
    await cluster.stop("old", leave=True)
    await cluster.advance(minutes=2)
    node.startup_done()
    await answer(cluster, node, 503, 40)
    (blocker,) = (await node.operations.report()).blockers
    assert "warm up" in blocker.evidence
    await answer(cluster, node, 200, 60)
    assert node.is_active("2.0")


async def test_a_release_that_is_replaced_before_it_is_ever_ready_does_not_pass(
    cluster, monkeypatch
):
    monkeypatch.setattr(servers, "is_pool_child", lambda: False)  # mutants are judged in a pool
    node = await deployed(cluster, bake_s=200)
    for name in "abcdefgh":
        container = await cluster.start(name, "2.0", bake_s=200, ephemeral=True)
        await answer(cluster, container, 503, 40)
        await cluster.stop(name, leave=True)
    assert not node.is_active("2.0")


async def test_a_short_bake_time_does_not_end_while_the_release_is_not_ready(cluster):
    node = await deployed(cluster, bake_s=20)
    await answer(cluster, node, 503, 40)
    (blocker,) = (await node.operations.report()).blockers
    assert "status 503" in blocker.evidence
    await answer(cluster, node, 503, 100)
    assert not node.is_active("2.0")


async def test_the_errors_of_a_warm_up_that_never_ends_count_without_further_requests(cluster):
    node = await deployed(cluster, bake_s=900)
    await cluster.advance(seconds=15)
    await answer(cluster, node, 503, 12)
    await cluster.advance(minutes=10)
    (blocker,) = (await node.operations.report()).blockers
    assert "has failed 12 of 12 times" in blocker.evidence


@pytest.mark.parametrize(("relapses", "failed"), [(False, 0), (True, 10)])
def test_a_program_that_is_ready_late_in_its_minute_is_judged_by_its_next_answers(relapses, failed):
    answers = Answers()
    answers.follow(0.0, expects_clients=False, is_shutting_down=False)
    for now_s in range(5, 70, 5):
        answers.count(503 if now_s <= 45 or (relapses and now_s == 65) else 200)
        answers.follow(now_s, expects_clients=True, is_shutting_down=False)
    assert answers.failures(now_s)[0] == failed

"""The fixture for tests of applications."""

import asyncio
from pathlib import Path

import pytest

import peerupgrade
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.rollout.commands import PauseRollout, ResumeRollout, StartRollout
from peerupgrade.errors import ConfigError, RefusedError
from tests.support.guide import load, programs


async def test_all_switch_when_the_last_node_is_upgraded(cluster):
    for name in ("n1", "n2", "n3"):
        await cluster.start(name, "1.0")
    for name in ("n1", "n2"):
        await cluster.install(name, "2.0")
    assert [node.operating for node in cluster.nodes.values()] == ["1.0"] * 3
    await cluster.install("n3", "2.0")
    await cluster.nodes["n3"].wait_migrated("2.0")
    assert [node.operating for node in cluster.nodes.values()] == ["2.0"] * 3


async def test_the_tests_of_the_guide_pass(cluster):
    tests = load("test_notes")
    await tests.test_an_upgrade_from_start_to_end(cluster)
    await asyncio.to_thread(tests.test_notes_survive_an_upgrade)


async def test_the_test_of_a_gate_in_the_guide_passes(cluster):
    await load("test_price").test_cents_wait_for_the_last_node(cluster)


async def test_an_hour_passes_at_once(cluster):
    await cluster.start("n1", "1.0")
    before_s = asyncio.get_running_loop().time()
    await cluster.advance(hours=1)
    assert asyncio.get_running_loop().time() >= before_s + 3600


async def test_a_crashed_node_continues_with_its_disk(cluster):
    await cluster.start("n1", "1.0")
    await cluster.start("n2", "1.0")
    await cluster.crash("n2")
    with pytest.raises(RefusedError, match="cluster acts at"):
        await cluster.start("n3", "0.9")
    await cluster.start("n2", "1.0")
    assert cluster.nodes["n2"].operating == "1.0"


async def test_a_node_suspends_when_its_lease_ends_without_the_store(cluster):
    node = await cluster.start("n1", "1.0", lease_s=5)
    cluster.cut_off("n1")
    await cluster.advance(seconds=10)
    assert node.operating is None
    cluster.reconnect("n1")
    await node.wait_operating()
    assert node.operating == "1.0"


async def test_a_program_keeps_its_records_through_an_upgrade(cluster):
    def release_1(node):
        notes = node.collection("notes")
        notes.format("1.0")
        return notes

    def release_2(node):
        notes = release_1(node)
        notes.format("2.0", upgrade=str.upper, downgrade=str.lower)
        return notes

    await cluster.start("n1", "1.0", release_1)
    await cluster.programs["n1"].put("monday", "buy milk")
    await cluster.install("n1", "2.0", release_2)
    await cluster.nodes["n1"].wait_migrated("2.0")
    assert (await cluster.programs["n1"].get("monday")).value == "BUY MILK"


async def test_a_program_may_make_its_node_itself(cluster):
    settings = peerupgrade.Settings(name="own", installed="1.0", quarantine_s=0)
    async with peerupgrade.Node(settings, connect=cluster.connect) as node:
        assert node.acting == "1.0"


async def test_a_name_is_used_once(cluster):
    await cluster.start("n1", "1.0")
    with pytest.raises(ConfigError, match="'n1' runs already"):
        await cluster.start("n1", "1.0")


async def test_threads_get_their_time(cluster):
    await cluster.start("n1", "1.0")
    before_s = asyncio.get_running_loop().time()
    assert await asyncio.to_thread(sum, range(1_000_000)) == 499999500000
    assert asyncio.get_running_loop().time() == before_s


def test_waiting_for_a_condition_times_out(cluster):
    from peerupgrade.testing import VirtualTimeLoop

    async def forever():
        await asyncio.get_running_loop().create_future()

    with (
        asyncio.Runner(loop_factory=VirtualTimeLoop) as runner,
        pytest.raises(RuntimeError, match="can never happen"),
    ):
        runner.run(forever())


def test_every_program_of_the_guide_runs_in_a_test():
    tests = "".join(file.read_text() for file in Path(__file__).parents[1].rglob("test_*.py"))
    assert [name for name in programs() if f'"{name}"' not in tests] == []


async def test_provisional_behaviour_can_be_taken_back(cluster):
    nodes = [await cluster.start(name, "1.0") for name in ("n1", "n2")]
    strategy = Strategy(probation_ms=3_600_000)
    command = StartRollout(nodes[0].scheme.parse("2.0"), "ann", strategy=strategy)
    await nodes[0].operations.run_command(command)
    nodes = [await cluster.install(name, "2.0") for name in ("n1", "n2")]

    def shown():
        return {(one.is_active("2.0", provisional=True), one.is_active("2.0")) for one in nodes}

    await cluster.advance(minutes=10)
    assert shown() == {(True, False)}
    assert all(node.is_active("1.0", provisional=True) for node in nodes)
    async with nodes[0].guard():
        await nodes[0].operations.run_command(PauseRollout("ann", "errors"))
        await cluster.advance(seconds=10)
        assert nodes[0].is_active("2.0", provisional=True)  # an operation ends as it began
        assert nodes[0].operating == "1.0"
        assert (await nodes[0].operations.report()).snapshot.record.is_raising
    await cluster.advance(seconds=10)
    assert not (await nodes[0].operations.report()).snapshot.record.is_raising
    assert shown() == {(False, False)}
    await nodes[0].operations.run_command(ResumeRollout("ann"))
    await cluster.advance(hours=2)
    assert shown() == {(True, True)}

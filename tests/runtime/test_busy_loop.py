"""Nodes that share their event loop with a consumer which computes for a while on each job."""

import asyncio
import logging
import time
from contextlib import aclosing, contextmanager

import pytest
import uvloop

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.distance import distant_url
from tests.support.store_link import link_to
from tests.support.waiting import WAIT_S

JOB_S = 0.3
on_both_loops = pytest.mark.parametrize(
    "make_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"]
)


def run(make_loop, directory, scenario):
    async def with_store():
        async with EmbeddedServer(directory / "server", tcp=True) as server:
            with distant_url(server.url, 0.002) as url:
                async with asyncio.timeout(WAIT_S):
                    await scenario(url)

    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(with_store())


@contextmanager
def consuming(job_s):
    """Run a job in each turn of the event loop, and yield the list of the jobs so far."""
    jobs = []

    async def consume():
        while True:
            jobs.append(time.sleep(job_s))
            await asyncio.sleep(0)

    consumer = asyncio.create_task(consume())
    try:
        yield jobs
    finally:
        consumer.cancel()


async def until(condition):
    while not condition():
        await asyncio.sleep(0.001)


def container(url, installed="1.0"):
    return Node(Settings(store=url, installed=installed, ephemeral=True, quarantine_s=0, bake_s=0))


def complaints(caplog):
    """Return the warnings, except those that only say what the program waits for."""
    texts = [record.message for record in caplog.records if record.levelno >= logging.WARNING]
    return [text for text in texts if "Waiting for" not in text and "waits until" not in text]


@on_both_loops
def test_a_command_waits_for_no_task(make_loop, tmp_path):
    """One turn finds no reply yet, the next reads it, and the third resumes the caller."""

    async def scenario(url):
        turns = []
        async with aclosing(await link_to(url, "c", timeout_s=60).connect()) as connection:
            with consuming(0.03) as jobs:
                for _ in range(9):
                    before = len(jobs)
                    await connection.ask("PING")
                    turns.append(len(jobs) - before)
        assert sorted(turns)[len(turns) // 2] <= 3

    run(make_loop, tmp_path, scenario)


async def master_gets_busy(url):
    async with container(url) as node:
        await node.wait_settled("1.0")
        with consuming(JOB_S) as jobs:
            await until(lambda: len(jobs) * JOB_S > 4)  # the lock was extended under load
            node.installed_changed("2.0")
            await node.wait_settled("2.0")


async def busy_node_takes_over(url):
    old = container(url)
    async with old, container(url, "2.0") as node:
        with consuming(JOB_S):
            await old.stop()
            await node.wait_settled("2.0")


async def busy_from_the_start(url):
    with consuming(JOB_S):
        async with container(url) as node:
            node.installed_changed("2.0")
            await node.wait_settled("2.0")


@on_both_loops
@pytest.mark.parametrize(
    "scenario",
    [
        master_gets_busy,
        pytest.param(busy_node_takes_over, marks=pytest.mark.trial),
        pytest.param(busy_from_the_start, marks=pytest.mark.trial),
    ],
)
def test_a_busy_service_upgrades_without_blaming_its_store(scenario, make_loop, tmp_path, caplog):
    run(make_loop, tmp_path, scenario)
    assert complaints(caplog) == []


@pytest.mark.trial
def test_a_process_that_is_too_busy_for_a_master_says_so(tmp_path, caplog):
    async def scenario(url):
        async with container(url) as node:
            await until(lambda: node.status().epoch)
            with consuming(0.6):
                await until(lambda: complaints(caplog))
                assert not node.status().epoch
                findings = await node.operations.doctor()
        assert "distance" not in {finding.subject for finding in findings}

    run(asyncio.new_event_loop, tmp_path, scenario)
    # After one timely answer, further late ones are reported again.
    (text,) = {text.partition(" is so busy")[0] for text in complaints(caplog)}
    assert text == "This node cannot be master, because the event loop of this process"

"""The scripts do with the requests of simulated runs what the Python rules have done."""

import asyncio
import os

import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.contract.replay import Replay, simulate, simulate_clock_and_identity
from tests.contract.stage import RedisSide
from tests.support.shims import change_scripts

# Set REPLAYED_SEEDS for a longer run, after a change of the scripts.
LONG = range(1, int(os.environ.get("REPLAYED_SEEDS", "10")))
SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.trial) for seed in LONG)]


async def replay(events, directory):
    async with EmbeddedServer(directory) as server:
        side = RedisSide(server.url, "replay")
        await side.start()
        try:
            while not (side.listener.record and side.listener.members):
                await asyncio.sleep(0)
            await Replay(side).play(events)
        finally:
            await side.aclose()


@pytest.mark.parametrize("seed", SEEDS)
def test_a_simulated_run(seed, tmp_path, monkeypatch):
    events = simulate(seed, monkeypatch)
    assert len(events) > 100
    simulate_clock_and_identity(monkeypatch)
    asyncio.run(replay(events, tmp_path))


def test_a_script_that_differs_is_noticed(tmp_path, monkeypatch):
    clock = "time[1] * 1000 +"
    change_scripts(monkeypatch, lambda source: source.replace(clock, f"{clock} 1 +"))
    events = simulate(0, monkeypatch)
    simulate_clock_and_identity(monkeypatch)
    with pytest.raises(AssertionError):  # with the right script, this seed passes above
        asyncio.run(replay(events, tmp_path))

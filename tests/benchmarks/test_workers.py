"""Worker processes of the benchmarks."""

import asyncio
import os
import signal
import time

import pytest
import uvloop

from peerupgrade.loadtest.processes import ask_all, workers


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_long_answer_arrives_whole_although_its_reader_is_slow(run, monkeypatch):
    """A pause of the worker cuts its write short, too."""
    monkeypatch.setenv("PYTHONUNBUFFERED", "1")

    async def main():
        async with workers("tests.benchmarks.talker", [["a"]]) as made:
            await ask_all(made, "talk", length=1)  # it has started
            asked = asyncio.create_task(ask_all(made, "talk", length=3_000_000))
            await asyncio.sleep(0.01)
            time.sleep(0.5)
            made[0].signal(signal.SIGSTOP)
            time.sleep(0.1)
            made[0].signal(signal.SIGCONT)
            return await asked

    assert run(main()) == ["x" * 3_000_000]


@pytest.mark.asyncio
async def test_ctrl_c_in_a_terminal_does_not_reach_workers():
    async with workers("tests.benchmarks.talker", [["a"]]) as made:
        assert os.getsid(made[0].process.pid) != os.getsid(0)

"""A node that has stopped leaves its process as it found it."""

import asyncio
import re
import sys
from pathlib import Path

import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer

PROGRAM = Path(__file__).with_name("traces.py")
CASES = re.findall(r"async def in_(\w+)", PROGRAM.read_text())


@pytest.fixture(scope="module")
def results(tmp_path_factory):
    directory = tmp_path_factory.mktemp("traces")

    async def run():
        async with EmbeddedServer(directory / "store", tcp=True) as server:
            words = (sys.executable, PROGRAM, server.url, directory, *CASES)
            process = await asyncio.create_subprocess_exec(*words)
            assert await process.wait() == 0

    asyncio.run(run())
    return directory


@pytest.mark.parametrize("case", CASES)
def test_functions_handlers_threads_and_descriptors_are_as_before(results, case):
    if problem := (results / f"{case}.txt").read_text():
        pytest.fail(problem)

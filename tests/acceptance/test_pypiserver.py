"""The worked example with pypiserver: three nodes get another release, and no request fails."""

import random
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from benchmarks.load import Load
from peerupgrade.errors import ExitCode
from tests.support.ports import free_port
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio

EXAMPLE = Path(__file__).parents[1] / "examples" / "pypiserver"
NODES = ("n1", "n2", "n3")
BEFORE, AFTER = "2.2.0", "2.3.2"


@pytest.fixture
def example(tmp_path):
    """A copy, with ports that nobody else uses, prepared as the reader does it."""
    directory = Path(shutil.copytree(EXAMPLE, tmp_path / "example"))
    for name in NODES:
        settings = directory / f"{name}.toml"
        settings.write_text(settings.read_text().replace(f"808{name[1:]}", str(free_port())))
    subprocess.run(["./prepare"], cwd=directory, check=True, timeout=500)
    return directory


@pytest.mark.trial
async def test_a_rollout_upgrades_three_servers_without_a_failed_request(agents, example):
    for name in NODES:
        agents.run(name, "--config", f"{name}.toml", cwd=example)
    settings = {name: (example / f"{name}.toml").read_text() for name in NODES}
    servers = {name: Load(re.search(r"http://([\d.:]+)/", settings[name])[1]) for name in NODES}
    seen = {name: [] for name in NODES}

    async def ask_a_ready_node():
        ready = [path.name for path in (example / "ready").iterdir()]
        assert ready, "no node takes requests"
        name = random.choice(ready)
        seen[name].append(re.search(r"running version ([\d.]+)", await servers[name].ask())[1])
        return name

    for server in servers.values():
        await eventually(lambda asked=server: _answers(asked))
    async with Load().clients(ask_a_ready_node) as load:
        await until(lambda: all(seen.values()))
        code, answer, said = await agents.ask("n1", "upgrade", "start", AFTER, "--wait")
        assert code == ExitCode.OK, (said, answer)
        await until(lambda: all(releases[-1] == AFTER for releases in seen.values()))
    assert load.failed == {}
    for releases in seen.values():
        assert releases == sorted(releases)
        assert set(releases) == {BEFORE, AFTER}
    _, answer, _ = await agents.ask("n1", "status")
    assert answer["acting"] == AFTER


async def _answers(server):
    try:
        return await server.ask()
    except OSError:
        return None

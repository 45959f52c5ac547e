"""The guide's recipe for a pipeline, run word for word by two pipelines at once."""

import asyncio
import os
import shlex

import pytest

from peerupgrade.errors import ExitCode
from tests.acceptance.agents import COMMAND, eventually
from tests.acceptance.test_rollout import form
from tests.guide.blocks import blocks

pytestmark = pytest.mark.asyncio


async def prepare(agents, bad):
    """Save the recipe, and start an agent whose steps wait for the file `go`."""
    home = agents.directory
    (recipe,) = [block for block in blocks("rollouts") if block.file == "deploy.sh"]
    (home / recipe.file).write_text(recipe.text)
    (home / "peerupgrade").write_text(f'#!/bin/sh\nexec {shlex.join(COMMAND)} "$@"\n')
    (home / "peerupgrade").chmod(0o700)
    steps = {
        "drain_command": f"sh -c 'until [ -e {home}/go ]; do sleep 0.1; done'",
        "verify_command": f"sh -c '[ $PEERUPGRADE_VERSION != {bad} ]'",
    }
    await form(agents, "a", a=steps)  # with a second node, each rollout would soak for a while


async def deploy(agents, version, run, awaited):
    """Start the recipe, and return its process once it has printed `awaited`."""
    home = agents.directory
    environment = os.environ | {"PATH": f"{home}:{os.environ['PATH']}"}
    with (home / f"{run}.out").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            "sh", "deploy.sh", version, run, cwd=home, env=environment, stdout=log, stderr=log
        )

    async def has_said_it():
        return awaited in (home / f"{run}.out").read_text()

    await eventually(has_said_it)
    return process


@pytest.mark.parametrize(
    ("second", "bad", "codes", "installed"),
    [
        pytest.param("2.1", "none", [ExitCode.OK, ExitCode.OK], "2.1", id="both good"),
        pytest.param("1.5", "none", [ExitCode.OK, ExitCode.REFUSED], "2.0", id="older one second"),
        pytest.param("2.1", "2.1", [ExitCode.OK, ExitCode.NOT_SETTLED], "2.0", id="second bad"),
        pytest.param("2.1", "2.0", [ExitCode.NOT_SETTLED, ExitCode.OK], "2.1", id="first bad"),
        pytest.param("2.0", "2.0", [ExitCode.NOT_SETTLED] * 2, "1.0", id="the same bad one"),
    ],
)
async def test_two_pipelines_do_not_undo_each_other(agents, second, bad, codes, installed):
    await prepare(agents, bad)
    awaited = "running already" if second == "2.0" else "started by ci-1"
    pipelines = [
        await deploy(agents, "2.0", "ci-1", "the rollout to 2.0 started"),
        await deploy(agents, second, "ci-2", awaited),
    ]
    (agents.directory / "go").touch()
    ended = await asyncio.wait_for(asyncio.gather(*(one.wait() for one in pipelines)), 120)
    said = "\n".join(path.read_text() for path in sorted(agents.directory.glob("ci-*.out")))
    assert ended == codes, said
    assert (agents.directory / "a.version").read_text().strip() == installed, said
    assert (await agents.ask("a", "upgrade", "status"))[1]["rollout"] is None

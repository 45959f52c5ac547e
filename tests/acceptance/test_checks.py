"""An upgrade is judged by numbers: real agents, and a release that makes more errors."""

import pytest

from peerupgrade.errors import ExitCode
from tests.acceptance.agents import PAUSES

pytestmark = pytest.mark.asyncio

CHECK = """
[[checks]]
name = "errors"
command = "sh -c 'grep -q 2 {directory}/{{node}}.version && echo {errors} || echo 0.01'"
at_most_times = 3
samples = 3
interval_s = 0.2
"""


async def upgrade(agents, errors, *options):
    """Roll out 2.0 with so many errors, and return the exit code and what `start` says."""
    config = agents.directory / "checks.toml"
    config.write_text(CHECK.format(directory=agents.directory, errors=errors))
    for name in "abc":
        version = agents.directory / f"{name}.version"
        agents.start(
            name,
            config=str(config),
            bootstrap_expect="3",
            install_command=f"sh -c 'echo $PEERUPGRADE_VERSION > {version}'",
        )
    await agents.formed(*"abc")
    options = ("--soak", "0s", "--bake", "1s", *options)
    return await agents.ask("a", "upgrade", "start", "2.0", "--wait", *options)


async def installed(agents):
    return sorted(one["installed"] for one in (await agents.members("a")).values())


async def test_an_upgrade_goes_on_while_the_numbers_are_good(agents):
    code, answer, _ = await upgrade(agents, errors=0.02)
    assert code == ExitCode.OK, answer
    assert await installed(agents) == ["2.0"] * 3


async def test_worse_numbers_than_those_of_other_nodes_pause_the_rollout(agents):
    code, answer, _ = await upgrade(agents, 0.5, *PAUSES)
    assert code == ExitCode.NOT_SETTLED
    problem = "errors is 0.5, more than 3 times the 0.01 of other nodes"
    assert problem in answer["rollout"]["pause"]["reason"]
    assert any(problem in one["evidence"] for one in answer["blockers"])
    assert await installed(agents) == ["1.0", "1.0", "2.0"]
    _, history, _ = await agents.ask("a", "history")
    assert any(problem in one["inputs"] for one in history["entries"])


@pytest.mark.trial
async def test_worse_numbers_can_bring_the_old_release_back(agents):
    await upgrade(agents, 0.5)
    assert await installed(agents) == ["1.0"] * 3

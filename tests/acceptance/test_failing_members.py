"""What operators are told about members that have stopped, or do not work."""

import asyncio
import json
import signal
import sys
from urllib.request import Request, urlopen

import pytest

from peerupgrade.api.discovery import find_at
from peerupgrade.cli import main
from peerupgrade.errors import ExitCode
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


async def test_a_plan_does_not_count_an_unhealthy_member_as_serving(agents):
    agents.start("a", install_command="true")
    agents.start("b", install_command="true", run="false")

    async def is_unhealthy():
        return (await agents.members("a")).get("b", {}).get("state") == "unhealthy"

    await eventually(is_unhealthy)
    assert "1 of 2 members serve" in await agents.shown("a", "upgrade", "plan", "2.0")


async def test_a_plan_for_a_hotfix_says_go_and_names_who_has_no_install_step(agents):
    agents.start("a", run="false")
    agents.start("b", install_command="true", run="false")

    async def says_go():
        plan = (await agents.ask("b", "upgrade", "plan", "2.0"))[1]
        states = [node["state"] for node in plan["order"]] if plan else []
        return states == ["unhealthy"] * 2 and plan["ok"] and plan["warnings"]

    assert "no install step on a:" in " ".join(await eventually(says_go))


async def test_exclude_says_that_the_program_of_a_stopped_agent_may_still_serve(agents, capsys):
    await agents.form("a", "b", on_stop="stay")
    agents.signal("b", signal.SIGTERM)
    assert await asyncio.to_thread(agents.running["b"].wait, 120) == 0
    agents.install("a", "2.0")

    async def remedies():
        blockers = (await agents.ask("a", "why"))[1]["blockers"]
        return [one["remedy"] for one in blockers if "exclude" in one["remedy"]]

    for remedy in await eventually(remedies):
        assert "its program may still be serving" in remedy
    code, _, refusal = await agents.ask("a", "exclude", "b", "--reason", "gone")
    assert code == ExitCode.REFUSED
    assert "a program that its agent did not run may still be serving" in " ".join(refusal.split())
    words = ("exclude", "b", "--reason", "gone", "--confirm-stopped", "--node", "a")
    assert await asyncio.to_thread(main, words) == ExitCode.OK
    assert "neither stops nor drains" in " ".join(capsys.readouterr().err.split())


FAILING_STARTUP = """
import asyncio, peerupgrade

async def main():
    node = peerupgrade.Node(peerupgrade.Settings(name="b", {}))
    node.expect_startup()
    async with node:
        await node.wait_operating()
        raise RuntimeError("the database refuses the password")

asyncio.run(main())
"""


async def fail_startup(agents, settings):
    """Run an application named b whose startup raises an error."""
    program = FAILING_STARTUP.format(f"store={agents.settings['STORE']!r}, {settings}")
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, stderr=asyncio.subprocess.PIPE
    )
    _, errors = await process.communicate()
    assert process.returncode == 1, errors


def first_board(address):
    """Return the headline that the live page gets first."""
    headers = {"Authorization": f"Bearer {find_at(address).token}"}
    with urlopen(Request(f"{address}/v1/board", headers=headers), timeout=60) as stream:
        line = next(line for line in stream if b'"headline"' in line)
    return json.loads(line.removeprefix(b"data:"))["headline"]["shown_text"]


async def says(agents, command, words):
    """Wait until a command prints these words, and return all that it prints."""

    async def printed():
        text = " ".join((await agents.shown("a", command)).split())
        return text if words in text else None

    return await eventually(printed)


@pytest.mark.parametrize(
    ("settings", "seen"),
    [
        ("installed='1.0', on_stop='stay'", "b did not finish its startup with release 1.0"),
        ("installed='2.0', ephemeral=True", "has failed with release 2.0, and has left"),
        ("installed='0.5'", "b cannot start, because release 0.5 was refused"),
        ("installed='1.0'", "b has failed with release 1.0, and has left"),
        ("installed='2.0'", "b has failed with release 2.0, and has left"),
        ("installed='1.0', ephemeral=True", "has failed with release 1.0, and has left"),
    ],
    ids=["away", "container", "refused", "left", "left in an upgrade", "one of several containers"],
)
async def test_not_all_is_well_after_a_failed_startup(agents, settings, seen):
    await agents.form("a")
    await fail_startup(agents, settings)
    assert "state Warning: " in await says(agents, "why", seen)
    await says(agents, "status", seen)
    assert seen in await asyncio.to_thread(first_board, (await agents.members("a"))["a"]["address"])
    await agents.nothing_blocks("a")  # scripts wait for that


@pytest.mark.parametrize("installed", ["0.5", "2.0"], ids=["refused", "failed"])
async def test_all_is_well_again_once_the_node_has_started(agents, installed):
    await agents.form("a")
    await fail_startup(agents, f"installed={installed!r}")
    await says(agents, "why", "state Warning: ")
    agents.start("b")
    await says(agents, "why", "All is well")

"""What operators are told about members that have stopped, or do not work."""

import asyncio
import signal

import pytest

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

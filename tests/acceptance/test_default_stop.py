"""Real agents without `on_stop`: a stopped host is not forgotten (R70)."""

import asyncio
import signal

import pytest

from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


async def stop_beside_canary(agents, *arguments, **settings):
    """Restart b with 2.0, and then stop a, which has 1.0 and the given settings."""
    agents.run("a", "--installed", "1.0", *arguments, bootstrap_expect="2", **settings)
    agents.run("b", "--installed", "1.0", bootstrap_expect="2")
    await agents.formed("a", "b")
    agents.signal("b", signal.SIGTERM)
    agents.run("b", "--installed", "2.0")
    await agents.formed("a", "b")
    agents.signal("a", signal.SIGTERM)


async def operate_at(agents, **versions):
    async def reached():
        members = await agents.members("b")
        present = [one for one in members.values() if one["gossip_state"] != "left"]
        return {one["name"]: one["operating"] for one in present} == versions

    await eventually(reached)


async def test_an_agent_that_restarts_beside_a_canary_serves_again(agents):
    await stop_beside_canary(agents)

    async def is_explained():
        return "peerupgrade exclude a" in await agents.shown("b", "why")

    await eventually(is_explained)
    await operate_at(agents, b="1.0")
    agents.run("a", "--installed", "1.0")
    await operate_at(agents, a="1.0", b="1.0")


@pytest.mark.parametrize("source", ["option", "file", "variable"])
async def test_nothing_waits_for_an_agent_that_was_told_to_leave(agents, tmp_path, source):
    file = tmp_path / "a.toml"
    file.write_text('on_stop = "leave"\n')
    arguments = {"option": ["--on-stop", "leave"], "file": ["--config", str(file)], "variable": []}
    settings = {"on_stop": "leave"} if source == "variable" else {}
    await stop_beside_canary(agents, *arguments[source], **settings)
    await operate_at(agents, b="2.0")


@pytest.mark.parametrize(
    ("settings", "stays"),
    [
        ({"install_command": "true"}, True),
        ({"health_command": "true"}, True),
        ({"run": "sleep 600"}, True),
        ({"install_command": "true", "on_stop": "leave"}, False),
        ({"health_command": "true", "ephemeral": "true"}, False),
        ({}, False),
    ],
    ids=["installs", "probes", "runs", "told", "ephemeral", "no program"],
)
async def test_an_agent_with_a_program_stays_a_member(agents, settings, stays):
    agents.start("b")
    await agents.formed("b")
    agents.start("a", **settings)

    async def others():
        members = (await agents.members("b")).values()
        return [one for one in members if one["name"] != "b" and one["gossip_state"] != "left"]

    async def operates():
        return any(one["operating"] for one in await others())

    async def has_stopped():
        return [one["state"] for one in await others()] == ["away"] * stays

    await eventually(operates)
    agents.signal("a", signal.SIGTERM)
    await asyncio.to_thread(agents.running["a"].wait, 120)
    await eventually(has_stopped)

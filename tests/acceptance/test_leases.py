"""Agents with leases: the master excludes dead and isolated members, which return by themselves."""

import signal

import pytest

from tests.acceptance.agents import eventually

pytestmark = pytest.mark.asyncio

LEASE = {"lease_s": "1.0", "guard_max_s": "0.2", "on_stop": "stay"}


async def operate_at(agents, version, *names):
    """Wait until only these are members, at a version. Gossip also lists excluded nodes."""

    async def reached():
        found = await agents.members("a")
        shown = {name: one["operating"] for name, one in found.items() if one["registered"]}
        return shown == dict.fromkeys(names, version)

    await eventually(reached, 120)


async def test_an_upgrade_completes_without_a_dead_member(agents):
    await agents.form("a", "b", "c", **LEASE)
    agents.signal("c", signal.SIGKILL)
    for name in "ab":
        agents.install(name, "2.0")
    await operate_at(agents, "2.0", "a", "b")
    _, history, _ = await agents.ask("a", "history")
    (entry,) = [one for one in history["entries"] if one["kind"] == "excluded"]
    assert entry["by"] in ("a", "b")
    assert "its lease ended" in entry["inputs"]
    (agents.directory / "c.version").write_text("2.0")
    agents.start("c", **LEASE)
    await operate_at(agents, "2.0", "a", "b", "c")


async def test_a_member_paused_past_its_lease_returns_without_a_restart(agents):
    await agents.form("a", "b", "c", **LEASE)
    agents.signal("c", signal.SIGSTOP)
    await operate_at(agents, "1.0", "a", "b")
    agents.signal("c", signal.SIGCONT)
    await operate_at(agents, "1.0", "a", "b", "c")
    assert agents.running["c"].poll() is None

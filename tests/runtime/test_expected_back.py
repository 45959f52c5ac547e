"""With default settings, a raise waits for a stopped node where nodes are upgraded in place."""

import asyncio

import pytest

from peerupgrade import Node, RefusedError, Settings
from peerupgrade.errors import UnknownMemberError


class Machines:
    """Nodes with the product's default for `on_stop`, which the test kit would replace."""

    def __init__(self, cluster):
        self.cluster, self.nodes = cluster, cluster.nodes  # so that the fixture ends them

    async def start(self, *names, installed="1.0", **settings):
        for name in names:
            given = Settings(name=name, installed=installed, quarantine_s=1, **settings)
            self.nodes[name] = node = Node(given, connect=self.cluster.connect)
            self.cluster.programs[name] = None
            await node.start()
            await node.wait_operating()

    async def stop(self, *names, **how):
        for name in names:
            await self.nodes.pop(name).stop(**how)

    async def upgrade(self, name, installed="2.0", **settings):
        await self.stop(name)
        await self.start(name, installed=installed, **settings)

    async def stop_beside_canary(self):
        """Give b the release 2.0, and then stop a, which has 1.0."""
        await self.start("a", "b")
        await self.upgrade("b")
        await self.stop("a")

    async def acting_after(self, seconds):
        await asyncio.sleep(seconds)
        return str(self.cluster.store.state.record.acting)

    async def why(self):
        return (await next(iter(self.nodes.values())).operations.report()).blockers


@pytest.fixture
def machines(cluster):
    return Machines(cluster)


@pytest.mark.parametrize("master", ["a", "b"])
async def test_a_node_that_restarts_beside_a_canary_serves_again(machines, master):
    await machines.start("a", "b")
    await machines.upgrade("b")
    if master == "b":
        await machines.nodes["a"].operations.resign()
    await asyncio.sleep(20)
    assert machines.cluster.store.state.record.master == master
    await machines.stop("a")
    assert await machines.acting_after(290) == "1.0"
    assert set(machines.cluster.store.state.members) == {"b"}
    await machines.start("a")
    assert await machines.acting_after(600) == "1.0"


async def test_the_wait_ends_by_itself_after_five_minutes(machines):
    await machines.stop_beside_canary()
    assert await machines.acting_after(100.5) == "1.0"
    (blocker,) = await machines.why()
    assert (blocker.code, blocker.subject, blocker.in_progress) == ("expected_back", "a", True)
    assert "200 s" in blocker.evidence
    assert await machines.acting_after(199) == "1.0"
    assert await machines.acting_after(2) == "2.0"
    assert await machines.why() == ()
    with pytest.raises(RefusedError):
        await machines.start("a")


async def test_the_wait_ends_when_the_node_returns_with_the_new_release(machines):
    await machines.stop_beside_canary()
    await machines.start("a", installed="2.0")
    assert await machines.acting_after(10) == "2.0"


async def test_the_wait_ends_when_the_node_is_excluded(machines):
    await machines.stop_beside_canary()
    assert await machines.acting_after(10) == "1.0"
    await machines.nodes["b"].operations.exclude("a", "ann", "retired", False)
    assert await machines.acting_after(1) == "2.0"
    with pytest.raises(UnknownMemberError):
        await machines.nodes["b"].operations.exclude("c", "ann", "a typo", False)


async def test_a_node_that_returns_and_then_leaves_is_not_expected_again(machines):
    await machines.stop_beside_canary()
    await machines.start("a")
    await machines.stop("a", leave=True)
    assert await machines.acting_after(10) == "2.0"


@pytest.mark.parametrize("has_disk", [True, False])
async def test_the_canary_may_come_first_after_both_nodes_were_down(machines, has_disk):
    await machines.start("a", "b")
    await machines.stop("a", "b")
    if not has_disk:
        machines.cluster.disks.clear()
    await machines.start("b", installed="2.0")
    assert await machines.acting_after(60) == "1.0"
    await machines.start("a")


async def test_the_disk_of_a_canary_that_was_down_for_long_shows_its_upgrade(machines):
    await machines.start("a", "b")
    await machines.stop("b")
    await asyncio.sleep(3600)
    await machines.stop("a")
    await machines.start("b", installed="2.0")
    assert await machines.acting_after(60) == "1.0"


async def test_a_release_that_is_installed_under_a_running_node_counts(machines):
    await machines.start("a", "b")
    machines.nodes["b"].installed_changed("2.0")
    await asyncio.sleep(1)
    await machines.stop("a")
    assert await machines.acting_after(60) == "1.0"


async def test_a_new_master_without_a_disk_continues_the_wait(machines):
    await machines.stop_beside_canary()
    await asyncio.sleep(100)
    await machines.stop("b")
    machines.cluster.disks.clear()
    await machines.start("b", installed="2.0")
    assert await machines.acting_after(150) == "1.0"
    assert await machines.acting_after(60) == "2.0"


@pytest.mark.parametrize("fault", ["restart", "wipe"])
async def test_the_wait_outlasts_a_fault_of_the_store(machines, fault):
    await machines.stop_beside_canary()
    await asyncio.sleep(20)
    getattr(machines.cluster.store, fault)()
    assert await machines.acting_after(250) == "1.0"
    assert await machines.acting_after(40) == "2.0"


async def test_a_wiped_store_learns_again_that_the_canary_was_upgraded_in_place(machines):
    await machines.start("a", "b")
    await machines.upgrade("b")
    machines.cluster.store.wipe()
    await asyncio.sleep(60)
    await machines.stop("a")
    assert await machines.acting_after(60) == "1.0"


async def test_an_announced_raise_is_given_up_for_a_node_that_is_expected_back(machines):
    await machines.start("a", "b")
    await machines.stop("a")
    await machines.stop("b", leave=True)
    await machines.start("c", "d", installed="2.0", bake_s=1)
    await machines.nodes.pop("d").kill()  # it never acknowledges the floor
    await asyncio.sleep(20)
    state = machines.cluster.store.state
    assert state.record.is_raising
    await machines.start("b", installed="2.0")
    await asyncio.sleep(1)
    assert not state.record.is_raising
    await machines.start("a")


async def test_nothing_waits_where_nodes_are_replaced_under_new_names(machines):
    for old, new, version in [
        ("", "blue", "1.0"),
        ("blue", "green", "2.0"),
        ("green", "blue", "3.0"),
    ]:
        await machines.start(new, installed=version)
        await machines.upgrade(new, version)  # a restart is no upgrade in place
        await machines.stop(*old.split())
        assert await machines.acting_after(10) == version


async def test_an_earlier_upgrade_in_place_does_not_delay_a_replacement(machines):
    await machines.start("a")
    await machines.upgrade("a")
    assert await machines.acting_after(10) == "2.0"
    await machines.start("b", installed="3.0")
    await machines.stop("a")
    assert await machines.acting_after(10) == "3.0"


@pytest.mark.parametrize(
    ("settings", "how"),
    [({"on_stop": "leave"}, {}), ({"ephemeral": True}, {}), ({}, {"leave": True})],
)
async def test_nothing_waits_for_a_node_that_was_meant_to_leave(machines, settings, how):
    await machines.start("b")
    await machines.start("a", **settings, bake_s=0)
    await machines.upgrade("b")
    await machines.stop("a", **how)
    assert await machines.acting_after(10) == "2.0"

"""A gate never says "closed" once the migration of its change may have begun (R98)."""

import asyncio
from contextlib import suppress
from random import Random

import pytest

from peerupgrade import Node, RefusedError, Settings, UnansweredGateError, UnavailableError
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.integrations.backlog import guard_job
from peerupgrade.runtime.forks.fork_memory import ForkMemory
from peerupgrade.runtime.node import internals_of

CHANGES = ["titles", "cents"]
BAKE_S = 100


class Shop:
    """Containers that share a table of prices, which a migration converts from euros to cents."""

    def __init__(self, cluster):
        self.cluster, self.prices, self.is_migrated = cluster, [], False

    def release(self, node):
        @node.migration("cents")
        async def to_cents(_context):
            self.prices = [150 for _ in self.prices]
            self.is_migrated = True

    def save(self, node, **options):
        self.prices.append(150 if node.is_active("cents", **options) else 1.5)

    async def start(self, name, release=None, **settings):
        given = {"ephemeral": True, "bake_s": BAKE_S, **settings}
        return await self.cluster.start(name, "", release or self.release, changes=CHANGES, **given)

    async def deploy(self, release=None, **settings):
        """Return a server and a pod, whose bake time has just begun."""
        await self.cluster.start("old", changes=[], ephemeral=True, bake_s=0)
        server = await self.start("server", bake_s=settings.get("bake_s", BAKE_S))
        pod = await self.start("pod", release, **settings)
        await self.cluster.stop("old", leave=True)
        return server, pod


@pytest.fixture
def shop(cluster):
    return Shop(cluster)


@pytest.mark.parametrize("settings", [{"name": "a"}, {"ephemeral": True}])
@pytest.mark.parametrize("fallback", [None, False, True])
def test_a_script_without_a_node_gets_no_answer(settings, fallback):
    node = Node(Settings(changes=CHANGES, store="redis://127.0.0.1:1", **settings))
    with pytest.raises(UnavailableError, match=r"observer.*standalone") as raised:
        node.is_active("cents", fallback=fallback)
    assert not isinstance(raised.value, UnansweredGateError), "a 503 would hide the mistake"


@pytest.mark.parametrize("release", [None, lambda _node: None], ids=["own", "of another program"])
async def test_the_answer_ends_before_the_migration_begins(shop, cluster, release):
    server, pod = await shop.deploy(release)
    cluster.cut_off("pod")
    await cluster.advance(seconds=BAKE_S - 10)
    assert not pod.is_active("cents")
    await cluster.advance(seconds=20)
    assert (server.is_active("cents"), shop.is_migrated) == (True, False)
    with pytest.raises(UnansweredGateError, match="whether cents is active"):
        pod.is_active("cents", fallback=False)
    assert (pod.is_active("titles"), pod.is_active("cents", provisional=True)) == (False, False)
    await server.wait_migrated("cents", 90)
    cluster.reconnect("pod")
    await pod.wait_migrated("cents", 60)
    await cluster.advance(seconds=1)
    assert pod.is_active("cents")


async def test_an_operation_from_before_the_cut_loses_its_answer_too(shop, cluster):
    server, pod = await shop.deploy()
    async with pod.guard():
        assert not pod.is_active("cents")
        cluster.cut_off("pod")
        await server.wait_migrated("cents", 2 * BAKE_S)
        for _ in range(2):
            with pytest.raises(UnansweredGateError):
                pod.is_active("cents")
            cluster.reconnect("pod")
            await cluster.advance(minutes=1)


async def test_a_callback_that_asks_the_gate_lets_its_node_join_and_return(shop, cluster):
    seen = []

    def release(node):
        node.on_acting(lambda *_: seen.append(node.is_active("cents")))

    server, pod = await shop.deploy(release)
    cluster.cut_off("pod")
    await server.wait_migrated("cents", 2 * BAKE_S)
    cluster.reconnect("pod")
    await cluster.advance(minutes=1)
    assert (seen, pod.operating) == ([False, True], "cents")


@pytest.mark.parametrize("minutes", [0, 20])
async def test_a_gate_that_a_hold_keeps_closed_keeps_its_answer(shop, cluster, minutes):
    server, pod = await shop.deploy()
    now_ms = (await server.operations.report()).snapshot.now_ms
    until_ms = minutes and now_ms + minutes * 60_000
    await server.operations.submit(SetHold("ann", "a closer look", until_ms=until_ms))
    await cluster.advance(seconds=10)
    cluster.store.down = True
    await cluster.advance(minutes=19)
    assert not pod.is_active("cents")
    await cluster.advance(minutes=1)
    assert internals_of(pod).lacks_answers == bool(minutes)


@pytest.mark.parametrize("end", ["time", "operator", "return", "wiped store"])
async def test_the_wait_lasts_15_minutes_without_a_bake_time(shop, cluster, end):
    await cluster.start("old", changes=[], ephemeral=True, bake_s=0)
    server, pod = [await shop.start(name, bake_s=0) for name in ("server", "pod")]
    cluster.cut_off("pod")
    await cluster.stop("old", leave=True)
    await cluster.advance(minutes=2)
    if end == "wiped store":
        cluster.store.restart()
        cluster.store.wipe()
    await cluster.advance(minutes=12 if end == "time" else 2)
    blockers = (await server.operations.report()).blockers
    (blocker,) = [one for one in blockers if one.subject == pod.settings.name]
    assert (server.is_active("cents"), pod.is_active("cents")) == (True, False)
    assert all(one.in_progress for one in blockers)
    if end == "operator":
        with pytest.raises(RefusedError, match="--confirm-stopped"):
            await server.operations.exclude(blocker.subject, "ann", "gone", confirm_stopped=False)
        await server.operations.exclude(blocker.subject, "ann", "gone", confirm_stopped=True)
    elif end == "return":
        cluster.reconnect("pod")
    if end != "wiped store":
        await server.wait_migrated("cents", 180)
    assert shop.is_migrated == (end != "wiped store")


async def test_a_named_node_answers_only_for_its_lease_and_delays_nothing(shop, cluster):
    server, pod = await shop.deploy(ephemeral=False, lease_s=30)
    await cluster.advance(seconds=1)
    cluster.cut_off("pod")
    await server.operations.run_command(EndBake("ann"))
    await server.wait_migrated("cents", 90)
    with pytest.raises(UnansweredGateError):
        pod.is_active("cents")


async def test_a_node_that_has_stopped_keeps_only_the_other_answers(shop, cluster):
    _, pod = await shop.deploy()
    await cluster.stop("pod", leave=True)
    assert not pod.is_active("titles")
    with pytest.raises(UnansweredGateError, match="it has stopped"):
        pod.is_active("cents")


async def test_a_node_that_has_failed_calls_no_gate_closed(shop, cluster, monkeypatch):
    _, pod = await shop.deploy()
    monkeypatch.setattr(type(internals_of(pod).connected.core), "handle", None)
    with suppress(TypeError):
        internals_of(pod).connected.driver.feed(object())
    monkeypatch.undo()
    await pod.wait_ended()
    assert pod.is_active("0")
    with pytest.raises(UnansweredGateError, match="it has failed"):
        pod.is_active("titles")


async def test_a_new_worker_inherits_only_the_rest_of_the_time(shop, cluster):
    _, pod = await shop.deploy()
    memory, membership = ForkMemory(), internals_of(pod).membership
    for _ in range(2):
        await cluster.advance(seconds=10)
        memory.update(membership)
        assert memory.recall() == (membership.record, membership.lease.renewed_s)


@pytest.mark.parametrize("is_new", [False, True], ids=["cut off", "started without a store"])
async def test_a_job_begins_only_when_the_gate_has_an_answer(shop, cluster, is_new):
    _, pod = await shop.deploy()
    cluster.store.down = True
    pod = await shop.start("worker") if is_new else pod
    await cluster.advance(seconds=0 if is_new else BAKE_S)

    async def job():
        async with guard_job(pod, None, {}):
            shop.save(pod)

    running = asyncio.create_task(job())
    await cluster.advance(minutes=1)
    assert not running.done()
    cluster.store.down = False
    await running
    assert len(shop.prices) == 1


@pytest.mark.parametrize("seed", range(4))
async def test_no_acknowledged_price_changes_in_a_generated_history(shop, cluster, seed):
    """After the migration, the next release reads every row as cents."""
    rng, names = Random(seed), ["pod"]
    server, _ = await shop.deploy()

    async def start():
        names.append(f"pod{len(names)}")
        await shop.start(names[-1], observer=rng.random() < 0.3)

    async def run_script():
        settings = rng.choice(({"name": "script"}, {"ephemeral": True}))
        script = Node(Settings(changes=CHANGES, store="redis://127.0.0.1:1", **settings))
        with suppress(UnavailableError):
            shop.save(script, fallback=rng.choice((None, False)))

    async def cut_off():
        cluster.cut_off(rng.choice(names))

    async def reconnect():
        cluster.reconnect(rng.choice(names))

    def save_everywhere():
        for node in cluster.nodes.values():
            with suppress(UnansweredGateError):
                shop.save(node)

    for _ in range(16):
        await rng.choices((start, run_script, cut_off, reconnect), (2, 4, 4, 1))[0]()
        await cluster.advance(seconds=rng.uniform(1, 20))
        save_everywhere()
    await server.wait_migrated("cents", 1000)
    await run_script()
    save_everywhere()
    assert set(shop.prices) == {150}

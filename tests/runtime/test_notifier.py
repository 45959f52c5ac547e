"""Notifications: once for the cluster, whatever happens to the masters."""

import asyncio

import pytest

from peerupgrade import ConfigError, Node, Settings
from peerupgrade.core.explain.notifications import POSITION, new_changes
from peerupgrade.core.mastership.election import Mastership
from peerupgrade.core.messages.requests import ReadSnapshot, ReleaseHold, SetHold
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.raising.freezes import AddFreeze
from peerupgrade.core.rollout.commands import StartRollout
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.operators import notifier
from peerupgrade.runtime.operators.receivers import ReceiverError


class Receiver:
    """Receives the notifications of all nodes."""

    def __init__(self):
        self.got, self.fails, self.lingers = [], 0, False
        self.refuse = {}  # by event: how it fails

    def listen(self, name, **options):
        async def receive(notification):
            if self.fails:
                self.fails -= 1
                raise UnavailableError("busy")
            if notification.event in self.refuse:
                await self.refuse[notification.event]()
            self.got.append((name, notification))
            if self.lingers:
                await asyncio.Event().wait()

        return lambda node: node.on_notification(receive, **options)

    def texts(self):
        return [found.text for _, found in self.got]

    def events(self):
        return [found.event for _, found in self.got]


@pytest.fixture
def receiver():
    return Receiver()


async def start(cluster, receiver, *names, **options):
    for name in names:
        await cluster.start(name, "1.0", receiver.listen(name, **options))
    await cluster.advance(seconds=20)


def master(cluster):
    (name,) = [name for name, node in cluster.nodes.items() if node.status().epoch]
    return name


async def test_a_raise_is_told_once_and_in_order(cluster, receiver):
    await start(cluster, receiver, "a", "b", "c", events=["raised", "completed"])
    for name in "abc":
        cluster.nodes[name].installed_changed("2.0")
    await cluster.nodes["a"].wait_migrated("2.0")
    await cluster.advance(minutes=30)
    assert receiver.events() == ["raised", "completed"]
    assert receiver.texts()[0].startswith("raised 1.0 -> 2.0")


async def test_the_next_master_continues_where_the_last_one_was(cluster, receiver):
    await start(cluster, receiver, "a", "b", "c", events=["held", "released", "master"])
    receiver.got.clear()
    receiver.lingers = True  # the master dies before it can note what it has told
    await cluster.nodes["a"].operations.submit(SetHold("ann", "closing"))
    await cluster.advance(seconds=5)
    first = master(cluster)
    await cluster.crash(first)
    receiver.lingers = False
    await cluster.advance(minutes=2)
    (_, told), (other, again), *rest = receiver.got
    assert told == again
    assert told.text == "held (closing)"
    assert told.by == "ann"
    assert other != first
    assert [found.event for _, found in rest] == ["master"]


@pytest.mark.parametrize("speed", [24, pytest.param(1, marks=pytest.mark.trial)])
async def test_a_receiver_that_fails_is_asked_again(cluster, receiver, monkeypatch, speed):
    monkeypatch.setattr(notifier, "_GIVEN_UP_MS", notifier._GIVEN_UP_MS // speed)
    await start(cluster, receiver, "a", events=["held"])
    receiver.fails = 5
    await cluster.nodes["a"].operations.submit(SetHold("ann", "closing"))
    await cluster.advance(minutes=5)
    assert receiver.events() == ["held"]
    receiver.fails = 10**6
    await cluster.nodes["a"].operations.submit(SetHold("ann", "broken"))
    await cluster.advance(hours=24 / speed + 1)  # then it is given up
    receiver.fails = 0
    await cluster.nodes["a"].operations.submit(SetHold("ann", "again"))
    await cluster.advance(minutes=10)
    assert receiver.texts() == ["held (closing)", "held (again)"]


async def reject():
    raise ValueError("no such channel")


@pytest.mark.parametrize("refuse", [reject, asyncio.Event().wait], ids=["fails", "never ends"])
async def test_a_refused_notification_holds_up_no_other(cluster, receiver, refuse):
    await start(cluster, receiver, "a", "b", "c", events=["held", "released"])
    receiver.refuse["held"] = refuse
    await cluster.nodes["a"].operations.submit(SetHold("ann", "closing"))
    await cluster.advance(seconds=5)
    await cluster.nodes["a"].operations.submit(ReleaseHold("ann", ""))
    await cluster.advance(minutes=3)
    assert receiver.events() == ["released"]
    receiver.refuse.clear()
    await cluster.crash(master(cluster))  # the next one repeats it
    await cluster.advance(minutes=10)
    assert receiver.events() == ["released", "held"]


async def test_notifications_arrive_in_order_after_an_outage_of_the_receiver(cluster, receiver):
    await start(cluster, receiver, "a", events=["held", "released"])
    receiver.fails = 10**6
    for reason in ("closing", "audit"):
        await cluster.nodes["a"].operations.submit(SetHold("ann", reason))
        await cluster.advance(minutes=20)
    receiver.fails = 0
    await cluster.nodes["a"].operations.submit(ReleaseHold("ann", ""))
    await cluster.advance(minutes=1)
    assert receiver.events() == ["held", "held", "released"]
    assert receiver.texts()[:2] == ["held (closing)", "held (audit)"]


async def test_what_holds_the_upgrade_for_long_is_told_once_until_it_ends(cluster, receiver):
    await start(cluster, receiver, "a", "b", events=["blocked"], blocked_s=300)
    cluster.nodes["a"].installed_changed("2.0")
    await cluster.advance(minutes=4)
    assert receiver.got == []
    await cluster.advance(minutes=2)
    assert len(receiver.got) == 1
    assert "b" in receiver.texts()[0]
    await cluster.crash(master(cluster))
    await cluster.advance(hours=1)
    blocked = [text for text in receiver.texts() if "1.0" in text]
    assert len(blocked) == 1


async def test_a_store_that_was_away_loses_nothing(cluster, receiver):
    await start(cluster, receiver, "a", "b", events=["held", "released"])
    await cluster.nodes["a"].operations.submit(SetHold("ann", "closing"))
    cluster.store.down = True
    await cluster.advance(seconds=30)
    cluster.store.down = False
    await cluster.advance(minutes=2)
    assert receiver.events() == ["held"]


def test_wrong_use_is_explained():
    node = Node(Settings(name="a", installed="1.0"))
    with pytest.raises(ConfigError, match="there is no event 'raisen'"):
        node.on_notification(print, events=["raisen"])
    with pytest.raises(ConfigError, match="instead of a function"):
        node.on_notification("print")
    node.on_notification(print)
    with pytest.raises(ConfigError, match="already has a callback"):
        node.on_notification(print)


async def test_a_node_stops_whatever_its_notifier_does(cluster, receiver):
    await start(cluster, receiver, "a", "b", events=["held", "released"])
    await cluster.nodes["a"].operations.submit(SetHold("ann", "closing"))
    async with asyncio.timeout(120):
        await cluster.stop_all()


async def test_a_receiver_that_asks_for_a_pause_gets_it(cluster, receiver):
    """Also from newer notifications."""
    called = []

    async def refuse():
        called.append("again")
        raise ReceiverError("busy", hint="", pause_s=600)

    receiver.refuse = {"held": refuse, "released": refuse}
    await start(cluster, receiver, "a", events=["held", "released"])
    await cluster.nodes["a"].operations.submit(SetHold("ann", "closing"))
    await cluster.advance(minutes=2)
    await cluster.nodes["a"].operations.submit(ReleaseHold("ann"))
    await cluster.advance(minutes=7)
    assert len(called) == 1
    receiver.refuse = {}
    await cluster.advance(minutes=10)
    assert receiver.events() == ["held", "released"]


async def test_a_dead_host_is_told_although_no_upgrade_waits_for_it(cluster, receiver):
    await start(cluster, receiver, "a", "b", events=["blocked"], blocked_s=60)
    await cluster.crash("b")
    await cluster.advance(seconds=50)
    assert receiver.got == []
    await cluster.advance(minutes=30)
    (text,) = receiver.texts()
    assert text.startswith("b is unreachable")


async def test_a_wait_that_ends_by_itself_is_not_told(cluster, receiver):
    await start(cluster, receiver, "a", events=["blocked"], blocked_s=60)
    operations = cluster.nodes["a"].operations
    await operations.run_command(AddFreeze("2000-01-01..2099-01-01", "ann", "holidays"))
    cluster.nodes["a"].installed_changed("2.0")
    await cluster.advance(minutes=30)
    assert [one.code for one in operations.cached_report().blockers] == ["frozen"]
    assert receiver.got == []


async def test_equal_blockers_of_several_nodes_are_sent_as_one(cluster, receiver):
    await start(cluster, receiver, "n1", "n2", "n3", events=["blocked"])
    cluster.nodes["n1"].installed_changed("2.0")
    await cluster.advance(minutes=30)
    (text,) = receiver.texts()
    assert "n2 and n3 have 1.0" in text
    assert "install 2.0 on n2 and n3" in text


@pytest.mark.parametrize(
    ("others", "messages", "said"),
    [(2, 2, "n1 has 1.1"), (8, 1, "similar blockers hold for n1, n2, n3, n4, n5 and 2 more")],
    ids=["a few: one by one", "many: as one"],
)
async def test_different_blockers_of_one_kind(cluster, receiver, others, messages, said):
    await start(cluster, receiver, "a", events=["blocked"])
    for number in range(1, others + 1):
        await cluster.start(f"n{number}", f"1.{number}")
    await cluster.advance(minutes=30)
    assert len(receiver.texts()) == messages
    assert "a has 1.0" in receiver.texts()[0]
    assert said in receiver.texts()[-1]


@pytest.mark.parametrize("step", ["prepare", "drain", "install"])
@pytest.mark.parametrize("dies", [False, True], ids=["hangs", "dies"])
async def test_a_node_without_gossip_that_never_ends_a_step_is_told(cluster, receiver, step, dies):
    async def never_ends(_context):
        await asyncio.Event().wait()

    await start(cluster, receiver, "a", events=["blocked"], blocked_s=60)
    await cluster.start("b", "1.0", lambda node: node.on_turn(step)(never_ends))
    operations = cluster.nodes["a"].operations
    await operations.run_command(StartRollout(parse_version("2.0"), "ann"))
    await cluster.advance(seconds=5)
    if dies:
        await cluster.crash("b")
        await cluster.advance(minutes=6)
        assert any("it last reached the store" in text for text in receiver.texts())
    else:
        await cluster.advance(minutes=14)
        assert receiver.got == []  # the step may take that long
        await cluster.advance(minutes=2)
        (text,) = receiver.texts()
        assert "peerupgrade upgrade skip b" in text
    assert not any("no action" in one.remedy for one in operations.cached_report().blockers)


async def test_a_master_that_nobody_takes_over_from_is_told(cluster, receiver, monkeypatch):
    await start(cluster, receiver, "a", events=["blocked", "master"], blocked_s=60)
    await cluster.start("b", "2.0")
    await cluster.advance(seconds=5)
    receiver.got.clear()
    contend = Mastership.contend  # b is alive, but never gets the lock
    monkeypatch.setattr(
        Mastership, "contend", lambda one, now: [] if one.node_id == "b" else contend(one, now)
    )
    operations = cluster.nodes["a"].operations
    await operations.run_command(StartRollout(parse_version("2.0"), "ann"))
    await cluster.advance(minutes=10)
    assert receiver.events() == ["master", "blocked"]  # it is elected again and again
    assert receiver.texts()[1].startswith("a is next, and waits until another node is master")
    assert not any("no action" in one.remedy for one in (await operations.report()).blockers)


async def test_a_new_master_tells_as_soon_as_it_has_read_the_store(cluster, receiver, monkeypatch):
    node = await cluster.start("a", "1.0", receiver.listen("a", events=["held"]), lock_ttl_s=3)
    await cluster.advance(seconds=20)
    store = node.operations.ports.store
    call = store.call

    async def read_slowly(request):
        if isinstance(request, ReadSnapshot):
            await asyncio.sleep(0.5)
        return await call(request)

    await node.operations.resign()
    await node.operations.submit(SetHold("ann", "closing"))
    monkeypatch.setattr(store, "call", read_slowly)
    await cluster.advance(seconds=6)
    assert receiver.events() == ["held"]


@pytest.mark.parametrize(
    ("kind", "by", "ago_ms", "is_told"),
    [
        ("master", "a", 6_000, False),
        ("master", "b", 6_000, True),
        ("master", "a", 300_000, True),
        ("held", "a", 6_000, True),
    ],
    ids=["at once", "after another master", "after five minutes", "after another change"],
)
def test_a_repeated_election_is_left_out(kind, by, ago_ms, is_told):
    entry = {"id": "2", "kind": "master", "by": "a", "at_ms": "300000"}
    entry |= dict.fromkeys(("before", "after", "inputs"), "")
    earlier = entry | {"id": "1", "kind": kind, "by": by, "at_ms": str(300_000 - ago_ms)}
    assert bool(new_changes([entry, earlier], {POSITION: "1"}, ["master"], 300_000)) == is_told

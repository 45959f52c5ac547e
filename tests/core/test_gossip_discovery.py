"""How nodes find others to gossip with."""

from random import Random

from peerupgrade.core.gossip.machine import Gossip, GossipConfig
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages.broadcasts import MemberExcluded
from peerupgrade.core.messages.effects import CallStore, PersistedState, SendPacket, Timer
from peerupgrade.core.messages.inputs import BroadcastReceived, TimerFired
from peerupgrade.core.messages.packets import Condition, Digest, Heartbeat, Table
from peerupgrade.core.messages.replies import Failed, SeedsFound
from peerupgrade.core.messages.requests import FindSeeds
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.node import MastershipConfig, NodeCore
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

HERE, THERE, FAR = "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"
ME = Heartbeat("a", 1, 0, "1.0", "0", HERE)
OTHER = Heartbeat("b", 2, 1, "1.0", "0", THERE)


def started(**config):
    gossip = Gossip(GossipConfig(HERE, **config), Random(1), Timers())
    assert asked(gossip.update_own(0.0, ME))
    return gossip


def asked(effects):
    return [
        one for one in effects if isinstance(one, CallStore) and isinstance(one.request, FindSeeds)
    ]


def introduced(effects):
    return [
        one.to for one in effects if isinstance(one, SendPacket) and isinstance(one.packet, Table)
    ]


def probed(gossip, until_s):
    """The probes of a while; gives when the store was asked."""
    now, when = 0.0, []
    while now < until_s:
        now += 0.5
        if asked(gossip.probe(now)):
            when.append(now)
    return when


def found(gossip):
    """It has heard from `b`."""
    gossip.receive(1.0, Table("b", Digest(), (OTHER,)))
    return gossip


def test_it_asks_until_another_node_answers():
    gossip = started()
    assert introduced(gossip.replied(0.0, SeedsFound((THERE,)))) == [THERE]
    assert probed(gossip, 6.5) == [2.0, 4.0, 6.0]
    assert introduced(gossip.replied(6.5, Failed("away"))) == []


def test_configured_addresses_are_used_without_the_store():
    gossip = started(join=(FAR,))
    assert introduced(gossip.replied(0.0, Failed("away"))) == [FAR]
    assert introduced(gossip.replied(0.0, SeedsFound((THERE,)))) == [FAR, THERE]


def test_a_new_admission_starts_a_new_search():
    gossip = found(started())
    assert not asked(gossip.update_own(2.0, replace(ME, operating="1.0")))
    assert asked(gossip.update_own(2.5, replace(ME, incarnation=4)))
    assert introduced(gossip.replied(2.5, SeedsFound((FAR,)))) == [FAR]


def test_the_search_ends_when_another_node_is_found():
    gossip = found(started())
    assert probed(gossip, 300.0) == []


def test_a_single_node_stops_searching():
    gossip = started()
    assert introduced(gossip.replied(0.0, SeedsFound(()))) == []
    assert probed(gossip, 300.0) == []


def members(*addresses):
    return {at: member(at, gossip=at) for at in addresses} | {"b": member("b", gossip=THERE)}


def test_a_master_contacts_unknown_members():
    gossip = found(started())
    assert introduced(gossip.introduce_members(2.0, members(FAR))) == [FAR]
    assert introduced(gossip.introduce_members(6.9, members(FAR))) == []
    assert introduced(gossip.introduce_members(200.0, members(""))) == []


def test_a_master_soon_contacts_a_member_that_has_found_nobody():
    """A restarted store has no addresses for the first node that reaches it."""
    gossip = found(started())
    assert introduced(gossip.introduce_members(2.0, members())) == []
    assert introduced(gossip.introduce_members(7.0, members(FAR))) == [FAR]


def test_a_master_contacts_a_node_that_has_left_only_if_it_has_joined_again():
    for incarnation, greeted in ((OTHER.incarnation, []), (OTHER.incarnation + 1, [THERE])):
        gossip = found(started())
        gossip.excluded(1.5, "b", OTHER.incarnation)
        listed = {"b": replace(member("b", gossip=THERE), incarnation=incarnation)}
        assert introduced(gossip.introduce_members(2.0, listed)) == greeted


def test_a_master_contacts_no_members_of_the_cluster_that_its_store_was_copied_from():
    """They have been silent since the server of this store began."""
    gossip = found(started())
    assert introduced(gossip.introduce_members(2.0, members(FAR), unverified_since_ms=1)) == []


def test_a_master_ignores_the_members_of_other_networks():
    gossip = found(started(network="here"))
    places = {"127.0.0.1:1": "here", "127.0.0.1:2": "", "127.0.0.1:3": "there", FAR: "here"}
    listed = {at: member(at, gossip=at, loopback=place) for at, place in places.items()}
    for at_s in (2.0, 7.0):
        greeted = set(introduced(gossip.introduce_members(at_s, listed)))
        assert greeted == {"127.0.0.1:1", "127.0.0.1:2"}
    assert set(gossip.roster.heartbeats) == {"a", "b", *greeted}


def test_a_failed_node_is_forgotten_once_it_has_moved_to_another_network():
    gossip = found(started(network="here"))
    gossip.roster.update(replace(OTHER, condition=Condition.FAILED))
    for place, condition in (("here", Condition.FAILED), ("there", Condition.LEFT)):
        gossip.forget_non_members(2.0, {"b": member("b", gossip="127.0.0.1:1", loopback=place)})
        assert gossip.roster.heartbeats["b"].condition is condition


def test_a_member_that_never_answers_fails():
    """It may have died before all nodes that knew it started again."""
    gossip = found(started())
    gossip.introduce_members(2.0, members(FAR))
    assert FAR not in gossip.roster.heartbeats
    gossip.introduce_members(7.0, members(FAR))
    assert gossip.roster.heartbeats[FAR].condition is Condition.ALIVE
    now = 7.0
    while now < 60.0:
        now = max(now + 0.01, gossip.detector.due_s or now)
        gossip.probe(now)
        gossip.expire_suspicions(now)
    assert gossip.roster.heartbeats[FAR].condition is Condition.FAILED


def test_an_assumed_member_is_replaced_by_its_own_heartbeat():
    gossip = found(started())
    for at_s in (2.0, 7.0):
        gossip.introduce_members(at_s, members(FAR))
    own = replace(OTHER, id=FAR, incarnation=1, number=1, address=FAR, installed="2.0")
    assert gossip.roster.update(own)
    assert gossip.roster.heartbeats[FAR] == own


def test_a_master_contacts_few_members_at_a_time():
    gossip = found(started())
    many = [f"10.0.1.{number}:1" for number in range(100)]
    first, second = (introduced(gossip.introduce_members(at, members(*many))) for at in (2.0, 7.0))
    assert len(set(first)) == 6
    assert set(first) != set(second)


def node(name, address):
    """A core node that has been admitted, with gossip."""
    made = NodeCore(
        NodeConfig(name, V("1.0"), V("0")),
        MastershipConfig(),
        PersistedState(),
        Random(1),
        gossiping=GossipConfig(address),
    )
    made.gossip.update_own(0.0, replace(ME, id=name, address=address))
    return made


def test_a_probing_master_contacts_unknown_members():
    one, fired = node("a", HERE), TimerFired(Timer.PROBE, 0)
    for is_master in (False, True):
        if is_master:
            one.master.epoch, one.master.known.snapshot = (
                1,
                snapshot(record(), *members(FAR).values()),
            )
        token = one.timers.set(Timer.PROBE, 1.0).token
        effects = one.handle(1.0, replace(fired, token=token))
        assert (FAR in introduced(effects)) is is_master


def test_an_excluded_node_is_gone_for_gossip():
    one = node("a", HERE)
    one.gossip.roster.update(OTHER)
    one.gossip.roster.update(replace(OTHER, condition=Condition.FAILED, reported_by="c"))
    one.handle(
        1.0,
        BroadcastReceived(MemberExcluded(OTHER.id, OTHER.incarnation), on_members_channel=False),
    )
    assert one.gossip.roster.heartbeats[OTHER.id].condition is Condition.LEFT

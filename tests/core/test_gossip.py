"""Gossip of many nodes in virtual time."""

from collections import Counter
from random import Random

import pytest

from benchmarks.gossip_crowd import GossipCrowd
from peerupgrade.core.gossip.machine import newer_record_in
from peerupgrade.core.messages.effects import Emit, SendPacket
from peerupgrade.core.messages.packets import Condition, Digest, Update
from peerupgrade.core.model.member import MembershipState
from tests.core.builders import record
from tests.support.values import replace

V2, V3 = "2.0", "3.0"
BUDGET = 11  # packets of each node for one change: a few more than the copies


def crowd(count, seed=1, **how):
    made = GossipCrowd(Random(seed), **how)
    made.gather(count)
    made.run(2.0)
    return made


def conditions(made, of):
    return {
        made.nodes[name].roster.heartbeats[of].condition
        for name in made.nodes
        if name != of and name not in made.dead
    }


def told(made, event):
    return [(node, detail) for _, node, found, detail in made.events if found == event]


@pytest.mark.parametrize("loss", [0.0, 0.2])
@pytest.mark.parametrize("count", [2, 20, 150])
def test_a_change_reaches_every_node_at_constant_cost(count, loss):
    made = GossipCrowd(Random(1), loss=loss)
    made.gather(count, probing=False)
    made.install("n000001", V2)
    made.run(5.0)
    knowing = [
        name
        for name, node in made.nodes.items()
        if node.roster.heartbeats["n000001"].installed == V2
    ]
    assert len(knowing) >= count * (1.0 if loss == 0 else 0.99)
    assert sum(made.sent.values()) <= BUDGET * count


def test_the_last_new_version_is_forwarded_after_the_raise_has_begun():
    made = GossipCrowd(Random(1))
    made.gather(5, probing=False)

    def packets_of(name):
        node = made.nodes[name]
        serving = {"membership": MembershipState.SERVING, "operating": "1.0"}
        effects = node.update_own(made.agenda.now_s, replace(node.me, installed=V2, **serving))
        made.carry_out(name, effects)
        made.run(made.agenda.now_s + 0.3)
        return sum(isinstance(effect, SendPacket) for effect in effects)

    assert [packets_of(name) for name in made.nodes] == [4, 4, 4, 4, 0]
    assert {one.roster.heartbeats["n000004"].installed for one in made.nodes.values()} == {V2}


def test_lost_news_is_repaired_by_the_next_pings():
    made = crowd(5)
    made.parted = frozenset({"n000000"})
    made.install("n000001", V2)
    made.run(2.4)
    assert made.nodes["n000000"].roster.heartbeats["n000001"].installed != V2
    made.parted = frozenset()
    made.run(4.0)
    assert made.nodes["n000000"].roster.heartbeats["n000001"].installed == V2
    assert len({node.roster.digest for node in made.nodes.values()}) == 1


@pytest.mark.parametrize("count", [2, 5, 30])
def test_a_dead_node_fails(count):
    made = crowd(count)
    made.dead.add("n000001")
    made.run(10.0)
    assert conditions(made, "n000001") == {Condition.FAILED}
    assert {detail.split()[0] for _, detail in told(made, "node failed")} == {"n000001"}


def test_another_cluster_of_this_name_is_not_heard():
    """A machine has got the address that a node of this cluster had."""
    made = crowd(2)
    own = made.nodes["n000000"]
    own.record = record(generation="g")
    stranger = replace(own.roster.heartbeats["n000001"], id="stranger")
    for generation, is_known in (("other", False), ("g", True)):
        own.receive(3.0, Update("stranger", Digest(generation), (stranger,)))
        assert ("stranger" in own.roster.heartbeats) is is_known


def test_packet_loss_causes_no_lasting_accusation():
    made = crowd(20, loss=0.05)
    made.run(120.0)
    assert not told(made, "node failed")


def test_a_short_pause_is_no_failure():
    made = crowd(10)
    made.stopped["n000003"] = 2.4
    made.run(10.0)
    assert not told(made, "node failed")


def test_a_node_that_was_suspended_accuses_no_others():
    made = crowd(10)
    for name in list(made.nodes)[:9]:
        made.stopped[name] = 30.0  # the last one gives them up, and they come back
    made.run(60.0)
    accused = {detail.split()[0] for _, detail in told(made, "node suspected")}
    assert "n000009" not in accused


def test_a_partitioned_cluster_reunites():
    made = crowd(8)
    half = frozenset(list(made.nodes)[:4])
    made.parted = half
    made.run(12.0)
    assert conditions(made, "n000007") == {Condition.ALIVE, Condition.FAILED}
    made.parted = frozenset()
    made.run(40.0)
    for name in made.nodes:
        assert conditions(made, name) == {Condition.ALIVE}
    assert told(made, "node recovered")


def test_a_node_that_leaves_is_forgotten_and_not_failed():
    made = crowd(5)
    made.carry_out("n000002", made.nodes["n000002"].leave(2.0))
    made.dead.add("n000002")
    made.run(10.0)
    assert conditions(made, "n000002") == {Condition.LEFT}
    assert not told(made, "node failed")
    made.run(90.0)
    assert all(
        "n000002" not in made.nodes[name].roster.heartbeats
        for name in made.nodes
        if name not in made.dead
    )


def test_a_node_that_leaves_again_under_an_earlier_incarnation_is_forgotten():
    """The store had lost the later incarnation."""
    made = crowd(2)
    made.dead.add("n000001")
    node, known = made.nodes["n000000"], made.nodes["n000001"].me
    for incarnation in (9, 5):
        left = replace(known, incarnation=incarnation, condition=Condition.LEFT)
        packet = Update("n000001", Digest(), (left,))
        made.carry_out("n000000", node.receive(2.0, packet))
    made.run(90.0)
    assert "n000001" not in node.roster.heartbeats


def test_an_excluded_failed_node_is_forgotten_everywhere():
    made = crowd(5)
    made.dead.add("n000001")
    made.run(10.0)
    incarnation = made.nodes["n000001"].me.incarnation
    node = made.nodes["n000000"]
    made.carry_out("n000000", node.excluded(10.0, "n000001", incarnation - 1))
    made.run(11.0)
    assert conditions(made, "n000001") == {Condition.FAILED}  # that start is not meant
    made.carry_out("n000000", node.excluded(11.0, "n000001", incarnation))
    made.run(12.0)
    assert conditions(made, "n000001") == {Condition.LEFT}
    made.run(80.0)
    assert all("n000001" not in one.roster.heartbeats for one in list(made.nodes.values())[2:])


def test_an_excluded_node_refutes_while_it_is_alive():
    made = crowd(5)
    incarnation = made.nodes["n000001"].me.incarnation
    node = made.nodes["n000000"]
    made.carry_out("n000000", node.excluded(2.0, "n000001", incarnation))
    made.run(4.0)
    assert conditions(made, "n000001") == {Condition.ALIVE}


@pytest.mark.parametrize("condition", [Condition.ALIVE, Condition.FAILED])
def test_a_later_start_that_the_store_has_lost_is_replaced_everywhere(condition):
    made = crowd(4)
    node, me = made.nodes["n000001"], made.nodes["n000001"].me
    lost = replace(me, incarnation=me.incarnation + 5, number=7, installed=V2, condition=condition)
    for name in ("n000000", "n000002"):
        made.nodes[name].roster.update(lost)
    made.run(20.0)
    heard_s = node.later_start_heard_s
    assert node.registration_confirmed(20.0, heard_s - 0.1) == []  # asked too early
    assert {made.nodes[name].roster.heartbeats[me.id].installed for name in made.nodes} > {V2}
    made.carry_out(me.id, node.registration_confirmed(20.0, heard_s))
    made.run(24.0)
    assert all(one.roster.heartbeats[me.id] == node.me for one in made.nodes.values())
    assert (node.me.installed, node.me.condition) == (me.installed, Condition.ALIVE)


def test_a_late_packet_of_an_earlier_start_changes_nothing():
    made = crowd(3)
    node, me = made.nodes["n000000"], made.nodes["n000001"].me
    later = replace(me, incarnation=me.incarnation + 5)
    node.roster.update(later)
    for sender in ("n000001", "n000002"):
        node.receive(2.0, Update(sender, Digest(), (me,)))
    assert node.roster.heartbeats["n000001"] == later


def test_a_restart_differs_from_a_failure():
    made = crowd(5)
    node = made.nodes["n000001"]
    made.carry_out("n000001", node.update_own(2.0, replace(node.me, incarnation=2)))
    made.run(4.0)
    assert len(told(made, "node restarted")) == 4
    assert not told(made, "node failed")


def test_a_new_version_is_reported_by_every_node_even_after_an_absence():
    made = crowd(3)
    made.install("n000001", V2)
    made.run(3.0)
    said = "n000001: 2.0, was 1.0"
    assert sorted(told(made, "node installed")) == [(name, said) for name in sorted(made.nodes)]
    gossip = made.nodes["n000000"]
    known = gossip.roster.heartbeats["n000001"]
    failed = replace(known, condition=Condition.FAILED, reported_by="n000002")
    again = replace(known, number=known.number + 1, installed=V3)
    emitted = [
        effect
        for heard in (failed, again)
        for effect in gossip.receive(3.0, Update("n000002", Digest(), (heard,)))
        if isinstance(effect, Emit)
    ]
    assert [one.event for one in emitted] == ["node failed", "node recovered", "node installed"]


def test_traffic_at_rest_does_not_grow_with_the_cluster():
    per_node = {}
    for count in (5, 40):
        made = crowd(count)
        made.sent.clear()
        made.run(42.0)
        per_node[count] = sum(made.sent.values()) / count / 40
        assert set(made.sent) == {"Ping", "Ack"}
    assert per_node[40] <= per_node[5] * 1.05


def test_a_record_spreads_by_gossip_if_publish_subscribe_fails():
    made = crowd(100)
    made.commit("n000000", record(revision=7))
    made.run(2.2)
    assert all(node.record is not None for node in made.nodes.values())


def test_a_known_record_costs_few_packets():
    made = crowd(100)
    known = record(revision=7)
    for name, node in made.nodes.items():
        made.carry_out(name, node.record_applied(2.0, known, master=name == "n000000"))
    carried_ = Counter()
    made.on_packet = lambda name, packet: carried_.update([getattr(packet, "record", None)])
    made.run(2.3)
    assert 0 < carried_[known] <= 8


def test_a_record_that_publish_subscribe_delivers_travels_later_and_only_if_no_other_follows():
    made, sent_s = crowd(5), {}
    made.on_packet = lambda _name, packet: sent_s.setdefault(
        getattr(packet, "record", None), made.agenda.now_s
    )
    master = made.nodes["n000000"]
    first, last, lost = (record(revision=revision) for revision in (7, 8, 9))
    for committed in (first, last):
        made.commit("n000000", committed)
        master.record_received(committed)
        made.run(made.agenda.now_s + 0.02)
    assert not {first, last} & sent_s.keys()
    made.run(made.agenda.now_s + 0.1)
    made.commit("n000000", lost)
    committed_s = made.agenda.now_s
    made.run(committed_s + 0.02)
    assert first not in sent_s
    assert last in sent_s
    assert sent_s[lost] < committed_s + 0.02


def test_a_record_is_not_relayed_while_the_reply_to_its_successor_is_under_way():
    made, sent = crowd(5), set()
    made.on_packet = lambda _name, packet: sent.add(getattr(packet, "record", None))
    floor, raised = record(revision=7), record(revision=8)
    made.commit("n000000", floor)
    for heard in (floor, raised):
        made.nodes["n000000"].record_received(heard)
    made.run(made.agenda.now_s + 0.02)
    assert floor not in sent


def test_an_older_or_foreign_record_is_ignored():
    known = record(revision=7)

    def of(found):
        return newer_record_in(Update("a", Digest(), record=found), known)

    assert of(record(revision=8)) is not None
    assert of(record(revision=7)) is None
    assert of(record(revision=6)) is None
    assert of(replace(record(revision=8), generation="another")) is None
    assert newer_record_in(Update("a", Digest(), record=known), None) is None


def test_a_ping_for_the_previous_owner_of_an_address_is_ignored():
    made = crowd(3)
    ping = made.nodes["n000001"]._ping("n000002", None)[0].packet
    assert made.nodes["n000000"].receive(2.0, replace(ping, sender="n000001")) == []

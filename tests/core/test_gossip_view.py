"""Gossip as operators see it."""

from random import Random

import pytest

from benchmarks.gossip_crowd import GossipCrowd
from peerupgrade.core.explain.missing_members import with_missing_members, with_signs_of_life
from peerupgrade.core.explain.why import find_blockers, with_consistent_advice
from peerupgrade.core.gossip.roster import Roster
from peerupgrade.core.gossip.view import observe
from peerupgrade.core.liveness.verdicts import Liveness, judge
from peerupgrade.core.liveness.witness import Witness
from peerupgrade.core.messages.packets import Condition
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import UpgradeInProgress
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnStep
from peerupgrade.core.raising.blockers import all_blockers, raise_blockers
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

ASKED, DEAD = "n000000", "n000001"


@pytest.fixture
def crowd():
    made = GossipCrowd(Random(1))
    made.gather(4)
    made.run(5.0)
    return made


def gossiper(*words, **changes):
    """A member that has never checked in with the store, so that gossip alone judges it."""
    return member(*words, check_in_ms=0, checked_in_at_ms=0, **changes)


def judged(view, gossip):
    witness = Witness(Roster(not_alive=gossip.not_alive))
    witness.follow_gossip(0.0)
    return judge(view, witness.evidence(0.0, view.now_ms))


def with_unreachable_members(blockers, view, gossip, now_ms):
    return with_missing_members(blockers, view, judged(view, gossip), gossip, now_ms)


def with_gossip_evidence(blockers, gossip):
    return with_signs_of_life(blockers, None, Liveness(), gossip)


def seen(made):
    return observe(ASKED, made.nodes[ASKED], made.agenda.now_s)


def test_a_node_that_answers_is_alive_and_measured(crowd):
    sightings = seen(crowd).sightings
    assert set(sightings) == set(crowd.nodes)
    for name, sighting in sightings.items():
        assert sighting.heartbeat.condition is Condition.ALIVE
        if name == ASKED:
            assert (sighting.last_contact_s, sighting.rtt_s) == (None, None)
        else:
            assert 0 <= sighting.last_contact_s < 3
            assert sighting.rtt_s > 0


def test_the_last_contact_of_a_failed_node_stays_known(crowd):
    crowd.dead.add(DEAD)
    died_s = crowd.agenda.now_s
    crowd.run(20.0)
    sighting = seen(crowd).sightings[DEAD]
    assert sighting.heartbeat.condition is Condition.FAILED
    assert sighting.heartbeat.reported_by in crowd.nodes
    assert sighting.last_contact_s >= crowd.agenda.now_s - died_s


def test_a_node_that_left_is_forgotten(crowd):
    crowd.nodes[ASKED].receive(crowd.agenda.now_s, farewell(crowd))
    assert seen(crowd).sightings[DEAD].heartbeat.condition is Condition.LEFT
    crowd.dead.add(DEAD)
    crowd.run(90.0)
    assert DEAD not in seen(crowd).sightings
    assert DEAD not in crowd.nodes[ASKED].detector.contacts


def farewell(made):
    return made.nodes[DEAD].leave(made.agenda.now_s)[0].packet


def test_blockers_about_members_show_the_evidence_of_gossip(crowd):
    crowd.dead.add(DEAD)
    crowd.run(20.0)
    gossip = seen(crowd)
    now = record(upgrade=UpgradeInProgress("1.0", 900_000), hold=Hold("ann", "closing", 1, 0))
    members = [
        member(ASKED, "1.0"),
        gossiper(DEAD, "1.0"),
        gossiper("n000002", "2.0"),
        gossiper("stranger", "1.0"),
    ]
    view = snapshot(now, *members)
    plain = all_blockers(view, view.now_ms)
    found = {(one.code, one.subject): one.evidence for one in with_gossip_evidence(plain, gossip)}
    assert f"{ASKED} has not heard from it for 15 s" in found["older_version", DEAD]
    assert found["older_version", "stranger"].endswith("n000000 does not know it by gossip")
    assert ";" not in found["older_version", ASKED]  # it knows itself
    assert found["hold", ""] == "ann holds the acting version: closing"
    assert [(one.code, one.subject) for one in plain] == list(found)  # it only shows


def test_a_failed_node_is_no_blocker_by_itself(crowd):
    crowd.dead.add(DEAD)
    crowd.run(20.0)
    view = snapshot(record(), *(gossiper(name, "2.0") for name in crowd.nodes))
    assert with_gossip_evidence(raise_blockers(view, view.now_ms), seen(crowd)) == []


def test_suspected_and_failed_nodes_are_unreachable():
    names = [f"n{number:06}" for number in range(4)]
    made = GossipCrowd(Random(1))
    made.gather(4, probing=False)
    roster = made.nodes[ASKED].roster
    for name, condition in zip(names[1:], list(Condition)[1:], strict=True):
        roster.update(replace(roster.heartbeats[name], condition=condition))
    view = snapshot(record(), *map(gossiper, names))
    assert judged(view, seen(made)).unreachable == {names[1], names[2]}  # the last one has left


def test_a_failed_member_is_shown_without_an_upgrade(crowd):
    crowd.dead.add(DEAD)
    crowd.run(20.0)
    gossip = seen(crowd)
    view = snapshot(record(), *(gossiper(name) for name in crowd.nodes), now_ms=9_000_000)
    plain = find_blockers(view, view.now_ms)
    assert plain == []
    (told,) = with_gossip_evidence(
        with_unreachable_members(plain, view, gossip, view.now_ms), gossip
    )
    assert (told.code, told.subject) == ("unresponsive", DEAD)
    assert 14_000 < view.now_ms - told.since_ms < 20_000
    assert "has not heard from it" in told.evidence
    away = replace(view.members[DEAD], membership=MembershipState.AWAY)
    stopped = replace(view, members={**view.members, DEAD: away})
    assert with_unreachable_members([], stopped, gossip, view.now_ms) == []


def test_a_blocker_of_a_dead_member_begins_with_its_last_contact(crowd):
    crowd.dead.add(DEAD)
    crowd.run(20.0)
    gossip, begun = seen(crowd), Rollout("3.9", V("2.0"), "ann", "new", 1)
    members = [gossiper(name, changed_at_ms=1) for name in crowd.nodes]
    view = snapshot(record(rollout=begun), *members, now_ms=9_000_000)
    plain = find_blockers(view, view.now_ms, judged(view, gossip))
    found = with_unreachable_members(plain, view, gossip, view.now_ms)
    (told,) = [one for one in found if one.subject == DEAD]
    assert told.code == "member_down"
    assert 14_000 < view.now_ms - told.since_ms < 20_000


@pytest.mark.parametrize(("minutes", "needs_action"), [(1, False), (6, True)])
def test_a_member_that_does_not_return_from_its_upgrade_needs_an_operator(
    crowd, minutes, needs_action
):
    crowd.dead.add(DEAD)
    crowd.run(60.0 * minutes)
    gossip, turn = seen(crowd), Turn("3.10", DEAD, V("2.0"), 2)
    begun = Rollout("3.9", V("2.0"), "ann", "new", 1, turns=(turn,))
    work = TurnProgress("3.10", V("2.0"), V("1.0"), TurnStep.INSTALL)
    away = gossiper(DEAD, membership=MembershipState.AWAY, turn_progress=work)
    others = [gossiper(name) for name in crowd.nodes if name != DEAD]
    view = snapshot(record(rollout=begun), away, *others, now_ms=9_000_000)
    plain = find_blockers(view, view.now_ms, judged(view, gossip))
    found = with_consistent_advice(with_unreachable_members(plain, view, gossip, view.now_ms))
    missed = [one.subject for one in found if one.code == "unresponsive"]
    assert missed == [DEAD] * needs_action
    (rollout,) = [one for one in found if one.code == "rollout"]
    assert rollout.remedy.startswith("no action needed") != needs_action


@pytest.mark.parametrize(("minutes", "is_missed"), [(1, False), (6, True)])
def test_so_does_one_whose_agent_was_stopped_in_order(crowd, minutes, is_missed):
    work = TurnProgress("3.10", V("2.0"), V("1.0"), TurnStep.INSTALL)
    reported = {"gossip": "10.0.0.9:7001", "changed_at_ms": 9_000_000 - minutes * 60_000}
    gone = gossiper("gone", membership=MembershipState.AWAY, turn_progress=work, **reported)
    begun = Rollout("3.9", V("2.0"), "ann", "", 1, turns=(Turn("3.10", "gone", V("2.0"), 2),))
    others = [gossiper(name) for name in crowd.nodes]
    view = snapshot(record(rollout=begun), gone, *others, now_ms=9_000_000)
    found = with_unreachable_members([], view, seen(crowd), view.now_ms)
    assert [one.subject for one in found] == ["gone"] * is_missed
    here = replace(gone, gossip="")  # it does not gossip, so nobody can know
    view = replace(view, members={**view.members, "gone": here})
    assert with_unreachable_members([], view, seen(crowd), view.now_ms) == []

"""The verdict on a member, and what operators are told about it."""

import pytest

from peerupgrade.core.explain.gossip_faults import gossip_faults
from peerupgrade.core.explain.missing_members import with_missing_members, with_signs_of_life
from peerupgrade.core.gossip.view import GossipView, Sighting
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Evidence, Verdict, failed_names, judge
from peerupgrade.core.liveness.witness import Witness
from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.reasons.member_reasons import unresponsive
from tests.core.builders import member, record, snapshot

NOW_MS = 1_000_000
GOSSIP = {
    "none": {},
    "answers": {"answering": {"a"}},
    "suspects": {"lost_at_ms": {"a": NOW_MS - 1000}},
    "has just failed": {"lost_at_ms": {"a": NOW_MS - 3000}, "failed": {"a"}},
    "is broken": {"lost_at_ms": {"a": NOW_MS - 600_000}, "failed": {"a"}},
}


def silent_for(seconds, name="a", **changes):
    seen = {"check_in_ms": 5000, "checked_in_at_ms": NOW_MS - seconds * 1000}
    return member(name, **seen | changes)


def cluster(*members):
    return snapshot(record(), *members, now_ms=NOW_MS)


def verdict(one, called_ms=0, **evidence):
    return judge(cluster(one), Evidence(**evidence), called_ms).of("a")


@pytest.mark.parametrize(
    ("seconds", "gossip", "expected"),
    [
        (6, "none", Verdict.ALIVE),
        (6, "answers", Verdict.ALIVE),
        (6, "is broken", Verdict.ALIVE),
        (2, "has just failed", Verdict.ALIVE),
        (4, "suspects", Verdict.SUSPECTED),
        (4, "has just failed", Verdict.SUSPECTED),
        (8, "has just failed", Verdict.DOWN),
        (14, "none", Verdict.SUSPECTED),
        (14, "answers", Verdict.SUSPECTED),
        (14, "is broken", Verdict.SUSPECTED),
        (16, "none", Verdict.DOWN),
        (16, "is broken", Verdict.DOWN),
        (16, "answers", Verdict.CUT_OFF),
        (16, "suspects", Verdict.SUSPECTED),
    ],
)
def test_the_verdict_follows_from_the_store_and_from_gossip(seconds, gossip, expected):
    assert verdict(silent_for(seconds), **GOSSIP[gossip]) is expected


@pytest.mark.parametrize(
    ("gossip", "expected"),
    [("none", Verdict.ALIVE), ("suspects", Verdict.SUSPECTED), ("is broken", Verdict.DOWN)],
)
def test_without_check_ins_gossip_decides(gossip, expected):
    assert verdict(member("a", check_in_ms=0), NOW_MS, **GOSSIP[gossip]) is expected
    assert verdict(silent_for(60), store_works=False, **GOSSIP[gossip]) is expected


def test_a_rollout_reacts_only_to_a_long_silence():
    for seconds, failed in ((8, set()), (16, {"a"})):
        state = cluster(silent_for(seconds))
        assert failed_names(state, judge(state, Evidence(**GOSSIP["has just failed"]))) == failed


def test_members_get_time_to_return_after_an_outage_of_the_store():
    assert verdict(silent_for(60), store_since_ms=NOW_MS - 6000) is Verdict.SUSPECTED
    assert verdict(silent_for(60), store_since_ms=NOW_MS - 8000) is Verdict.DOWN


def test_a_member_that_misses_a_roll_call_is_suspected_whatever_gossip_says():
    assert verdict(silent_for(3), NOW_MS - 2000, answering={"a"}) is Verdict.SUSPECTED
    assert verdict(silent_for(1), NOW_MS - 2000) is Verdict.ALIVE


@pytest.mark.parametrize("gossip", ["none", "is broken"])
def test_a_member_that_was_stopped_in_order_has_not_failed(gossip):
    stopped = silent_for(60, membership=MembershipState.AWAY)
    assert verdict(stopped, **GOSSIP[gossip]) is Verdict.STOPPED


def test_a_cut_off_member_stops_serving_with_its_lease():
    suspended = silent_for(60, lease_ms=30_000, lease_until_ms=NOW_MS - 30_000)
    assert verdict(suspended, answering={"a"}) is Verdict.DOWN


def test_a_node_that_is_no_member_gets_no_verdict():
    assert judge(cluster(member("b")), Evidence(**GOSSIP["is broken"])) == ALL_ALIVE


@pytest.mark.parametrize(("number", "expected"), [(0, Verdict.DOWN), (1, Verdict.CUT_OFF)])
def test_a_heartbeat_that_the_master_has_made_up_is_no_answer(number, expected):
    witness = Witness()
    witness.roster.update(Heartbeat("a", 1, number, "1.0", "0", "10.0.0.1:1"))
    assert judge(cluster(silent_for(60)), witness.evidence(0.0, NOW_MS)).of("a") is expected


def told(one, blockers=(), **evidence):
    state = cluster(one)
    liveness = judge(state, Evidence(**evidence))
    found = with_missing_members(blockers, state, liveness, None, NOW_MS)
    return with_signs_of_life(found, state, liveness, None)


def test_only_a_member_that_may_be_gone_is_offered_for_exclusion():
    (dead,) = told(silent_for(60))
    assert dead.evidence == "a is unreachable; it last reached the store 60 s ago"
    assert (dead.since_ms, "exclude" in dead.remedy) == (NOW_MS - 60_000, True)
    waits = [unresponsive(record(), member("a"))]
    (cut_off,) = told(silent_for(60), waits, answering={"a"})
    assert (cut_off.code, "exclude" in cut_off.remedy) == ("store_unreachable", False)
    (slow,) = told(silent_for(1), waits, **GOSSIP["is broken"])
    assert "exclude" not in slow.remedy


def test_a_dead_container_needs_no_operator():
    assert told(silent_for(20, ephemeral=True)) == []


@pytest.mark.parametrize(
    ("own", "other", "heard", "wrong_keys", "cause"),
    [
        ("10.0.0.1:1", "10.0.0.2:1", Condition.ALIVE, 3, None),
        ("10.0.0.1:1", "10.0.0.2:1", Condition.SUSPECT, 0, None),
        ("127.0.0.1:1", "127.0.0.1:2", None, 0, None),
        ("10.0.0.1:1", "", None, 0, None),
        ("10.0.0.1:1", "10.0.0.2:1", Condition.FAILED, 0, "port is probably blocked"),
        ("10.0.0.1:1", "10.0.0.2:1", None, 0, "port is probably blocked"),
        ("10.0.0.1:1", "10.0.0.2:1", None, 3, "keys probably differ"),
        ("10.0.0.1:1", "127.0.0.1:2", None, 0, "address of b is on loopback"),
        ("127.0.0.1:1", "10.0.0.2:1", None, 0, "address of a is on loopback"),
    ],
)
def test_the_likely_cause_of_broken_gossip_is_named(own, other, heard, wrong_keys, cause):
    state = cluster(
        silent_for(1, "a", gossip=own, loopback="of a"),
        silent_for(1, "b", gossip=other, loopback="of b"),
    )
    sightings = {"b": Sighting(Heartbeat("b", 1, 1, "1.0", "0", other, heard))} if heard else {}
    view = GossipView("a", own, sightings, {})
    faults = gossip_faults(state, ALL_ALIVE, view, wrong_keys=wrong_keys)
    assert [cause in fault.text for fault in faults] == ([True] if cause else [])

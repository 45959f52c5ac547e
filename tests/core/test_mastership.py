"""Redlock without servers."""

import heapq
from itertools import count
from random import Random

import pytest

from peerupgrade.core.mastership.election import Mastership, lock_timeout_s, quorum, validity_s
from peerupgrade.core.messages.broadcasts import MasterHeartbeat
from peerupgrade.core.messages.effects import CallLock, CallStore, SetTimer, Timer
from peerupgrade.core.messages.inputs import TimerFired
from peerupgrade.core.messages.locks import AcquireLock, ExtendLock, LockReply, ReleaseLock
from peerupgrade.core.messages.replies import Claimed, Failed, Refused, View
from peerupgrade.core.messages.timers import Timers

YES = LockReply(granted=True)
UNRESPONSIVE = LockReply(granted=False, answered=False)


def made(servers=3):
    mastership = Mastership("a", servers, 3.0, Random(1), Timers())
    mastership.set_eligible(0.0, True)
    return mastership


def requests(effects, kind):
    return [e.server for e in effects if isinstance(e, CallLock) and isinstance(e.request, kind)]


def holding(servers=3):
    mastership = made(servers)
    mastership.contend(0.0)
    for server in range(quorum(servers)):
        mastership.lock_replied(0.01, server, mastership.round, YES)
    mastership.claim_replied(0.02, Claimed(7, View(None, "")))
    assert mastership.holding
    return mastership


def test_validity_counts_from_the_first_request_minus_drift():
    assert validity_s(3.0, 0.5) == pytest.approx(3.0 - 0.5 - 0.032)
    assert validity_s(3.0, 3.0) < 0


@pytest.mark.parametrize(("servers", "votes"), [(1, 1), (3, 2), (5, 3)])
def test_a_majority_decides(servers, votes):
    assert quorum(servers) == votes


def contends_at_s(mastership, master, *beats_s):
    """When a node that becomes a member at 0 asks for the lock."""
    effects = mastership.set_eligible(0.0, True, master)
    for at_s in beats_s:
        effects = mastership.receive_heartbeat(at_s, MasterHeartbeat(5, 5, 1, 1, 3000)) or effects
    (timer,) = (e for e in effects if isinstance(e, SetTimer) and e.timer is Timer.CONTEND)
    return timer.at_s


@pytest.mark.parametrize(
    ("master", "beats_s", "at_s"),
    [("", [], 0.0), ("a", [], 0.0), ("b", [], 1.1), ("b", [0.9], 3.9), ("b", [0.1, 1.1], 4.1)],
)
def test_a_new_member_waits_for_the_masters_heartbeat(master, beats_s, at_s):
    mastership = Mastership("a", 1, 3.0, Random(1), Timers())
    assert contends_at_s(mastership, master, *beats_s) == pytest.approx(at_s, abs=0.021)


def test_a_hung_server_times_out_after_250_ms():
    assert lock_timeout_s(3.0) == 0.75
    assert lock_timeout_s(30.0) == 7.5


def test_a_quorum_of_simultaneous_requests_is_enough():
    mastership = made()
    assert requests(mastership.contend(0.0), AcquireLock) == [0, 1, 2]
    assert mastership.lock_replied(0.01, 0, mastership.round, YES) == []
    effects = mastership.lock_replied(0.02, 2, mastership.round, YES)
    assert any(isinstance(effect, CallStore) for effect in effects)


def test_a_quorum_without_the_store_does_not_count():
    mastership = made()
    mastership.contend(0.0)
    mastership.lock_replied(0.01, 1, mastership.round, YES)
    mastership.lock_replied(0.01, 2, mastership.round, YES)
    effects = mastership.lock_replied(0.02, 0, mastership.round, UNRESPONSIVE)
    assert requests(effects, ReleaseLock) == [0, 1, 2]
    assert not mastership.holding


def test_a_lost_round_releases_all_locks_and_waits_for_the_decisive_key():
    mastership = made()
    mastership.contend(0.0)
    taken = LockReply(granted=False, remaining_ms=2000)
    mastership.lock_replied(0.01, 1, mastership.round, taken)
    effects = mastership.lock_replied(0.01, 2, mastership.round, taken)
    assert requests(effects, ReleaseLock) == [0, 1, 2]
    (timer,) = [e for e in effects if isinstance(e, SetTimer) and e.timer is Timer.CONTEND]
    assert 2.0 < timer.at_s < 2.1


def test_mastership_begins_with_a_granted_claim():
    mastership = made(1)
    mastership.contend(0.0)
    mastership.lock_replied(0.01, 0, mastership.round, YES)
    assert not mastership.holding
    effects = mastership.claim_replied(0.02, Claimed(7, View(None, "")))
    assert mastership.epoch == 7
    assert requests(effects, ExtendLock) == [0]


def test_a_refused_claim_is_no_mastership():
    mastership = made(1)
    mastership.contend(0.0)
    mastership.lock_replied(0.01, 0, mastership.round, YES)
    effects = mastership.claim_replied(0.02, Refused("not_held", View(None, "")))
    assert requests(effects, ReleaseLock) == [0]
    assert not mastership.holding


def test_nodes_whose_claims_fail_do_not_pass_the_lock_around_at_once():
    mastership = made(1)
    mastership.contend(0.0)
    mastership.lock_replied(0.01, 0, mastership.round, YES)
    mastership.claim_replied(0.02, Failed("the record cannot be read", refused=True))
    assert mastership.receive_release(0.03) == []
    assert mastership.receive_release(1.1) != []


def test_a_late_claim_is_no_mastership():
    mastership = made(1)
    mastership.contend(0.0)
    mastership.lock_replied(0.01, 0, mastership.round, YES)
    mastership.claim_replied(2.99, Claimed(7, View(None, "")))
    assert not mastership.holding


def test_a_master_that_lost_its_key_stops_immediately():
    mastership = holding()
    mastership.extend(1.0)
    mastership.lock_replied(1.01, 0, mastership.round, LockReply(granted=False))
    assert not mastership.holding


def test_a_master_without_a_quorum_stops_before_its_validity_ends():
    mastership = holding()
    mastership.extend(1.0)
    for server in range(3):
        mastership.lock_replied(1.25, server, mastership.round, UNRESPONSIVE)
    assert mastership.holding
    assert mastership.quorum_lost_since_s == 1.25
    assert not mastership.must_step_down(2.7)
    assert mastership.must_step_down(2.9)


def test_extensions_count_from_when_they_were_sent():
    mastership = holding(1)
    mastership.extend(1.0)
    mastership.lock_replied(1.2, 0, mastership.round, YES)
    assert mastership.deadline_s == pytest.approx(1.0 + validity_s(3.0, 0.0))


def holds_over_time(servers, reply_s, claim_s, timer_late_s):
    """Yield whether a node is master after each event of a minute in which all is granted late."""
    mastership, agenda, numbers = made(servers), [], count()
    now, effects, granted_s = 0.0, mastership.contend(0.0), 0.0
    while now < 60:
        for effect in effects:
            at_s = now + (claim_s if isinstance(effect, CallStore) else reply_s)
            at_s = effect.at_s + timer_late_s if isinstance(effect, SetTimer) else at_s
            heapq.heappush(agenda, (at_s, next(numbers), now, effect))
        now, _, sent_s, effect = heapq.heappop(agenda)
        effects = mastership.resign(now, 0.0) if mastership.must_step_down(now) else []
        match effect:
            case CallLock(server, _, round_):
                granted_s = max(granted_s, sent_s)
                effects += mastership.lock_replied(now, server, round_, YES)
            case CallStore(call=call) if call == mastership.claim_round:
                effects += mastership.claim_replied(now, Claimed(7, View(None, "")))
            case SetTimer(timer, _, token) if mastership.timers.is_current(
                TimerFired(timer, token)
            ):
                act = {Timer.EXTEND: mastership.extend, Timer.CONTEND: mastership.contend}
                effects += act[timer](now) if timer in act else []
        assert not mastership.holding or now < granted_s + 3.0  # the lease is strict
        assert mastership.quorum_lost_since_s is None  # and no server is blamed
        yield mastership.holding


@pytest.mark.parametrize("servers", [1, 3])
@pytest.mark.parametrize("timer_late_s", [0.0, 0.6])
@pytest.mark.parametrize("claim_s", [0.01, 1.2, 6.0])
@pytest.mark.parametrize("reply_s", [0.01, 0.9, 1.2, 1.4])
def test_a_busy_node_becomes_and_stays_master(servers, reply_s, claim_s, timer_late_s):
    holds = list(holds_over_time(servers, reply_s, claim_s, timer_late_s))
    assert all(holds[holds.index(True) :])


@pytest.mark.parametrize("reply_s", [1.45, 1.6, 4.0])
def test_a_node_that_is_too_busy_does_not_keep_the_lock(reply_s):
    holds = list(holds_over_time(1, reply_s, 0.01, 0.0))
    assert not all(holds[len(holds) // 2 :])


def test_replies_of_an_earlier_round_are_ignored():
    mastership = made(1)
    mastership.contend(0.0)
    old = mastership.round
    mastership.lock_replied(0.3, 0, old, UNRESPONSIVE)
    mastership.contend(1.0)
    assert mastership.lock_replied(1.1, 0, old, YES) == []


def test_a_heartbeat_delays_the_next_attempt_and_a_release_triggers_it():
    mastership = made()
    (late,) = mastership.receive_heartbeat(0.5, MasterHeartbeat(7, 7, 1, 1, 3000))
    assert late.at_s > 3.5
    (soon,) = mastership.receive_release(0.6)
    assert soon.at_s < 0.65


def test_a_master_that_hands_over_skips_the_next_lease():
    mastership = holding(1)
    mastership.hand_over(1.0)
    assert mastership.receive_release(1.01) == []
    assert mastership.receive_release(4.1) != []


@pytest.mark.parametrize("epoch", [9, 10**11])  # with jobs, each epoch follows the store's clock
@pytest.mark.parametrize(("heard", "stays"), [(7, True), (8, False)], ids=["nobody", "another"])
def test_a_master_that_nobody_took_over_from_stays_for_a_lease(epoch, heard, stays):
    mastership = holding(1)
    mastership.make_way(1.0)
    mastership.receive_heartbeat(1.1, MasterHeartbeat(heard, heard, 1, 1, 3000))
    mastership.contend(4.0)
    mastership.lock_replied(4.01, 0, mastership.round, YES)
    mastership.claim_replied(4.02, Claimed(epoch, View(None, "")))
    mastership.make_way(4.03)
    assert mastership.holding == stays
    mastership.make_way(7.03)
    assert not mastership.holding


def test_a_heartbeat_ends_the_report_of_a_lost_quorum():
    mastership = made()
    mastership.contend(0.0)
    mastership.lock_replied(1.0, 0, mastership.round, UNRESPONSIVE)
    assert mastership.quorum_lost_since_s == 1.0
    mastership.receive_heartbeat(1.5, MasterHeartbeat(7, 7, 1, 1, 3000))
    assert mastership.quorum_lost_since_s is None


def ask_at_s(members):
    """When each of these nodes asks for the lock that is released at 1.0."""
    for seed in range(members):
        mastership = Mastership("a", 1, 3.0, Random(seed), Timers())
        mastership.set_eligible(0.0, True)
        mastership.receive_heartbeat(0.5, MasterHeartbeat(7, 7, 1, 1, 3000, "server", members))
        (timer,) = mastership.receive_release(1.0)
        yield timer.at_s


def test_few_of_a_thousand_nodes_ask_for_a_free_lock():
    """On a busy machine, it takes a while until all know the next master."""
    asks_s = list(ask_at_s(1000))
    informed_s = min(asks_s) + 0.5
    assert 2 <= sum(at_s < informed_s for at_s in asks_s) <= 50
    assert min(asks_s) < 1.01  # and the cluster does not wait longer for its master
    assert max(asks_s) < 2.6  # if the first ones are gone


def test_in_a_small_cluster_no_node_waits():
    assert max(ask_at_s(10)) <= 1.02


@pytest.mark.parametrize(("has_running_jobs", "released_on"), [(False, [0, 1, 2]), (True, [])])
def test_the_lock_is_left_to_expire_while_a_master_job_runs(has_running_jobs, released_on):
    mastership = holding()
    mastership.has_running_jobs = has_running_jobs
    assert requests(mastership.resign(1.0, 0.0), ReleaseLock) == released_on


def test_a_master_that_makes_way_names_its_successor_in_the_release():
    effects = holding().make_way(1.0, "b")
    assert {e.request.successor for e in effects if isinstance(e, CallLock)} == {"b"}


def test_the_named_successor_has_a_head_start():
    assert requests(made().receive_release(1.0, "a"), AcquireLock) == [0, 1, 2]
    (usual,), (behind,) = made().receive_release(1.0), made().receive_release(1.0, "b")
    assert behind.at_s == pytest.approx(usual.at_s + 0.3)


def test_a_node_that_has_won_in_place_of_the_successor_names_none_for_a_while():
    mastership = holding()
    mastership.receive_release(0.0, "b")
    assert mastership.make_way(1.0, "b") == []
    assert mastership.may_make_way(1.0)
    assert mastership.may_make_way(5.0, "b")


def test_a_node_that_has_made_way_contends_early_only_if_it_is_named():
    mastership = holding()
    mastership.make_way(1.0, "b")
    assert mastership.receive_release(1.1) == []
    assert requests(mastership.receive_release(1.2, "a"), AcquireLock)

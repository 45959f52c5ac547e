"""Scenarios that would break the protocol if one rule were missing, played with the real core.

The invariants judge every event, so a scenario can fail without an assertion of its own.
"""

from peerupgrade.core.messages.broadcasts import RecordChanged, Subscribed
from peerupgrade.core.messages.effects import Timer
from peerupgrade.core.messages.inputs import (
    BroadcastReceived,
    Resign,
    Stop,
    StoreReplied,
    TimerFired,
)
from peerupgrade.core.messages.replies import (
    Conflict,
    Done,
    Failed,
    Fenced,
    NotMember,
    Refused,
    Unverified,
)
from peerupgrade.core.messages.requests import (
    Admit,
    Attach,
    Commit,
    Exclude,
    ReleaseHold,
    Report,
    SetHold,
)
from peerupgrade.core.model.member import MembershipState
from tests.sim.explorer.manual_cluster import Move
from tests.sim.explorer.observer import writes_lost
from tests.simulated.scene import Scene, V, asks, commits
from tests.support.values import replace

RAISED = commits("raised")


NOTHING = commits("nothing")


def upgraded(names="abc", last=NOTHING, **config):
    """Install 2.0 on every node, and run until a request is held back."""
    scene = Scene(names, **config)
    for name in names[1:] + names[0]:
        scene.in_place(name, "2.0")
        scene.run(without=last)
    return scene


def test_a_store_that_moves_to_another_server_is_verified_although_nobody_asks_it():
    """As when a slot of a Redis Cluster moves: no connection breaks."""
    scene = Scene()
    scene.cluster.store.rename()
    scene.cluster.live(20.0)
    assert scene.record.identity == scene.cluster.store.identity


# --- deciding and committing ----------------------------------------------------------------------


def test_every_node_switches_and_the_upgrade_completes():
    scene = upgraded()
    assert [scene.operates(name) for name in "abc"] == ["2.0"] * 3
    assert (scene.acting, str(scene.record.data), scene.record.upgrade) == ("2.0", "2.0", None)


def test_a_node_downgraded_just_before_the_commit_stops_the_raise():
    scene = upgraded(last=RAISED)
    scene.feed("c", Stop(leave=False))
    scene.run(without=RAISED)
    scene.start("c", "1.0")
    scene.run(without=RAISED)
    assert isinstance(scene.let(RAISED), Conflict)
    scene.run()
    assert scene.acting == "1.0"
    assert scene.operates("c") == "1.0"


def test_a_downgraded_member_withdraws_the_admission_floor():
    scene = upgraded(last=RAISED)
    assert str(scene.record.floor) == "2.0"
    scene.in_place("c", "1.0")
    scene.run(without=RAISED)
    assert scene.members["c"].membership is MembershipState.STANDBY
    scene.run()
    assert str(scene.record.floor) == "1.0"
    assert scene.operates("c") == "1.0"


def test_the_commit_of_an_old_master_is_refused():
    scene = upgraded(last=RAISED)
    scene.cluster.pause("a")
    scene.run(5.0, without=RAISED)
    masters = [name for name in "bc" if scene.node(name).mastership.holding]
    assert len(masters) == 1
    assert isinstance(
        scene.let(lambda host, asked: host.name == "a" and RAISED(host, asked)), Fenced
    )


def test_a_master_that_slept_past_its_lease_steps_down_first():
    scene = Scene()
    scene.cluster.pause("a")
    scene.cluster.pass_time(10.0)
    scene.slow("received")
    scene.cluster.resume("a")
    scene.feed("a", BroadcastReceived(Subscribed()))
    assert not scene.node("a").mastership.holding


def test_a_node_that_registers_below_the_acting_version_is_on_standby():
    """An admission is decided in the store, not from what the node read before."""
    scene = upgraded(last=RAISED)
    scene.cluster.kill("c")
    scene.start("c", "1.0")
    late = asks("c", Admit)
    assert isinstance(scene.let(RAISED), Done)
    scene.run(without=late)
    assert scene.let(late).rule == "installed_below_acting"
    scene.run()
    assert scene.operates("c") is None
    assert str(scene.members["c"].installed) == "1.0"
    assert ("suspended", "c") in scene.awaited()


def test_a_node_below_the_admission_floor_serves_only_once_the_raise_is_withdrawn():
    scene = upgraded(last=RAISED)
    scene.start("d", "1.0")
    scene.run(without=RAISED)
    assert scene.node("d").membership.rule == "installed_below_floor"
    assert scene.operates("d") is None
    scene.run()
    assert (scene.acting, str(scene.record.floor), scene.operates("d")) == ("1.0", "1.0", "1.0")


def test_two_raises_in_a_row_wait_for_the_slow_node():
    scene = upgraded(last=RAISED)
    scene.cluster.pause("c")
    scene.run()
    assert scene.acting == "2.0"
    assert scene.operates("c") == "1.0"
    scene.start("d", "3.0")  # supports 2.0 and newer: it would not understand c
    scene.run(30.0)
    assert scene.operates("d") is None
    assert not scene.record.is_settled
    assert ("not_confirmed", "c") in scene.awaited()
    scene.cluster.resume("c")
    scene.run(2.0)
    scene.upgrade("d", "3.0")
    scene.run(2.0)
    assert [scene.operates(name) for name in "abcd"] == ["2.0"] * 4


def test_a_node_joins_only_if_it_can_read_the_oldest_data():
    scene = upgraded(last=commits("converted"))
    scene.start("d", "3.0")
    scene.run(without=commits("converted"))
    assert scene.node("d").membership.refusal.rule == "lowest_above_data"
    assert scene.operates("d") is None


def test_a_node_confirms_a_raise_after_its_older_operations_end():
    scene = upgraded(last=RAISED)
    scene.slow("drained")
    scene.run(but=[("drained", "c")])
    assert scene.operates("c") == "2.0"
    assert not scene.record.is_settled
    scene.run()
    assert scene.record.is_settled


def test_an_unreachable_member_stops_the_raise():
    scene = upgraded(last=commits("floor"))
    scene.cluster.pause("c")
    scene.run(30.0)
    assert scene.acting == "1.0"
    assert ("unresponsive", "c") in scene.awaited()


def test_a_registration_does_not_expire():
    scene = Scene()
    scene.cluster.kill("c")
    for name in "ba":
        scene.in_place(name, "2.0")
    scene.run(60.0)
    scene.cluster.pass_time(30 * 24 * 3600.0)
    scene.run(5.0)
    assert scene.acting == "1.0"
    assert ("older_version", "c") in scene.awaited()


def test_a_drained_node_stops_the_raise_after_it_acknowledged_the_floor():
    scene = upgraded(last=RAISED)
    scene.feed("c", Stop(leave=False))
    scene.run(without=RAISED)
    scene.run(5.0)
    assert scene.acting == "1.0"
    assert ("away", "c") in scene.awaited()
    scene.start("c", "1.0")
    scene.run()
    assert scene.operates("c") == "1.0"


def test_an_upgrade_completes_after_a_returned_member_confirms():
    scene = upgraded(last=commits("completed"))
    scene.upgrade("c", "2.0")
    scene.run(but=[("switched", "c")], without=commits("completed"))
    scene.run(but=[("switched", "c")])
    assert scene.record.upgrade is not None
    scene.run()
    assert scene.record.upgrade is None


# --- one node -------------------------------------------------------------------------------------


def test_a_node_that_starts_without_the_store_does_not_operate():
    scene = Scene()
    scene.cluster.kill("c")
    scene.slow("read")
    scene.start("c")
    scene.run(without=lambda host, asked: host.name == "c", but=["switched"])
    assert scene.cluster.hosts["c"].switching is None
    assert scene.operates("c") is None


def test_a_restarted_node_keeps_its_operating_version():
    scene = upgraded(last=RAISED)
    scene.run(but=[("saved", "c")])
    assert scene.operates("c") == "1.0"  # it is not on its disk yet
    scene.run()
    scene.upgrade("c", "2.0")
    scene.run()
    assert scene.operates("c") == "2.0"


def test_a_late_broadcast_is_not_persisted():
    scene = upgraded(last=commits("settled"))
    old = scene.record
    scene.run()
    newest = scene.cluster.hosts["c"].disk.record
    assert newest == scene.record != old
    scene.feed("c", BroadcastReceived(RecordChanged(old)))
    assert scene.node("c").membership.persisted_state.record == newest


def test_software_below_the_acting_version_suspends_the_node():
    scene = upgraded()
    scene.in_place("c", "1.0")
    assert scene.operates("c") is None
    scene.run()
    assert str(scene.members["c"].installed) == "1.0"
    assert ("suspended", "c") in scene.awaited()


def test_a_report_of_an_earlier_start_is_ignored():
    scene = upgraded(last=RAISED)
    late = asks("c", Report)
    scene.run(without=late)
    scene.cluster.kill("c")
    scene.start("c")
    scene.run(but=[("switched", "c")], without=late)
    assert isinstance(scene.let(late), NotMember)
    assert scene.members["c"].operating is None


def test_a_late_request_does_not_undo_a_newer_one():
    scene = upgraded(last=RAISED)
    late = asks("c", Report)
    scene.run(without=late)
    call = scene.cluster.hosts["c"].asked[0].call
    scene.feed(
        "c", StoreReplied(call.requester, call.call, Failed("no answer"), scene.cluster.clock_s)
    )
    old = scene.cluster.hosts["c"].asked
    scene.cluster.hosts["c"].asked = ()
    scene.run(1.0)
    confirmed = scene.members["c"]
    assert confirmed.operating == V("2.0")
    scene.cluster.hosts["c"].asked = old
    assert isinstance(scene.let(late), Conflict)
    assert scene.members["c"] == confirmed


# --- leases and exclusion -------------------------------------------------------------------------

LEASE_S = 4.0


def exclude(scene, name, *, confirm_stopped=False):
    incarnation = scene.members[name].incarnation
    return scene.operate(Exclude(name, "ann", "gone", confirm_stopped, incarnation))


def test_exclusion_waits_for_the_lease_by_the_stores_clock():
    scene = Scene(lease_s=LEASE_S)
    scene.cluster.pause("c")
    scene.run(scene.node("c").membership.lease.deadline_s - scene.cluster.clock_s + 0.1)
    assert scene.operates("c") == "1.0"  # it sleeps; no guarded operation would begin
    assert exclude(scene, "c").rule == "lease_runs"
    scene.run(2.0)
    assert "c" not in scene.members


def test_a_node_whose_lease_has_ended_suspends_first():
    scene = Scene(lease_s=LEASE_S)
    scene.cluster.pause("c")
    scene.run(LEASE_S + 2.0)
    for name in "ba":
        scene.in_place(name, "2.0")
    scene.run(2.0)
    assert scene.acting == "2.0"
    assert scene.operates("c") == "1.0"
    scene.slow("received", "read", "reply")
    scene.cluster.resume("c")
    scene.feed("c", BroadcastReceived(Subscribed()))
    assert scene.operates("c") is None


def test_the_master_excludes_a_dead_member_with_a_lease():
    scene = Scene(lease_s=LEASE_S)
    excluded = scene.members["c"].incarnation
    scene.cluster.kill("c")
    for name in "ba":
        scene.in_place(name, "2.0")
    scene.run(LEASE_S)
    assert scene.acting == "1.0"
    scene.run(LEASE_S)
    assert scene.acting == "2.0"
    (entry,) = [one for one in scene.cluster.store.state.history if one["kind"] == "excluded"]
    assert (entry["by"], entry["inputs"].partition(":")[0]) == ("a", "c")
    scene.start("c", "2.0")
    scene.run()
    assert scene.operates("c") == "2.0"
    assert scene.members["c"].incarnation > excluded


def test_members_that_return_after_an_outage_are_not_excluded():
    scene = Scene(lease_s=LEASE_S, lock_servers=3)
    scene.slow("read")
    scene.run(2 * LEASE_S, but=["store", "lock"])
    assert [scene.operates(name) for name in "abc"] == [None] * 3
    scene.run(4 * LEASE_S)
    assert [scene.operates(name) for name in "abc"] == ["1.0"] * 3
    assert [one for one in scene.cluster.store.state.history if one["kind"] == "excluded"] == []


def test_a_standby_node_renews_its_lease():
    scene = Scene(lease_s=LEASE_S)
    scene.cluster.kill("c")
    scene.cluster.install("c", V("3.0"), V("2.0"))
    scene.start("c")
    scene.run()
    assert scene.members["c"].membership is MembershipState.STANDBY
    incarnation = scene.members["c"].incarnation
    scene.run(4 * LEASE_S)
    assert scene.members["c"].incarnation == incarnation


def test_a_node_excluded_by_lease_returns_without_a_restart():
    scene = Scene(lease_s=LEASE_S)
    scene.slow("read")
    scene.run(2 * LEASE_S, but=[("store", "c"), ("reply", "c")])
    assert "c" not in scene.members
    scene.run(2 * LEASE_S)
    assert scene.operates("c") == "1.0"


def test_excluding_a_node_without_lease_needs_confirmation():
    scene = Scene()
    scene.cluster.kill("c")
    assert exclude(scene, "c").rule == "may_be_alive"
    assert isinstance(exclude(scene, "c", confirm_stopped=True), Done)


def test_a_node_that_returned_in_time_is_not_excluded():
    scene = Scene()
    judged = scene.members["c"].incarnation
    scene.cluster.kill("c")
    scene.start("c")
    scene.run()
    assert isinstance(scene.operate(Exclude("c", "ann", "gone", True, judged)), Conflict)
    assert scene.operates("c") == "1.0"


def test_a_start_excluded_before_its_admission_was_saved_does_not_operate():
    scene = Scene()
    scene.cluster.kill("c")
    scene.slow("saved", "read")
    scene.start("c")
    scene.run(but=[("saved", "c")], without=asks("c", Admit))
    scene.happen(Move("saved", "c"))
    scene.run(but=[("saved", "c")])
    exclude(scene, "c", confirm_stopped=True)
    scene.run(1.0, but=[("saved", "c")])
    scene.run(without=lambda host, asked: host.name == "c")
    assert scene.operates("c") is None


def test_a_late_report_does_not_bring_an_excluded_node_back():
    scene = Scene()
    late = asks("c", Attach)
    scene.forget()
    scene.run(without=late)
    scene.cluster.kill("c")
    scene.run(6.0, without=late)
    exclude(scene, "c", confirm_stopped=True)
    scene.cluster.replicate()
    scene.run(1.0, without=late)
    scene.forget()
    scene.run(without=late)
    assert isinstance(scene.let(late), Refused)
    assert "c" not in scene.members


# --- holds ----------------------------------------------------------------------------------------


def test_a_hold_set_just_before_the_commit_stops_the_raise():
    scene = upgraded(last=RAISED)
    scene.operate(SetHold("ann", "friday"))
    assert isinstance(scene.let(RAISED), Conflict)
    scene.run(5.0)
    assert scene.acting == "1.0"
    assert ("hold", "") in scene.awaited()
    scene.operate(ReleaseHold("ann"))
    scene.run(1.0)
    assert scene.acting == "2.0"


def test_the_store_refuses_a_raise_during_a_hold():
    """Even if the master has read the hold and ignores it."""
    scene = upgraded(last=RAISED)
    scene.operate(SetHold("ann", "friday"))
    (asked,) = [
        one for one in scene.cluster.hosts["a"].asked if isinstance(one.call.request, Commit)
    ]
    careless = replace(asked.call.request, revision=scene.record.revision)
    assert scene.operate(careless).rule == "held"


def test_the_store_refuses_a_lower_acting_version():
    """Even for the present master with a complete snapshot."""
    scene = upgraded(last=commits("settled"))
    (asked,) = [
        one for one in scene.cluster.hosts["a"].asked if isinstance(one.call.request, Commit)
    ]
    confused = replace(asked.call.request, record=replace(scene.record, acting=V("1.0")))
    assert scene.operate(confused).rule == "acting_lower"


def test_a_hold_is_acknowledged_once_it_is_replicated():
    scene = Scene(with_replica=True)
    scene.cluster.cut_replica()
    assert isinstance(scene.operate(SetHold("ann", "friday")), Failed)
    scene.cluster.reconnect_replica()
    assert isinstance(scene.operate(SetHold("ann", "friday")), Done)
    scene.forget()
    for name in "bca":
        scene.in_place(name, "2.0")
    scene.run(30.0)
    assert scene.acting == "1.0"


# --- a store that forgets -------------------------------------------------------------------------


def lost_raise():
    """2.0 was committed; then the store lost it, only b knows of it, and a is dead."""
    scene = upgraded(last=RAISED)
    scene.cluster.replicate()
    scene.cluster.pause("a")
    scene.cluster.pause("c")
    scene.let(RAISED)
    scene.run()
    scene.cluster.kill("a")
    assert scene.operates("b") == "2.0"
    return scene


def test_members_restore_a_raise_that_a_failover_lost():
    scene = lost_raise()
    scene.cluster.resume("c")
    scene.forget()
    assert scene.acting == "1.0"
    scene.start("a")
    scene.run(8.0)
    assert scene.acting == "2.0"
    assert [scene.operates(name) for name in "abc"] == ["2.0"] * 3


def test_the_master_waits_for_the_state_of_an_unreachable_member():
    scene = lost_raise()
    scene.cluster.pause("b")
    scene.cluster.resume("c")
    scene.forget()
    scene.start("a")
    scene.start("d", "1.0")
    scene.run(30.0)
    assert ("not_attached", "b") in scene.awaited()
    assert scene.operates("d") is None
    scene.cluster.resume("b")
    scene.run(8.0)
    assert scene.acting == "2.0"
    assert scene.node("d").membership.refusal.rule == "installed_below_acting"


def test_a_request_to_join_is_refused_by_an_unverified_store():
    scene = Scene()
    scene.start("d", "1.0")
    late = asks("d", Admit)
    scene.run(without=late)
    scene.forget()
    scene.run(without=late)
    assert isinstance(scene.let(late), Unverified)
    scene.run(without=lambda host, asked: host.name == "d")
    assert scene.operates("d") is None
    scene.run(8.0)
    assert scene.operates("d") == "1.0"


def test_a_lost_registration_is_renewed_before_the_next_raise():
    scene = Scene("ab")
    scene.start("d", "1.0")
    scene.run()
    assert scene.operates("d") == "1.0"
    for name in "ba":
        scene.in_place(name, "2.0")
    scene.forget()
    assert "d" not in scene.members
    slow = asks("d", Attach)
    scene.run(4.0, without=slow)
    assert scene.acting == "1.0"
    scene.run(8.0)
    assert scene.acting == "1.0"
    assert ("older_version", "d") in scene.awaited()


def test_a_forgotten_node_ignores_records_until_it_registers_again():
    scene = Scene("ab")
    scene.start("d", "1.0")
    scene.run()
    scene.in_place("d", "2.0")
    scene.run()
    scene.cluster.pause("d")
    scene.forget()
    for name in "ba":
        scene.in_place(name, "2.0")
    scene.run(10.0, without=commits("settled"))
    assert scene.acting == "2.0"  # nothing can know of d
    scene.cluster.resume("d")
    scene.run(without=lambda host, asked: host.name == "d" or commits("settled")(host, asked))
    assert scene.cluster.hosts["d"].disk.record.acting == V("1.0")
    assert scene.operates("d") != "2.0"
    scene.run(1.0)
    assert scene.operates("d") == "2.0"


def test_an_unverified_store_excludes_no_member():
    scene = Scene()
    scene.cluster.kill("c")
    scene.forget()
    scene.run()
    assert isinstance(exclude(scene, "c", confirm_stopped=True), Unverified)


def test_a_late_broadcast_of_a_lost_raise_is_ignored():
    scene = upgraded(last=RAISED)
    scene.cluster.replicate()
    scene.cluster.pause("a")
    scene.cluster.stall("b")
    scene.cluster.stall("c")
    scene.let(RAISED)
    ghost = scene.cluster.hosts["b"].record_messages[-1]
    assert ghost.record.acting == V("2.0")
    scene.cluster.kill("a")
    scene.forget()
    for name in "bc":
        scene.cluster.reconnect(name)
        scene.cluster.unstall(name)
    scene.start("a")
    scene.in_place("c", "1.0")
    scene.run(8.0)
    assert (scene.acting, scene.operates("c")) == ("1.0", "1.0")
    scene.feed("b", BroadcastReceived(ghost))
    scene.run(2.0)
    assert scene.operates("b") == "1.0"


def test_the_floor_is_replicated_before_the_version_rises():
    scene = upgraded(last=commits("floor"), with_replica=True)
    scene.cluster.cut_replica()
    scene.run(10.0)
    assert scene.acting == "1.0"
    scene.forget()
    scene.start("d", "1.0")
    scene.run(10.0)
    assert scene.operates("d") in (None, "1.0")
    assert scene.acting == ("2.0" if scene.operates("d") is None else "1.0")


def test_a_data_version_counts_once_the_replica_has_the_records():
    scene = upgraded(last=commits("settled"), with_replica=True)
    scene.cluster.cut_replica()
    scene.run(10.0)
    assert str(scene.record.data) == "1.0"
    scene.cluster.reconnect_replica()
    scene.run(10.0)
    assert str(scene.record.data) == "2.0"


# --- epochs and locks -----------------------------------------------------------------------------


def test_an_epoch_is_unique_after_the_store_and_its_lock_lost_it():
    scene = Scene()
    scene.cluster.pause("c")
    scene.feed("a", Resign())
    scene.run(1.0)
    assert scene.node("b").mastership.holding
    for name in "ab":
        scene.cluster.kill(name)
    scene.cluster.reconnect("c")  # it has heard of nothing
    scene.forget()
    scene.cluster.resume("c")
    scene.run(10.0)
    assert scene.node("c").mastership.holding


def test_a_standby_node_reports_to_an_unverified_store():
    scene = Scene("a")
    scene.upgrade("a", "3.0")
    scene.run(5.0)
    assert scene.operates("a") is None
    scene.cluster.restart_store()
    scene.run(15.0)
    assert scene.record.identity == scene.cluster.store.identity


def test_an_incarnation_is_unique_after_the_store_lost_it():
    scene = Scene("ab")
    scene.start("d", "1.0")
    scene.run(1.0)
    before = scene.members["d"].incarnation
    scene.cluster.kill("d")
    scene.cluster.lose_disk("d")
    scene.cluster.flush()
    scene.observer = writes_lost(scene.cluster, scene.observer)
    scene.run(15.0)
    scene.start("d")
    scene.run(1.0)
    assert scene.members["d"].incarnation > before


def test_two_lock_holders_are_still_one_master():
    scene = upgraded(last=RAISED)
    scene.slow("received")
    scene.cluster.store.skew_ms += 5000
    scene.feed("b", fired(scene, "b", Timer.CONTEND))
    scene.run(without=RAISED, but=[("received", "a")])
    assert scene.node("a").mastership.holding
    assert scene.node("b").mastership.holding
    assert isinstance(
        scene.let(lambda host, asked: host.name == "a" and RAISED(host, asked)), Fenced
    )


def test_a_master_that_missed_a_second_verification_steps_down():
    scene = Scene()
    scene.forget()
    scene.run(2.0)
    assert scene.node("a").mastership.holding
    scene.slow("received")
    scene.cluster.rename_store()
    scene.feed("b", BroadcastReceived(Subscribed()))
    scene.run(but=[("received", "a")])
    scene.cluster.hosts["a"].record_messages = ()
    scene.feed(
        "a", BroadcastReceived(Subscribed())
    )  # the subscription to the members did not break
    scene.run(15.0)
    assert scene.record.identity == scene.cluster.store.identity


def test_the_heartbeat_reveals_an_unannounced_verification():
    scene = Scene()
    scene.slow("received")
    scene.cluster.rename_store()
    scene.feed("b", BroadcastReceived(Subscribed()))
    scene.run(but=[("received", "a"), ("received", "c")])
    for name in "ac":
        scene.cluster.hosts[name].record_messages = ()
    scene.run(15.0)
    assert scene.record.identity == scene.cluster.store.identity


def fired(scene, name, timer):
    planned = scene.cluster.hosts[name].timers[timer]
    return TimerFired(planned.timer, planned.token)


def test_software_below_the_acknowledged_floor_does_not_go_on():
    """The others may have risen already, and the node need not have heard of it."""
    scene = Scene()
    for name in "abc":
        scene.in_place(name, "2.0")
    scene.run(2.0, without=commits("raised"))
    assert (scene.acting, str(scene.record.floor), scene.operates("c")) == ("1.0", "2.0", "1.0")
    scene.in_place("c", "1.0")
    assert scene.operates("c") is None

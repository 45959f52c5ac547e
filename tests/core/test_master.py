"""The master, its copy of the store, and its commits."""

from random import Random

import pytest

from peerupgrade.core.gossip.machine import GossipConfig
from peerupgrade.core.liveness.witness import Witness
from peerupgrade.core.mastership.due_hooks import DueHooks
from peerupgrade.core.mastership.master import Master
from peerupgrade.core.mastership.pauses import Quarantine
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages.broadcasts import FloorAcknowledged, MasterHeartbeat, MemberChanged
from peerupgrade.core.messages.effects import (
    CallStore,
    Emit,
    PersistedState,
    SetTimer,
    Timer,
    WatchMembers,
)
from peerupgrade.core.messages.inputs import PacketReceived, TimerFired
from peerupgrade.core.messages.packets import Condition, Digest, Heartbeat, Table
from peerupgrade.core.messages.replies import (
    Audited,
    Conflict,
    Done,
    Failed,
    Fenced,
    SnapshotRead,
    Unverified,
    View,
)
from peerupgrade.core.messages.requests import Audit, Commit, Exclude, ReadSnapshot
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState, Slot
from peerupgrade.core.model.record import Bake, BakeWatch, Probation, UpgradeInProgress
from peerupgrade.core.model.rollout import Rollout, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.node import MastershipConfig, NodeCore
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace


def began(view, steps=None, **settings):
    """A master that has just read the store."""
    master = Master(Timers(), hooks=DueHooks(steps or {}), **settings)
    assert isinstance(master.begin(0.0, 4, "token", True)[0], WatchMembers)
    (read,) = master.members_subscribed(0.0)
    assert isinstance(read.request, ReadSnapshot)
    return master, master.replied(0.0, read.call, SnapshotRead(view))


def requested(effects):
    return [effect.request for effect in effects if isinstance(effect, CallStore)]


@pytest.mark.parametrize("order", [list, reversed])
def test_a_floor_is_decided_once_however_many_members_acknowledge_it(order, monkeypatch):
    ids = [f"n{number}" for number in range(400)]
    raising = record(
        "1.0", floor=V("2.0"), floor_revision=9, revision=9, upgrade=UpgradeInProgress("1.0", 0)
    )
    members = [member(name, "2.0", acknowledged_revision=5) for name in ids]
    master, _ = began(snapshot(raising, *members))
    decisions, decide = [], Master.decide
    monkeypatch.setattr(Master, "decide", lambda *given: decisions.append(1) or decide(*given))
    effects = []
    for one in order(members):
        message = FloorAcknowledged(one.id, one.incarnation, raising.epoch, 9)
        effects += master.receive_members(0.0, [message])
    assert [commit.kind for commit in requested(effects)] == ["raised"]
    assert len(decisions) == 1


def test_an_acknowledgement_that_arrives_before_its_floor_is_kept():
    held = record("1.0", upgrade=UpgradeInProgress("1.0", 0), hold=Hold("ann", "look", 1))
    only = member("a", "2.0", acknowledged_revision=0)
    master, _ = began(snapshot(held, only))
    floor = held.revision + 1
    master.receive_members(0.0, [FloorAcknowledged("a", only.incarnation, held.epoch, floor)])
    assert not requested(master.decide(0.0))
    raising = replace(held, hold=None, floor=V("2.0"), revision=floor, floor_revision=floor)
    assert [commit.kind for commit in requested(master.receive_record(0.0, raising))] == ["raised"]


def test_it_subscribes_then_reads_then_decides():
    master = Master(Timers())
    master.begin(0.0, 4, "token", True)
    assert requested(master.decide(0.0)) == []


def test_it_polls_without_a_subscription():
    master = Master(Timers())
    master.begin(0.0, 4, "token", True)
    (read,) = master.decide(1.0)
    (commit,) = requested(
        master.replied(1.0, read.call, SnapshotRead(snapshot(record(), member("a", "2.0"))))
    )
    assert commit.kind == "upgrade began"
    idle = Master(Timers())
    idle.begin(0.0, 4, "token", True)
    (read,) = idle.decide(1.0)
    assert (
        requested(idle.replied(1.0, read.call, SnapshotRead(snapshot(record(), member("a"))))) == []
    )
    assert requested(idle.decide(1.5)) == []
    assert requested(idle.decide(2.0)) == [ReadSnapshot()]


def test_a_commit_contains_all_its_inputs():
    _, effects = began(snapshot(record(), member("a", "2.0")))
    (commit,) = requested(effects)
    assert isinstance(commit, Commit)
    assert (commit.token, commit.epoch) == ("token", 4)
    assert (commit.revision, commit.members_revision) == (10, 7)


def test_a_slot_records_that_its_member_was_away():
    view = snapshot(record(), member("a"), slots={"a": Slot("a", "bob", 1, 1)})
    master, _ = began(view)
    away = member("a", membership=MembershipState.AWAY)
    master.receive_members(1.0, [MemberChanged("a", away, 8)])
    assert master.snapshot.slots["a"].was_away


def test_a_missed_member_change_causes_a_read():
    master, _ = began(snapshot(record(), member("a", "1.0")))
    first, last = MemberChanged("b", member("b"), 8), MemberChanged("c", member("c"), 10)
    assert requested(master.receive_members(1.0, [first])) == []
    assert requested(master.receive_members(1.0, [last])) == [ReadSnapshot()]


def test_changes_of_members_that_arrive_together_count_as_if_one_by_one():
    together, one_by_one = (began(snapshot(record(), member("a", "1.0")))[0] for _ in range(2))
    old = MemberChanged("old", member("old"), 7)
    changes = [MemberChanged(name, member(name), 8 + at) for at, name in enumerate("bcd")]
    together.receive_members(1.0, [old, *changes])
    for change in changes:
        one_by_one.receive_members(1.0, [change])
    assert together.snapshot == one_by_one.snapshot
    assert set(together.snapshot.members) == set("abcd")


def test_changes_that_arrive_before_the_reply_to_an_older_read_are_kept():
    view = snapshot(record(), member("a", "1.0"))
    master, _ = began(view)
    master.read_again(1.0)
    master.receive_members(1.0, [MemberChanged("b", member("b"), view.members_revision + 1)])
    held = replace(view.record, revision=view.record.revision + 1, hold=Hold("ann", "", 0))
    master.receive_record(1.0, held)
    master.replied(1.0, master._calls, SnapshotRead(view))
    assert set(master.snapshot.members) == {"a", "b"}
    assert master.snapshot.record == held


def test_it_reports_partitions_with_another_server_process():
    seen = snapshot(record(), member("a", "1.0"), partitions=("x", "y", "z"))
    master, _ = began(seen)
    told = []
    for partitions in (("x", "", "z"), ("x", "new", "z"), ("x", "new", "z"), ("q", "new", "r")):
        (read,) = master.read_again(9.0) or master.decide(9.0)
        found = SnapshotRead(replace(seen, partitions=partitions))
        effects = master.replied(9.0, read.call, found)
        told.append([one.detail for one in effects if isinstance(one, Emit)])
    assert told == [[], ["1"], [], ["0, 2"]]


def test_an_idle_master_waits_for_the_end_of_a_new_lease():
    view = snapshot(record(), member("a", "1.0"))
    master, _ = began(view)
    leased = member("b", lease_ms=5_000, lease_until_ms=view.now_ms + 5_000)
    effects = master.receive_members(1.0, [MemberChanged("b", leased, 8)])
    (timer,) = (one for one in effects if isinstance(one, SetTimer))
    assert timer.timer is Timer.DECIDE
    (exclusion,) = requested(master.decide(timer.at_s))
    assert isinstance(exclusion, Exclude)
    assert exclusion.id == "b"


def test_a_missed_change_shows_in_the_heartbeat():
    for beat in (MasterHeartbeat(4, 4, 10, 8, 3000), MasterHeartbeat(4, 4, 11, 7, 3000)):
        master, _ = began(snapshot(record(), member("a", "1.0")))
        assert requested(master.receive_heartbeat(1.0, beat)) == [ReadSnapshot()]
    master, _ = began(snapshot(record(), member("a", "1.0")))
    assert master.receive_heartbeat(1.0, MasterHeartbeat(4, 4, 10, 7, 3000)) == []


def test_its_copy_keeps_a_newer_hold():
    view = snapshot(record(), member("a", "2.0"))
    master, (asked,) = began(view)
    written = replace(asked.request.record, revision=11)
    held = replace(written, revision=12, hold=Hold("ann", "friday", 1))
    master.receive_record(1.0, held)
    effects = master.replied(1.0, asked.call, Done(View(written, "server")))
    assert master.snapshot.record == held
    assert requested(effects) == []


def test_a_commit_without_a_reply_is_not_durable():
    floor = record(floor=V("2.0"), floor_revision=10, upgrade=UpgradeInProgress("1.0", 1))
    view = snapshot(record(upgrade=UpgradeInProgress("1.0", 1)), member("a", "2.0"))
    master, (asked,) = began(view)
    assert asked.request.kind == "floor"
    master.replied(1.0, asked.call, Failed("no answer"))
    (read,) = master.decide(2.0)
    (again,) = requested(
        master.replied(2.0, read.call, SnapshotRead(snapshot(floor, member("a", "2.0"))))
    )
    assert again.kind == "floor"


def test_a_conflict_causes_an_immediate_read():
    master, (asked,) = began(snapshot(record(), member("a", "2.0")))
    effects = master.replied(1.0, asked.call, Conflict(View(record(), "server")))
    assert requested(effects) == [ReadSnapshot()]


def test_a_conflict_with_changes_that_have_arrived_needs_no_read():
    master, (asked,) = began(snapshot(record(), member("a", "2.0")))
    known = asked.request.members_revision
    master.receive_members(1.0, [MemberChanged("b", member("b"), known + 1)])
    conflict = Conflict(View(record(), "server"))
    (again,) = master.replied(1.0, asked.call, conflict)
    assert again.request.members_revision == known + 1
    assert requested(master.replied(1.0, again.call, conflict)) == [ReadSnapshot()]


def test_a_record_that_the_master_has_causes_no_decision(monkeypatch):
    master, _ = began(snapshot(record(), member("a")))
    monkeypatch.setattr(Master, "decide", lambda *_: ["decided"])
    assert master.receive_record(1.0, record()) == []
    assert master.receive_record(1.0, record(revision=record().revision + 1)) == ["decided"]


def test_a_fenced_master_writes_nothing():
    master, (asked,) = began(snapshot(record(), member("a", "2.0")))
    assert master.replied(1.0, asked.call, Fenced(View(record(), "server"))) == []
    assert master.fenced
    assert master.read_again(2.0) == []


def test_the_quarantine_also_lasts_by_the_masters_own_clock():
    doubted = record(identity="")
    view = snapshot(doubted, member("a", verification=500), quarantine_until_ms=500)
    master, effects = began(view, quarantine=Quarantine(5.0))
    assert requested(effects) == []
    (commit,) = requested(master.decide(5.1))
    assert commit.repair


def with_notes(counts, **changes):
    settled = record("2.0", data=V("1.0"), **changes)
    one = member("a", "2.0", collections={"notes": (V("1.0"), V("2.0"))})
    return snapshot(settled, one, collections={"notes": CollectionView(counts=counts)})


def read(master, effects, view, now=1.0):
    """Let it read everything; what it does then."""
    (asked,) = (effect for effect in effects if isinstance(effect, CallStore))
    assert asked.request == ReadSnapshot()
    return master.replied(now, asked.call, SnapshotRead(view))


def audited(master, effects, *answers):
    """Answer its scan; what it does at last."""
    for answer in answers:
        (asked,) = (effect for effect in effects if isinstance(effect, CallStore))
        assert isinstance(asked.request, Audit)
        effects = master.replied(1.0, asked.call, answer)
    return effects


def test_without_shared_data_the_data_version_rises_immediately():
    view = snapshot(record("2.0", data=V("1.0")), member("a", "2.0"))
    _, effects = began(view)
    assert requested(effects)[0].kind == "converted"


def test_counters_are_read_again_after_settling():
    view = snapshot(record("2.0", data=V("1.0"), settled_revision=4), member("a", "2.0"))
    master, (asked,) = began(view)
    assert asked.request.kind == "settled"
    written = replace(asked.request.record, revision=11)
    effects = master.replied(1.0, asked.call, Done(View(written, "server")))
    late = with_notes({"1.0": 1}, revision=11)
    (timer,) = read(master, effects, late)
    assert isinstance(timer, SetTimer)


def test_every_collection_is_scanned_before_the_data_version_rises():
    master, effects = began(with_notes({"2.0": 5000}))
    assert requested(effects) == [Audit("token", 4, "notes", "2.0", 1000)]
    effects = audited(master, effects, Audited(False, 0))
    assert isinstance(requested(effects)[0], Audit)
    effects = audited(master, effects, Audited(True, 0))
    again = requested(effects)[0]
    assert again.kind == "audited"  # the replicas shall have what was converted
    for durable, step in ((False, "audited"), (True, "converted")):
        written = Done(
            View(replace(again.record, revision=master.snapshot.record.revision + 1), "server"),
            durable,
        )
        master.replied(1.0, effects[-1].call, written)
        effects = master.decide(9.0)
        assert requested(effects)[0].kind == step


def test_settling_does_not_prove_that_data_is_durable():
    """It is heard before it is answered, so the record looks settled when the answer comes."""
    settling = replace(with_notes({"2.0": 5}).record, settled_revision=0)
    master, effects = began(replace(with_notes({"2.0": 5}), record=settling))
    (ask,) = requested(effects)
    assert ask.kind == "settled"
    settled = replace(ask.record, revision=settling.revision + 1)
    master.receive_record(1.0, settled)
    effects = master.replied(1.0, effects[-1].call, Done(View(settled, "server")))
    effects = read(master, effects, replace(with_notes({"2.0": 5}), record=settled))
    effects = audited(master, effects, Audited(True, 0))
    assert requested(effects)[0].kind == "audited"


def test_a_scan_that_finds_an_older_record_starts_again():
    master, effects = began(with_notes({"2.0": 5}))
    effects = audited(master, effects, Audited(False, 0), Audited(False, 1))
    effects = read(master, effects, with_notes({"1.0": 1, "2.0": 4}))
    assert requested(effects) == []
    effects = read(master, master.decide(2.0), with_notes({"2.0": 5}))
    assert isinstance(requested(effects)[0], Audit)


def test_a_scan_starts_again_on_another_server_process():
    master, effects = began(with_notes({"2.0": 5}))
    effects = audited(master, effects, Audited(False, 0))
    elsewhere = replace(with_notes({"2.0": 5}, identity="other"), identity="other")
    master.replied(1.0, effects[0].call, Unverified(View(record(), "other")))
    effects = read(master, master.decide(2.0), elsewhere, 2.0)
    assert isinstance(requested(effects)[0], Audit)


def test_it_polls_while_older_records_are_left():
    master, effects = began(with_notes({"1.0": 1}))
    (timer,) = [effect for effect in effects if isinstance(effect, SetTimer)][-1:]
    assert timer.at_s - 1.0 < 1.0
    effects = read(master, master.decide(timer.at_s), with_notes({"2.0": 1}), timer.at_s)
    assert isinstance(requested(effects)[0], Audit)


# --- the store's clock ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("wait", "kind"),
    [
        (
            {"bake": Bake(V("2.0"), 1_000_000, 1_060_000)},
            "baked",
        ),
        ({"hold": Hold("ann", "lunch", 1, until_ms=1_060_000)}, "hold ended"),
    ],
)
def test_a_wait_ends_by_the_stores_clock_if_the_masters_clock_is_fast(wait, kind):
    waiting = record("1.0", upgrade=UpgradeInProgress("1.0", 0), **wait)
    view = snapshot(waiting, member("a", "2.0", bake_ms=60_000 if "bake" in wait else 0))
    master, _ = began(view)
    view = replace(view, record=replace(waiting, bake_watch=BakeWatch(1_054_000)))
    effects = read(master, master.decide(61.0), replace(view, now_ms=1_054_000), 61.0)
    assert not requested(effects)
    (wake_s,) = wakes_s(effects)
    assert wake_s == pytest.approx(67.0, abs=0.01)
    effects = read(master, master.decide(wake_s), replace(view, now_ms=1_060_000), wake_s)
    assert [commit.kind for commit in requested(effects)] == [kind]


def test_a_probation_ends_by_the_stores_clock_if_the_masters_clock_is_fast():
    strategy = Strategy(probation_ms=60_000)
    trying = record(
        "1.0",
        floor=V("2.0"),
        upgrade=UpgradeInProgress("1.0", 0),
        rollout=Rollout("1.1", V("2.0"), "ann", "", 0, strategy, on_probation=True),
        probation=Probation(V("2.0"), 1_000_000),
    )
    view = snapshot(trying, member("a", "2.0"))
    master, _ = began(view)
    assert not requested(read(master, master.decide(61.0), replace(view, now_ms=1_050_000), 61.0))
    effects = read(master, master.decide(71.0), replace(view, now_ms=1_060_000), 71.0)
    assert [commit.kind for commit in requested(effects)] == ["probation passed"]


def test_a_bake_time_begins_by_the_stores_clock_if_the_masters_clock_is_slow():
    upgrading = record("1.0", upgrade=UpgradeInProgress("1.0", 0))
    new = member("a", "2.0", bake_ms=60_000)
    view = snapshot(upgrading, new, member("b", "1.0"))
    master, _ = began(view)
    effects = master.receive_members(100.0, [MemberChanged("b", None, view.members_revision + 1)])
    later = snapshot(upgrading, new, now_ms=1_130_000, members_revision=view.members_revision + 1)
    (commit,) = requested(read(master, effects, later, 100.0))
    assert commit.record.bake == Bake(V("2.0"), 1_130_000, 1_190_000)


# --- who does not answer gossip -------------------------------------------------------------------


def baking():
    """All have got the version, and it bakes for an hour. Only gossip judges the members."""
    strategy = Strategy(bake_ms=3_600_000, on_unhealthy=OnUnhealthy.ALL)
    work = TurnProgress("3.10", V("2.0"), V("1.0"), TurnStep.UNDRAIN, TurnState.ENDED)
    members = [
        member(name, "2.0", turn_progress=work, joined_at_ms=900_000, check_in_ms=0)
        for name in "ab"
    ]
    rollout = Rollout("3.9", V("2.0"), "ann", "new", 1000, strategy)
    return snapshot(record(rollout=rollout, upgrade=UpgradeInProgress("1.0", 1)), *members)


def wakes_s(effects):
    return [one.at_s for one in effects if isinstance(one, SetTimer) and one.timer is Timer.DECIDE]


def test_a_member_without_check_ins_is_judged_by_gossip_alone():
    witness = Witness()
    master, effects = began(baking(), witness=witness)
    assert wakes_s(effects)[0] > 3000

    def commits_after(**not_alive):
        witness.roster.not_alive = not_alive
        assert witness.follow_gossip(1.0)
        return [one.kind for one in requested(master.reachability_changed(1.0))]

    assert commits_after(gone=Condition.FAILED) == []
    assert commits_after(a=Condition.SUSPECT) == []
    assert commits_after(a=Condition.FAILED) == ["rollout adjusted"]


@pytest.mark.parametrize("how", ["it gives one up", "another one does", "nothing new"])
def test_a_change_of_reachability_leads_to_a_decision_in_a_rollout(how):
    node = NodeCore(
        NodeConfig("b", V("2.0"), V("0")),
        MastershipConfig(),
        PersistedState(),
        Random(1),
        gossiping=GossipConfig("10.0.0.2:1"),
    )
    node.gossip.update_own(0.0, Heartbeat("b", 1, 0, V("2.0"), V("0"), "10.0.0.2:1"))
    alive = Heartbeat("a", 1, 1, V("2.0"), V("0"), "10.0.0.1:1")
    suspect = replace(alive, condition=Condition.SUSPECT, reported_by="c")
    for known in (alive, suspect):
        node.handle(1.0, PacketReceived(Table("c", Digest(), (known,))))
    now = 1.0
    while node.gossip.detector.next_failure_s > now:  # it probes in time, so it may judge
        now += 0.25
        node.gossip.probe(now)
    node.master.begin(now, 4, "token", True)
    (read,) = node.master.members_subscribed(now)
    assert requested(node.master.replied(now, read.call, SnapshotRead(baking()))) == []
    event = PacketReceived(Table("c", Digest(), (suspect,)))
    if how == "another one does":
        event = PacketReceived(
            Table("c", Digest(), (replace(suspect, condition=Condition.FAILED),))
        )
    if how == "it gives one up":
        event = TimerFired(Timer.SUSPICION, node.timers.set(Timer.SUSPICION, now).token)
    steps = [one.kind for one in requested(node.handle(now, event)) if isinstance(one, Commit)]
    assert steps == ([] if how == "nothing new" else ["rollout adjusted"])

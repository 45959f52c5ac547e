"""One node and the rules of the store, in sequences that have failed before."""

import pytest

from peerupgrade.adapters.memory_store import StoreState
from peerupgrade.adapters.wire.frames import Frames
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.core.explain.node_status import local_blockers, node_status
from peerupgrade.core.gossip.machine import GossipConfig
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.broadcasts import RecordChanged, StoreUnverified, Subscribed
from peerupgrade.core.messages.effects import (
    CallStore,
    Emit,
    Persist,
    PersistedState,
    SetTimer,
    Stopped,
    Switch,
    Timer,
)
from peerupgrade.core.messages.inputs import (
    BroadcastReceived,
    DetailsChanged,
    InstalledChanged,
    PacketReceived,
    PersistFailed,
    Resign,
    SetAway,
    Start,
    Stop,
    StoreReplied,
    TimerFired,
)
from peerupgrade.core.messages.packets import Digest, Update
from peerupgrade.core.messages.replies import Admitted, Attached, Conflict, Failed, Refused
from peerupgrade.core.messages.requests import Admit, Attach, Exclude, Leave
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import Probation
from tests.core.bench import Bench
from tests.core.builders import V, report_of
from tests.core.members import commit, formed, operating
from tests.support.values import replace


def test_a_node_operates_only_after_admission_save_and_callbacks():
    bench = Bench(formed()).start()
    bench.feed(bench.ask())  # read
    bench.feed(bench.ask())  # admitted
    assert bench.operated == []
    assert bench.waiting(Switch) == []
    bench.save()
    assert bench.operated == []
    bench.switch()
    assert bench.operated == ["1.0"]


@pytest.mark.parametrize(("is_new_cluster", "wait_ms"), [(False, 5000), (True, 0)])
def test_an_empty_store_is_trusted_immediately_if_no_node_can_have_lost_it(is_new_cluster, wait_ms):
    node = Bench(quarantine_s=5.0, is_new_cluster=is_new_cluster).start().settle()
    assert node.store.quarantine_until_ms == node.now_ms + wait_ms


def test_gossip_knows_a_new_start_by_its_new_incarnation():
    earlier = PersistedState(incarnation=3, token="t", admitted_token="t")
    for memory in (PersistedState(), earlier):
        store = formed()
        store.incarnations = 7
        bench = Bench(store, memory=memory, gossiping=GossipConfig("10.0.0.1:7946")).start()
        while bench.node.gossip.me is None:
            bench.feed(bench.ask())
        said = bench.node.gossip.me
        assert said.incarnation == store.members["a"].incarnation == 8
        bench.settle()
        assert bench.node.gossip.me.incarnation == 8


GOSSIPING = GossipConfig("10.0.0.1:7946")


def new_while_the_cluster_forms():
    return Bench(StoreState(), gossiping=GOSSIPING, bootstrap_expect=3)


def returned_with_older_software():
    earlier = Bench(formed("2.0"), installed="2.0").start().settle()
    memory = earlier.membership.persisted_state
    assert memory.record is not None
    commit(earlier.store, "2.0")
    return Bench(earlier.store, memory=memory, gossiping=GOSSIPING)


@pytest.mark.parametrize("member", [new_while_the_cluster_forms, returned_with_older_software])
def test_gossip_brings_the_record_to_a_member_on_standby(member):
    bench = member().start().settle()
    assert bench.membership.state is NodeState.STANDBY
    known = bench.store.record
    assert bench.node.gossip.record == known  # so its pings say what it knows

    held = replace(known, revision=known.revision + 1, hold=Hold("ann", "closing", 1))
    bench.feed(PacketReceived(Update("other", Digest(), record=held)))
    assert bench.node.gossip.record == bench.membership.newest_record == held
    assert (bench.membership.state, bench.operated) == (NodeState.STANDBY, [])


def test_a_record_is_saved_before_callbacks_run():
    bench = operating()
    bench.feed(BroadcastReceived(commit(bench.store, "2.0")))
    assert bench.waiting(Switch) == []
    assert bench.waiting(Persist)[0].state.record.acting == V("2.0")
    bench.settle()
    assert bench.operated == ["1.0", "2.0"]
    assert bench.store.members["a"].operating == V("2.0")


def test_an_older_record_is_always_ignored():
    bench = operating()
    old = RecordChanged(bench.store.record)
    bench.feed(BroadcastReceived(commit(bench.store, "2.0"))).settle()
    bench.feed(BroadcastReceived(old)).settle()
    assert bench.operated == ["1.0", "2.0"]


def test_a_newer_revision_of_an_older_mastership_is_ignored():
    bench = operating()
    ghost = replace(bench.store.record, revision=50, epoch=2, acting=V("2.0"), floor=V("2.0"))
    bench.feed(BroadcastReceived(RecordChanged(ghost))).settle()
    assert bench.operated == ["1.0"]


def test_a_record_of_another_verification_only_causes_a_read():
    bench = operating()
    other = replace(
        bench.store.record, revision=50, verification=7, acting=V("2.0"), floor=V("2.0")
    )
    bench.feed(BroadcastReceived(RecordChanged(other))).settle()
    assert bench.operated == ["1.0"]


def test_a_node_confirms_only_when_older_operations_have_ended():
    bench = operating()
    bench.feed(BroadcastReceived(commit(bench.store, "2.0"))).save().switch()
    assert bench.operated[-1] == "2.0"
    assert bench.waiting(CallStore) == []
    check_in = [one for one in bench.waiting(SetTimer) if one.timer is Timer.CHECK_IN][-1]
    bench.feed(TimerFired(check_in.timer, check_in.token))
    bench.feed(bench.ask())  # a report that is sent for another reason confirms nothing
    assert bench.store.members["a"].operating == V("1.0")
    bench.settle()
    assert bench.store.members["a"].operating == V("2.0")


def test_callbacks_for_an_outdated_version_have_no_effect():
    bench = Bench(formed(), installed="2.0").start()
    bench.feed(bench.ask()).feed(bench.ask()).save()
    stale = bench.take(Switch)
    bench.feed(BroadcastReceived(commit(bench.store, "2.0"))).save()
    bench.effects.append(stale)
    bench.settle()
    assert bench.operated == ["2.0"]


def test_no_switch_while_a_newer_record_is_being_saved():
    bench = operating()
    bench.feed(SetAway(True)).settle()
    commit(bench.store, "2.0")
    bench.feed(SetAway(False)).settle()
    assert bench.operated == ["1.0", None, "2.0"]


def test_incompatible_software_suspends_the_node_immediately():
    bench = operating(installed="1.0")
    bench.feed(InstalledChanged(V("3.0"), V("2.0")))
    assert bench.operated == ["1.0", None]
    bench.settle()
    assert bench.store.members["a"].membership is MembershipState.STANDBY


@pytest.mark.parametrize("lowest", ["0.5", "2.0"])
def test_callbacks_of_replaced_software_have_no_effect(lowest):
    bench = Bench(formed(), installed="1.0").start()
    bench.feed(bench.ask()).feed(bench.ask()).save()
    bench.feed(InstalledChanged(V("3.0"), V(lowest)))
    bench.switch()
    assert bench.operated == []
    bench.settle()
    assert bench.operated == (["1.0"] if lowest == "0.5" else [])


def test_software_that_supports_less_waits_for_its_admission():
    bench = operating()
    bench.feed(InstalledChanged(V("3.0"), V("0.5")))
    bench.feed(BroadcastReceived(commit(bench.store, "2.0"))).save()
    assert bench.waiting(Switch) == []
    bench.settle()
    assert bench.operated == ["1.0", None, "2.0"]


def test_an_admission_counts_only_for_its_own_versions():
    bench = operating(installed="1.0")
    bench.feed(InstalledChanged(V("1.5"), V("0")))
    answer = bench.ask()
    bench.feed(InstalledChanged(V("2.0"), V("0")))
    bench.feed(answer).settle()
    assert bench.store.members["a"].installed == V("2.0")


def test_a_node_leaves_while_its_last_report_is_pending():
    bench = operating()
    bench.feed(SetAway(True))
    answer = bench.ask()
    bench.feed(Stop(leave=True))
    bench.feed(answer).save()
    assert bench.waiting(Stopped) == []
    assert isinstance(bench.waiting(CallStore)[0].request, Leave)
    bench.settle()
    assert "a" not in bench.store.members


def test_a_late_report_is_refused():
    bench = operating()
    known = bench.store.members["a"]
    late = replace(report_of(known), number=known.number - 1, failure="old news")
    assert isinstance(bench.do(late), Conflict)
    assert bench.store.members["a"] == known


def test_a_second_node_of_the_same_name_is_refused():
    bench = operating()
    second = Bench(bench.store).start()
    second.settle()
    assert second.membership.state is NodeState.REFUSED
    assert second.membership.refusal.rule == "name_taken"
    assert bench.settle().membership.state is NodeState.OPERATING


def test_a_restart_with_its_disk_is_a_new_incarnation_of_the_same_name():
    first = operating()
    again = (
        Bench(first.store, installed="2.0", memory=first.membership.persisted_state)
        .start()
        .settle()
    )
    assert again.membership.state is NodeState.OPERATING
    assert again.membership.incarnation > first.membership.incarnation


@pytest.mark.parametrize("away", [False, True])
def test_a_node_with_a_copied_state_is_suspended_and_names_its_successor(away):
    original = operating(address="http://here:1")
    if away:
        original.feed(SetAway(True)).settle()
    memory = original.membership.persisted_state
    copy = Bench(original.store, installed="2.0", memory=memory, address="http://there:2")
    copy.start().settle()
    assert copy.membership.state is NodeState.OPERATING
    original.said = copy.said
    original.hear().settle()
    assert (original.membership.state, original.membership.operating) == (NodeState.SUSPENDED, None)
    assert not original.node.mastership.eligible
    (told,) = [one for one in original.waiting(Emit) if one.event == "superseded"]
    blocker = local_blockers(node_status(original.node, original.now_s), 0, True)[-1]
    assert blocker.code == "suspended"
    for text in (told.detail, blocker.evidence):
        assert "http://here:1" in text
        assert "http://there:2" in text
    copy.hear().settle()
    assert copy.membership.state is NodeState.OPERATING


def test_an_admission_whose_reply_was_lost_in_a_crash_is_continued():
    first = Bench(formed()).start()
    first.feed(first.ask())
    first.ask()  # registered, and nobody hears of it
    again = Bench(first.store, memory=first.membership.persisted_state)
    again.start().settle()
    assert again.membership.state is NodeState.OPERATING


def test_an_excluded_incarnation_never_operates_again():
    bench = operating()
    incarnation = bench.membership.incarnation
    bench.do(Exclude("a", "ann", "gone", True, incarnation))
    bench.identity = "another server"
    bench.feed(BroadcastReceived(StoreUnverified())).settle()
    assert bench.membership.state is NodeState.EXCLUDED
    assert bench.operated == ["1.0", None]


def test_a_missed_exclusion_is_found_after_resubscribing():
    bench = operating()
    bench.do(Exclude("a", "ann", "gone", True, bench.membership.incarnation))
    bench.feed(BroadcastReceived(Subscribed())).settle()
    assert bench.membership.state is NodeState.EXCLUDED
    assert bench.operated == ["1.0", None]


def test_a_node_can_leave_after_the_store_was_unreachable():
    bench = operating()
    bench.feed(Stop(leave=True)).save()
    call = bench.take(CallStore)
    bench.feed(StoreReplied(call.requester, call.call, Failed("no answer"), bench.now_s))
    assert bench.waiting(Stopped) == []
    (retry,) = [t for t in bench.waiting(SetTimer) if t.timer is Timer.RETRY_STORE][-1:]
    bench.now_s = retry.at_s
    bench.feed(TimerFired(retry.timer, retry.token)).settle()
    assert bench.waiting(Stopped) != []
    assert "a" not in bench.store.members


def test_a_node_whose_lease_ends_while_it_stops_is_done():
    bench = operating(lease_s=5.0)
    bench.feed(BroadcastReceived(Subscribed()))
    call = bench.take(CallStore)
    bench.feed(Stop(leave=False))
    bench.now_s += 5.1
    bench.feed(StoreReplied(call.requester, call.call, Failed("no answer"), bench.now_s)).settle()
    assert bench.waiting(Stopped) != []


def test_a_repaired_disk_is_no_longer_reported():
    bench = operating()
    bench.feed(BroadcastReceived(commit(bench.store, "2.0")))
    bench.effects.clear()
    bench.feed(PersistFailed("no space left"))
    assert "no space left" in bench.membership.failure
    (retry,) = [t for t in bench.waiting(SetTimer) if t.timer is Timer.RETRY_SWITCH]
    bench.feed(TimerFired(retry.timer, retry.token)).settle()
    assert bench.membership.failure == ""
    assert bench.operated == ["1.0", "2.0"]


def test_an_exclusion_spares_an_incarnation_that_has_returned():
    bench = operating()
    judged = bench.membership.incarnation - 1
    assert isinstance(bench.do(Exclude("a", "ann", "gone", True, judged)), Conflict)


def test_a_store_that_lost_writes_is_updated():
    bench = operating()
    before = bench.store.copy()
    bench.feed(BroadcastReceived(commit(bench.store, "2.0"))).settle()
    bench.store = before
    bench.identity = "another server"
    bench.feed(BroadcastReceived(Subscribed()))
    bench.feed(bench.ask())
    assert isinstance(bench.waiting(CallStore)[0].request, Attach)
    bench.feed(bench.ask())
    assert bench.store.record.acting == V("2.0")
    assert bench.store.record.identity == ""
    assert bench.operated == ["1.0", "2.0"]


def test_an_unverified_store_admits_no_node():
    bench = operating()
    bench.identity = "another server"
    bench.feed(BroadcastReceived(Subscribed())).feed(bench.ask()).feed(bench.ask())
    old = Bench(bench.store, name="old").start()
    old.identity = bench.identity
    old.feed(old.ask()).feed(old.ask())
    assert old.store.members["old"].membership is MembershipState.STANDBY
    assert old.operated == []


def test_a_node_without_a_record_attaches_on_standby():
    store = formed()
    bench = Bench(store)
    bench.identity = "another server"
    bench.start()
    bench.feed(bench.ask())
    reply = bench.ask()
    assert isinstance(reply.reply, Attached)
    bench.feed(reply)
    assert bench.membership.registered
    assert store.record.identity == ""


def test_a_node_whose_lease_lapses_during_a_quarantine_attaches_again():
    """Only a member can become master, and only a master ends the quarantine."""
    bench = operating(lease_s=3.0)
    bench.identity = "restarted"
    bench.feed(BroadcastReceived(Subscribed())).settle()
    attached = bench.store.members["a"]
    bench.now_s += 3.0
    bench.feed(Resign()).settle()  # any input lets it notice the lapse
    assert bench.operated == ["1.0", None]
    assert bench.node.mastership.eligible
    assert bench.store.members["a"].incarnation > attached.incarnation


def test_a_start_whose_admission_was_excluded_is_followed_by_a_new_one():
    crashed = Bench(formed()).start()
    crashed.feed(crashed.ask())
    crashed.ask()  # it is admitted, but never learns that
    crashed.do(Exclude("a", "ann", "gone", True, crashed.store.members["a"].incarnation))
    assert "a" not in crashed.store.members
    bench = Bench(crashed.store, memory=crashed.membership.persisted_state).start().settle()
    assert bench.operated[-1:] == ["1.0"]


def test_a_node_that_missed_a_wipe_is_no_longer_a_member():
    bench = operating()
    bench.store.members.pop("a")
    bench.store.record = replace(bench.store.record, verification=7, revision=20)
    bench.feed(BroadcastReceived(Subscribed()))
    bench.feed(bench.ask())
    bench.feed(bench.ask())
    assert bench.operated == ["1.0", None]
    bench.settle()
    assert bench.operated == ["1.0", None, "1.0"]


def test_epochs_stay_unique_after_two_lost_quarantines():
    bench = operating()
    given = set()
    untouched = bench.store.copy()
    for process in ("second", "third"):
        bench.now_s += 1.0
        bench.store, bench.identity = untouched.copy(), process
        bench.feed(BroadcastReceived(Subscribed())).feed(bench.ask()).feed(bench.ask())
        given.add(bench.store.record.epoch)
    assert len(given) == 2


def test_a_lapsed_lease_suspends_the_node():
    bench = operating(lease_s=5.0)
    bench.now_s += 5.1
    bench.feed(BroadcastReceived(Subscribed()))
    assert bench.operated == ["1.0", None]
    was = bench.membership.incarnation
    bench.settle()
    assert bench.operated == ["1.0", None, "1.0"]
    assert bench.membership.incarnation > was


def full(bench, seconds):
    """The disk refuses everything for so long; gives what the node asks of the store meanwhile."""
    asked, until_s, tries = [], bench.now_s + seconds, 0
    while bench.now_s < until_s:
        if bench.waiting(CallStore):
            asked.append(bench.waiting(CallStore)[0].request)
            bench.feed(bench.ask())
        elif bench.waiting(Persist):
            bench.take(Persist)
            tries += 1
            bench.feed(PersistFailed("no space left"))
        else:
            retry = next(one for one in reversed(bench.effects) if is_retry(one))
            assert bench.now_s < retry.at_s  # what fails is tried again only after a pause
            bench.now_s = retry.at_s
            bench.feed(TimerFired(retry.timer, retry.token))
        assert len(asked) + tries < 10 * seconds
    return asked


def is_retry(effect):
    return isinstance(effect, SetTimer) and effect.timer is Timer.RETRY_SWITCH


def test_a_member_with_a_full_disk_retries_and_requests_no_admission():
    bench = operating(lease_s=5.0)
    bench.now_s += 5.1
    bench.feed(BroadcastReceived(Subscribed()))
    assert [one for one in full(bench, 60.0) if isinstance(one, Admit)] == []
    assert bench.membership.failure == "cannot save its state to disk: no space left"
    bench.settle()
    assert bench.operated == ["1.0", None, "1.0"]
    assert bench.membership.failure == ""


def test_a_start_with_a_full_disk_requests_no_admission():
    memory = operating().membership.persisted_state
    again = Bench(formed(), installed="2.0", memory=memory)
    again.feed(Start()).feed(BroadcastReceived(Subscribed()))
    assert [one for one in full(again, 60.0) if isinstance(one, Admit)] == []
    again.settle()
    assert again.operated == ["1.0"]


def test_a_node_keeps_its_name_when_its_lease_ends_during_a_save():
    bench = Bench(formed(), installed="2.0", lease_s=5.0).start()
    bench.feed(bench.ask())  # read
    bench.feed(bench.ask())  # admitted; what that brings is not on the disk yet
    bench.now_s += 5.1
    bench.feed(BroadcastReceived(Subscribed())).settle()
    assert bench.membership.refusal is None
    assert bench.operated == ["1.0"]


def test_a_node_keeps_its_name_when_an_admission_arrives_after_its_start_has_ended():
    bench = Bench(formed(), installed="2.0", lease_s=5.0).start()
    bench.feed(bench.ask())  # read
    bench.feed(bench.ask()).settle()
    bench.feed(InstalledChanged(V("2.1"), V("0")))
    late = bench.ask()  # admitted again, as the same start
    bench.now_s += 5.1
    bench.feed(
        BroadcastReceived(Subscribed())
    ).save()  # the lease has ended, another start is on the disk
    bench.now_s += 5.1
    bench.feed(late).settle()
    assert bench.membership.refusal is None
    assert bench.operated[-1] == "1.0"


def test_a_node_keeps_its_name_after_a_failover_to_before_its_last_admissions():
    """The store knows an older start of this node than the last one that it had accepted."""
    bench = operating()
    before = replace(bench.store.members["a"])
    memory = bench.membership.persisted_state
    for _ in range(3):
        again = Bench(bench.store, installed="2.0", memory=memory).start().settle()
        memory = again.membership.persisted_state
    bench.store.members["a"] = before
    last = Bench(bench.store, installed="2.0", memory=memory).start().settle()
    assert last.membership.refusal is None
    assert last.operated == ["1.0"]


def test_a_member_below_the_floor_is_on_standby_and_counts():
    bench = operating()
    bench.store.record = replace(bench.store.record, floor=V("2.0"), revision=11)
    bench.feed(InstalledChanged(V("1.0"), V("0"))).settle()
    known = bench.store.members["a"]
    assert (known.membership, known.installed) == (MembershipState.STANDBY, V("1.0"))


def older_after_the_raise():
    """A member that operated at 2.0; then 1.0 was put back, and its agent read it again."""
    bench = Bench(formed("2.0"), installed="2.0").start().settle()
    assert bench.operated == ["2.0"]
    return bench.feed(InstalledChanged(V("1.0"), V("0"))).settle()


def test_a_node_on_standby_logs_its_remedy_in_words():
    (event,) = [one for one in older_after_the_raise().waiting(Emit) if one.event == "on standby"]
    assert event.sentence.endswith("the cluster acts at 2.0. To do: install 2.0 or newer")
    assert event.detail.endswith("the cluster acts at 2.0; install 2.0 or newer")


def test_software_below_the_acting_version_is_recorded_and_does_not_operate():
    bench = older_after_the_raise()
    known = bench.store.members["a"]
    assert (known.installed, known.membership) == (V("1.0"), MembershipState.STANDBY)
    assert bench.membership.state is NodeState.STANDBY
    assert bench.operated == ["2.0", None]


def test_after_a_downgrade_the_older_software_operates():
    bench = older_after_the_raise()
    commit(bench.store, "1.0", downgrades=1, data=V("1.0"))
    bench.feed(BroadcastReceived(RecordChanged(bench.store.record))).settle()
    known = bench.store.members["a"]
    assert bench.operated[-1] == "1.0"
    assert (known.installed, known.membership) == (V("1.0"), MembershipState.SERVING)


def test_a_member_that_starts_with_older_software_is_on_standby():
    bench = Bench(formed("2.0"), installed="2.0").start().settle()
    again = (
        Bench(bench.store, installed="1.0", memory=bench.membership.persisted_state)
        .start()
        .settle()
    )
    known = bench.store.members["a"]
    assert (known.installed, known.membership) == (V("1.0"), MembershipState.STANDBY)
    assert again.membership.state is NodeState.STANDBY
    assert again.operated == []


def test_a_node_serves_in_the_store_again_after_its_upgrade_was_lost():
    """R31: the first report puts the member on standby, where no raise would wait for it."""
    bench = operating("2.0")
    store, record = bench.store, bench.store.record
    store.members["a"] = replace(store.members["a"], installed=V("1.0"))
    store.record = replace(
        record, revision=record.revision + 1, verification=record.verification + 1
    )
    bench.feed(BroadcastReceived(Subscribed())).settle()
    known = store.members["a"]
    assert (known.installed, known.membership) == (V("2.0"), MembershipState.SERVING)
    assert bench.operated == ["1.0"]


def test_versions_are_reported_while_a_member_is_away():
    bench = operating()
    bench.feed(SetAway(True)).settle()
    for installed, lowest in ((V("3.0"), V("0.5")), (V("3.1"), V("0.5")), (V("3.1"), V("1.0"))):
        bench.feed(InstalledChanged(installed, lowest)).settle()
        known = bench.store.members["a"]
        assert (known.installed, known.lowest) == (installed, lowest)
        assert known.membership is MembershipState.AWAY


@pytest.mark.parametrize("answered", ["refused", "standing by"])
def test_software_replaced_during_an_admission_is_admitted_again(answered):
    """R32: the answer to the older question does not end the newer one."""
    if answered == "refused":
        bench = Bench(formed("2.0"), installed="1.0").start()
        bench.feed(bench.ask())  # it has read the record
    else:
        bench = Bench(formed("2.0"), installed="2.0").start().settle()
        bench.feed(InstalledChanged(V("1.0"), V("0")))
    late = bench.ask()
    assert isinstance(late.reply, Refused if answered == "refused" else Admitted)
    bench.feed(InstalledChanged(V("2.0"), V("0")))
    bench.feed(late).settle()
    assert bench.store.members["a"].installed == V("2.0")
    assert bench.operated[-1] == "2.0"


def test_a_new_node_below_the_floor_is_refused_in_a_probation():
    store = formed()
    store.record = replace(store.record, floor=V("2.0"), probation=Probation(V("2.0"), 1))
    bench = Bench(store).start().settle()
    assert bench.membership.refusal.rule == "installed_below_floor"
    assert "a" not in store.members


def test_a_new_node_that_cannot_read_the_oldest_data_is_refused():
    store = formed("2.0")
    store.record = replace(store.record, data=V("1.0"))
    admit = Admit("a", "t", (), 0, "", 1, V("3.0"), V("2.0"), highest_level=HIGHEST_LEVEL)
    reply = Bench(store).do(admit)
    assert isinstance(reply, Refused)
    assert reply.rule == "lowest_above_data"


@pytest.mark.parametrize("text", ["2.0.0", "2.0+g1a2b"])
def test_another_spelling_or_build_is_reported_while_the_node_operates(text):
    bench = operating(installed="2.0")
    bench.feed(InstalledChanged(V(text), V("0"))).settle()
    assert str(bench.store.members["a"].installed) == text
    assert bench.operated == ["1.0"]


@pytest.mark.parametrize("admitted", [False, True])
def test_the_store_learns_an_address_that_is_known_late(admitted):
    bench = Bench(formed()).start()
    bench.feed(bench.ask())  # read
    late = None if admitted else bench.ask()  # requests admission without the address
    if admitted:
        bench.settle()
    bench.feed(DetailsChanged(address="http://127.0.0.1:80"))
    if late is not None:
        bench.feed(late)
    bench.settle()
    assert bench.store.members["a"].address == "http://127.0.0.1:80"
    assert bench.operated == ["1.0"]


def test_an_address_does_not_bring_an_away_member_back():
    bench = operating("1.0")
    bench.feed(SetAway(True)).settle()
    bench.feed(DetailsChanged(address="http://127.0.0.1:80")).settle()
    assert bench.store.members["a"].membership is MembershipState.AWAY
    bench.feed(SetAway(False)).settle()
    assert bench.store.members["a"].address == "http://127.0.0.1:80"


@pytest.mark.parametrize("letter", ["k", "é"])
def test_a_heartbeat_fits_into_a_datagram_whatever_the_labels(letter):
    labels = {f"{number:03}{letter * 125}": letter * 128 for number in range(31)} | {"rack": "7"}
    bench = operating(gossiping=GossipConfig("10.0.0.2:1"), labels=labels)
    own, frames = bench.node.gossip.me, Frames("blue", Keyring([Key.new()]))
    assert frames.open(frames.datagram(Update("a", Digest(), (own,)))).news == (own,)
    assert own.labels["rack"] == "7"
    assert bench.store.members["a"].labels == labels

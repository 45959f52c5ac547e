"""Requests of nodes and masters that the store refuses."""

from peerupgrade.adapters.memory_store import LockState, StoreState
from peerupgrade.core.explain.node_status import local_blockers, node_status
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.broadcasts import StoreUnverified, Subscribed
from peerupgrade.core.messages.effects import Switch
from peerupgrade.core.messages.inputs import BroadcastReceived, InstalledChanged
from peerupgrade.core.messages.replies import Conflict, Fenced, NotMember, Refused, Unverified
from peerupgrade.core.messages.requests import Admit, Claim, Commit, Exclude, SetHold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.refusals import refusal_error
from tests.core.bench import Bench
from tests.core.builders import V, record, report_of
from tests.core.members import commit, formed, operating
from tests.support.values import replace


def mastered(**changes):
    """A store, and a commit of its master that raises to 2.0."""
    store = formed(**changes)
    store.lock = LockState(token="m1", until_ms=10**9)
    bench = Bench(store)
    claimed = bench.do(Claim("m", "m1", 0))
    raised = replace(store.record, acting=V("2.0"), floor=V("2.0"))
    return bench, Commit("m1", claimed.epoch, 10, 1, raised, "raised", "")


def test_an_older_mastership_writes_nothing():
    bench, commit_ = mastered()
    bench.store.lock = LockState(token="n1", until_ms=10**9)
    bench.do(Claim("n", "n1", 0))
    assert isinstance(bench.do(commit_), Fenced)
    assert bench.store.record.acting == V("1.0")


def test_another_token_of_the_same_epoch_writes_nothing():
    bench, commit_ = mastered()
    assert isinstance(bench.do(replace(commit_, token="n1")), Fenced)


def test_a_commit_is_refused_after_a_member_has_joined():
    bench, commit_ = mastered()
    bench.do(Admit("b", "t", (), 0, "", 1, V("1.0"), V("0"), highest_level=HIGHEST_LEVEL))
    assert isinstance(bench.do(commit_), Conflict)
    assert bench.store.record.acting == V("1.0")


def test_the_acting_version_never_falls():
    bench, commit_ = mastered()
    lower = replace(commit_.record, acting=V("0.9"))
    reply = bench.do(replace(commit_, record=lower))
    assert isinstance(reply, Refused)
    assert reply.rule == "acting_lower"


def test_a_hold_set_before_the_commit_prevents_the_raise():
    bench, commit_ = mastered()
    bench.do(SetHold("ann", "friday"))
    assert isinstance(bench.do(commit_), Conflict)
    reply = bench.do(replace(commit_, revision=11))
    assert isinstance(reply, Refused)
    assert reply.rule == "held"


def test_an_old_node_is_not_admitted():
    bench = Bench(formed("2.0"), installed="1.4").start().settle()
    assert bench.membership.refusal.rule == "installed_below_acting"
    assert bench.operated == []
    assert "a" not in bench.store.members


def test_a_node_on_standby_is_refused_after_the_record_was_restored():
    bench = Bench(StoreState(), quarantine_s=60.0).start().settle()
    assert bench.membership.state is NodeState.STANDBY
    bench.store.record = record("2.0", revision=20, verification=7)
    bench.store.members.clear()
    bench.feed(BroadcastReceived(StoreUnverified())).settle()
    assert bench.membership.state is NodeState.REFUSED
    assert bench.membership.refusal.rule == "installed_below_acting"


def test_a_member_can_be_excluded_only_after_its_lease():
    bench = operating(lease_s=5.0)
    exclude = Exclude("a", "master", "silent", False, bench.membership.incarnation)
    assert bench.do(exclude).rule == "lease_runs"
    bench.now_s += 5.1  # the node's side has ended, the store's has not
    assert bench.do(exclude).rule == "lease_runs"
    bench.now_s += 2.0
    bench.do(exclude)
    assert "a" not in bench.store.members


def test_a_report_of_another_incarnation_is_refused():
    bench = operating()
    known = bench.store.members["a"]
    other = replace(report_of(known), incarnation=99, number=1000)
    assert isinstance(bench.do(other), NotMember)


def test_a_restarted_node_does_not_operate_before_its_admission():
    first = operating()
    again = Bench(first.store, installed="2.0", memory=first.membership.persisted_state).start()
    again.feed(again.ask())
    assert again.waiting(Switch) == []
    again.settle()
    assert again.operated == ["1.0"]


def test_a_record_above_the_installed_version_suspends_the_node():
    bench = operating(installed="1.5")
    bench.feed(BroadcastReceived(commit(bench.store, "2.0"))).save()
    assert bench.operated == ["1.0", None]
    assert bench.waiting(Switch) == []


def test_an_unverified_store_neither_admits_nor_excludes():
    bench = operating()
    bench.identity = "another server"
    admit = Admit("old", "t", (), 0, "", 1, V("1.0"), V("0"))
    assert isinstance(bench.do(admit), Unverified)
    exclude = Exclude("a", "ann", "gone", True, bench.membership.incarnation)
    assert isinstance(bench.do(exclude), Unverified)


def test_a_store_is_not_verified_before_its_quarantine_has_ended():
    bench = operating(quarantine_s=60.0)
    bench.identity = "another server"
    bench.feed(BroadcastReceived(Subscribed())).feed(bench.ask()).feed(bench.ask())
    store = bench.store
    store.lock = LockState(token="m1", until_ms=10**9)
    claimed = bench.do(Claim("m", "m1", 0))
    repair = Commit(
        *("m1", claimed.epoch, store.record.revision, store.members_revision),
        *(store.record, "verified", "", True),
    )
    assert isinstance(bench.do(repair), Unverified)
    bench.now_s += 61.0
    bench.do(repair)
    assert store.record.identity == "another server"


def test_reported_versions_do_not_serve_without_admission():
    """R31: they are recorded; only admission decides whether they may serve."""
    bench = operating()
    known = bench.store.members["a"]
    bench.do(replace(report_of(known), number=known.number + 1, installed=V("1.5")))
    member_ = bench.store.members["a"]
    assert (member_.installed, member_.membership) == (V("1.5"), MembershipState.STANDBY)


def test_a_node_with_another_version_scheme_is_refused():
    bench = Bench(formed(), scheme="semver\n").start().settle()
    assert bench.membership.state is NodeState.REFUSED
    assert "a" not in bench.store.members
    config = bench.membership.config
    versions = (config.installed, config.lowest)
    error = refusal_error(bench.membership.refusal, "a", *versions, config.scheme)
    assert "its version_scheme is semver, the cluster's is pep440" in str(error)


def test_a_member_with_a_contradicting_version_list_stops():
    ours, theirs = "list\na\nb\n", "list\na\nc\n"
    bench = operating(store=formed(scheme="list\na\n"), scheme="list\na\n")
    bench.store.record = replace(bench.store.record, scheme=theirs)
    bench.feed(InstalledChanged(V("2.1"), V("0"), ours)).settle()
    assert bench.operated == ["1.0", None]
    found = local_blockers(node_status(bench.node, bench.now_s), 0, store_answers=True)
    evidence = {one.code: one.evidence for one in found}["suspended"]
    assert evidence == (
        "a does not operate: version 2 of its version_list is b, the cluster's is c"
    )


def test_a_master_with_a_late_vote_does_not_say_that_there_is_none():
    """It asks again long before its lease ends."""
    bench = operating()
    status = node_status(bench.node, bench.now_s)
    late = replace(status, quorum_lost=True, since_heartbeat_s=0.5)
    assert local_blockers(replace(late, epoch=3), 0, store_answers=True) == []
    (after_the_lease,) = local_blockers(replace(late, epoch=0), 0, store_answers=True)
    assert after_the_lease.code == "no_master"

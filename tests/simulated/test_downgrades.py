"""Scenarios that would break a downgrade if one guard were missing, played with the real core.

The invariants judge every event, so a scenario can fail without an assertion of its own.
"""

import pytest

from peerupgrade.adapters.memory_store import snapshot
from peerupgrade.core.messages.replies import Done, Refused, Stale, Written
from peerupgrade.core.messages.requests import Commit, Delete, Put, ReleaseHold, Write
from peerupgrade.core.model.record import Downgrade
from peerupgrade.core.raising.downgrade import RequestDowngrade, lower_acting, request_downgrade
from peerupgrade.core.raising.hold_orders import change_holds
from peerupgrade.core.rollout.commands import apply_command
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import RefusedError
from tests.simulated.scene import Scene, V, commits
from tests.support.values import replace


class Downgrades(Scene):
    """A cluster at 2.0 that operators want to downgrade."""

    def __init__(self, names="abc", **config):
        super().__init__(names, installed="2.0", **config)
        self.run(20.0)
        assert (self.acting, str(self.record.data), self.record.upgrade) == ("2.0", "2.0", None)

    def ask(self, version="1.0"):
        store = self.cluster.store
        seen = snapshot(store.state, self.cluster.store_now_ms, store.identity)
        request = request_downgrade(seen, RequestDowngrade(V(version), "ann", "slow"))
        assert isinstance(self.operate(request), Done)

    def put(self, name, format_, origin=None):
        origin = origin or self.node(name).membership.origin
        return self.operate(Write(origin, "notes", (Put("k", format_, b"x"),)))

    def remove(self, name):
        origin = self.node(name).membership.origin
        assert isinstance(self.operate(Write(origin, "notes", (Delete("k"),))), Written)

    def all_operate(self, version, names="abc"):
        assert {self.operates(name) for name in names} == {version}


def test_a_downgrade_is_held_until_the_hold_is_released():
    scene = Downgrades()
    scene.ask()
    scene.run(10.0)
    scene.all_operate("1.0")
    record = scene.record
    assert (record.is_settled, str(record.data), record.downgrades) == (True, "1.0", 1)
    assert scene.awaited() == [("hold", "")]
    assert isinstance(scene.operate(ReleaseHold("ann")), Done)
    scene.run(20.0)
    scene.all_operate("2.0")
    assert scene.record.completion.before == "1.0"


def test_older_software_may_be_installed_after_a_downgrade():
    scene = Downgrades()
    scene.ask()
    scene.run(10.0)
    for name in "abc":
        scene.upgrade(name, "1.0")
        scene.run(5.0)
    scene.all_operate("1.0")
    assert scene.record.upgrade is None


def test_newer_records_prevent_a_downgrade():
    scene = Downgrades()
    assert isinstance(scene.put("a", "2.0"), Written)
    with pytest.raises(RefusedError) as refused:
        scene.ask()
    assert refused.value.rule == "newer_records"
    scene.remove("a")
    scene.ask()
    assert isinstance(scene.put("a", "2.0"), Written)  # before the master has begun
    scene.run(10.0)
    assert (scene.acting, scene.record.downgrade) == ("2.0", None)


def test_a_newer_record_before_the_commit_ends_the_downgrade():
    scene = Downgrades()
    scene.ask()
    scene.run(without=commits("newer formats refused"))
    assert scene.waits(commits("newer formats refused"))
    assert isinstance(scene.put("b", "2.0"), Written)
    reply = scene.let(commits("newer formats refused"))
    assert isinstance(reply, Refused)
    assert reply.rule == "newer_records"
    scene.run(10.0)
    assert (scene.acting, scene.record.downgrade) == ("2.0", None)


def test_nothing_newer_is_written_between_the_two_commits():
    scene = Downgrades()
    scene.ask()
    scene.run(without=commits("downgraded"))
    assert scene.waits(commits("downgraded"))
    assert scene.put("b", "2.0") == Stale("acting")
    scene.run(10.0)
    scene.all_operate("1.0")


def test_a_newer_record_sent_before_the_downgrade_is_refused():
    scene = Downgrades()
    origin = scene.node("b").membership.origin
    scene.ask()
    scene.run(10.0)
    assert scene.put("b", "2.0", origin) == Stale("acting")
    scene.run(1.0)
    scene.all_operate("1.0")


def test_a_node_that_missed_the_downgrade_confirms_later():
    scene = Downgrades()
    scene.ask()
    scene.slow("received", "reply", "read")
    scene.run(10.0, but=[("received", "c"), ("reply", "c"), ("read", "c")])
    assert (scene.operates("a"), scene.operates("c")) == ("1.0", "2.0")
    assert not scene.record.is_settled
    scene.run(10.0)
    scene.all_operate("1.0")
    assert scene.record.is_settled


UNHEARD = [("received", "c"), ("reply", "c"), ("read", "c")]


def went_back_but_for_c():
    """The cluster is downgraded, and c, which missed that, operates at 2.0."""
    scene = Downgrades()
    scene.ask()
    scene.slow("received", "reply", "read")
    scene.run(10.0, but=UNHEARD)
    assert [scene.operates(name) for name in "abc"] == ["1.0", "1.0", "2.0"]
    return scene


def test_older_software_is_on_standby_until_all_have_confirmed():
    scene = went_back_but_for_c()
    scene.upgrade("b", "1.0")
    scene.start("d", "1.0")
    scene.run(5.0, but=UNHEARD)
    assert [scene.operates(name) for name in "abcd"] == ["1.0", None, "2.0", None]
    assert scene.node("d").membership.rule == "downgrade_unconfirmed"
    scene.run(10.0)
    assert scene.record.downgraded_from is None
    scene.all_operate("1.0", "abcd")


def test_older_software_installed_in_place_is_on_standby_until_all_confirm():
    scene = went_back_but_for_c()
    scene.in_place("b", "1.0")
    assert scene.operates("b") is None
    scene.run(5.0, but=UNHEARD)
    assert scene.operates("b") is None
    scene.run(10.0)
    scene.all_operate("1.0")


def test_older_software_on_every_node_settles_the_downgrade():
    scene = went_back_but_for_c()
    for name in "abc":
        scene.upgrade(name, "1.0")
    scene.run(30.0)
    scene.all_operate("1.0")
    assert scene.record.is_settled


def test_a_late_record_from_before_the_downgrade_is_ignored():
    scene = Downgrades()
    before = scene.record
    scene.ask()
    scene.run(10.0)
    node = scene.node("c")
    node.session.receive_record(scene.cluster.clock_s, before)
    scene.run(2.0)
    scene.all_operate("1.0")


def test_members_restore_a_downgrade_that_the_store_lost():
    scene = Downgrades()
    scene.cluster.replicate()
    scene.ask()
    scene.run(10.0)
    scene.all_operate("1.0")
    scene.forget()
    assert scene.acting == "2.0"
    scene.run(30.0)
    scene.all_operate("1.0")
    assert scene.record.acting_order[0] == 1


def test_no_node_stops_when_the_store_lost_the_downgrade():
    scene = Downgrades()
    scene.cluster.replicate()
    scene.ask()
    scene.run(10.0)
    scene.forget()
    for _ in range(100):
        scene.run(0.1)
        scene.all_operate("1.0")


def test_the_store_refuses_a_downgrade_without_a_request():
    scene = Downgrades()
    state = scene.cluster.store.state
    back = lower_acting(
        replace(scene.record, downgrade=Downgrade(V("1.0"), "m", "", 1)), V("1.0"), 1
    )
    record, members = scene.record, state.members_revision
    request = Commit(state.master_token, record.epoch, record.revision, members, back, "", "")
    assert scene.operate(request).rule == "no_downgrade"


def test_software_that_supports_less_waits_for_the_store():
    scene = Downgrades()
    scene.slow("received", "reply", "read")
    scene.ask()
    unheard = [("received", "c"), ("reply", "c"), ("read", "c")]
    scene.run(5.0, but=unheard)
    assert (scene.operates("a"), scene.operates("c")) == ("1.0", "2.0")
    scene.in_place("c", "3.0")  # which supports 2.0 and newer
    assert scene.operates("c") is None


def test_after_a_downgrade_the_version_does_not_pass_older_software():
    """1.0 is installed on one node by hand; then the cluster is downgraded and released."""
    scene = Downgrades()
    scene.in_place("c", "1.0")
    scene.run(1.0)
    assert ("suspended", "c") in scene.awaited()
    scene.ask()
    scene.run(10.0)
    scene.all_operate("1.0")
    assert isinstance(scene.operate(ReleaseHold("ann")), Done)
    scene.run(20.0)
    assert scene.acting == "1.0"
    scene.all_operate("1.0")
    assert ("older_version", "c") in scene.awaited()
    scene.in_place("c", "2.0")
    scene.run(20.0)
    scene.all_operate("2.0")


def returning(**config):
    """The cluster is downgraded, and the older version is rolled out."""
    scene = Downgrades(**config)
    store = scene.cluster.store
    seen = snapshot(store.state, scene.cluster.store_now_ms, store.identity)
    request = apply_command(seen, StartDowngrade(V("1.0"), "ann", "slow"))
    assert isinstance(scene.operate(request), Done)
    return scene


def test_the_older_version_is_rolled_out():
    scene = returning()
    scene.run(40.0)
    scene.all_operate("1.0")
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}
    assert (scene.record.rollout, scene.record.hold, scene.awaited()) == (None, None, [])
    store = scene.cluster.store
    seen = snapshot(store.state, scene.cluster.store_now_ms, store.identity)
    scene.operate(change_holds(seen, ReleaseHold("ann", allows_removed=True)))
    for name in "abc":
        scene.upgrade(name, "2.0")
        scene.run(5.0)
    scene.run(20.0)
    scene.all_operate("2.0")


def test_no_node_gets_the_older_version_before_all_have_confirmed():
    scene = returning()
    scene.slow("received", "reply", "read")
    scene.run(10.0, but=UNHEARD)
    assert [scene.operates(name) for name in "abc"] == ["1.0", "1.0", "2.0"]
    assert {str(one.installed) for one in scene.members.values()} == {"2.0"}
    scene.run(40.0)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}

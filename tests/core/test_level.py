"""The level of the protocol rises when every release speaks the next one.

Tests peerupgrade.core.raising.level and what nodes do about it.
"""

import pytest

from peerupgrade.adapters.memory_store import StoreState
from peerupgrade.core.messages.broadcasts import RecordChanged
from peerupgrade.core.messages.effects import SetTimer, Timer
from peerupgrade.core.messages.inputs import BroadcastReceived, PersistFailed, TimerFired
from peerupgrade.core.messages.replies import Refused, View
from peerupgrade.core.messages.requests import Attach, Commit
from peerupgrade.core.model.record import Downgrade, UpgradeInProgress
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.level import next_level
from peerupgrade.core.refusals import refusal_error
from tests.core.bench import Bench
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import rollout
from tests.support.values import replace


def decide(the_record, *members):
    return next_decision(snapshot(the_record, *members), 0, MasterKnowledge())


def test_it_rises_by_one_when_all_members_speak_more():
    newer, newest = member("a", highest_level=2), member("b", highest_level=4)
    decision = decide(record(level=1), newer, newest)
    assert (decision.kind, decision.record.level) == (DecisionKind.LEVEL_RAISED, 2)
    assert decide(record(level=1), newer, newest, member("c", highest_level=1)) is None


def test_it_waits_until_every_member_has_the_previous_level_on_disk():
    raised = record(level=2, level_revision=8)
    ready, late = (
        member(name, highest_level=3, acknowledged_revision=revision)
        for name, revision in (("a", 8), ("b", 7))
    )
    assert decide(raised, ready, late) is None
    assert decide(raised, ready).record.level == 3


def test_it_waits_for_the_end_of_an_upgrade():
    upgrading = record(level=1, upgrade=UpgradeInProgress("0.9", 1))
    members = [member("a", "2.0", highest_level=2), member("b", highest_level=2)]
    assert decide(upgrading, *members) is None


def test_a_node_confirms_a_new_level_once_it_is_on_its_disk():
    store = StoreState(record=record(revision=10, level=1), members_revision=1)
    node = Bench(store, highest_level=2).start().settle()
    store.record = replace(store.record, revision=11, level=2, level_revision=11)
    node.feed(BroadcastReceived(RecordChanged(store.record)))
    node.effects.clear()
    node.feed(PersistFailed("the disk is full")).settle()
    assert store.members["a"].acknowledged_revision == 10
    (retry,) = [one for one in node.waiting(SetTimer) if one.timer is Timer.RETRY_SWITCH]
    node.feed(TimerFired(retry.timer, retry.token)).settle()
    assert store.members["a"].acknowledged_revision == 11


@pytest.mark.parametrize(
    ("rule", "text", "hint"),
    [
        ("level_too_low", "does not speak protocol level 4", "install a newer release"),
        ("level_too_high", "no longer speaks protocol level 4", "install an older release"),
    ],
)
def test_a_refusal_names_the_remedy(rule, text, hint):
    refused = Refused(rule, View(record(level=4), "server"))
    error = refusal_error(refused, "a", V("1.0"), V("1.0"), "")
    assert text in str(error)
    assert hint in error.hint


def admitted(store, name, lowest, highest):
    return Bench(store, name, lowest_level=lowest, highest_level=highest).start().settle()


def test_only_releases_that_speak_the_level_and_the_one_before_are_admitted():
    store = StoreState(record=record(revision=10, level=3), members_revision=1)
    for levels in ((1, 3), (2, 4)):
        assert admitted(store, f"speaks {levels}", *levels).membership.registered
    for levels in ((1, 2), (3, 4)):
        assert not admitted(store, f"speaks {levels}", *levels).membership.registered


def test_a_new_cluster_begins_at_the_highest_common_level():
    forming = replace(record(), acting=None, floor=None, data=None)
    decision = decide(forming, member("a", highest_level=5), member("b", highest_level=3))
    assert (decision.kind, decision.record.level) == (DecisionKind.FORMED, 3)


def test_a_commit_cannot_lower_the_level():
    store = StoreState(record=record(level=2), master_token="m")
    lower = replace(store.record, level=1)
    reply = Bench(store).do(Commit("m", 3, 10, 0, lower, "step", ""))
    assert reply.rule == Rule.LEVEL_LOWER


def test_a_lost_level_is_not_restored_past_a_member():
    store = StoreState(record=record(level=1), members={"b": member("b", highest_level=1)})
    persisted = replace(store.record, revision=11, level=2)
    attaching = Attach(member("a", highest_level=2), persisted, 0)
    assert Bench(store).do(attaching).rule == Rule.LEFT_BEHIND


@pytest.mark.parametrize(
    "changes",
    [
        {"rollout": rollout()},
        {"downgrade": Downgrade(V("0.5"), "ann", "", 1)},
        {"settled_revision": 4},
        {"data": V("0.5")},
    ],
)
def test_it_waits_for_every_other_change(changes):
    newer = member("a", highest_level=2)
    assert next_level(snapshot(record(level=1), newer)) == 2
    assert next_level(snapshot(record(level=1, **changes), newer)) is None

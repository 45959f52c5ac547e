"""A release that a rollback has removed does not come back with a host (R100)."""

import pytest

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.reports import must_go_back
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.requests import ReleaseHold
from peerupgrade.core.model.good_release import ever_removed, removed_releases
from peerupgrade.core.model.holders import held_release, with_holds
from peerupgrade.core.model.holds import ordered_hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.raising.abort_hold import abort_hold, with_due_hold
from peerupgrade.core.raising.blockers import version_blockers
from peerupgrade.core.raising.hold_orders import change_holds
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import NOW_MS, V, member, record, snapshot
from tests.core.rollouts import ended, rollout, view
from tests.support.values import replace

OLD, NEW = V("1.0"), V("2.0")
ROLLED_BACK = record(rollout_end=ended(rollback=True))


@pytest.mark.parametrize(
    ("changes", "removed"),
    [
        ({}, (NEW,)),
        ({"rollout_end": ended("1.0", downgrade=True, given_up=(NEW,))}, (NEW,)),
        ({"rollout_end": ended("1.0", downgrade=True, aborted=True, given_up=(NEW,))}, ()),
        ({"rollout_end": ended(aborted=True)}, ()),
        ({"rollout_end": None}, ()),
        ({"rollout": rollout()}, ()),
        ({"rollout": rollout(aborted=True)}, ()),
        ({"rollout": rollout(version=V("2.1"))}, (NEW,)),
        ({"acting": V("2.1")}, ()),
    ],
)
def test_which_releases_are_removed(changes, removed):
    assert removed_releases(replace(ROLLED_BACK, **changes)) == removed


@pytest.mark.parametrize(("aborted", "removed"), [("2.1", (NEW,)), ("2.0", ())])
def test_a_removal_outlasts_the_rollouts_of_other_releases(aborted, removed):
    running = rollout(version=V(aborted), aborted=True)
    shown = view(member("a"), rollout=running, rollout_end=ROLLED_BACK.rollout_end)
    assert removed_releases(rollout_decision(shown, NOW_MS, ()).record) == removed


def test_a_removal_is_remembered_after_the_version_has_passed_it():
    running, last = rollout(version=V("2.1")), ROLLED_BACK.rollout_end
    shown = view(member("a", "2.1"), rollout=running, rollout_end=last, acting="2.1")
    assert ever_removed(rollout_decision(shown, NOW_MS, ()).record) == (NEW,)


@pytest.mark.parametrize(
    ("traits", "saved", "goes_back"),
    [
        ({}, {}, True),
        ({}, {"confirmed": NEW, "record": record(rollout=rollout())}, True),
        ({}, {"confirmed": OLD, "record": ROLLED_BACK}, True),
        ({}, {"confirmed": NEW, "record": ROLLED_BACK}, False),
        ({"installs": False}, {}, False),
        ({"ephemeral": True}, {}, False),
        ({"replaces_pod": True}, {}, False),
    ],
)
def test_a_host_goes_back_unless_it_was_left_with_the_release(traits, saved, goes_back):
    config = NodeConfig("a", NEW, V("0"), **{"installs": True, **traits})
    assert must_go_back(config, PersistedState("t", **saved), ROLLED_BACK) == goes_back


@pytest.mark.parametrize(
    ("members", "held"),
    [
        ([member("a", "2.0")], NEW),
        ([member("a", "2.0"), member("b", "2.0", ephemeral=True)], NEW),
        ([member("a", "2.0", installs_by_hand=True)], None),
    ],
)
def test_the_version_does_not_rise_while_a_host_goes_back(members, held):
    assert held_release(with_due_hold(snapshot(ROLLED_BACK, *members), NOW_MS)) == held


@pytest.mark.parametrize(
    ("holds", "asks", "is_allowed"),
    [
        ([], True, True),
        ([], False, False),
        ([abort_hold(NEW, "ann", 1)], False, True),
        ([ordered_hold("ann", "a deploy", 1)], True, False),
        ([abort_hold(NEW, "bob", 1)], True, False),
        ([abort_hold(V("2.1"), "ann", 1)], True, False),
    ],
)
def test_release_allows_it_again_unless_it_means_a_hold(holds, asks, is_allowed):
    order = ReleaseHold("ann", allows_removed=asks)
    request = change_holds(snapshot(with_holds(ROLLED_BACK, holds)), order)
    after = replace(ROLLED_BACK, rollout_end=request.rollout_end) if request else ROLLED_BACK
    assert removed_releases(after) == (() if is_allowed else (NEW,))


@pytest.mark.parametrize(("silent_ms", "older"), [(60_000, []), (0, ["a"])])
def test_the_others_need_no_upgrade_to_a_release_that_only_a_stopped_host_has(silent_ms, older):
    seen = {"checked_in_at_ms": NOW_MS - silent_ms}
    stopped = member("b", "2.0", membership=MembershipState.AWAY, **seen)
    blockers = version_blockers(snapshot(ROLLED_BACK, member("a"), stopped))
    assert [one.subject for one in blockers if one.code == "older_version"] == older

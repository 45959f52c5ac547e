"""Groups of members: what is updated from change to change equals what is computed anew."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model import groups
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import UpgradeInProgress
from peerupgrade.core.model.rollout import TurnState
from peerupgrade.core.raising.acting import MasterKnowledge, next_decision
from peerupgrade.core.rollout.members import pending_members
from peerupgrade.core.rollout.progress import rollout_states
from peerupgrade.core.rollout.slots import slot_request
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import member
from tests.core.rollouts import HEALTHY, NOW_MS, UNKNOWN, at, health, rollout, turn, view
from tests.support.values import replace

NAMES = st.sampled_from(["n1", "n2", "n3", "n10", "n20"])
SOME = st.lists(NAMES, unique=True, max_size=2).map(tuple)
MEMBERS = st.builds(
    member,
    NAMES,
    st.sampled_from(["1.0", "2.0", "2.0+b"]),
    membership=st.sampled_from(MembershipState),
    health=st.sampled_from([None, HEALTHY, UNKNOWN, health()]),
    turn_progress=st.sampled_from([None, at(), at(state=TurnState.ENDED)]),
    zone=st.sampled_from(["east", "west"]),
    prepares=st.booleans(),
)
ROLLOUTS = st.none() | st.builds(
    lambda names, **fields: rollout(*map(turn, names), **fields),
    SOME,
    skipped=SOME,
    rolling_back=SOME,
    rollback=st.booleans(),
    pause=st.sampled_from([None, Hold("ann", "look", 1)]),
    one_zone=st.booleans(),
)


def conclusions(snapshot):
    return (
        list(pending_members(snapshot)),
        rollout_states(snapshot),
        [(str(version), names) for version, names in groups.by_installed(snapshot)],
        find_blockers(snapshot, NOW_MS),
        next_decision(snapshot, NOW_MS, MasterKnowledge()),
        rollout_decision(snapshot, NOW_MS, ()),
        slot_request(snapshot, NOW_MS, ()),
    )


def changed(snapshot, change):
    """Apply a report, a departure or another rollout."""
    members = dict(snapshot.members)
    if isinstance(change, str):
        members.pop(change, None)
    elif hasattr(change, "installed"):
        members[change.id] = change
    else:
        return snapshot.updated(record=replace(snapshot.record, rollout=change))
    return snapshot.updated(members=members)


@settings(max_examples=150, deadline=None)
@given(st.lists(st.one_of(MEMBERS, MEMBERS, NAMES, ROLLOUTS), min_size=5, max_size=20))
def test_successors_conclude_the_same_as_snapshots_that_were_read_anew(changes):
    snapshots = [view()]
    for change in changes:
        snapshots.append(changed(snapshots[-1], change))
    for snapshot in (*snapshots, *snapshots[::-2]):  # earlier ones may be asked later, too
        assert conclusions(snapshot.updated()) == conclusions(replace(snapshot))


def test_a_group_that_was_returned_does_not_change_with_a_successor():
    first = view(member("a"), member("b"))
    before = groups.by_membership(first)
    away = member("a", membership=MembershipState.AWAY)
    after = groups.by_membership(changed(first, away))
    assert before == {MembershipState.SERVING: {"a", "b"}}
    assert after == {MembershipState.SERVING: {"b"}, MembershipState.AWAY: {"a"}}


@pytest.mark.parametrize("changes", [{}, {"task": "restart"}, {"rollback": True}], ids=str)
def test_only_a_member_that_the_rollout_does_not_handle_is_shown_as_away(changes):
    members = [
        member("a", membership=MembershipState.AWAY, turn_progress=at()),
        member("b", membership=MembershipState.AWAY),
    ]
    snapshot = view(*members, rollout=rollout(turn("a"), skipped=("b",), **changes))
    snapshot = snapshot.updated(
        record=replace(snapshot.record, upgrade=UpgradeInProgress("1.0", 0))
    )
    assert [one.subject for one in find_blockers(snapshot, NOW_MS) if one.code == "away"] == ["b"]


def test_few_and_many_names_come_in_natural_order():
    names = [f"n{number}" for number in range(100)]
    snapshot = view(*map(member, reversed(names)))
    assert groups.in_order(snapshot, {"n10", "n9"}) == ["n9", "n10"]
    assert groups.in_order(snapshot, set(names[5:])) == names[5:]


@settings(max_examples=150, deadline=None)
@given(st.lists(st.one_of(MEMBERS, MEMBERS, NAMES), min_size=5, max_size=20))
def test_the_first_group_has_the_version_that_a_plain_min_finds(changes):
    snapshot = view()
    for change in changes:
        snapshot = changed(snapshot, change)
        members = snapshot.members.values()
        by_installed = groups.by_installed(snapshot)
        lowest = by_installed[0][0] if by_installed else None
        assert lowest == min((one.installed for one in members), default=None)
        assert {name: str(version) for version, names in by_installed for name in names} == {
            one.id: str(one.installed) for one in members
        }

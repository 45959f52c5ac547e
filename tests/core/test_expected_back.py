"""A raise waits for stopped nodes that are expected back (R70)."""

import pytest

from peerupgrade.core.model.member import EXPECTED_BACK_MS, StoppedNode
from peerupgrade.core.model.record import UpgradeInProgress
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.raising.expected_back import awaited_nodes, expected_nodes
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import subjects
from tests.core.rollouts import ended
from tests.support.values import replace

B = StoppedNode("b", V("1.0"), 0)
RETURNED = member("a", "2.0", is_upgraded_in_place=True)
BEGUN = record(upgrade=UpgradeInProgress("1.0", 1))


@pytest.mark.parametrize(
    ("changes", "others", "is_awaited"),
    [
        ({}, [], False),
        ({"awaited": (B,)}, [], True),
        ({"rollout_end": ended(aborted=True)}, [], True),
        ({}, [StoppedNode("c", V("2.0"), 0, is_upgraded_in_place=True)], True),
        ({}, [StoppedNode("c", V("2.0"), 0)], False),
        ({}, [StoppedNode("c", V("1.0"), 0, is_upgraded_in_place=True)], False),
    ],
)
def test_a_stopped_node_is_awaited_only_where_nodes_are_upgraded_in_place(
    changes, others, is_awaited
):
    state = snapshot(record(**changes), member("a", "2.0"), stopped=(B, *others))
    assert awaited_nodes(state, 1) == (B,) * is_awaited


@pytest.mark.parametrize(
    "node",
    [
        replace(B, id="a"),
        replace(B, installed=V("2.0")),
        replace(B, installed=V("0.5")),
        replace(B, is_expected_back=False),
        replace(B, at_ms=1 - EXPECTED_BACK_MS),
    ],
    ids=["back", "upgraded", "locked out already", "gone for good", "overdue"],
)
def test_a_node_that_the_raise_cannot_harm_is_not_awaited(node):
    assert awaited_nodes(snapshot(record(), RETURNED, stopped=(node,)), 1) == ()


@pytest.mark.parametrize(
    "state",
    [
        snapshot(record(), stopped=(B,)),
        snapshot(None, RETURNED, stopped=(B,)),
        snapshot(record(None), RETURNED, stopped=(B,)),
    ],
)
def test_nobody_is_expected_without_members_and_a_version(state):
    assert awaited_nodes(state, 1) == ()
    assert expected_nodes(state, 1, is_in_place=True) == []


def test_the_return_from_a_downgrade_waits_for_nobody():
    assert (
        awaited_nodes(snapshot(record(downgraded_from=V("2.0")), RETURNED, stopped=(B,)), 1) == ()
    )


def test_the_record_names_the_awaited_nodes_until_their_time_is_over():
    def decide(the_record, now_ms):
        state = snapshot(the_record, RETURNED, stopped=(B,))
        return next_decision(state, now_ms, MasterKnowledge())

    noted = decide(BEGUN, 1)
    assert (noted.kind, noted.inputs, noted.record.awaited) == (DecisionKind.AWAITING, "b", (B,))
    assert decide(noted.record, EXPECTED_BACK_MS - 1) is None
    floor = decide(noted.record, EXPECTED_BACK_MS)
    assert (floor.kind, floor.record.awaited) == (DecisionKind.FLOOR, ())
    assert decide(floor.record, 1).kind is DecisionKind.FLOOR_WITHDRAWN
    found = raise_blockers(snapshot(BEGUN, RETURNED, stopped=(B,)), 1)
    assert subjects(found) == [("expected_back", "b")]


def test_the_record_forgets_a_node_that_has_returned_with_its_old_release():
    state = snapshot(replace(BEGUN, awaited=(B,)), RETURNED, member("b"))
    made = next_decision(state, 1, MasterKnowledge())
    assert (made.kind, made.inputs, made.record.awaited) == (DecisionKind.AWAITED, "b", ())

"""The bake time before a raise (R50)."""

import pytest

from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.reports import reported_health
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.model.record import Bake
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import all_blockers
from peerupgrade.core.rollout.bake_end import EndBake, end_bake
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

BAKE_MS, BEGAN_MS = 900_000, 1_000_000
ENDS_MS = BEGAN_MS + BAKE_MS
BAKE = Bake(V("2.0"), BEGAN_MS, ENDS_MS)
STARTING = Health(HealthState.UNKNOWN, required=True)


def new(name="a", **changes):
    return member(name, "2.0", **{"bake_ms": BAKE_MS, **changes})


def decide(now_ms, *members, since_ms=0, **changes):
    """Return the kinds of all decisions until none is left, and the state after them."""
    state, kinds = snapshot(record("1.0", **changes), *members), []
    while decision := next_decision(state, now_ms, MasterKnowledge(since_ms=since_ms)):
        state = snapshot(decision.record, *members)
        kinds += [decision.kind] if decision.kind is not DecisionKind.BEGAN else []
        if decision.kind is DecisionKind.FLOOR:
            break
    return kinds, state


def test_the_longest_time_of_any_member_passes_before_the_floor_rises():
    members = (new("a"), new("b", bake_ms=5), new("c", bake_ms=0))
    kinds, state = decide(BEGAN_MS, *members)
    assert (kinds, state.record.bake) == ([DecisionKind.BAKE_BEGAN], BAKE)
    assert next_deadline_ms(state, BEGAN_MS, 0) == ENDS_MS
    (blocker,) = all_blockers(state, ENDS_MS - 61_000)
    assert "2.0 becomes active in 61 s" in blocker.evidence
    assert not blocker.is_urgent
    assert decide(ENDS_MS - 1, *members, bake=BAKE)[0] == []
    assert decide(ENDS_MS, *members, bake=BAKE)[0] == [DecisionKind.BAKED, DecisionKind.FLOOR]


@pytest.mark.parametrize(
    "other",
    [member("b"), new("b", health=STARTING), new("b", membership=MembershipState.AWAY)],
    ids=["older", "starting", "away"],
)
def test_it_begins_only_when_all_members_are_ready(other):
    assert decide(BEGAN_MS, new(), other)[1].record.bake is None


@pytest.mark.parametrize(
    "other",
    [member("b"), new("b", health=Health(HealthState.UNHEALTHY, required=True))],
    ids=["older", "unhealthy"],
)
def test_a_rollback_or_an_unhealthy_program_voids_it(other):
    for bake in (BAKE, replace(BAKE, is_over=True)):
        assert decide(ENDS_MS, new(), other, bake=bake)[0] == [DecisionKind.BAKE_VOID]


def test_a_further_container_does_not_restart_it():
    assert decide(ENDS_MS - 1, new(), new("b", health=STARTING), bake=BAKE)[1].record.bake == BAKE


def test_after_an_outage_a_release_that_was_rolled_back_has_time_to_join():
    later_ms = ENDS_MS + 60_000
    kinds, state = decide(later_ms, new(), bake=BAKE, since_ms=later_ms)
    assert kinds == []
    assert next_deadline_ms(state, later_ms, later_ms) == later_ms + 10_000


def test_an_operator_ends_it():
    request = end_bake(snapshot(record("1.0", bake=BAKE), new()), EndBake("ann"))
    assert decide(BEGAN_MS, new(), bake=request.bake)[0] == [DecisionKind.FLOOR]
    with pytest.raises(RefusedError, match="no bake time is running"):
        end_bake(snapshot(record("1.0"), new()), EndBake("ann"))


def test_below_level_4_a_member_holds_the_version_until_a_newer_master_has_baked():
    config = NodeConfig("a", V("2.0"), V("0"), bake_ms=BAKE_MS)
    held = reported_health(config, None, record("1.0", level=3))
    assert held.required
    assert held.state is HealthState.UNKNOWN
    assert decide(BEGAN_MS, new(health=held), level=3)[0] == [DecisionKind.BAKE_BEGAN]
    over = replace(BAKE, is_over=True)
    for known in (record("1.0", level=4), record("2.0"), record("1.0", level=3, bake=over)):
        assert reported_health(config, None, known) is None

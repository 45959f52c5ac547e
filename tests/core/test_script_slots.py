"""A script's slot counts every member that is down, for any reason (R29)."""

import pytest

from peerupgrade.core.messages.requests import TakeSlot
from peerupgrade.core.model.member import HealthState, MembershipState
from peerupgrade.core.model.rollout import TurnState
from peerupgrade.core.rollout.script_slots import with_budget_left
from peerupgrade.errors import RefusedError
from tests.core.builders import are_down, member, record, snapshot
from tests.core.rollouts import at, health

DOWN = {
    "is unhealthy": {"health": health()},
    "is not known to be healthy yet": {"health": health(HealthState.UNKNOWN)},
    "is drained": {"turn_progress": at(state=TurnState.DRAINED)},
    "is unreachable": {"lease_ms": 1, "lease_until_ms": 1},
}


def budget_left(*members, budget=1, unreachable=()):
    return with_budget_left(
        snapshot(record(), *members), TakeSlot("b", "script", budget), are_down(unreachable)
    ).budget


@pytest.mark.parametrize("why", DOWN)
def test_a_member_that_the_store_takes_for_up_spends_the_budget(why):
    members = (member("a", **DOWN[why]), member("b"))
    with pytest.raises(RefusedError, match=f"a {why}"):
        budget_left(*members)
    assert budget_left(*members, budget=2) == 1


def test_so_does_one_that_gossip_cannot_reach():
    with pytest.raises(RefusedError, match="a is unreachable"):
        budget_left(member("a"), member("b"), unreachable={"a"})


def test_what_the_store_counts_itself_is_not_counted_twice():
    away = member("a", membership=MembershipState.AWAY, health=health())
    assert budget_left(away, member("b"), budget=2) == 2


def test_a_broken_member_may_be_repaired_beside_another_one():
    assert budget_left(member("a", health=health()), member("b", health=health())) == 1


def test_one_that_has_only_just_started_may_not():
    started = member("b", health=health(HealthState.UNKNOWN))
    with pytest.raises(RefusedError):
        budget_left(member("a", health=health()), started)

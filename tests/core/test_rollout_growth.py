"""Rollouts: the work for one member does not grow with the cluster. It is counted, not timed."""

from collections import Counter

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout import TurnState
from peerupgrade.core.rollout import order
from peerupgrade.core.rollout.progress import rollout_states, rollout_view
from peerupgrade.core.rollout.slots import slot_request
from peerupgrade.core.rollout.transitions import rollout_step
from tests.core.builders import member
from tests.core.rollouts import NOW_MS, at, health, rollout, turn, view


class Name(str):
    """A name that counts how often it is compared."""

    __slots__ = ()
    __hash__ = str.__hash__
    comparisons = 0

    def __eq__(self, other):
        Name.comparisons += 1
        return str.__eq__(self, other)


def cluster(size, half):
    """Return a snapshot in which half of the members are in one situation."""
    ids = [Name(f"n{number}") for number in range(size)]
    some = tuple(ids[::2])
    turns, away = tuple(map(turn, some)), {"membership": MembershipState.AWAY}
    upgraded = {"installed": "2.0", "turn_progress": at(state=TurnState.ENDED)}
    of_members, its_rollout = {
        "skipped": ({}, rollout(skipped=some)),
        "down": (away, rollout()),
        "in their turn": ({**away, "turn_progress": at()}, rollout(*turns, budget=size)),
        "unhealthy": ({**upgraded, "health": health()}, rollout()),
        "rolling back": (upgraded, rollout(rolling_back=some)),
        "left drained": ({"turn_progress": at(state=TurnState.DRAINED)}, rollout(rollback=True)),
    }[half]
    members = [*(member(name, **of_members) for name in some), *map(member, ids[1::2])]
    return view(*members, rollout=its_rollout)


def decide(snapshot):
    rollout_step(snapshot, NOW_MS, ())
    order.should_hand_over(snapshot, NOW_MS)
    slot_request(snapshot, NOW_MS, ())


def explain(snapshot):
    find_blockers(snapshot, NOW_MS)
    assert rollout_states(snapshot) == Counter(one.state for one in rollout_view(snapshot).members)


@pytest.mark.parametrize("work", [decide, explain])
@pytest.mark.parametrize(
    "half", ["skipped", "down", "in their turn", "unhealthy", "rolling back", "left drained"]
)
def test_no_member_is_compared_with_all_others(work, half):
    snapshot = cluster(400, half)
    Name.comparisons = 0
    work(snapshot)
    assert Name.comparisons <= 20 * 400


def test_a_decision_chooses_its_candidates_once(monkeypatch):
    visited = Counter()
    monkeypatch.setattr(order, "_fits_zone", lambda _, __, one: not visited.update([one.id]))
    decide(cluster(20, "skipped"))
    assert list(visited.values()) == [1] * 10

"""Rollouts: the work for one member does not grow with the cluster. It is counted, not timed."""

import sys
from collections import Counter

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.mastership.master import Master
from peerupgrade.core.messages.broadcasts import MemberChanged
from peerupgrade.core.messages.member_changes import with_changes
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model import groups
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout import TurnState
from peerupgrade.core.raising.acting import MasterKnowledge, next_decision
from peerupgrade.core.rollout import order
from peerupgrade.core.rollout.commands import AbortRollout, apply_command
from peerupgrade.core.rollout.progress import rollout_states, rollout_view
from peerupgrade.core.rollout.slots import slot_request
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.errors import RefusedError
from tests.core.builders import member
from tests.core.rollouts import HEALTHY, NOW_MS, at, brought, health, rollout, turn, view
from tests.support.values import replace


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
    rollout_decision(snapshot, NOW_MS, ())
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


def test_a_refusal_and_the_history_name_a_few_of_thousands():
    ids = [f"n{number}" for number in range(2_000)]
    rolling_back = view(*map(brought, ids), rollout=rollout(rollback=True))
    with pytest.raises(RefusedError, match=r"nodes left: n0, n1, n2, n3, n4 and 1995 more"):
        apply_command(rolling_back, AbortRollout("ann"))
    ended = rollout_decision(
        view(*map(member, ids), rollout=rollout(skipped=tuple(ids))), NOW_MS, ()
    )
    assert ended.inputs.endswith("n18, n19 and 1980 more, done")


def lines_run(work, *arguments):
    """Count the lines of Python that a function runs."""
    count = 0

    def trace(_frame, event, _argument):
        nonlocal count
        count += event == "line"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work(*arguments)
    finally:
        sys.settrace(before)
    return count


def halfway(size, **changes):
    """Return snapshots of a rollout with five turns, before and after two members have reported."""
    ids = [f"n{number}" for number in range(size)]
    done, in_turn, waiting = ids[: size // 2], ids[size // 2 :][:5], ids[size // 2 + 5 :]
    ready = {"prepares": True, "preparation": at(state=TurnState.ENDED), "health": HEALTHY}
    members = [
        *(brought(name, **ready) for name in done),
        *(member(name, membership=MembershipState.AWAY, turn_progress=at()) for name in in_turn),
        *(member(name, **ready) for name in waiting),
    ]
    before = view(*members, rollout=rollout(*map(turn, in_turn), **{"budget": 9, **changes}))
    reports = [
        MemberChanged(name, brought(name), before.members_revision + number)
        for number, name in enumerate(in_turn[:2], 1)
    ]
    record = before.record
    ended = replace(record.rollout, turns=record.rollout.turns[1:], turns_done=1)
    committed = replace(record, revision=record.revision + 1, rollout=ended)
    return before, with_changes(before, reports).updated(record=committed)


def decide_all(snapshot):
    next_decision(snapshot, NOW_MS, MasterKnowledge())
    decide(snapshot)


def scrape(snapshot):
    assert find_blockers(snapshot, NOW_MS)
    assert rollout_states(snapshot).total() == len(snapshot.members)
    assert len(groups.by_installed(snapshot)) == 2


@pytest.mark.parametrize("work", [decide_all, scrape])
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"budget": 5},
        {"soak_ms": 1},
        {"soak_ms": 9_000_000, "bake_ms": 1000},
        {"one_zone": True, "order_by": "load"},
        {"pause": Hold("ann", "look", 1)},
    ],
    ids=str,
)
def test_work_follows_the_changes_not_the_size_of_the_cluster(work, options):
    lines = {}
    for size in (200, 2_000):
        before, after = halfway(size, **options)
        decide_all(before)  # only the master has a snapshot to be scraped
        work(before)
        lines[size] = lines_run(work, after)
    assert lines[2_000] <= 1.1 * lines[200]


def test_a_scrape_after_a_read_of_the_store_looks_only_at_changed_members():
    lines = {}
    for size in (200, 2_000):
        before, after = halfway(size)
        master = Master(Timers())
        master.begin(0.0, before.record.epoch, "token", True)
        master.known.snapshot = before
        decide_all(before)
        scrape(before)
        (read,) = master.members_subscribed(0.0)
        master.replied(0.0, read.call, SnapshotRead(replace(after)))
        lines[size] = lines_run(scrape, master.snapshot)
    assert lines[2_000] <= 1.1 * lines[200]

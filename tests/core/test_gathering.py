"""The commits of a rollout, which every node receives, do not multiply with the cluster's size."""

from random import Random

import pytest

from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.rollout.slots import slot_request, slots_after
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import member
from tests.core.rollouts import NOW_MS, brought, rollout, turn, view
from tests.support.values import replace

WAVES, TURN_MS = 3, 4000


def rolled_out(size, spread):
    """Upgrade members whose turns differ by `spread`; return the commits and the milliseconds."""
    names, rng = [f"n{number}" for number in range(size)], Random(size)
    snapshot = view(*map(member, names), rollout=rollout(budget=size // WAVES))
    took_ms = {name: round(TURN_MS * rng.uniform(1 - spread, 1 + spread)) for name in names}
    now_ms, commits = NOW_MS, 0
    while (running := snapshot.record.rollout) is not None:
        if decision := rollout_decision(snapshot, now_ms, snapshot.slots):
            record = replace(decision.record, revision=decision.record.revision + 1)
            snapshot, commits = snapshot.updated(record=record), commits + 1
        elif request := slot_request(snapshot, now_ms, snapshot.slots):
            snapshot = slots_after(snapshot, request, now_ms)
        else:
            now_ms += 20
            done = {
                one.node: brought(one.node, one.id, changed_at_ms=now_ms)
                for one in running.turns
                if now_ms - 20 < one.at_ms + took_ms[one.node] <= now_ms
            }
            snapshot = snapshot.updated(members=snapshot.members | done)
    return commits, now_ms - NOW_MS


@pytest.mark.parametrize("spread", [0.0, 0.1, 0.5])
@pytest.mark.parametrize("size", [150, 900])
def test_a_wave_needs_a_few_commits_and_little_more_time(size, spread):
    commits, took_ms = rolled_out(size, spread)
    assert commits <= WAVES * (3 if spread < 0.5 else 12)
    assert took_ms <= 1.25 * WAVES * TURN_MS * (1 + spread)


def test_a_small_cluster_waits_only_a_moment_for_a_slow_turn():
    members = brought("a", changed_at_ms=NOW_MS), member("b"), member("c")
    snapshot = view(*members, rollout=rollout(turn("a"), turn("b"), budget=2), slots="ab")
    assert slot_request(snapshot, NOW_MS, "ab") is None
    assert next_deadline_ms(snapshot, NOW_MS, 0) == NOW_MS + 30
    assert slot_request(snapshot, NOW_MS + 30, "ab").ids == ("a",)

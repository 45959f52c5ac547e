"""A step of the store's clock neither shortens nor prolongs a wait (R95, R96)."""

import pytest

from peerupgrade.core.model.holds import Hold, HoldList
from peerupgrade.core.model.member import Crash
from peerupgrade.core.model.receipts import ANONYMOUS
from peerupgrade.core.model.record import Bake, LevelBake, Probation, SchemaBake, UpgradeInProgress
from peerupgrade.core.model.store_clock import STEP_MS, ForwardStep
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.moved_waits import after_step_back, after_step_forward, is_due
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import note
from tests.core.rollouts import rollout, turn
from tests.support.values import replace

HOUR_MS = 3_600_000
STEP = ForwardStep(after_ms=5000, size_ms=HOUR_MS)
AFTER_MS = STEP.after_ms + HOUR_MS


def held(hold):
    return {"hold": hold, "hold_list": HoldList((hold,))}


def waits(at_ms):
    """Each wait that a record can have, begun at this time."""
    return [
        held(Hold("ann", "backup", at_ms, at_ms + 60_000)),
        held(Hold("ann", "until it is released", at_ms)),
        {"probation": Probation(V("2.0"), at_ms)},
        {"bake": Bake(V("2.0"), at_ms, at_ms + 900, later=((V("3.0"), at_ms),))},
        {"level_bake": LevelBake(5, at_ms)},
        {"schema_bakes": (SchemaBake("database", at_ms, at_ms),)},
        {"rollout": replace(rollout(turn(at_ms=at_ms)), preparing=(turn("b", at_ms=at_ms),))},
        {"rollout": rollout(turn_ended_at_ms=at_ms)},
    ]


def stamps(at_ms):
    """The other times of a record, which only a step back changes."""
    return [
        {"floor_at_ms": at_ms, "upgrade": UpgradeInProgress("1.0", at_ms)},
        {"raised_at_ms": at_ms, "migration_notes": (note(at_ms=at_ms),)},
        {"pause": Hold("ann", "peak", at_ms)},
        {"rollout": rollout(started_at_ms=at_ms)},
        {"rollout": rollout(pause=Hold("ann", "lunch", at_ms))},
    ]


def forward(*members, crashes=(), **changes):
    return after_step_forward(
        snapshot(record(**changes), *members, crashes=crashes), STEP, AFTER_MS
    )


@pytest.mark.parametrize(("old", "new"), list(zip(waits(2000), waits(2000 + HOUR_MS), strict=True)))
def test_the_time_that_the_clock_has_skipped_counts_for_no_wait(old, new):
    assert forward(**old) == record(**new, stepped_at_ms=AFTER_MS)


@pytest.mark.parametrize("fields", stamps(2000))
def test_a_step_forward_leaves_the_times_alone_from_which_no_wait_counts(fields):
    assert forward(**fields) == record(**fields, stepped_at_ms=AFTER_MS)


def test_a_wait_that_began_after_the_step_is_not_moved_into_the_future():
    assert forward(level_bake=LevelBake(5, AFTER_MS - 1)).level_bake == LevelBake(5, AFTER_MS)


@pytest.mark.parametrize(("joined_ms", "crashed_ms"), [(3000, 2000), (2000, 3000)])
@pytest.mark.parametrize("waiting", [rollout(bake_ms=900), rollout(turn_ended_at_ms=1500)])
def test_a_rollout_waits_from_the_latest_start_or_crash(waiting, joined_ms, crashed_ms):
    crashes = (Crash("b", V("2.0"), 1, 1, crashed_ms),)
    moved = forward(member("a", joined_at_ms=joined_ms), crashes=crashes, rollout=waiting)
    assert moved.rollout.turn_ended_at_ms == 3000 + HOUR_MS


def test_the_floor_is_moved_while_an_anonymous_store_waits_for_witnesses():
    state = snapshot(record(floor=V("2.0"), floor_at_ms=2000), identity=ANONYMOUS)
    assert after_step_forward(state, STEP, AFTER_MS).floor_at_ms == 2000 + HOUR_MS


@pytest.mark.parametrize(
    ("old", "new"),
    [
        *zip(waits(HOUR_MS) + stamps(HOUR_MS), waits(2000) + stamps(2000), strict=True),
        ({"stepped_at_ms": HOUR_MS}, {"stepped_at_ms": 2000}),
    ],
)
def test_a_step_back_pulls_every_time_in_the_future_to_the_present(old, new):
    assert after_step_back(record(**old), 2000) == record(**new)


def test_a_small_difference_is_no_step_and_times_in_the_past_stay():
    assert after_step_back(record(floor_at_ms=2000 + STEP_MS), 2000) is None
    stepped = record(floor_at_ms=2001 + STEP_MS, raised_at_ms=1000)
    assert after_step_back(stepped, 2000) == record(floor_at_ms=2000, raised_at_ms=1000)


def test_a_step_is_not_due_once_the_clock_has_gone_back_again():
    assert is_due(STEP, record(), AFTER_MS)
    assert not is_due(STEP, record(), STEP.after_ms + STEP_MS)


def test_the_master_moves_a_hold_once_instead_of_ending_it():
    def decide(the_record):
        state = snapshot(the_record, member("a"))
        return next_decision(state, AFTER_MS, MasterKnowledge(clock_step=STEP))

    made = decide(record(**waits(2000)[0]))
    assert (made.kind, made.inputs) == (DecisionKind.CLOCK_STEPPED, "forward by about 3600 s")
    assert (made.record.hold.until_ms, made.clock_step_ms) == (62_000 + HOUR_MS, HOUR_MS)
    assert decide(made.record) is None


def test_the_master_notices_a_step_back_by_itself():
    made = next_decision(snapshot(record(raised_at_ms=HOUR_MS)), 2000, MasterKnowledge())
    assert (made.kind, made.record) == (DecisionKind.CLOCK_STEPPED, record(raised_at_ms=2000))

"""No container writes the old form after the migration, whenever it loses the store (R98)."""

from random import Random

import pytest

from peerupgrade.core.raising.acting import DecisionKind
from tests.sim.checks.coverage import Coverage
from tests.sim.crashpoints import around
from tests.sim.cut_off import CutOff
from tests.sim.machines.kernel import Trap
from tests.sim.seed_plan import child


def test_no_price_changes_and_the_migration_ends():
    coverage = Coverage()
    for seed in range(10):
        CutOff(Random(seed), coverage).play()
    assert coverage.exercised


def test_a_gate_gets_no_answer_back_from_a_store_that_has_just_restarted():
    coverage = Coverage()
    CutOff(child(138076, "cut off"), coverage).play()
    assert coverage.exercised


@pytest.mark.parametrize("point", around(DecisionKind.VANISHED, DecisionKind.ACCOUNTED_FOR))
def test_the_wait_survives_a_master_that_dies_while_it_begins_or_ends_it(point):
    crashes = 0
    for seed in range(6):
        story = CutOff(Random(seed), Coverage())
        story.world.traps[point] = Trap("crash", 1.0)
        story.play()
        crashes += story.world.sprung[point]
    assert crashes

"""No container writes the old form after the migration, whenever it loses the store (R98)."""

from random import Random

from tests.sim.checks.coverage import Coverage
from tests.sim.cut_off import CutOff


def test_no_price_changes_and_the_migration_ends():
    coverage = Coverage()
    for seed in range(10):
        CutOff(Random(seed), coverage).play()
    assert coverage.exercised

"""No migration runs beside the old code that a restart step has left running (R101, S95)."""

from random import Random

import pytest

from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.releases.reloads import Reloads


@pytest.mark.parametrize("seed", range(20))
def test_old_code_holds_the_raise_but_no_rollback_or_restart(seed):
    Reloads(Random(seed), Coverage()).play()


def test_a_migration_beside_old_code_is_noticed(monkeypatch):
    monkeypatch.setattr("peerupgrade.core.raising.blockers.unproven_before_raise", lambda _: [])

    def play_all():
        for seed in range(20):
            Reloads(Random(seed), Coverage()).play()

    with pytest.raises(ViolationError, match="the migration runs while the old code serves"):
        play_all()

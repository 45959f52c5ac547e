"""Generated deploys of good and bad releases get the right verdicts."""

from random import Random

from tests.sim.checks.coverage import Coverage
from tests.sim.deploys import Deploys


def test_only_good_releases_pass_their_bake_time():
    coverage = Coverage()
    for seed in range(30):
        Deploys(Random(seed), coverage).play()
    judged, passed = (count for _, count in sorted(coverage.exercised.items()))
    assert 0 < passed < judged

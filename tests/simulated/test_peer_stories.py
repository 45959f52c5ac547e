"""Stories of a service with peers and a master job, as `scripts/sim` plays them (S59-S61)."""

import pytest

from tests.sim.checks.coverage import Coverage
from tests.sim.peers.story import PeerStory
from tests.sim.seed_plan import child

MANY = [pytest.param(seed, marks=pytest.mark.trial) for seed in range(60, 400) if seed != 299]


@pytest.mark.parametrize("seed", [*range(30), 55, 299, *MANY])
def test_the_lists_are_true_and_the_job_runs_once(seed):
    PeerStory(child(seed, "peers"), Coverage()).play()

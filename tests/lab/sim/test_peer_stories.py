"""Stories of a service with peers and a master job, as `peerupgrade sim` plays them (S59-S61)."""

import pytest

from peerupgrade.lab.sim.checks.coverage import Coverage
from peerupgrade.lab.sim.peers.story import PeerStory
from peerupgrade.lab.sim.seed_plan import child

MANY = [pytest.param(seed, marks=pytest.mark.trial) for seed in range(60, 400) if seed != 299]


@pytest.mark.parametrize("seed", [*range(30), 55, 299, *MANY])
def test_the_lists_are_true_and_the_job_runs_once(seed):
    PeerStory(child(seed, "peers"), Coverage()).play()

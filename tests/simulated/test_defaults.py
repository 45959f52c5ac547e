"""With default settings and nobody there, a bad release goes away, and stays away (S94)."""

from random import Random

import pytest

from tests.sim.checks.coverage import Coverage
from tests.sim.releases.defaults import FLAWS, Defaults
from tests.sim.releases.programs import OLD


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("flaw", FLAWS)
def test_every_host_serves_the_old_release_in_the_end(flaw, seed):
    story = Defaults(Random(seed), Coverage(), flaw=flaw)
    story.play()
    assert {machine.version for machine in story.world.machines.values()} == {OLD}

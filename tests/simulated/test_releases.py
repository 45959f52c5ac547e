"""Every kind of bad release, crossed with everything else that happens to a rollout."""

from dataclasses import replace
from random import Random

import pytest

from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from tests.sim.checks.coverage import Coverage
from tests.sim.releases.programs import Flaw
from tests.sim.releases.scenario import Mishap, ScenarioRun, draw_scenario
from tests.sim.seed_plan import child

# Only a series has the soak time and the expectations for the other two.
FLAWS = [flaw for flaw in Flaw if flaw not in (Flaw.BREAKS_SHARED, Flaw.FAILS_REQUESTS)]


@pytest.mark.parametrize("flaw", FLAWS, ids=lambda flaw: flaw.name)
@pytest.mark.parametrize(
    "draws", [range(1), pytest.param(range(1, 12), marks=pytest.mark.trial)], ids=["once", "often"]
)
def test_a_release_costs_no_more_than_the_budget(flaw, draws):
    coverage = Coverage()
    for mishap in Mishap:
        for draw in draws:
            rng = Random(f"{flaw.name} {mishap.name} {draw}")
            scenario = draw_scenario(rng, flaw, mishap)
            print(draw, scenario)
            ScenarioRun(scenario, rng, coverage).play()
    assert coverage.exercised


@pytest.mark.parametrize("seed", [137, 180, 183, 20510, 22566])
def test_a_raise_waits_for_a_node_whose_upgrade_the_store_had_lost(seed):
    rng, coverage = Random(seed), Coverage()
    ScenarioRun(draw_scenario(rng, mishap=Mishap.LOST_WRITES), rng, coverage).play()
    assert coverage.exercised["S50 a successful wait is true"]


def test_a_rollback_waits_for_a_node_whose_upgrade_the_store_had_lost():
    rng = child(138726, "release")
    run = ScenarioRun(draw_scenario(rng), rng, Coverage(), tracing=True)
    run.play()
    assert any(Mishap.LOST_WRITES in line for line in run.world.story)
    assert run.world.store.verified_record.rollout_end.rollback


@pytest.mark.parametrize(
    ("mishap", "deaths"), [(Mishap.NONE, 0), (Mishap.REBOOT, 1), (Mishap.DEAD_HOST, 1)]
)
def test_a_machine_dies_if_the_scenario_says_so(mishap, deaths):
    rng = Random(1)
    scenario = draw_scenario(rng, Flaw.NEVER_HEALTHY, mishap)
    scenario = replace(scenario, strategy=Strategy(on_unhealthy=OnUnhealthy.ALL))
    run = ScenarioRun(scenario, rng, Coverage(), tracing=True)
    run.play()
    assert sum(line.endswith(" dies") for line in run.world.story) == deaths

"""Series of releases, each exactly as the same seed of `peerupgrade sim` plays it (S53-S58).

To play other seeds, and read the story of each that fails:

    TESTS_SERIES=1000:3000 ./scripts/test tests/lab/sim/test_series.py -k many --tb=short
"""

import os

import pytest

from peerupgrade.lab.sim.checks.coverage import Coverage
from peerupgrade.lab.sim.checks.judging import ViolationError
from peerupgrade.lab.sim.releases.series import Series
from peerupgrade.lab.sim.seed_plan import child

MANY = range(*map(int, os.environ.get("TESTS_SERIES", "0:300").split(":")))


def series(seed, *, tracing=False):
    return Series(child(seed, "series"), Coverage(), tracing=tracing)


def problem_of(run):
    try:
        run.play()
    except ViolationError as violation:
        return str(violation)
    return ""


def check(seed):
    if problem_of(series(seed)):
        traced = series(seed, tracing=True)  # tracing is slow, so only a failure is traced
        problem = problem_of(traced)
        print(*traced.world.story, sep="\n")
        pytest.fail(problem, pytrace=False)


@pytest.mark.trial
@pytest.mark.parametrize("seed", MANY)
def test_many_series_end_well(seed):
    check(seed)

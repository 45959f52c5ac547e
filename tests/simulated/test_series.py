"""Series of releases, each exactly as the same seed of `scripts/sim` plays it (S53-S58).

To play other seeds, and read the story of each that fails:

    TESTS_SERIES=1000:3000 ./scripts/test tests/simulated/test_series.py -k many --tb=short
"""

import os
from random import Random

import pytest

from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.rollout import members
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.series import Series
from tests.sim.releases.unattended import Unattended
from tests.sim.seed_plan import child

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


@pytest.mark.parametrize(
    ("seed", "what"),
    [
        (3, "a rollback installed a release that was aborted before"),
        (299, "a rollback installed a release that had not reached every node"),
        (0, "a rollback left a node with another release"),
        (94000913, "the same, because a new host rebooted, and no old one had got the release"),
        (8, "a rollback stalled on a broken resource that all nodes share"),
        (717, "the same, after the rollback of a single node"),
        (880848, "the same, because a new host had the release that breaks the old one"),
        (920066, "the same, because a release that was given up earlier still served"),
        (920171, "no node had the good release, so the operator must skip the first victim"),
        (656, "the same, with two victims, of which only the second pauses the rollback"),
        (96101827, "the same, in a rollback that had begun by itself"),
        (5, "a release whose requests failed went beyond the budget"),
        (214, "failing requests held back the bake time, and the rollout never stopped"),
        (67, "the hold of an abort outlasted it"),
        (11, "a failed verify step was forgotten"),
        (102, "a restart after a failed takeover left the service down"),
        (504, "half a release was replaced by one that was given up"),
        (6, "a stopped node was locked out by an upgrade by hand"),
        (335, "a host was excluded while its registration was on its way, and so came back dead"),
        (62, "a node that was restarted beside a newer one was locked out"),
    ],
)
def test_series_that_have_failed_before(seed, what):
    print(what)
    check(seed)


@pytest.mark.parametrize("seed", [880305, 880329, 880419, 881742, 96101039])
def test_the_account_allows_for_undone_takeovers_and_for_skips(seed):
    check(seed)


@pytest.mark.parametrize("seed", range(20))
def test_the_way_back_needs_no_operator(seed):
    Unattended(Random(seed), Coverage()).play()


def is_noticed(problem, first):
    """The first seed shows the problem at present; the others allow for changes of the rules."""
    return any(problem in problem_of(series(seed)) for seed in range(first, first + 100))


def test_a_rollback_beyond_the_budget_is_noticed(monkeypatch):
    monkeypatch.setattr(Strategy, "budget_for", lambda strategy, _: strategy.budget + 1)
    assert is_noticed("go back at the same time", 1)


def test_a_node_that_is_left_out_of_the_rollback_of_a_running_rollout_is_noticed(monkeypatch):
    is_back = members.runs_good_release

    def overlook_one(record, rollout, member):
        return member.id == "n1" or is_back(record, rollout, member)

    monkeypatch.setattr(members, "runs_good_release", overlook_one)
    # A rollback after the end of a rollout has its own check, which must not answer for this one.
    monkeypatch.setattr(Series, "_follow_rollback", lambda run, _release: run._await_end())
    assert is_noticed("has ended, and n1 has", 115)


def test_a_hotfix_that_is_blamed_for_an_outage_is_noticed(monkeypatch):
    probe = Hosts.why_unhealthy

    def blame_outage(world, machine):
        return "requests fail" if world.programs.has_outage else probe(world, machine)

    monkeypatch.setattr(Hosts, "why_unhealthy", blame_outage)
    assert is_noticed("S55: the hotfix is held back", 10)


@pytest.mark.trial
@pytest.mark.parametrize("seed", MANY)
def test_many_series_end_well(seed):
    check(seed)

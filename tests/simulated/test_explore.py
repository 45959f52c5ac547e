"""The exhaustive exploration of small worlds."""

from contextlib import nullcontext, suppress
from dataclasses import dataclass

import pytest

from peerupgrade.core.model.schemes import parse_version
from tests.sim.checks.judging import ViolationError
from tests.sim.explorer import search as explorer
from tests.sim.explorer.domains import compared_fields
from tests.sim.explorer.manual_cluster import Journal, Move
from tests.sim.explorer.observer import Observer, judge
from tests.sim.explorer.search import Result, explore, story
from tests.sim.explorer.small_world import Config, Faults, Grain, formed
from tests.simulated.mutation import noticing_exploration, processes
from tests.support.values import replace

WORLDS = {
    "no fault": Config(),
    "a crash": Config(faults=Faults(crashes=1)),
    "a pause": Config(nodes=2, faults=Faults(pauses=1)),
    "a failover": Config(faults=Faults(losses=1), restarts_at_once=True, lost_writes=1),
    "a restart that lost writes": Config(
        nodes=2, faults=Faults(losses=1), with_replica=False, restarts_at_once=True
    ),
    "hanging subscriptions": Config(nodes=2, faults=Faults(stalls=1)),
    "a node put back": Config(nodes=2, faults=Faults(put_backs=1), raises_ahead=False),
    "in place": Config(faults=Faults(crashes=1), in_place=True),
    "a raise sent ahead": Config(
        nodes=2,
        faults=Faults(stalls=1, put_backs=1),
        restarts_at_once=True,
        with_replica=False,
        begins_before="floor",
    ),
    "a standing order": Config(
        nodes=2, faults=Faults(crashes=1), restarts_at_once=True, grain=Grain.MEDIUM
    ),
    "a probation": Config(
        nodes=2,
        faults=Faults(put_backs=1),
        restarts_at_once=True,
        probation=True,
        begins_before="probation due",
    ),
}


@pytest.mark.parametrize("config", WORLDS.values(), ids=WORLDS)
def test_every_order_of_events_keeps_the_invariants_and_completes(config):
    result = explore(config, sample=100)
    assert (result.problem, result.missing, dict(result.named)) == ("", [], {})
    assert result.recovered > 0


def test_the_search_ends_although_heartbeats_pile_up_for_a_stalled_node():
    def end_if_deep(result, _ahead):
        assert result.depth < 40

    config = Config(nodes=2, faults=Faults(stalls=1), grain=Grain.MEDIUM, begins_before="floor")
    assert explore(config, progress=end_if_deep).problem == ""


def moved(world, *moves):
    for kind, host in moves:
        (move,) = [one for one in world.moves() if (one.kind, one.host) == (kind, host)]
        world, _ = world.after(move)
    return world


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_forgotten_node_may_fall_behind_the_data_only_while_it_cannot_know(is_paused):
    cluster = formed(Config(nodes=1)).cluster
    state, newer = cluster.store.state, parse_version("9.0")
    observer = replace(Observer.of(cluster), lost=True, forgotten=frozenset({"n1"}))
    if is_paused:
        cluster.pause("n1")
    state.record = replace(state.record, acting=newer, floor=newer, data=newer)
    with nullcontext() if is_paused else pytest.raises(ViolationError):
        judge(cluster, observer, Journal())


def test_worlds_that_differ_only_in_node_names_are_equal():
    world = formed(Config())
    assert world.cluster.hosts["n1"].node.mastership.holding
    second, third = moved(world, ("replace", "n2")), moved(world, ("replace", "n3"))
    assert second.key == third.key != moved(world, ("replace", "n1")).key


def test_worlds_reached_in_different_orders_are_equal():
    world = formed(Config(nodes=3))
    one = moved(world, ("replace", "n2"), ("start", "n2"), ("replace", "n3"))
    other = moved(world, ("replace", "n3"), ("replace", "n2"), ("start", "n2"))
    assert one.key == other.key


def test_a_crash_that_leaves_no_trace_gives_an_equal_world():
    world = formed(Config(faults=Faults(crashes=1)))
    again = moved(world, ("crash", "n2"), ("start", "n2"))
    assert again.key == world.key
    assert world.faults.cover(again.faults)
    assert not again.faults.cover(world.faults)


def test_a_persisted_raise_makes_another_world():
    world = formed(Config(begins_before="raised", raises_ahead=False))
    before, (after, _) = world, world.after(world.moves()[0])
    keys = {before.key, after.key, moved(after, ("saved", "n2")).key}
    assert len(keys) == 3


def test_a_clone_changes_independently():
    world = formed(Config())
    key = world.key
    moved(world, ("replace", "n2"), ("start", "n2"))
    assert world.key == key


def test_events_that_were_never_reached_are_named():
    result = Result(Config(faults=Faults(losses=1)))
    result.reached.update(("raised", "settled", "converted", "completed", "floor"))
    assert result.missing == ["upgrade began", "verified", "lose"]


def test_a_path_is_described_line_by_line():
    config = Config(begins_before="raised", raises_ahead=False)
    lines = story(config, [Move("store", "n1"), Move("saved", "n2"), Move("switched", "n2")])
    assert lines == [
        "  1  n1's Commit reaches the store; commits 'raised': acting 2.0, floor 2.0, data 1.0"
        " (revision 6, epoch 1)",
        "  2  n2 has written its state to disk",
        "  3  n2's callbacks have run; n2 operates at 2.0",
    ]


# The rule that is taken away, the world that notices, what breaks there, after how many moves.
TEETH = [
    ("R73 members", "ahead", "S14", 4),
    ("R2", "put back", "S14", 9),
    ("R17", "lost raise", "L1", 9),
    ("R37 floor", "probation", "S27", 9),
]


@pytest.mark.parametrize(("rule", "world", "invariant", "moves"), TEETH)
@pytest.mark.trial
def test_the_search_finds_a_missing_guard_by_the_shortest_path(rule, world, invariant, moves):
    with processes() as pool:
        found = pool.submit(noticing_exploration, rule, world).result()
    assert found == (invariant, moves)


def test_a_new_number_must_be_added_to_the_table():
    @dataclass(slots=True)
    class Added:
        enabled: bool
        revision: "int"

    with pytest.raises(TypeError, match=r"Added\.revision \(int\)"):
        compared_fields(Added)


class _EnoughError(Exception):
    """The search has seen enough worlds."""


@pytest.mark.parametrize("states", [100, pytest.param(500, marks=pytest.mark.trial)])
@pytest.mark.parametrize("config", explorer.WORLDS.values(), ids=explorer.WORLDS)
def test_every_cluster_of_the_command_can_be_explored(config, states):
    def end_soon(result, _ahead):
        if result.states > states:
            raise _EnoughError

    with suppress(_EnoughError):
        assert explore(config, 10**9, end_soon).problem == ""

"""What `--wait` says about the nodes of a rollout, and why it takes none down."""

import pytest

from peerupgrade.api.structs.status import Blocker
from peerupgrade.api.structs.strategy import StrategyOptions
from peerupgrade.api.structs.upgrade import Rollout, RolloutMember, Upgrade
from peerupgrade.cli.terminal.rollout_progress import (
    Delays,
    rollout_text,
    short_progress,
    waiting_text,
)

HOLD = Blocker(code="hold", evidence="ann holds it", remedy="release it", urgent=False)


def stopped(left_s):
    evidence = f"c is expected for {left_s} s"
    return Blocker(
        code="expected_back", subject="c", evidence=evidence, remedy="exclude c", in_progress=True
    )


def said(rollout, *polls):
    delays = Delays()
    upgrades = [Upgrade(rollout=rollout, blockers=(blocker,)) for blocker in polls]
    return [line for upgrade in upgrades for line in delays.lasting(upgrade)]


def test_a_stopped_node_is_named_once_with_its_remedy():
    (line,) = said(Rollout(), *map(stopped, (300, 299, 298, 297)))
    assert line == "waits: c is expected for 299 s -> exclude c"


def test_no_end_is_estimated_while_a_node_is_expected_back():
    rollout = Rollout(done=2, total=2, remaining_s=1.0)
    assert rollout_text(Upgrade(blockers=(stopped(300),)), rollout).endswith("done, waiting")


@pytest.mark.parametrize("rollback", [False, True])
@pytest.mark.parametrize("probation_s", [0, 60])
def test_a_hold_delays_only_a_rollout_with_a_probation(probation_s, rollback):
    rollout = Rollout(strategy=StrategyOptions(probation_s=probation_s), rollback=rollback)
    assert bool(said(rollout, HOLD, HOLD)) == (probation_s > 0 and not rollback)


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        (["install"], "n1 install"),
        (["install", "drain"], "n1 install, n2 drain"),
        (["install", "drain", "install"], "n1 and n3 install, n2 drain"),
        ([None], "n1 is next"),
        ([None] * 3, "n1, n2 and n3 are next"),
        (["drain"] * 10, "n1, n2, n3, n4, n5, n6, n7, n8, n9 and n10 drain"),
        (["drain"] * 10 + [None], "10 nodes drain, 1 node is next"),
        ([None] * 11, "11 nodes are next"),
    ],
)
def test_nodes_in_the_same_step_are_named_together(steps, expected):
    members = tuple(
        RolloutMember(name=f"n{number}", state="in_progress", step=step)
        for number, step in enumerate(steps, 1)
    )
    assert short_progress(Rollout(members=members)).partition(", ")[2] == expected


def test_a_failed_step_comes_before_its_nodes():
    members = tuple(
        RolloutMember(name=name, state="in_progress", step="install", step_state="failed")
        for name in ("n2", "n3")
    )
    assert short_progress(Rollout(members=members)).endswith(", install failed on n2 and n3")


@pytest.mark.parametrize(
    ("blockers", "ending"),
    [
        ([Blocker(code="any", in_progress=True, until_ms=1)], "done, about 2h left"),
        ([Blocker(code="any", until_ms=1)], "done, waiting, about 2h left"),
        ([Blocker(code="any", until_ms=1), Blocker(code="rollout_paused")], "done, waiting"),
    ],
)
def test_the_time_left_is_shown_if_every_wait_has_an_end(blockers, ending):
    rollout = Rollout(done=1, total=2, remaining_s=7200.0)
    assert rollout_text(Upgrade(blockers=tuple(blockers)), rollout).endswith(ending)


@pytest.mark.parametrize(("until_ms", "is_told"), [(1, True), (None, False)])
def test_the_progress_line_tells_any_planned_wait_whatever_its_code(until_ms, is_told):
    blocker = Blocker(code="new", evidence="it rests", in_progress=True, until_ms=until_ms)
    upgrade = Upgrade(rollout=Rollout(version="2.0"), blockers=(blocker,))
    assert waiting_text(upgrade).endswith(", it rests") is is_told

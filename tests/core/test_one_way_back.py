"""`rollback` leads to the last good release from every unfinished state, and can be repeated."""

import pytest

from peerupgrade.core.model.good_release import good_release
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.record import CompletedUpgrade, UpgradeInProgress
from peerupgrade.core.model.rollout import EndedRollout, Rollout, Turn, TurnProgress, TurnState
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.planning.downgrade_plan import plan_downgrade
from peerupgrade.core.rollout.changes import with_rollout
from peerupgrade.core.rollout.commands import AbortRollout, apply_command
from peerupgrade.core.rollout.members import unfinished_names
from peerupgrade.core.rollout.offers import carry_out
from peerupgrade.core.rollout.rollback import rollback_target
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import RefusedError
from tests.core.builders import V, are_down, member, record, snapshot
from tests.support.values import replace

TO_2 = Rollout("3.7", V("2.0"), "ann", "", 1000, last_good=V("1.1"))
TURN = Turn("3.9", "b", V("2.0"), 1000)
DONE = TurnProgress("3.8", V("2.0"), V("1.1"), state=TurnState.ENDED)
HOLD = Hold("bob", "night", 1)
FIRST = EndedRollout("2.1", V("1.1"), 1, 2, last_good=V("1.0"))
UPGRADED, BY_HAND = member("a", "2.0", turn_progress=DONE), member("a", "2.0")
HALF = member("a", "1.1", turn_progress=replace(DONE, partly_installed=True))
OLD, NEW = member("b", "1.1"), member("b", "2.0")


def view(*members, acting="1.1", level=HIGHEST_LEVEL, **changes):
    completion = CompletedUpgrade("1.0", "1.1", 1, 2)
    return snapshot(record(acting, level=level, completion=completion, **changes), *members)


def ended(**changes):
    return EndedRollout.of(replace(TO_2, **changes), 2000, all_left_out=False)


def back(version="1.1", **options):
    return StartDowngrade(V(version), "bob", **options)


# The situation, and the nodes that must get 1.1.
UNFINISHED = {
    "running": (view(UPGRADED, OLD, rollout=replace(TO_2, turns=(TURN,))), "ab"),
    "paused": (view(UPGRADED, OLD, rollout=replace(TO_2, pause=HOLD)), "a"),
    "aborting": (view(UPGRADED, OLD, rollout=replace(TO_2, aborted=True)), "a"),
    "preparing": (view(OLD, rollout=replace(TO_2, preparing=(TURN,))), ""),
    "only preparing": (view(OLD, rollout=replace(TO_2, prepare_only=True)), ""),
    "baking": (view(UPGRADED, NEW, rollout=replace(TO_2, strategy=Strategy(bake_ms=9))), "ab"),
    "on probation": (view(UPGRADED, NEW, rollout=replace(TO_2, on_probation=True)), "ab"),
    "without a good release": (view(UPGRADED, OLD, rollout=replace(TO_2, last_good=None)), "a"),
    "running in a hold": (view(UPGRADED, OLD, acting="1.0", hold=HOLD, rollout=TO_2), "a"),
    "aborted": (view(UPGRADED, OLD, rollout_end=ended(aborted=True)), "a"),
    "aborted at level 1": (view(UPGRADED, OLD, level=1, rollout_end=ended(aborted=True)), "a"),
    "half installed": (view(HALF, OLD, rollout_end=ended(aborted=True)), "a"),
    "left out of a rollback": (
        view(UPGRADED, OLD, rollout_end=ended(rollback=True, skipped=("a",))),
        "a",
    ),
    "done, and held": (view(UPGRADED, NEW, hold=HOLD, rollout_end=ended()), "ab"),
    "by hand": (view(BY_HAND, OLD), "a"),
    "by hand after a rollout": (view(BY_HAND, OLD, rollout_end=FIRST), "a"),
    "by hand on all": (view(BY_HAND, NEW, hold=HOLD, rollout_end=FIRST), "ab"),
    "by hand in a hold": (view(BY_HAND, NEW, acting="1.0", hold=HOLD, rollout_end=FIRST), "ab"),
}
each_situation = pytest.mark.parametrize(("shown", "names"), UNFINISHED.values(), ids=UNFINISHED)


@each_situation
def test_it_leads_to_the_last_good_release(shown, names):
    assert rollback_target(shown) == V("1.1")
    rollout = apply_command(shown, back()).rollout
    assert rollout.takes_all_back
    assert (rollout.version if rollout.downgrade else good_release(shown.record, rollout)) == V(
        "1.1"
    )
    assert unfinished_names(with_rollout(shown, rollout)) == set(names)
    plan = plan_downgrade(shown, back())
    assert (plan.obstacles, set(plan.order)) == ((), set(names))


@each_situation
@pytest.mark.parametrize("meanwhile", [{}, {"pause": HOLD}, {"skipped": ("a",)}], ids=str)
def test_a_repetition_changes_nothing(shown, names, meanwhile):
    rollout = apply_command(shown, back()).rollout
    running = with_rollout(shown, replace(rollout, **meanwhile))
    end = EndedRollout.of(rollout, 3000, all_left_out=False)
    over = view(member("a", "1.1"), OLD, rollout_end=end)
    assert rollback_target(running) == V("1.1")
    for later, rule in (running, "rollout_under_way"), (over, "nothing_to_do"):
        with pytest.raises(RefusedError) as refused:
            apply_command(later, back())
        assert refused.value.rule == rule


@pytest.mark.parametrize("now", [False, True])
def test_during_a_rollout_it_is_an_abort_with_a_rollback(now):
    shown, _ = UNFINISHED["running"]
    aborted = apply_command(shown, AbortRollout("bob", rollback=True, now=now))
    assert apply_command(shown, back(now=now)) == aborted


def test_a_repetition_can_interrupt_steps_and_leaves_the_rest_alone():
    shown, _ = UNFINISHED["running"]
    paused = replace(apply_command(shown, back()).rollout, pause=HOLD, skipped=("a",))
    again = apply_command(with_rollout(shown, paused), back(now=True)).rollout
    assert again == replace(paused, turns=(replace(paused.turns[0], interrupts=1),))


def test_its_options_apply_to_the_rollback_of_a_rollout():
    shown = view(UPGRADED, NEW, rollout=replace(TO_2, strategy=Strategy(one_zone=True)))
    rollout = apply_command(shown, back(strategy=Strategy(budget=2), skip=("b",))).rollout
    assert (rollout.strategy, rollout.skipped) == (Strategy(budget=2, one_zone=True), ("b",))


@pytest.mark.parametrize(
    ("shown", "target"),
    [
        (view(OLD), "1.0"),
        (view(member("b", "1.0"), acting="1.0"), None),
        (view(NEW, acting="2.0", upgrade=UpgradeInProgress("1.1", 1)), "1.1"),
        (view(UPGRADED, NEW, acting="2.0", rollout=TO_2), "1.1"),
        (view(member("a", "3.0"), NEW, acting="2.0", rollout=TO_2), "2.0"),
        (view(BY_HAND, OLD, rollout=replace(TO_2, version=V("1.1"), task="restart")), "1.1"),
    ],
)
def test_where_it_leads_otherwise(shown, target):
    assert rollback_target(shown) == (target and V(target))


def test_no_refusal_advises_removing_the_good_release():
    upgraded = member("b", "1.1", turn_progress=TurnProgress("2.2", V("1.1"), V("1.0")))
    shown = view(BY_HAND, upgraded, rollout_end=FIRST)
    with pytest.raises(RefusedError) as refused:
        carry_out(shown, AbortRollout("bob", rollback=True))
    assert refused.value.rule == "acting_risen"
    assert [(way.act, *way.arguments) for way in refused.value.ways] == [("rollback", "1.1")]


@pytest.mark.parametrize(
    ("shown", "version", "dead", "awaited"),
    [
        (view(member("a", "1.1"), OLD), "1.0", "b", ("b",)),
        (view(BY_HAND, OLD), "1.1", "a", ("a",)),
        (view(BY_HAND, OLD), "1.1", "b", ()),
        (view(UPGRADED, OLD, rollout=TO_2), "1.1", "a", ("a",)),
    ],
)
def test_the_plan_names_the_dead_members_that_it_would_wait_for(shown, version, dead, awaited):
    plan = plan_downgrade(shown, back(version), are_down(dead))
    assert (plan.obstacles, plan.waits_for) == ((), awaited)
    assert (f"peerupgrade exclude {dead}" in str(plan.warnings)) == bool(awaited)


def test_a_skip_does_not_hide_a_dead_member_that_must_confirm():
    shown = view(member("a", "1.1"), OLD)
    assert plan_downgrade(shown, back("1.0", skip=("b",)), are_down("b")).waits_for == ("b",)


def test_no_advice_follows_the_advice_to_try_again():
    shown = view(member("a", "2.0", lowest="1.1"), OLD, upgrade=UpgradeInProgress("1.1", 1))
    with pytest.raises(RefusedError) as refused:
        carry_out(shown, back("1.0"))
    first = refused.value.ways[0]
    assert (first.act, first.arguments, len(first.then)) == ("rollback", ("1.1",), 1)

"""Downgrades that install the older version, too."""

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.rollout import EndedRollout, Rollout, TurnProgress
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.planning.downgrade_plan import plan_downgrade
from peerupgrade.core.raising.acting import MasterKnowledge, next_decision
from peerupgrade.core.raising.downgrade import lower_acting
from peerupgrade.core.rollout.commands import AbortRollout, ChangeRollout, apply_command
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, next_member, record, snapshot
from tests.support.values import replace

BACK = StartDowngrade(V("1.0"), "ann", "it is slow", Strategy(soak_ms=5))
TO_1 = Rollout("3.9", V("1.0"), "ann", "", 1000, downgrade=True)
NEWER = (member("a", "2.0"), member("b", "2.0"))


def view(acting="2.0", *members, **changes):
    return snapshot(record(acting, level=HIGHEST_LEVEL, **changes), *(members or NEWER))


def refused(shown, asked):
    with pytest.raises(RefusedError) as error:
        apply_command(shown, asked)
    assert error.value.hint
    return error.value.rule


def test_the_rollout_begins_together_with_the_lower_acting_version():
    begun = apply_command(view(), BACK)
    assert (begun.kind, begun.downgrade.version) == ("downgrade to 1.0", V("1.0"))
    held = record("2.0", downgrade=begun.downgrade, hold=Hold("bob", "night", 1))
    lowered = lower_acting(held, V("1.0"), 1)
    assert (lowered.acting, lowered.rollout) == (V("1.0"), begun.downgrade.rollout)
    assert lowered.hold == held.hold, "the rollout holds the acting version"
    assert (lowered.rollout.downgrade, lowered.rollout.strategy.soak_ms) == (True, 5)


def test_only_the_rollout_begins_if_the_acting_version_is_low_enough():
    begun = apply_command(view("1.0"), BACK)
    assert (begun.rollout.version, begun.rollout.downgrade) == (V("1.0"), True)
    shown = view("1.0", rollout=begun.rollout)
    assert next_decision(shown, shown.now_ms, MasterKnowledge()) is None, "no raise"
    raising = view("1.0", rollout=begun.rollout, floor=V("2.0"))
    assert next_decision(raising, raising.now_ms, MasterKnowledge()).record.floor == V("1.0")


def test_members_get_the_build_that_they_had():
    had = member("a", "2.0", turn_progress=TurnProgress("2.5", V("2.0"), V("1.0+b7")))
    assert apply_command(view("1.0", had), BACK).rollout.version.text == "1.0+b7"
    named = replace(BACK, version=V("1.0+b6"))
    assert apply_command(view("1.0", had), named).rollout.version.text == "1.0+b6"


def test_everything_that_forbids_it_is_listed():
    shown = snapshot(record("2.0"), member("a", "2.0", lowest="1.5"))
    plan = plan_downgrade(shown, replace(BACK, skip=("a",)))
    assert [one.rule for one in plan.obstacles] == [
        "lowest_above_target",
        "nothing_to_do",
    ]
    assert all(one.evidence and one.remedy for one in plan.obstacles)
    assert plan_downgrade(view(None), BACK).obstacles[0].rule == "forming"


def test_a_plan_has_the_order_of_the_rollout():
    plan = plan_downgrade(view(master="a"), BACK)
    assert (plan.obstacles, plan.order) == ((), ("b", "a"))
    assert plan.warnings == ()


@pytest.mark.parametrize(
    ("shown", "asked", "rule"),
    [
        (view("1.0", member("a")), BACK, "nothing_to_do"),
        (view("1.0", rollout=TO_1), BACK, "rollout_under_way"),
        (view(), replace(BACK, strategy=Strategy(bake_ms=1)), "nothing_to_roll_back"),
        (view("1.0", rollout=TO_1), ChangeRollout({"bake_ms": 1}, "ann"), "nothing_to_roll_back"),
        (view("1.0", rollout=TO_1), AbortRollout("ann", rollback=True), "nothing_to_roll_back"),
    ],
)
def test_what_is_refused(shown, asked, rule):
    assert refused(shown, asked) == rule


def test_no_node_is_taken_down_before_all_have_confirmed():
    assert next_member(view("1.0", rollout=TO_1, downgraded_from=V("2.0")), 1_000_000) is None
    assert next_member(view("1.0", rollout=TO_1), 1_000_000).id == "a"


def test_it_ends_by_itself_if_the_acting_version_has_risen_again():
    step = rollout_decision(view("2.0", rollout=TO_1), 1_000_000, ())
    assert step.record.rollout is None


def test_an_early_end_does_not_let_the_acting_version_rise():
    ended = rollout_decision(view("1.0", rollout=replace(TO_1, aborted=True)), 1_000_000, ())
    assert "before any node had 1.0" in ended.record.hold.reason
    half = view("1.0", member("a"), member("b", "2.0"), rollout=replace(TO_1, aborted=True))
    assert rollout_decision(half, 1_000_000, ()).record.hold is None


def test_why_does_not_ask_for_the_newer_version():
    half = (member("a"), member("b", "2.0"))
    codes = [one.code for one in find_blockers(view("1.0", *half, rollout=TO_1), 1_000_000)]
    assert "older_version" not in codes
    end = EndedRollout("3.9", V("1.0"), 1, 2, aborted=True, downgrade=True)
    (left,) = find_blockers(view("1.0", *half, rollout_end=end), 1_000_000)
    assert "peerupgrade rollback 1.0 --wait; or: peerupgrade upgrade start 2.0" in left.remedy


def test_a_downgrade_that_was_aborted_is_not_rolled_back_to_its_own_version():
    had_begun = member("a", "2.0", turn_progress=TurnProgress("3.10", V("1.0"), V("2.0")))
    end = EndedRollout.of(replace(TO_1, aborted=True), 2000, all_left_out=False)
    shown = view("1.0", had_begun, member("b", "2.0"), rollout_end=end)
    assert refused(shown, AbortRollout("ann", rollback=True)) == "nothing_to_roll_back"
    with pytest.raises(RefusedError) as error:
        apply_command(shown, AbortRollout("ann"))
    assert "--rollback" not in error.value.hint

"""Which waits of a rollout need an operator."""

import pytest

from peerupgrade.core.explain.why import find_blockers, without_false_alarms
from peerupgrade.core.model.checks import Check, Sample, judge
from peerupgrade.core.model.member import Health, Slot
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy
from tests.core.builders import V, are_down, member, record, snapshot

NOW_MS = 1_000_000


def urgent(*members, slots=(), budget=1, unreachable=()):
    rollout = Rollout("3.9", V("2.0"), "ops", "", 1000, Strategy(budget=budget))
    state = snapshot(record(rollout=rollout), *members, slots={slot.id: slot for slot in slots})
    found = without_false_alarms(find_blockers(state, NOW_MS, are_down(unreachable)), NOW_MS)
    return {one.subject: one.remedy for one in found if one.is_urgent}


@pytest.mark.parametrize(
    ("name", "option"), [("a", "--unused"), ("b", "--unused"), ("removed", "--gone")]
)
def test_a_forgotten_slot_needs_an_operator(name, option):
    found = urgent(member("a"), member("b"), slots=[Slot(name, "cron", 1, 1)])
    assert list(found) == [name]
    assert found[name].endswith(f"peerupgrade slot return {name} {option}")


def test_a_slot_that_was_just_taken_needs_no_operator():
    assert not urgent(member("a"), member("b"), slots=[Slot("b", "cron", NOW_MS - 20_000, 1)])


def test_a_slot_that_does_not_stop_the_rollout_needs_no_operator():
    members, old = [member(name) for name in "abc"], Slot("c", "cron", 1, 1)
    assert not urgent(*members, slots=[old], budget=2)
    assert not urgent(*members, slots=[old, Slot("b", "rollout 3.9", 1, 1)], budget=2)


def test_an_unreachable_node_is_started_before_its_slot_is_returned():
    found = urgent(member("a"), member("b"), slots=[Slot("b", "cron", 1, 1)], unreachable=["b"])
    assert found["b"].startswith("start b again")


@pytest.mark.parametrize(
    ("sample", "unreachable", "needed"),
    [(Sample(0), [], []), (Sample(error="no samples"), [], ["a"]), (Sample(0), ["a"], ["a"])],
)
def test_a_check_that_collects_samples_is_normal_progress(sample, unreachable, needed):
    ended = TurnProgress("3.10", V("2.0"), V("1.0"), TurnStep.UNDRAIN, TurnState.ENDED)
    health = Health(*judge(Check(name="errors", at_most=1), [sample]))
    upgraded = member("a", "2.0", turn_progress=ended, health=health, gossip="127.0.0.1:1")
    assert list(urgent(upgraded, member("b"), unreachable=unreachable)) == needed


@pytest.mark.parametrize(("age_ms", "offered"), [(1000, False), (60_000, True)])
def test_without_gossip_and_check_ins_a_step_that_has_just_begun_is_no_reason_to_exclude(
    age_ms, offered
):
    turn = Turn("3.10", "a", V("2.0"), 2000)
    rollout = Rollout("3.9", V("2.0"), "ops", "", 1000, Strategy(), turns=(turn,))
    running = TurnProgress(turn.id, V("2.0"), V("1.0"), TurnStep.INSTALL, TurnState.RUNNING)
    installing = member("a", turn_progress=running, changed_at_ms=NOW_MS - age_ms, check_in_ms=0)
    found = find_blockers(snapshot(record(rollout=rollout), installing), NOW_MS)
    shown = without_false_alarms(found, NOW_MS)
    assert any("exclude" in one.remedy for one in shown) == offered

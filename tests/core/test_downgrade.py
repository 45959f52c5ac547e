"""Obstacles of a downgrade, and its steps."""

import pytest

from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.record import Downgrade, UpgradeInProgress, is_ahead
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.downgrade import (
    RequestDowngrade,
    lower_acting,
    obstacles,
    request_downgrade,
)
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

ASKED = Downgrade(V("1.0"), "ann", "it is slow", 1)
MEMBER = member("a", "2.0", collections={"notes": (V("1.0"), V("2.0"))})


def view(*members, counts=(("1.0", 3),), steps=(), **changes):
    notes = CollectionView(counts=dict(counts))
    known = {one.key: one for one in steps}
    now = replace(record("2.0"), **changes)
    made = snapshot(now, *(members or (MEMBER,)), collections={"notes": notes})
    return replace(made, steps=known)


def rules(found):
    return [one.rule for one in found]


@pytest.mark.parametrize(
    ("now", "rule"),
    [
        (view(acting=None), "forming"),
        (view(identity="another server"), "unverified"),
        (view(acting=V("1.0")), "not_lower"),
        (view(rollout=Rollout("1", V("2.0"), "ann", "", 1)), "rollout_under_way"),
        (view(upgrade=UpgradeInProgress("2.0", 1)), "upgrade_under_way"),
        (view(floor=V("3.0")), "upgrade_under_way"),
        (view(data=V("1.0")), "upgrade_under_way"),
        (view(raised_revision=6), "not_settled"),
        (view(member("a", "2.0", operating_revision=4)), "not_settled"),
        (view(member("a", "2.0", lowest="1.5")), "lowest_above_target"),
        (view(member("a", "0.9")), "installed_below_target"),
        (view(counts=[("1.0", 1), ("2.0", 1)]), "newer_records"),
        (view(counts=[("what is this", 1)]), "newer_records"),
        (view(member("a", "2.0", steps={"migration": (V("2.0"),)})), "step_has_run"),
        (view(steps=[HookState(HookPhase.BEFORE, V("2.0"), "widen")]), "step_has_run"),
    ],
)
def test_obstacles(now, rule):
    found = obstacles(now, V("1.0"))
    assert rules(found) == [rule]
    assert found[0].evidence
    assert found[0].remedy
    with pytest.raises(RefusedError) as refused:
        request_downgrade(now, RequestDowngrade(V("1.0"), "ann"))
    assert refused.value.rule == rule


def test_steps_of_other_versions_and_readable_records_are_no_obstacles():
    steps = [HookState(HookPhase.BEFORE, V("1.0"), "widen")]
    assert obstacles(view(steps=steps, counts=[("0.9", 1), ("1.0", 1)]), V("1.0")) == []


@pytest.mark.parametrize(
    ("phase", "name", "checkpoint", "forbids"),
    [
        ("before", "before_command #1", "null", False),
        ("migration", "migration_command #2", '"reversible"', False),
        ("migration", "migration_command #1", "null", True),
        ("migration", "migration_command", '"reversible"', True),  # a function of a program
    ],
)
def test_only_a_command_that_has_migrated_for_good_is_an_obstacle(phase, name, checkpoint, forbids):
    agent = member("a", "2.0", steps=dict.fromkeys((phase, f"{phase}_command"), (V("2.0"),)))
    ran = HookState(phase, V("2.0"), name, checkpoint, finished=True)
    assert bool(obstacles(view(agent, steps=[ran]), V("1.0"))) == forbids


def test_two_downgrades_cannot_be_requested_together():
    with pytest.raises(RefusedError) as refused:
        request_downgrade(view(downgrade=ASKED), RequestDowngrade(V("1.0"), "bob"))
    assert refused.value.rule == "downgrade_under_way"


def decide(now, **progress):
    return next_decision(now, now.now_ms, MasterKnowledge(**progress))


def test_formats_are_enforced_before_the_acting_version_is_lowered_and_held():
    asked = request_downgrade(view(), RequestDowngrade(V("1.0"), "ann", "it is slow"))
    now = view(downgrade=asked.downgrade)
    step = decide(now)
    assert step.kind is DecisionKind.FORMATS_ENFORCED
    assert step.record.downgrade.formats == ("1.0",)
    assert step.record.acting == V("2.0")
    step = decide(replace(now, record=step.record))
    assert step.kind is DecisionKind.LOWERED
    lowered = step.record
    assert (lowered.acting, lowered.floor, lowered.data) == (V("1.0"),) * 3
    assert (lowered.downgrades, lowered.downgrade) == (1, None)
    assert lowered.downgraded_from == V("2.0")
    reason = "downgraded from 2.0: it is slow"
    assert lowered.hold == Hold("ann", reason, now.now_ms, 0, None, HoldCause.DOWNGRADE, "2.0")
    assert is_ahead(lowered, now.record)
    unexplained = replace(now.record, downgrade=replace(now.record.downgrade, reason=""))
    assert lower_acting(unexplained, V("1.0"), 0).hold.reason == "downgraded from 2.0"
    assert not is_ahead(now.record, lowered)


def test_no_raise_before_the_hold_is_released():
    back = record(
        "1.0", hold=Hold("ann", "downgraded", 1), upgrade=UpgradeInProgress("1.0", 1), downgrades=1
    )
    assert decide(snapshot(back, MEMBER)) is None
    assert decide(snapshot(replace(back, hold=None), MEMBER)).kind is DecisionKind.FLOOR


def test_a_new_obstacle_cancels_it():
    came = member("b", "3.0", lowest="2.0")
    step = decide(view(MEMBER, came, downgrade=replace(ASKED, formats_enforced=True)))
    assert step.kind is DecisionKind.DOWNGRADE_REFUSED
    assert "b supports 2.0 and newer, not 1.0" in step.inputs
    assert step.record.downgrade is None
    assert step.record.acting == V("2.0")


def test_nothing_is_lowered_that_a_failover_could_lose():
    step = decide(
        view(downgrade=replace(ASKED, formats=("1.0",), formats_enforced=True)), durable=False
    )
    assert step.kind is DecisionKind.DOWNGRADE_REFUSED
    assert step.record.downgrade is None


def test_formats_are_checked_again_after_a_failover():
    doubtful = view(
        MEMBER, downgrade=replace(ASKED, formats_enforced=True), identity="another server"
    )
    settled = replace(doubtful, quarantine_until_ms=1, members={})
    step = decide(settled)
    assert step.kind is DecisionKind.VERIFIED
    assert step.record.downgrade == ASKED

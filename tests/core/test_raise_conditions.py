"""The single conditions under which a raise begins, waits, or is withdrawn."""

import pytest

from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.model.receipts import ANONYMOUS
from peerupgrade.core.model.record import Setback, UpgradeInProgress
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.raising.acting import Decision, DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.ahead import raise_ahead
from peerupgrade.core.raising.anonymous_wait import witnesses_heard_at_ms
from peerupgrade.core.raising.blockers import (
    are_hooks_blocked,
    has_settled,
    is_raise_blocked,
    raise_blockers,
    raise_target,
)
from peerupgrade.core.raising.probation import probation_ends_at_ms, withdrawal_blockers
from peerupgrade.core.raising.undisturbed import blamed_members
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import PROBATION, before, having, subjects
from tests.core.rollouts import UNKNOWN, at, brought, rollout, turn
from tests.support.values import replace

UPGRADE = UpgradeInProgress("1.0", 1)
BEGUN = record(upgrade=UPGRADE)
RAISING = replace(BEGUN, floor=V("2.0"), floor_revision=10)
NEW = member("a", "2.0")
STANDBY = MembershipState.STANDBY
UNHEALTHY = Health(HealthState.UNHEALTHY, "no such column", required=True)
WAITS = replace(UNHEALTHY, awaits_hooks=True)
FREEZE = Freeze("today", 0, 100, "ann", "sale")
HOOKS = (("before", V("2.0")),)


def decide(the_record, *members, **knowledge):
    return next_decision(snapshot(the_record, *members), 1, MasterKnowledge(**knowledge))


def blocked(the_record, *members):
    return subjects(raise_blockers(snapshot(the_record, *members), 1))


@pytest.mark.parametrize(
    ("the_record", "target"),
    [(BEGUN, "3.0"), (RAISING, "2.0"), (record(downgraded_from=V("2.0")), "2.0")],
)
def test_a_raise_goes_no_further_than_its_floor_or_the_version_before_a_downgrade(
    the_record, target
):
    assert raise_target(snapshot(the_record, member("a", "3.0")), the_record) == V(target)


def test_without_members_nothing_rises_or_is_completed_and_a_floor_is_withdrawn():
    assert decide(BEGUN) is None
    assert decide(record(downgraded_from=V("2.0"))) is None
    assert decide(RAISING).kind is DecisionKind.FLOOR_WITHDRAWN
    assert blocked(BEGUN) == [("no_serving_member", "")]


def decide_after_notes(one):
    return decide(decide(BEGUN, one).record, one)


def test_the_floor_notes_only_the_hooks_of_this_raise():
    hooks = before(), before("past", "1.0"), before("later", "3.0")
    assert decide_after_notes(having("a", *hooks)).record.announced_steps == HOOKS


def test_failing_probes_let_the_floor_rise_only_for_a_before_hook():
    assert decide_after_notes(having("a", before(), health=WAITS)).kind is DecisionKind.FLOOR
    assert decide(BEGUN, replace(NEW, health=WAITS)) is None
    optional = replace(WAITS, required=False)
    assert decide(BEGUN, replace(NEW, health=optional)).kind is DecisionKind.FLOOR


def test_nothing_but_its_probes_is_excused_for_a_member_that_awaits_the_hooks():
    waiting = replace(NEW, health=WAITS)
    assert not are_hooks_blocked(snapshot(RAISING, waiting), 1)
    assert are_hooks_blocked(snapshot(RAISING, replace(waiting, acknowledged_revision=9)), 1)
    assert are_hooks_blocked(snapshot(replace(RAISING, downgraded_from=V("2.0")), waiting), 1)
    assert are_hooks_blocked(snapshot(None, waiting), 1)


@pytest.mark.parametrize(
    ("changes", "kind"),
    [
        ({}, DecisionKind.FLOOR_WITHDRAWN),
        ({"prepared": V("2.0")}, DecisionKind.RAISED),
        ({"announced_steps": ()}, DecisionKind.RAISED),
        ({"downgraded_from": V("2.0")}, DecisionKind.RAISED),
    ],
)
def test_a_newer_release_supersedes_only_a_raise_that_still_needs_its_hooks(changes, kind):
    waiting = replace(replace(RAISING, announced_steps=HOOKS), **changes)
    assert decide(waiting, member("a", "3.0")).kind is kind


def test_a_raise_whose_hooks_have_run_goes_on_and_forgets_the_setbacks_of_its_bake_time():
    upgrade = replace(UPGRADE, setback=Setback("a turned unhealthy", 1, 2))
    prepared = replace(RAISING, prepared=V("2.0"), upgrade=upgrade)
    raised = decide(prepared, NEW, hooks=True, hooks_done=RAISING.job)
    assert (raised.kind, raised.record.upgrade) == (DecisionKind.RAISED, UPGRADE)


def test_the_return_from_a_downgrade_waits_for_neither_a_freeze_nor_a_bake_time():
    baking = replace(NEW, bake_ms=5)
    assert [code for code, _ in blocked(record(freezes=(FREEZE,)), baking)] == [
        "frozen",
        "bake_time",
    ]
    assert blocked(record(freezes=(FREEZE,), downgraded_from=V("2.0")), baking) == []


def test_a_member_that_refuses_a_downgrade_blocks_the_return_for_any_other_reason():
    lowered = record(level=4, downgraded_from=V("2.0"), settled_revision=4)
    refusing = replace(NEW, operating_revision=4, failure="KeyError", health=UNHEALTHY)
    assert is_raise_blocked(snapshot(lowered, refusing), 1)


@pytest.mark.parametrize(
    ("changes", "code"),
    [({"lowest": V("3.0")}, "lowest_supported"), ({"health": UNHEALTHY}, "program_unhealthy")],
)
def test_only_a_serving_member_must_support_the_target_and_be_healthy(changes, code):
    other = replace(member("b", "3.0"), **changes)
    assert blocked(BEGUN, NEW, other) == [(code, "b")]
    assert blocked(BEGUN, NEW, replace(other, membership=STANDBY)) == []


def test_an_acknowledgement_is_needed_only_while_the_floor_is_up():
    assert blocked(record(), replace(NEW, acknowledged_revision=1)) == []


@pytest.mark.parametrize(("operating", "is_settled"), [(None, True), (V("1.0"), False)])
def test_a_member_that_needs_the_conversion_in_order_to_operate_need_not_confirm(
    operating, is_settled
):
    late = member("a", "2.0", lowest="2.0", operating=operating, operating_revision=4)
    assert has_settled(snapshot(record("2.0", data=V("1.0")), late)) is is_settled
    assert has_settled(snapshot(record(None), late))
    assert has_settled(snapshot(None, late))


@pytest.mark.parametrize(
    ("the_rollout", "other", "found"),
    [
        (rollout(turn("b")), brought("b", health=UNKNOWN), 1),
        (rollout(turn("b")), brought("b", membership=STANDBY), 0),
        (rollout(turn("gone")), brought("b"), 0),
        (rollout(turn("b"), task="restart"), brought("b"), 0),
        (rollout(), brought("b", health=UNKNOWN), 1),
        (rollout(), brought("b", health=UNHEALTHY), 1),
        (rollout(), brought("b", health=UNKNOWN, membership=STANDBY), 0),
        (rollout(skipped=("b",)), brought("b", health=UNKNOWN), 0),
        (rollout(), member("b", "2.0", health=UNKNOWN), 0),
        (
            rollout(),
            member(
                "b",
                "2.0",
                health=UNKNOWN,
                turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED, version=V("1.5")),
            ),
            0,
        ),
    ],
)
def test_a_serving_node_that_the_rollout_may_yet_roll_back_has_one_blocker(
    the_rollout, other, found
):
    assert len(blocked(replace(BEGUN, rollout=the_rollout), NEW, other)) == found


def test_nobody_is_blamed_without_a_rollout():
    assert blamed_members(snapshot(BEGUN, NEW)) == {}


@pytest.mark.parametrize(
    ("kind", "freezes", "is_sent"),
    [
        (DecisionKind.FLOOR, (), True),
        (DecisionKind.FLOOR, (replace(FREEZE, begins_at_ms=50),), False),
        (DecisionKind.PREPARED, (), False),
    ],
)
def test_a_raise_is_sent_ahead_only_with_a_floor_that_no_freeze_can_stop(kind, freezes, is_sent):
    decision = Decision(kind, replace(RAISING, freezes=freezes))
    assert (
        raise_ahead(snapshot(BEGUN, NEW), decision, 1, MasterKnowledge()) is not None
    ) is is_sent


def test_an_anonymous_store_waits_for_the_longest_lease_that_suspends_a_node():
    members = replace(NEW, lease_ms=9000), member("b", "2.0", lease_ms=60_000, ephemeral=True)
    state = snapshot(replace(RAISING, floor_at_ms=100), *members, identity=ANONYMOUS)
    assert witnesses_heard_at_ms(state) == 9100
    assert witnesses_heard_at_ms(replace(state, record=BEGUN)) == 0
    assert witnesses_heard_at_ms(replace(state, record=None)) == 0


@pytest.mark.parametrize(
    ("changes", "other", "is_awaited"),
    [
        ({}, {}, True),
        ({}, {"membership": STANDBY, "operating": V("1.0")}, True),
        ({}, {"membership": STANDBY}, False),
        ({"floor": V("1.0")}, {}, False),
        ({"probation": PROBATION}, {}, False),
    ],
)
def test_a_withdrawn_probation_waits_for_each_member_that_may_still_show_it(
    changes, other, is_awaited
):
    withdrawn = replace(RAISING, withdrawn_revision=101, **changes)
    assert len(withdrawal_blockers(snapshot(withdrawn, replace(NEW, **other)))) == is_awaited


@pytest.mark.parametrize(("is_over", "ends_at_ms"), [(False, 501), (True, 0)])
def test_only_a_running_probation_has_an_end(is_over, ends_at_ms):
    probation = replace(PROBATION, is_over=is_over)
    on_probation = replace(RAISING, rollout=rollout(probation_ms=500), probation=probation)
    assert probation_ends_at_ms(on_probation) == ends_at_ms

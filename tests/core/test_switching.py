"""Whether a switch of versions is still to come, has been refused, or has led to a failure."""

import pytest

from peerupgrade.core.model.collections import Parked
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.raising.blockers import (
    is_migration_in_doubt,
    is_raise_blocked,
    is_switch_pending,
    is_switch_refused,
    settle_blockers,
)
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import before, begun, documents, done, having, hook, migrating
from tests.core.rollouts import at, ended, rollout
from tests.support.values import replace

HOLD = Hold("ann", "backup", 1)
NEW = member("a", "2.0")
IN_TURN = member("b", membership=MembershipState.AWAY, turn_progress=at(TurnStep.RESTART))
BEHIND = member("b", "2.0", operating=V("0.5"))
LOWERED = record(level=4, downgraded_from=V("2.0"), settled_revision=4)
REFUSING = member("a", "2.0", operating_revision=4, failure="KeyError: 'pin'")


@pytest.mark.parametrize(
    ("the_record", "members", "is_pending"),
    [
        (None, [NEW], False),
        (record(None), [NEW], False),
        (record(), [], False),
        (record(), [NEW], True),
        (record(hold=HOLD), [NEW], False),
        (record(settled_revision=4), [], True),
        (record(floor=V("2.0")), [], True),
        (record(identity="another server"), [], True),
        (record(), [NEW, IN_TURN], False),
        (record(rollout_end=ended()), [NEW, IN_TURN], True),
        (record(rollout_end=ended(skipped=("b",))), [NEW, IN_TURN], False),
        (record(rollout_end=ended(aborted=True)), [NEW, IN_TURN], False),
        (record(rollout_end=ended(), rollout=rollout()), [NEW, IN_TURN], False),
        (record(rollout_end=ended()), [member("a"), BEHIND], True),
        (record(rollout_end=ended()), [member("a", operating=V("1.0"))], False),
        (
            record(rollout_end=ended()),
            [member("a"), replace(BEHIND, membership=MembershipState.AWAY)],
            False,
        ),
    ],
)
def test_a_switch_is_pending_while_it_is_under_way_or_nothing_holds_it(
    the_record, members, is_pending
):
    assert is_switch_pending(snapshot(the_record, *members), 1) is is_pending


@pytest.mark.parametrize(
    ("the_record", "only", "is_refused"),
    [
        (LOWERED, REFUSING, True),
        (replace(LOWERED, downgraded_from=None), REFUSING, False),
        (LOWERED, replace(REFUSING, failure=""), False),
        (LOWERED, replace(REFUSING, installed=V("1.5")), False),
        (LOWERED, replace(REFUSING, membership=MembershipState.AWAY), False),
    ],
)
def test_a_failed_callback_lets_the_cluster_return_from_a_downgrade(the_record, only, is_refused):
    assert is_switch_refused(snapshot(the_record, only)) is is_refused
    assert is_raise_blocked(snapshot(the_record, only), 1) is not is_refused


def test_a_refusing_member_does_not_excuse_the_others():
    assert is_raise_blocked(
        snapshot(LOWERED, REFUSING, member("b", "2.0", operating_revision=4)), 1
    )


@pytest.mark.parametrize(
    ("failure", "code"),
    [("", "not_confirmed"), ("waits for export", "still_running"), ("KeyError", "callback_failed")],
)
def test_a_member_that_has_not_switched_is_reported_with_its_reason(failure, code):
    (blocker,) = settle_blockers(snapshot(record(), replace(REFUSING, failure=failure)))
    assert blocker.code == code


@pytest.mark.parametrize(
    ("the_record", "steps", "is_in_doubt"),
    [
        (migrating(), [], True),
        (migrating(), [hook(started_at_ms=1)], True),
        (migrating(), [hook()], False),
        (migrating(), [hook(failure="broken")], True),
        (migrating(), [hook(has_failed=True)], True),
        (migrating(), [done(has_failed=True)], False),
        (migrating(pause=HOLD), [], False),
        (migrating(acting="1.5"), [], False),
        (record(floor=V("2.0")), [before(failure="broken")], False),
        (record("2.0"), [], False),
        (None, [], False),
    ],
)
def test_a_migration_is_in_doubt_after_a_failure_and_for_its_first_ten_seconds(
    the_record, steps, is_in_doubt
):
    state = snapshot(the_record, having("a", hook()), steps=begun(*steps))
    assert is_migration_in_doubt(state, 10_000) is is_in_doubt


def test_a_document_that_could_not_be_converted_counts_as_a_failed_migration():
    notes = documents({"1.0": 1}, parked={"k": Parked("1.0", "broken", 1)})
    assert is_migration_in_doubt(snapshot(migrating(), NEW, collections=notes), 1)

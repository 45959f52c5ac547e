"""The master fills in the fields that a stored record lacks, before it decides anything else."""

import pytest

from peerupgrade.adapters.migrations.missing_fields import with_missing_fields
from peerupgrade.core.data.migrations import recorded_above
from peerupgrade.core.model.good_release import rejected_releases
from peerupgrade.core.model.holders import held_release, holds_of, with_holds
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import CompletedUpgrade, UpgradeInProgress
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.raising.abort_hold import abort_hold
from peerupgrade.core.raising.acting import DecisionKind
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import at, ended, rollout
from tests.core.test_master import began, requested
from tests.support.values import replace

ABORT_HOLD = Hold(
    "ann",
    "the rollout to 2.0 was aborted after it had reached every node; to remove that release"
    " instead: peerupgrade upgrade abort --rollback",
    1,
)
ABORTED = replace(ended(aborted=True), given_up=())
COMPLETED = CompletedUpgrade("1.5", "2.0", 1, 2)


def completed(stored, *members):
    """Return the record after as many decisions as the master makes about it."""
    for _ in range(3):
        before, stored = stored, with_missing_fields(snapshot(stored, *members))
        if stored is before:
            return stored
    pytest.fail("the master would fill in fields for ever")


def test_the_release_of_an_aborted_rollout_is_rejected():
    assert rejected_releases(record(rollout_end=ABORTED)) == ()
    assert rejected_releases(completed(record(rollout_end=ABORTED))) == (V("2.0"),)


def test_the_hold_of_an_abort_gets_the_release_that_its_reason_names():
    other = Hold("bob", "month end", 2)
    for stored in record(hold=ABORT_HOLD), with_holds(record(), [ABORT_HOLD, other]):
        after = completed(stored)
        assert held_release(after) == V("2.0")
        assert holds_of(after)[0].reason.endswith("had reached every node")
        assert [one.by for one in holds_of(after)] == [one.by for one in holds_of(stored)]


@pytest.mark.parametrize("how", [{"rollback": True}, {"rolling_back": ("a",)}])
def test_a_rollback_gets_the_release_that_the_members_had(how):
    work = at(TurnStep.UNDRAIN, TurnState.ENDED, before=V("1.5"))
    members = member("a", "2.0", turn_progress=work), member("b", "1.5")
    assert completed(record(rollout=rollout(**how)), *members).rollout.last_good == V("1.5")


def test_a_rollback_does_not_get_a_release_that_was_rejected():
    last = replace(ended("1.5", aborted=True), given_up=())
    work = at(TurnStep.UNDRAIN, TurnState.ENDED, before=V("1.5"))
    stored = record(rollout=rollout(rollback=True), rollout_end=last)
    assert completed(stored, member("a", "2.0", turn_progress=work)).rollout.last_good == V("1.0")


def test_the_store_vouches_for_the_migrations_of_its_last_upgrade():
    assert recorded_above(completed(record("2.0", completion=COMPLETED))) == V("1.5")


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"rollout_end": ended()},
        {"rollout_end": ended(aborted=True)},
        {"rollout_end": ended(aborted=True, task="restart")},
        {"hold": abort_hold(V("2.0"), "ann", 1)},
        {"hold": Hold("ann", "the rollout to 2.0 was aborted", 1)},
        {"hold": replace(ABORT_HOLD, reason=ABORT_HOLD.reason.replace("2.0", "nonsense"))},
        {"rollout": rollout()},
        {"rollout": rollout(rollback=True, last_good=V("1.0"))},
        {"completion": COMPLETED, "first_migrated_from": V("1.0")},
        {"completion": COMPLETED, "verification": 7},  # it may have lost some migrations
    ],
)
def test_any_other_record_stays_as_it_is(changes):
    stored = record(**changes)
    assert with_missing_fields(snapshot(stored, member("a"))) is stored


def test_the_master_does_so_before_it_would_raise_to_a_rejected_release():
    stored = record(rollout_end=ABORTED, upgrade=UpgradeInProgress("1.0", 1))
    shown = snapshot(
        stored, member("a", "2.0", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED))
    )

    def first_decision(view):
        (commit,) = requested(began(view, complete=with_missing_fields)[1])
        return commit

    filled = first_decision(shown)
    assert filled.kind == DecisionKind.FIELDS_FILLED
    assert first_decision(shown.updated(record=filled.record)).kind == DecisionKind.RAISE_HELD


def test_an_unverified_store_is_verified_first():
    shown = snapshot(record(rollout_end=ABORTED, identity="another"), member("a"))
    kinds = [one.kind for one in requested(began(shown, complete=with_missing_fields)[1])]
    assert DecisionKind.FIELDS_FILLED not in kinds

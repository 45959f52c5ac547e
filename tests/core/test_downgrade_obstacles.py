"""When an unfinished or failed upgrade may be left by a downgrade, and what a refusal advises."""

import pytest

from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.migration_notes import NoteState
from peerupgrade.core.model.record import CompletedUpgrade, Downgrade, UpgradeInProgress
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.ways import Act, fix
from peerupgrade.core.raising.downgrade import (
    check_obstacles,
    conversion_advice,
    lower_acting,
    obstacles,
    refuse_downgrade,
    requested_obstacles,
    unverified_obstacle,
)
from peerupgrade.core.raising.obstacles import Obstacle
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import (
    AGENT,
    COMMAND,
    PROBATION,
    before,
    begun,
    documents,
    done,
    having,
    hook,
    migrating,
    note,
)
from tests.core.rollouts import ended, rollout
from tests.support.values import replace

OLD = V("1.0")
A = member("a", "2.0", reversible={})
ASKED = Downgrade(OLD, "ann", "", 1)
LAPSED = {"lease_ms": 1, "lease_until_ms": 1}
UPGRADE = UpgradeInProgress("2.0", 1)
PREPARING = rollout(downgrade=True, lowers_later=True)
UNDER_WAY = ["upgrade_under_way"]


def rules(the_record, *members, steps=(), converts_back=False):
    state = snapshot(the_record, *members, steps=begun(*steps))
    return [one.rule for one in obstacles(state, OLD, converts_back=converts_back)]


@pytest.mark.parametrize(
    ("the_record", "other", "found"),
    [
        (migrating(), A, []),
        (migrating(verification=7), A, []),
        (migrating(note()), A, []),
        (migrating(note(), verification=7), A, UNDER_WAY),
        (migrating(), replace(A, installed=V("3.0")), UNDER_WAY),
        (migrating(floor=V("3.0")), A, UNDER_WAY),
        (migrating(announced_steps=(("migration", V("2.0")),)), A, UNDER_WAY),
    ],
)
def test_converting_back_may_abort_an_upgrade_that_waits_only_for_its_data(
    the_record, other, found
):
    assert rules(the_record, other, converts_back=True) == found
    assert rules(the_record, other) == UNDER_WAY


@pytest.mark.parametrize(
    ("changes", "only", "found"),
    [
        ({}, replace(A, membership=MembershipState.STANDBY), []),
        ({}, replace(A, observes=True), []),
        ({}, replace(A, lowest=V("2.0"), **LAPSED), []),
        ({}, replace(A, lowest=V("2.0"), observes=True), ["lowest_above_target"]),
        ({}, A, [*UNDER_WAY, "not_settled"]),
        ({"probation": PROBATION}, replace(A, **LAPSED), [*UNDER_WAY, "not_settled"]),
        ({"downgraded_from": V("3.0")}, replace(A, **LAPSED), [*UNDER_WAY, "not_settled"]),
    ],
)
def test_a_downgrade_does_not_wait_for_an_upgrade_that_nobody_can_finish(changes, only, found):
    assert rules(migrating(settled_revision=4, **changes), only) == found


def test_a_member_without_a_lease_counts_while_a_master_can_exclude_it():
    assert rules(record("2.0"), A, member("b", "2.0", lowest="2.0", **LAPSED)) == [
        "lowest_above_target"
    ]


def test_a_host_that_catches_up_may_have_any_release():
    assert rules(record("2.0"), A, member("b", "0.5", catches_up=True)) == []


@pytest.mark.parametrize(
    ("the_record", "steps", "has_run"),
    [
        (migrating(), [before(finished=True)], False),
        (migrating(), [hook()], True),
        (migrating(verification=7), [], True),
        (record("2.0"), [], True),
        (migrating(note(NoteState.LOST, "other")), [], True),
    ],
)
def test_after_a_failed_release_only_a_migration_that_may_have_begun_counts(
    the_record, steps, has_run
):
    standby = having("a", before(), hook(), membership=MembershipState.STANDBY)
    assert rules(the_record, standby, steps=steps) == ["step_has_run"] * has_run


@pytest.mark.parametrize(
    ("ran", "ending"),
    [
        (before(finished=True), "the before hooks for 2.0 have run, and cannot be undone"),
        (done(), "undone (one that was skipped counts as run)"),
        (done(COMMAND), "undone (not every attempt is known to have said that a rollback is safe)"),
    ],
)
def test_the_obstacle_says_why_a_hook_counts_as_run(ran, ending):
    (found,) = obstacles(snapshot(record("2.0"), A, steps=begun(ran)), OLD)
    assert found.evidence.endswith(ending)


@pytest.mark.parametrize(
    ("completion", "found"), [(CompletedUpgrade("1.0", "2.0", 1, 2), ["step_has_run"]), (None, [])]
)
def test_a_migration_command_can_be_forgotten_only_after_an_upgrade(completion, found):
    restored, command = (
        record("2.0", verification=7, completion=completion),
        before("before_command #1"),
    )
    assert rules(restored, member("a", "2.0", steps=AGENT), steps=[command]) == found


@pytest.mark.parametrize(
    ("last", "found"),
    [(ended(downgrade=True), []), (ended(), UNDER_WAY), (ended("1.5", downgrade=True), UNDER_WAY)],
)
def test_the_newer_releases_that_a_downgrade_has_left_are_no_upgrade(last, found):
    assert rules(record("2.0", upgrade=UPGRADE, rollout_end=last), member("a", "3.0")) == found


def test_an_upgrade_can_be_undone_only_where_another_version_is_installed():
    (found,) = obstacles(snapshot(record("2.0", upgrade=UPGRADE), A, member("b", "3.0")), OLD)
    assert found.evidence.endswith("acts at 2.0, and another version is installed on b")
    assert [way.act for way in found.ways] == [Act.ROLLBACK, Act.INSTALL, Act.WAIT]
    (found,) = obstacles(snapshot(migrating(), A), OLD)
    assert found.evidence.endswith("acts at 2.0")
    assert [way.act for way in found.ways] == [Act.WAIT]


def test_a_member_that_has_not_confirmed_is_named_with_its_own_remedy():
    (found,) = obstacles(snapshot(record("2.0"), member("late", "2.0", operating_revision=4)), OLD)
    assert "late" in found.evidence
    assert "until the master records it" not in found.remedy


@pytest.mark.parametrize(
    ("the_rollout", "downgrade", "is_its_own"),
    [(PREPARING, ASKED, True), (PREPARING, None, False), (rollout(), ASKED, False)],
)
def test_only_the_rollout_that_has_asked_for_a_downgrade_allows_it_and_pauses_at_a_refusal(
    the_rollout, downgrade, is_its_own
):
    asking = record("2.0", master="a", rollout=the_rollout, downgrade=downgrade)
    assert rules(asking, A) == ([] if is_its_own else ["rollout_under_way"])
    refused = refuse_downgrade(asking, "b is gone", 9)
    reason = "the acting version cannot be lowered, because b is gone"
    pause = Hold("a", reason, 9, stated_cause=HoldCause.FAULT)
    assert (refused.downgrade, refused.rollout.pause) == (None, pause if is_its_own else None)


def test_a_refusal_keeps_the_pause_of_an_operator():
    paused = replace(PREPARING, pause=Hold("ann", "lunch", 1))
    assert refuse_downgrade(record(rollout=paused, downgrade=ASKED), "why", 9).rollout == paused


def test_a_downgrade_forgets_the_hooks_above_its_target_and_lets_its_rollout_go_on():
    steps = (("migration", OLD), ("migration", V("2.0")))
    notes = note(version="1.0"), note()
    asking = migrating(
        *notes, announced_steps=steps, migrated=V("2.0"), downgrade=ASKED, rollout=PREPARING
    )
    lowered = lower_acting(asking, OLD, 9)
    assert (lowered.announced_steps, lowered.migration_notes) == (steps[:1], notes[:1])
    assert (lowered.migrated, lowered.hold) == (OLD, None)
    assert lowered.rollout == rollout(downgrade=True)


@pytest.mark.parametrize(
    ("changes", "attached", "is_named"),
    [
        ({}, 0, True),
        ({}, 5, False),
        ({"now_ms": 4}, 0, False),
        ({"is_change_unnoticed": True}, 0, False),
    ],
)
def test_an_unverified_store_names_a_member_only_once_waiting_does_not_help(
    changes, attached, is_named
):
    state = snapshot(
        record(identity=""), member("b", verification=attached), quarantine_until_ms=5, **changes
    )
    found = unverified_obstacle(state)
    assert found.evidence.endswith("; it waits for b") is is_named
    assert (Act.EXCLUDE in [way.act for way in found.ways]) is is_named


def test_nothing_is_requested_or_advised_without_a_cluster():
    assert requested_obstacles(None) == []
    assert conversion_advice(snapshot(None, collections=documents({"2.0": 1})), OLD, "go") == ""


FIRST, SECOND, OTHER = fix("do this"), fix("do that"), fix("or else")


@pytest.mark.parametrize(
    ("first", "rule", "ways"),
    [
        (FIRST, Rule.NOT_SETTLED, (FIRST.before(SECOND),)),
        (FIRST, Rule.HOOK_HAS_RUN, (SECOND,)),
        (FIRST.before(OTHER), Rule.NOT_SETTLED, (FIRST.before(OTHER), OTHER)),
        (SECOND, Rule.NOT_SETTLED, (SECOND, OTHER)),
    ],
)
def test_a_refusal_chains_the_remedies_unless_an_obstacle_is_permanent(first, rule, ways):
    found = [Obstacle(Rule.BUSY, "one", (first, OTHER)), Obstacle(rule, "two", (SECOND,))]
    with pytest.raises(RefusedError) as refused:
        check_obstacles(found)
    assert (refused.value.message, refused.value.rule) == ("one; two", Rule.BUSY)
    assert refused.value.ways == ways

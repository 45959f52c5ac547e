"""The master's decisions about the acting version."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peerupgrade.core.explain.why import without_false_alarms
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.model.record import UpgradeInProgress
from peerupgrade.core.model.ways import in_words
from peerupgrade.core.raising.abort_hold import with_due_hold
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import all_blockers, raise_blockers, version_blockers
from peerupgrade.core.raising.decision_filter import (
    awaited_members,
    may_allow_decision,
    still_awaited,
)
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import PROBATION
from tests.core.rollouts import at, ended
from tests.support.values import replace

UPGRADE = UpgradeInProgress("1.0", 900_000)


def decide(view, **progress):
    return next_decision(view, view.now_ms, MasterKnowledge(**progress))


def codes(view):
    return [(blocker.code, blocker.subject) for blocker in all_blockers(view, view.now_ms)]


def test_a_raise_takes_its_steps_in_order():
    members = [member("a", "2.0"), member("b", "2.0")]
    now = record()
    names = []
    for _ in range(10):
        step = decide(snapshot(now, *members))
        if step is None:
            break
        names.append(step.kind)
        revision = now.revision + 1
        raised = step.record.acting != now.acting
        floored = step.record.floor != now.floor
        now = replace(
            step.record,
            revision=revision,
            raised_revision=revision if raised else now.raised_revision,
            floor_revision=revision if floored else now.floor_revision,
        )
    assert names == [
        DecisionKind.BEGAN,
        DecisionKind.FLOOR,
        DecisionKind.RAISED,
        DecisionKind.SETTLED,
        DecisionKind.CONVERTED,
        DecisionKind.COMPLETED,
    ]
    assert now.completion.before == "1.0"
    assert now.completion.version == "2.0"


def test_acting_version_follows_the_lowest_installed_one():
    view = snapshot(record(upgrade=UPGRADE), member("a", "3.0"), member("b", "2.0"))
    assert decide(view).record.floor == V("2.0")


def test_one_old_member_blocks_the_raise():
    view = snapshot(record(upgrade=UPGRADE), member("a", "2.0"), member("b", "1.0"))
    assert decide(view) is None
    assert codes(view) == [("older_version", "b")]


@pytest.mark.parametrize(
    ("changes", "members", "code"),
    [
        ({"hold": Hold("ann", "friday", 1)}, [member("a", "2.0")], "hold"),
        ({}, [member("a", "2.0", membership=MembershipState.AWAY)], "away"),
        ({}, [member("a", "2.0"), member("b", "3.0", lowest="2.5")], "lowest_supported"),
        (
            {"settled_revision": 4},
            [member("a", "2.0", operating_revision=1)],
            "not_confirmed",
        ),
        ({"data": V("0.9")}, [member("a", "2.0")], "converting"),
    ],
)
def test_blockers_of_a_raise(changes, members, code):
    view = snapshot(record(upgrade=UPGRADE, **changes), *members)
    assert code in [blocker.code for blocker in raise_blockers(view, view.now_ms)]
    step = decide(view)
    assert step is None or step.kind not in (DecisionKind.FLOOR, DecisionKind.RAISED)


def test_a_member_that_has_just_returned_to_service_is_no_alarm():
    returned = member("a", operating=None, operating_revision=0, changed_at_ms=999_000)
    found = all_blockers(snapshot(record(), returned), 1_000_000)
    (fresh,) = without_false_alarms(found, 1_000_000)
    (late,) = without_false_alarms(found, 1_020_000)
    assert (fresh.is_urgent, "exclude" in fresh.remedy) == (False, False)
    assert (late.is_urgent, "exclude" in late.remedy) == (True, True)


def test_a_member_gets_a_moment_to_reach_a_store_that_has_restarted():
    reconnecting = member("a", verification=0)
    state = snapshot(
        record(identity=""), reconnecting, quarantine_until_ms=500, unverified_since_ms=999_000
    )
    found = [one for one in all_blockers(state, 1_000_000) if one.code == "not_attached"]
    (fresh,) = without_false_alarms(found, 1_000_000)
    (late,) = without_false_alarms(found, 1_020_000)
    assert (fresh.is_urgent, fresh.remedy) == (False, "wait a moment; if it lasts: start a again")
    assert (late.is_urgent, "exclude" in late.remedy) == (True, True)


def test_no_raise_without_a_serving_member_to_convert_data():
    """Both would stand by for ever: they can read nothing older than what nobody would convert."""
    members = [
        member(name, "3.0", lowest="2.0", membership=MembershipState.STANDBY, operating_revision=0)
        for name in ("a", "b")
    ]
    view = snapshot(record(upgrade=UPGRADE), *members)
    assert decide(view) is None
    assert ("no_serving_member", "") in codes(view)
    assert decide(snapshot(record(upgrade=UPGRADE), *members, member("c", "3.0"))) is not None


def test_no_raise_before_every_member_has_acknowledged_the_floor():
    raising = record(floor=V("2.0"), floor_revision=10, upgrade=UPGRADE)
    view = snapshot(raising, member("a", "2.0"), member("b", "2.0", acknowledged_revision=9))
    assert decide(view) is None
    assert ("unresponsive", "b") in codes(view)


def test_floor_is_withdrawn_after_a_rollback_or_a_hold():
    raising = record(floor=V("2.0"), floor_revision=10, upgrade=UPGRADE)
    back = snapshot(raising, member("a", "2.0"), member("b", "1.0"))
    held = snapshot(replace(raising, hold=Hold("ann", "wait", 1)), member("a", "2.0"))
    for view in (back, held):
        step = decide(view)
        assert step.kind is DecisionKind.FLOOR_WITHDRAWN
        assert step.record.floor == V("1.0")


def test_no_raise_before_the_replicas_have_the_floor():
    raising = record(floor=V("2.0"), floor_revision=10, upgrade=UPGRADE)
    view = snapshot(raising, member("a", "2.0"))
    assert decide(view, durable=False).kind is DecisionKind.FLOOR
    assert decide(view, durable=True).kind is DecisionKind.RAISED


def test_before_steps_run_between_the_floor_and_the_raise():
    raising = record(floor=V("2.0"), floor_revision=10, upgrade=UPGRADE)
    view = snapshot(raising, member("a", "2.0"))
    assert decide(view, hooks=True) is None
    done = decide(view, hooks=True, hooks_done=Job(HookPhase.BEFORE, V("1.0"), V("2.0")))
    assert done.kind is DecisionKind.PREPARED
    committed = snapshot(done.record, member("a", "2.0"))
    assert decide(committed).kind is DecisionKind.RAISED


def test_an_upgrade_that_was_rolled_back_everywhere_is_withdrawn():
    view = snapshot(record(upgrade=UPGRADE), member("a", "1.0"))
    assert decide(view).kind is DecisionKind.WITHDRAWN


def test_a_hold_with_an_end_expires():
    held = record(hold=Hold("ann", "until noon", 1, until_ms=999_999), upgrade=UPGRADE)
    assert decide(snapshot(held, member("a", "2.0"))).kind is DecisionKind.HOLD_ENDED


def test_an_unverified_store_waits_for_its_quarantine_and_every_serving_member():
    doubted = record(identity="")
    heard = member("a", verification=500)
    silent = member("b", verification=0)
    early = snapshot(doubted, heard, quarantine_until_ms=1_000_500)
    assert decide(early) is None
    incomplete = snapshot(doubted, heard, silent, quarantine_until_ms=500)
    assert decide(incomplete) is None
    assert codes(incomplete) == [("not_attached", "b")]
    asleep = replace(silent, membership=MembershipState.STANDBY)
    complete = snapshot(doubted, heard, asleep, quarantine_until_ms=500)
    assert decide(complete).kind is DecisionKind.VERIFIED


def test_a_member_that_missed_a_raise_must_confirm_it_after_the_verification():
    """Else data would be converted that it cannot read."""
    restored = record("2.0", identity="", raised_revision=9, settled_revision=9, data=V("1.0"))
    members = [member("a", "2.0"), member("b", "2.0", operating_revision=5)]
    verified = decide(snapshot(restored, *members))
    assert verified.kind is DecisionKind.VERIFIED
    assert not verified.record.is_settled
    assert decide(snapshot(restored, members[0])).record.is_settled


def test_data_is_converted_without_a_member_that_cannot_operate_before():
    """Lost writes can restore a data version that is too old for a member."""
    now = record("2.0", raised_revision=9, settled_revision=0, data=V("1.0"))
    waits = {"operating": None, "operating_revision": 0}
    cannot = member("b", "2.0", lowest="2.0", **waits)
    assert decide(snapshot(now, member("a", "2.0"), cannot)).kind is DecisionKind.SETTLED
    starts = member("b", "2.0", lowest="1.0", **waits)
    assert decide(snapshot(now, member("a", "2.0"), starts)) is None


def test_a_cluster_forms_at_the_lowest_version_once_enough_nodes_have_joined():
    forming = record("", bootstrap_expect=2, settled_revision=0, raised_revision=0)
    one = member("a", "2.0", membership=MembershipState.STANDBY)
    two = member("b", "1.0", membership=MembershipState.STANDBY)
    assert decide(snapshot(forming, one)) is None
    formed = decide(snapshot(forming, one, two))
    assert formed.kind is DecisionKind.FORMED
    assert formed.record.acting == formed.record.data == V("1.0")


def test_an_upgrade_is_incomplete_until_a_new_member_has_confirmed():
    done = record("2.0", upgrade=UPGRADE)
    fresh = member("b", "2.0", operating_revision=0)
    assert decide(snapshot(done, member("a", "2.0"), fresh)) is None
    assert decide(snapshot(done, member("a", "2.0"))).kind is DecisionKind.COMPLETED


# --- what can bring the next step -----------------------------------------------------------------

VERSIONS = st.sampled_from([V("1.0"), V("2.0"), V("3.0")])
MEMBERS = st.builds(
    lambda name, installed, member_state, seen, confirmed, level: replace(
        member(name, membership=member_state),
        installed=installed,
        acknowledged_revision=seen,
        operating_revision=confirmed,
        highest_level=level,
    ),
    st.sampled_from("abcd"),
    VERSIONS,
    st.sampled_from(MembershipState),
    st.sampled_from([0, 6, 9]),
    st.sampled_from([0, 6, 9]),
    st.sampled_from([1, 2, 3]),
)


@st.composite
def records(draw):
    acting = draw(VERSIONS)
    return record(
        str(acting),
        floor=draw(VERSIONS.filter(lambda floor: floor >= acting)),
        data=draw(VERSIONS.filter(lambda data: data <= acting)),
        raised_revision=6,
        settled_revision=draw(st.sampled_from([5, 6])),
        floor_revision=draw(st.sampled_from([6, 9])),
        level=draw(st.sampled_from([1, 2])),
        level_revision=draw(st.sampled_from([0, 6, 9])),
        upgrade=draw(
            st.sampled_from([None, UpgradeInProgress("1.0", 0), UpgradeInProgress(str(acting), 0)])
        ),
    )


@settings(max_examples=400)
@given(records(), st.lists(MEMBERS, max_size=4), st.lists(MEMBERS, min_size=1, max_size=6))
def test_a_change_of_another_member_leads_to_no_decision(the_record, members, changes):
    now = snapshot(the_record, *members)
    waits_for = None
    for changed in changes:
        if next_decision(now, 0, MasterKnowledge()) is not None:
            return
        if waits_for is None:
            waits_for = awaited_members(now)
        waits_for = still_awaited(waits_for, [changed.id])
        may = waits_for is None or may_allow_decision(now, changed.id, changed)
        now = replace(now, members={**now.members, changed.id: changed})
        if may:
            waits_for = None
        else:
            assert next_decision(now, 0, MasterKnowledge()) is None


@pytest.mark.parametrize(
    ("waiting", "silent", "spoken"),
    [
        ({"raised_revision": 9}, {"operating_revision": 5}, {"operating_revision": 9}),
        (
            {"floor": V("3.0"), "floor_revision": 9},
            {"acknowledged_revision": 5},
            {"acknowledged_revision": 9},
        ),
    ],
)
def test_only_the_last_awaited_member_can_lead_to_the_next_decision(waiting, silent, spoken):
    known = replace(record("2.0", upgrade=UpgradeInProgress("1.0", 0)), **waiting)
    now = snapshot(known, *(member(name, "2.0", **silent) for name in "abc"))
    now = replace(now, members={**now.members, "d": member("d", "2.0", **spoken)})
    awaited = awaited_members(now)
    assert awaited == set("abc")
    assert not may_allow_decision(now, "c", member("c", "2.0", **spoken))
    assert still_awaited(awaited, "cda") == {"b"}
    assert still_awaited(awaited, "cab") is None
    assert may_allow_decision(now, "c", None)


def test_the_first_member_can_lead_to_a_decision():
    assert may_allow_decision(snapshot(record("2.0")), "a", member("a", "2.0"))


def test_without_an_upgrade_only_newer_versions_matter():
    now = snapshot(record("2.0"), member("a", "2.0"))
    assert still_awaited(awaited_members(now), "b") == set()
    assert not may_allow_decision(now, "b", member("b", "2.0"))
    assert may_allow_decision(now, "b", member("b", "3.0"))


def test_during_an_upgrade_the_old_members_are_awaited():
    now = snapshot(
        record("1.0", upgrade=UpgradeInProgress("1.0", 0)), member("a", "2.0"), member("b", "1.0")
    )
    assert awaited_members(now) == {"b"}
    assert not may_allow_decision(now, "a", member("a", "3.0"))
    assert may_allow_decision(now, "a", member("a", "1.0"))


def test_no_raise_while_a_program_is_unhealthy():
    dead = Health(HealthState.UNHEALTHY, "it exited with status 1", required=True, restarts=2)
    view = snapshot(record(upgrade=UPGRADE), member("a", "2.0"), member("b", "2.0", health=dead))
    assert decide(view) is None
    assert codes(view) == [("program_unhealthy", "b")]
    started = replace(dead, state=HealthState.UNKNOWN, note="")
    assert decide(snapshot(record(upgrade=UPGRADE), member("a", "2.0", health=started))) is None
    probed = replace(dead, required=False)
    assert decide(snapshot(record(upgrade=UPGRADE), member("a", "2.0", health=probed))) is not None


@pytest.mark.parametrize(
    ("installed", "action"), [("2.0", "start b again"), ("1.0", "start b with 2.0 or newer")]
)
def test_a_stopped_member_is_not_to_be_started_with_a_release_that_would_be_refused(
    installed, action
):
    stopped = member("b", installed, membership=MembershipState.AWAY)
    blockers = all_blockers(snapshot(record("2.0"), member("a", "3.0"), stopped), 1_000_000)
    assert [in_words(blocker.ways[:1]) for blocker in blockers if blocker.code == "away"] == [
        action
    ]


@pytest.mark.parametrize(("upgrade", "since_ms"), [(UPGRADE, 900_000), (None, 7)])
def test_an_older_member_is_late_since_the_upgrade_began_or_it_last_changed(upgrade, since_ms):
    state = snapshot(record(upgrade=upgrade), member("a", changed_at_ms=7), member("b", "2.0"))
    assert [(one.subject, one.since_ms) for one in version_blockers(state)] == [("a", since_ms)]


@pytest.mark.parametrize(
    ("last", "went_back"),
    [
        (ended("1.0", downgrade=True), True),
        (ended("0.5", downgrade=True), False),
        (ended("1.0"), False),
    ],
)
def test_after_a_downgrade_the_members_that_it_has_missed_are_named(last, went_back):
    (blocker,) = version_blockers(
        snapshot(record(rollout_end=last), member("a"), member("b", "2.0"))
    )
    assert blocker.evidence.endswith("; 2.0 is on b") is went_back


def test_the_floor_falls_only_after_the_probation_was_withdrawn():
    held = record(floor=V("2.0"), upgrade=UPGRADE, probation=PROBATION, hold=Hold("ann", "", 1))
    withdrawn = decide(snapshot(held, member("a", "2.0")))
    assert (withdrawn.kind, withdrawn.record.floor) == (DecisionKind.PROBATION_WITHDRAWN, V("2.0"))
    assert decide(snapshot(withdrawn.record, member("a", "2.0", acknowledged_revision=10))) is None
    assert decide(snapshot(withdrawn.record, member("a", "2.0"))).record.floor == V("1.0")


def test_a_rejected_release_is_held_only_if_a_rollout_has_installed_it():
    rejected = record(rollout_end=ended(aborted=True, given_up=(V("2.0"),)))

    def hold_for(*members):
        return with_due_hold(snapshot(rejected, *members), 1).hold

    assert hold_for(member("a", "2.0", turn_progress=at())).release == V("2.0")
    assert hold_for(member("a", "2.0", turn_progress=at(version=V("1.0")))) is None
    assert hold_for() is None

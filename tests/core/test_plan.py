"""Plans of upgrades, and whether a version may be deployed."""

import sys

import pytest

from peerupgrade.adapters.memory_store.admission import admit
from peerupgrade.adapters.memory_store.state import StoreState, Transaction
from peerupgrade.core.admission import Admission, decide_admission
from peerupgrade.core.calendar.zones import local_time
from peerupgrade.core.data.rehearsal import Failure, Rehearsal
from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.messages.replies import Admitted, Refused
from peerupgrade.core.messages.requests import Admit
from peerupgrade.core.model.collections import CollectionView, Parked
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import Health, HealthState, MembershipState, ProcessReport, Slot
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.record import CompletedUpgrade, UpgradeInProgress
from peerupgrade.core.model.rollout import EndedRollout, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.planning.capacity import Zone
from peerupgrade.core.planning.deployment import can_deploy
from peerupgrade.core.planning.expected_blockers import IntermediateVersion
from peerupgrade.core.planning.migrations import PlannedHooks
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.raising.blockers import all_blockers
from peerupgrade.core.reasons import node_reasons
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.rollout.forecast import After
from peerupgrade.errors import UnknownMemberError
from tests.core.builders import V, are_down, member, record, snapshot
from tests.support.values import replace

AWAY, STANDBY, SERVING = MembershipState.AWAY, MembershipState.STANDBY, MembershipState.SERVING


def planned(view, version="2.0", lowest=None, **known):
    known.setdefault("current_blockers", all_blockers(view, view.now_ms))
    return make_plan(view, PlanRequest(V(version), V(lowest) if lowest else None, **known))


def names(turns):
    return [one.member.id for one in turns]


def blocker_codes(plan):
    return [(one.code, one.subject) for one in plan.blockers]


# --- the order ------------------------------------------------------------------------------------


def test_oldest_versions_come_first_and_the_master_last():
    view = snapshot(
        record(master="a"),
        member("a"),
        member("b", "1.5"),
        member("c", zone="z2"),
        member("d", zone="z1"),
        member("e", "2.0"),
        member("f", "3.0"),
    )
    plan = planned(view)
    assert names(plan.order) == ["d", "c", "b", "a"]
    assert names(plan.done) == ["e", "f"]
    assert [one.hands_over for one in plan.order] == [False, False, False, True]
    assert plan.ok


def test_an_upgraded_master_is_done_and_a_single_one_hands_nothing_over():
    view = snapshot(record(master="a"), member("a", "2.0"), member("b"))
    assert (names(planned(view).order), names(planned(view).done)) == (["b"], ["a"])
    (alone,) = planned(snapshot(record(master="a"), member("a"))).order
    assert (alone.is_master, alone.hands_over) == (True, False)


def test_away_members_and_slots_are_marked():
    view = snapshot(
        record(), member("a", membership=AWAY), member("b"), slots={"b": Slot("b", "bob", 5, 1)}
    )
    plan = planned(view)
    assert [(one.member.membership, one.slot_by) for one in plan.order] == [
        (AWAY, ""),
        (SERVING, "bob"),
    ]
    assert blocker_codes(plan) == [("away", "a")]


@pytest.mark.parametrize(
    ("changes", "silent", "answers"),
    [
        ({}, (), True),
        ({}, ("a",), False),
        ({"lease_ms": 10, "lease_until_ms": 1_000_001}, (), True),
        ({"lease_ms": 10, "lease_until_ms": 1_000_000}, (), False),
        ({"membership": AWAY, "lease_ms": 10, "lease_until_ms": 1}, ("a",), True),
    ],
)
@pytest.mark.parametrize("installed", ["1.0", "2.0"])
def test_unreachable_members_block(changes, silent, answers, installed):
    view = snapshot(record(), member("a", installed, **changes), member("b"))
    plan = planned(view, liveness=are_down(silent))
    (turn,) = (one for one in (*plan.order, *plan.done) if one.member.id == "a")
    assert turn.is_reachable == answers
    assert (("unresponsive", "a") in blocker_codes(plan)) == (not answers)


def test_zones_count_only_reachable_serving_members():
    view = snapshot(
        record(),
        member("a", zone="z1"),
        member("b", zone="z1"),
        member("c", zone="z1", membership=AWAY),
        member("d", zone="z2", operating_revision=4),  # has not confirmed
        member("e", zone="z2", membership=STANDBY),
        member("f"),
    )
    plan = planned(view, liveness=are_down({"b"}))
    assert plan.zones == (Zone("", 1, 1, 1), Zone("z1", 3, 1, 1), Zone("z2", 2, 0, 1))
    more = planned(replace(view, record=record(master="f")), strategy=Strategy(budget=2))
    assert [one.down_max for one in more.zones] == [1, 2, 2]  # the master goes alone
    assert [one.down_max for one in planned(view, strategy=Strategy(budget=9)).zones] == [1, 3, 2]
    assert [one.down_max for one in planned(view, "1.0").zones] == [0, 0, 0]


# --- how it would go ------------------------------------------------------------------------------


def test_the_order_is_that_of_the_batches_without_skipped_members():
    zones = {"a": "z2", "b": "z1", "c": "z2", "d": "z1"}
    members = [member(name, zone=zone) for name, zone in zones.items()]
    view = snapshot(record(master="b"), *members, member("e", "1.5", zone="z1"))
    strategy = Strategy(budget=2, one_zone=True, canary=1)
    plan = planned(view, strategy=strategy, skip=("c",))
    assert [(one.members, one.after) for one in plan.batches] == [
        (("d",), After.PLACE),
        (("e",), After.RESUME),
        (("a",), After.ALL),
        (("b",), After.ALL),
    ]
    assert names(plan.order) == ["d", "e", "a", "b"]
    assert (plan.skipped, plan.strategy, plan.done) == (("c",), strategy, ())
    with pytest.raises(UnknownMemberError):
        planned(view, skip=("z",))


def test_a_window_determines_when_the_first_batch_begins():
    view = snapshot(record(), member("a"), member("b"))
    assert planned(view).opens_at_ms == view.now_ms
    closed = planned(view, strategy=Strategy(windows=("sun 02:00-04:00",)))
    assert local_time(closed.opens_at_ms, "UTC").startswith("sun ")
    assert local_time(closed.opens_at_ms, "UTC").endswith(" 02:00 UTC")
    assert (closed.ok, closed.lasts_s) == (True, 0.0)


def test_the_duration_is_estimated_from_the_last_rollout_and_the_strategy():
    strategy = Strategy(soak_ms=60_000, bake_ms=600_000)
    view = snapshot(record(), member("a"), member("b"))
    plan = planned(view, strategy=strategy)
    assert (plan.turn_s, plan.lasts_s) == (None, 660.0)
    for end, turn_s in ((EndedRollout("1", V("1.0"), 1, 2), None), (ENDED, 2.0)):
        shown = replace(view, record=replace(view.record, rollout_end=end))
        plan = planned(shown, strategy=strategy)
        assert (plan.turn_s, plan.lasts_s) == (turn_s, 660.0 + 2 * (turn_s or 0))


@pytest.mark.parametrize(
    ("healthy_after_s", "probing", "takes_over", "lasts_s"),
    [
        (10, None, False, 50),
        (10, Probing(), False, 50),
        (2, Probing(), False, 35),
        (1, Probing(interval_s=2, successes=2), False, 32),
        (1, Probing(), True, 26),
    ],
)
def test_a_first_estimate_includes_the_wait_for_each_program(
    healthy_after_s, probing, takes_over, lasts_s
):
    wait_ms = Supervision(healthy_after_s).turn_wait_ms(probing, takes_over=takes_over)
    view = snapshot(record(), *(member(name, turn_wait_ms=wait_ms) for name in "abc"))
    plan = planned(view, strategy=Strategy(soak_ms=10_000))
    assert (plan.turn_s, plan.lasts_s) == (None, lasts_s)


ENDED = EndedRollout("1.1", V("1.0"), 1, 2, turns_done=3, turns_duration_ms=6000)


def test_there_are_no_batches_without_members_to_upgrade():
    for view in (snapshot(record(), member("a", "2.0")), snapshot(record(None), member("a"))):
        plan = planned(view)
        assert (plan.batches, plan.opens_at_ms, plan.lasts_s) == ((), None, None)
    assert names(plan.order) == ["a"]


@pytest.mark.parametrize(
    ("changes", "found"),
    [
        ({"health": Health(HealthState.UNHEALTHY, "503")}, []),  # it is upgraded first
        ({"health": Health(HealthState.HEALTHY)}, []),
        ({"membership": STANDBY}, [("member_down", "a")]),
        ({"membership": AWAY}, [("away", "a")]),
    ],
)
def test_members_that_would_not_be_upgraded_block(changes, found):
    view = snapshot(record(), member("a", **changes), member("b"))
    assert blocker_codes(planned(view)) == found


def test_a_slot_of_a_rollout_is_named_without_the_id_that_looks_like_a_version():
    slots = {"b": Slot("b", "rollout 1.4", 5, 1)}
    (blocker,) = planned(snapshot(record(), member("a"), member("b"), slots=slots)).blockers
    assert blocker.evidence.endswith("b has a slot of the rollout")


def test_a_slot_of_another_owner_blocks():
    view = snapshot(record(), member("a"), member("b"), slots={"b": Slot("b", "bob", 5, 1)})
    (blocker,) = planned(view).blockers
    assert (blocker.code, "b has a slot of bob" in blocker.evidence) == (
        "budget_spent",
        True,
    )
    assert planned(view, strategy=Strategy(budget=2)).ok


def test_no_budget_helps_against_a_slot_of_the_only_member_left():
    view = snapshot(record(), member("a"), member("b", "2.0"), slots={"a": Slot("a", "bob", 5, 1)})
    for budget in (1, 2):
        (blocker,) = planned(view, strategy=Strategy(budget=budget)).blockers
        assert "peerupgrade slot return a --unused" in blocker.remedy
        assert "--budget" not in blocker.remedy


# --- versions -------------------------------------------------------------------------------------


def test_the_lowest_supported_version_can_require_an_intermediate_one():
    plan = planned(snapshot(record(), member("a")), "3.0", "2.0")
    assert plan.intermediate == IntermediateVersion(V("2.0"), V("3.0"), V("1.0"))
    (blocker,) = plan.blockers
    assert (blocker.code, plan.ok) == ("lowest_supported", False)
    assert "it supports 2.0 to 3.0, the cluster acts at 1.0" in blocker.evidence
    assert blocker.remedy == (
        "first bring the cluster to 2.0 or newer, below 3.0, that still supports 1.0"
    )


def test_no_version_fits_below_one_that_supports_only_itself():
    plan = planned(snapshot(record(), member("a")), "2.0", "2.0")
    assert not plan.intermediate.exists
    (blocker,) = plan.blockers
    assert blocker.remedy == ("no version can come in between: make 2.0 support 1.0 or newer, too")


def test_no_intermediate_version_if_all_members_are_upgraded():
    plan = planned(snapshot(record(), member("a", "3.0")), "3.0", "2.0")
    assert (plan.intermediate, blocker_codes(plan)) == (None, [("nothing_to_do", "")])


def test_older_data_needs_no_intermediate_version():
    view = snapshot(record("2.0", data=V("1.0")), member("a", "2.0"))
    plan = planned(view, "3.0", "2.0")
    assert plan.intermediate is None
    assert blocker_codes(plan) == [("lowest_supported", ""), ("converting", "")]
    assert "wait until the data is converted to 2.0" in plan.blockers[0].remedy
    assert planned(view, "3.0", "1.0").blockers[0].code == "converting"


def test_an_intermediate_version_must_support_the_oldest_data():
    view = snapshot(record("2.0", data=V("1.0")), member("a", "2.0"))
    assert planned(view, "4.0", "3.0").intermediate.must_support == V("1.0")


def test_members_with_the_version_tell_what_it_supports():
    view = snapshot(record(), member("a"), member("b", "3.0", lowest="2.0", membership=STANDBY))
    plan = planned(view, "3.0")
    assert plan.lowest == V("2.0")
    assert plan.intermediate == IntermediateVersion(V("2.0"), V("3.0"), V("1.0"))
    assert planned(view, "3.0", "1.0").lowest == V("1.0")
    assert planned(view, "2.0").lowest is None


@pytest.mark.parametrize(
    ("now", "said"),
    [
        (record("2.0"), "a node with 1.5 is not admitted: installed 1.5, the cluster acts at 2.0"),
        (record(floor=V("2.0")), "the cluster is about to act at 2.0"),
    ],
)
def test_an_older_version_is_refused(now, said):
    plan = planned(snapshot(now, member("a", "2.0")), "1.5")
    (blocker, *_) = plan.blockers
    assert (blocker.code, plan.order) == ("older_version", ())
    assert said in blocker.evidence


# --- what stands in the way -----------------------------------------------------------------------


def test_blockers_that_the_upgrade_removes_are_left_out():
    view = snapshot(
        record(upgrade=UpgradeInProgress("1.0", 5)),
        member("a"),
        member("b", "2.0"),
        member("c", "2.0", lowest="1.5", membership=STANDBY),
    )
    today = {one.code for one in all_blockers(view, view.now_ms)}
    assert today == {"older_version", "too_new"}
    plan = planned(view, lowest="1.0", strategy=Strategy(budget=2))
    assert (plan.blockers, len(plan.current_blockers)) == ((), 2)
    # The one that stands by counts as down: one more needs a budget of two.
    (blocker,) = planned(view, lowest="1.0").blockers
    assert (blocker.code, blocker.subject) == ("budget_spent", "a")
    assert "c is on standby" in blocker.evidence
    assert "raise the --budget" in blocker.remedy
    newer = replace(view.members["c"], installed=V("3.0"), lowest=V("3.0"))
    plan = planned(snapshot(view.record, view.members["a"], newer), lowest="1.0")
    assert blocker_codes(plan) == [("too_new", "c")]


def test_a_hold_blocks_until_it_has_ended():
    hold = Hold("ann", "closing", 5)
    view = snapshot(record(hold=hold), member("a"))
    assert (planned(view).hold, blocker_codes(planned(view))) == (hold, [("hold", "")])
    over = replace(hold, until_ms=view.now_ms)
    plan = planned(snapshot(record(hold=over), member("a")))
    assert (plan.hold, plan.ok) == (None, True)


def test_an_unsettled_raise_and_local_problems_block():
    view = snapshot(record(settled_revision=4), member("a"), member("b", operating_revision=4))
    local = Blocker(node_reasons.no_master.code, "", 0, "no master", "wait")
    plan = planned(view, current_blockers=[*all_blockers(view, view.now_ms), local])
    assert blocker_codes(plan) == [("not_confirmed", "b"), ("no_master", "")]


def test_each_blocker_is_listed_once():
    view = snapshot(
        record(floor=V("2.0"), floor_revision=200, upgrade=UpgradeInProgress("1.0", 5)),
        member("a", "2.0"),
    )
    assert blocker_codes(planned(view, liveness=are_down({"a"}))) == [("unresponsive", "a")]


@pytest.mark.parametrize(
    ("view", "code"),
    [
        (snapshot(None), "forming"),
        (snapshot(record(None, data=None, bootstrap_expect=2), member("a")), "forming"),
        (snapshot(record(identity="older"), member("a", verification=1)), "not_attached"),
    ],
)
def test_a_cluster_without_a_possible_raise_shows_why(view, code):
    assert {one.code for one in planned(view).blockers} == {code}


# --- what would run -------------------------------------------------------------------------------


def test_steps_above_the_completed_ones_would_run():
    steps = dict.fromkeys(HookPhase, tuple(map(V, ("1.0", "1.5", "2.0", "3.0"))))
    view = snapshot(
        record("1.5", data=V("1.0")), member("a", "3.0", steps=steps), member("b", "1.5")
    )
    assert planned(view).steps == (
        PlannedHooks(HookPhase.BEFORE, V("2.0"), ("a",)),
        PlannedHooks(HookPhase.MIGRATION, V("1.5"), ("a",)),
        PlannedHooks(HookPhase.MIGRATION, V("2.0"), ("a",)),
    )


def test_completed_before_steps_do_not_run_again():
    both = dict.fromkeys(HookPhase, (V("2.0"),))
    raising = record(floor=V("2.0"), prepared=V("2.0"))
    plan = planned(snapshot(raising, member("a", "2.0", steps=both)))
    assert plan.steps == (PlannedHooks(HookPhase.MIGRATION, V("2.0"), ("a",)),)


NOTES = {"notes": (V("1.0"), V("2.0"))}


def with_notes(now, counts, **view):
    return snapshot(
        now,
        member("a"),
        member("b", "2.0", collections=NOTES),
        collections={"notes": CollectionView(counts, **view), "empty": CollectionView()},
    )


def test_records_in_older_formats_are_counted():
    parked = {"k": Parked("1.0", "no", 1)}
    view = with_notes(record(), {"1.0": 70, "2.0": 30}, parked=parked)
    (change,) = planned(view).conversions
    assert (change.progress.collection, change.progress.target) == ("notes", "2.0")
    assert (change.progress.total, change.progress.left) == (100, 69)
    assert change.estimated_s is None
    (change,) = planned(view, "1.0").conversions
    assert (change.progress.target, change.progress.left) == ("1.0", 29)


def test_unannounced_formats_are_unknown():
    view = snapshot(record(), member("a"), collections={"notes": CollectionView({"1.0": 5})})
    (change,) = planned(view).conversions
    assert (change.progress.target, change.estimated_s) == ("", None)


@pytest.mark.parametrize(
    ("completion", "estimated_s"),
    [
        (None, None),
        (CompletedUpgrade("0.9", "1.0", 1_000, 21_000), 40.0),
        (CompletedUpgrade("0.8", "0.9", 1_000, 9_000), None),  # that one was not timed
    ],
)
def test_the_duration_is_that_of_the_last_conversion(completion, estimated_s):
    now = record(completion=completion)
    view = with_notes(now, {"1.0": 80}, converted=20, started_at_ms=11_000)
    (change,) = planned(view).conversions
    assert change.estimated_s == estimated_s
    nothing_left = with_notes(now, {"2.0": 80}, converted=20, started_at_ms=11_000)
    (change,) = planned(nothing_left).conversions
    assert change.estimated_s == 0


def test_during_a_conversion_the_remaining_time_counts():
    old = CompletedUpgrade("0.9", "1.0", 1_000, 999_000)
    now = record("2.0", data=V("1.0"), completion=old)
    view = with_notes(now, {"1.0": 80}, converted=20, started_at_ms=990_000)
    (change,) = planned(view).conversions
    assert change.estimated_s == 40.0


def rehearsal(**changes):
    found = Rehearsal("notes", "2.0", {"1.0": 80}, sampled=40, scanned=40, codec_s=2.0)
    return replace(found, **changes)


def test_a_rehearsal_improves_the_estimate_and_its_failures_block():
    completion = CompletedUpgrade("0.9", "1.0", 1_000, 21_000)
    view = with_notes(
        record(completion=completion), {"1.0": 80}, converted=20, started_at_ms=11_000
    )
    plan = planned(view, rehearsals=[rehearsal()])
    (change,) = plan.conversions
    assert (change.estimated_s, change.rehearsal, plan.ok) == (4.0, rehearsal(), True)
    failed = rehearsal(failed=3, failures=[Failure("k7", "1.0", "KeyError: 'x'")])
    plan = planned(view, rehearsals=[failed])
    (blocker,) = plan.blockers
    assert (blocker.code, blocker.subject, plan.ok) == ("parked", "notes", False)
    assert "3 of 40 sampled records" in blocker.evidence
    assert "k7: KeyError: 'x'" in blocker.evidence


# --- one node -------------------------------------------------------------------------------------

RAISING = record(floor=V("2.0"))
CONVERTING = record("2.0", data=V("1.0"))
WENT_BACK = record("1.0", downgraded_from=V("2.0"))
# the record, installed, lowest -> rule, a newcomer's standing, a member's
ENTRIES = [
    (None, "1.0", "0", "forming", STANDBY, STANDBY),
    (record(None, data=None), "1.0", "1.0", "forming", STANDBY, STANDBY),
    (record(), "1.0", "1.0", "", SERVING, SERVING),
    (record(), "3.0", "0", "", SERVING, SERVING),
    (record(), "0.9", "0", "installed_below_acting", None, STANDBY),
    (RAISING, "1.5", "1.0", "installed_below_floor", STANDBY, STANDBY),
    (RAISING, "0.9", "0", "installed_below_acting", None, STANDBY),
    (RAISING, "2.0", "1.0", "", SERVING, SERVING),
    (record(), "3.0", "2.0", "lowest_above_acting", None, STANDBY),
    (CONVERTING, "3.0", "2.0", "lowest_above_data", None, STANDBY),
    (CONVERTING, "3.0", "2.5", "lowest_above_acting", None, STANDBY),
    (CONVERTING, "3.0", "1.0", "", SERVING, SERVING),
    (WENT_BACK, "1.5", "1.0", "downgrade_unconfirmed", STANDBY, STANDBY),
    (WENT_BACK, "1.5", "1.5", "lowest_above_acting", None, STANDBY),
    (WENT_BACK, "2.0", "1.0", "", SERVING, SERVING),
]


@pytest.mark.parametrize(("now", "installed", "lowest", "rule", "newcomer", "old"), ENTRIES)
def test_admission_by_versions(now, installed, lowest, rule, newcomer, old):
    for is_member, member_state in ((False, newcomer), (True, old)):
        entry = decide_admission(now, V(installed), V(lowest), is_member=is_member)
        assert entry == Admission(rule, member_state)
    found = can_deploy(snapshot(now), V(installed), V(lowest))
    assert (found.newcomer, found.member) == (Admission(rule, newcomer), Admission(rule, old))
    assert found.ok == (newcomer is not None)
    assert (found.refusal is None) == found.ok


@pytest.mark.parametrize(("now", "installed", "lowest"), [one[:3] for one in ENTRIES if one[0]])
@pytest.mark.parametrize("is_member", [False, True])
def test_the_forecast_agrees_with_the_store(now, installed, lowest, is_member):
    known = {"n": member("n", "2.0", token="t")} if is_member else {}
    step = Transaction(StoreState(record=now, members=dict(known)), 1_000_000, "server")
    reply = admit(
        step, Admit("n", "t", (), 1, "g", 9, V(installed), V(lowest), highest_level=HIGHEST_LEVEL)
    )
    found = can_deploy(snapshot(now, *known.values()), V(installed), V(lowest))
    entry = found.member if is_member else found.newcomer
    match reply:
        case Admitted():
            assert (reply.rule, reply.membership) == (entry.rule, entry.membership)
        case Refused():
            assert (reply.rule, entry.membership) == (entry.rule, None)
        case _:
            pytest.fail(f"unexpected: {reply}")


def test_an_unverified_store_admits_no_deployment():
    found = can_deploy(snapshot(record(identity="older")), V("1.0"), V("0"))
    assert (found.ok, found.newcomer, found.member) == (
        False,
        Admission("unverified", None),
        Admission("unverified", None),
    )
    assert "not verified yet" in str(found.refusal)


def test_the_message_is_that_of_a_refusal():
    found = can_deploy(snapshot(record()), V("3.0"), V("2.0"))
    assert str(found.refusal) == (
        "a new node is not admitted: it supports 2.0 to 3.0, the cluster acts at 1.0; install a"
        " version that still supports 1.0, or upgrade the cluster to 2.0 first"
    )
    assert found.refusal.rule == "lowest_above_acting"


# --- what it warns of -----------------------------------------------------------------------------


def test_a_plan_without_changes_is_not_ok():
    view = snapshot(record(), member("a"), member("b"), member("c", "2.0"))
    everyone = planned(view, skip=("a", "b"))
    assert blocker_codes(everyone) == [("nothing_to_do", "")]
    assert everyone.blockers[0].evidence == "every node that lacks 2.0 is skipped: a, b"
    assert blocker_codes(planned(view, "1.0")) == [("nothing_to_do", "")]
    assert planned(view, skip=("a",)).ok


HEALTHY = Health(HealthState.HEALTHY)
WATCHED = Strategy(soak_ms=1, bake_ms=1)


def warned(*members, master="", **strategy):
    view = snapshot(record(master=master), *members)
    return planned(view, strategy=replace(WATCHED, **strategy)).warnings


def test_a_missing_soak_time_is_a_warning():
    members = [member("a", health=HEALTHY), member("b"), member("c", "2.0")]
    assert warned(*members) == ()
    assert [one.partition(":")[0] for one in warned(*members, soak_ms=0)] == ["no soak time"]


def test_low_capacity_is_a_warning():
    members = [member(name, health=HEALTHY) for name in "abcd"]
    assert warned(*members) == warned(*members, budget=2) == ()
    (nobody,) = warned(*members, budget_percent=100)
    assert nobody == "no node would serve while a, b, c and d are down"
    assert warned(*members, master="d", budget_percent=100) == (
        "only 1 of 4 nodes would serve while a, b and c are down",
    )
    assert warned(members[0]) == ("no node would serve while a is down",)


@pytest.mark.parametrize(
    "fault",
    [
        {"health": Health(HealthState.UNHEALTHY, "it exited")},
        {"health": Health(HealthState.UNKNOWN)},
        {
            "turn_progress": TurnProgress(
                "1.1", V("2.0"), V("1.0"), TurnStep.VERIFY, TurnState.FAILED
            )
        },
        {"process": ProcessReport(failed=9, answered=10)},
    ],
    ids=["unhealthy", "starting", "drained", "failing"],
)
def test_a_member_that_does_not_work_is_no_capacity(fault):
    members = member("a", health=HEALTHY), replace(member("b", health=HEALTHY), **fault)
    plan = planned(snapshot(record(), *members), strategy=WATCHED)
    assert plan.zones == (Zone("", 2, 1, 1),)
    assert "no node would serve while a is down" in plan.warnings
    assert ("9 of 10 requests have failed on b" in plan.warnings) == ("process" in fault)


def work_of_plan(size, strategy):
    """Count the lines that a plan runs, and its comparisons of names; each node is a zone."""
    count = 0

    class Name(str):
        __slots__ = ()
        __hash__ = str.__hash__

        def __eq__(self, other):
            return str.__eq__(self, other)  # a line that counts

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    names = [Name(f"n{number}") for number in range(size)]
    view = snapshot(record(master="n1"), *(member(name, zone=str(name)) for name in names))
    skip, unreachable = tuple(names[::4]), names[2::4]
    request = PlanRequest(V("2.0"), strategy=strategy, skip=skip, liveness=are_down(unreachable))
    earlier = sys.gettrace()
    sys.settrace(trace)
    try:
        make_plan(view, request)
    finally:
        sys.settrace(earlier)
    return count


@pytest.mark.parametrize(
    "strategy",
    [
        Strategy(),
        Strategy(budget_percent=100),
        Strategy(budget=3, one_zone=True),
        Strategy(canary=2, stages="1,10%:1h,50%", soak_ms=1000, bake_ms=1000),
    ],
)
def test_the_work_for_a_plan_is_linear_in_members(strategy):
    assert work_of_plan(800, strategy) < 4.5 * work_of_plan(200, strategy)


def test_a_node_without_an_install_step_is_a_warning():
    done = member("b", "2.0", installs_by_hand=True)
    (warning,) = warned(member("a", health=HEALTHY, installs_by_hand=True), done)
    assert warning.startswith("no install step on a:")


def test_the_plan_warns_of_a_release_that_was_rejected():
    end = EndedRollout("3.1", V("2.0"), 1, 2, rollback=True, given_up=(V("2.0"),))
    seen = snapshot(replace(record(), rollout_end=end), member("a"))
    for version, count in (("2.0", 1), ("2.1", 0)):
        warnings = make_plan(seen, PlanRequest(V(version))).warnings
        assert sum("rolled back before" in text for text in warnings) == count

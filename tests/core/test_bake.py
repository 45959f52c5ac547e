"""The bake time before a raise (R50)."""

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.model.member import Crash, Health, HealthState, MembershipState, ProcessReport
from peerupgrade.core.model.record import Bake, BakeWatch, LevelBake, Setback, UpgradeInProgress
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.ways import Act
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.bake import bake_after_raise, due_bake, due_level_bake, is_baked
from peerupgrade.core.raising.blockers import all_blockers
from peerupgrade.core.reasons.cluster_reasons import bake_time
from peerupgrade.core.rollout.bake_end import EndBake, end_bake
from peerupgrade.core.rollout.timing import is_baking
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

BAKE_MS, BEGAN_MS = 900_000, 1_000_000
ENDS_MS = BEGAN_MS + BAKE_MS
BAKE = Bake(V("2.0"), BEGAN_MS, ENDS_MS)
STARTING = Health(HealthState.UNKNOWN, required=True)
ROUTINE = (DecisionKind.BEGAN, DecisionKind.BAKE_WATCHED)


def new(name="a", **changes):
    return member(name, "2.0", **{"bake_ms": BAKE_MS, **changes})


def decide(now_ms, *members, since_ms=0, **changes):
    """Return the kinds of all decisions until none is left, and the state after them."""
    state, kinds = snapshot(record("1.0", **changes), *members), []
    while decision := next_decision(state, now_ms, MasterKnowledge(since_ms=since_ms)):
        state = snapshot(decision.record, *members)
        kinds += [decision.kind] if decision.kind not in ROUTINE else []
        if decision.kind is DecisionKind.FLOOR:
            break
    return kinds, state


def test_the_longest_time_of_any_member_passes_before_the_floor_rises():
    members = (new("a"), new("b", bake_ms=5), new("c", bake_ms=0))
    kinds, state = decide(BEGAN_MS, *members)
    assert (kinds, state.record.bake) == ([DecisionKind.BAKE_BEGAN], BAKE)
    (blocker,) = all_blockers(state, ENDS_MS - 61_000)
    assert "2.0 becomes active in 61 s" in blocker.evidence
    assert not blocker.is_urgent
    assert decide(ENDS_MS - 1, *members, bake=BAKE)[0] == []
    assert decide(ENDS_MS, *members, bake=BAKE)[0] == [DecisionKind.BAKED, DecisionKind.FLOOR]


@pytest.mark.parametrize(
    "other",
    [member("b"), new("b", health=STARTING), new("b", membership=MembershipState.AWAY)],
    ids=["older", "starting", "away"],
)
def test_it_begins_only_when_all_members_are_ready(other):
    assert decide(BEGAN_MS, new(), other)[1].record.bake is None


@pytest.mark.parametrize(
    "other",
    [member("b"), new("b", health=Health(HealthState.UNHEALTHY, required=True))],
    ids=["older", "unhealthy"],
)
def test_a_rollback_or_an_unhealthy_program_voids_it(other):
    for bake in (BAKE, replace(BAKE, is_over=True)):
        assert decide(ENDS_MS, new(), other, bake=bake)[0] == [DecisionKind.BAKE_VOID]


def test_a_further_container_does_not_restart_it():
    assert decide(ENDS_MS - 1, new(), new("b", health=STARTING), bake=BAKE)[1].record.bake == BAKE


def test_after_an_outage_a_release_that_was_rolled_back_has_time_to_join():
    later_ms = ENDS_MS + 60_000
    kinds, state = decide(
        later_ms, new(), bake=BAKE, since_ms=later_ms, bake_watch=BakeWatch(ENDS_MS)
    )
    assert kinds == []
    assert next_deadline_ms(state, later_ms, later_ms) == later_ms + 10_000


def test_an_operator_ends_it():
    request = end_bake(snapshot(record("1.0", bake=BAKE), new()), EndBake("ann"))
    assert decide(BEGAN_MS, new(), bake=request.bake)[0] == [DecisionKind.FLOOR]
    with pytest.raises(RefusedError, match="no bake time is running"):
        end_bake(snapshot(record("1.0"), new()), EndBake("ann"))


TWO = replace(BAKE, later=((V("3.0"), BEGAN_MS + 5),))


def test_each_version_has_its_own_time():
    newer = member("a", "3.0", bake_ms=BAKE_MS)
    assert decide(BEGAN_MS + 5, newer, bake=BAKE)[1].record.bake == TWO
    _, raising = decide(ENDS_MS, newer, bake=TWO)
    raised = next_decision(raising, ENDS_MS, MasterKnowledge()).record
    assert (raised.acting, raised.bake) == (V("2.0"), Bake(V("3.0"), BEGAN_MS + 5, ENDS_MS + 5))
    assert decide(ENDS_MS + 5, newer, bake=TWO)[1].record.floor == V("3.0")


def test_a_rollback_of_the_newest_version_costs_only_its_own_time():
    assert decide(BEGAN_MS + 9, new(), bake=TWO)[1].record.bake == BAKE


def test_the_time_starts_over_where_no_version_can_be_activated_alone():
    newer = member("a", "3.0", bake_ms=BAKE_MS, steps={"before_command": (V("3.0"),)})
    after = decide(ENDS_MS, newer, bake=BAKE)[1].record
    assert (after.floor, after.bake) == (V("1.0"), Bake(V("3.0"), ENDS_MS, ENDS_MS + BAKE_MS))


def after_two_crashes(bake, joined_ms):
    crashes = (Crash("x", V("2.0"), 1, 2, 3), Crash("y", V("2.0"), joined_ms, ENDS_MS, ENDS_MS))
    state = snapshot(record("1.0", bake=bake), new(), crashes=crashes)
    return next_decision(state, ENDS_MS, MasterKnowledge()).record.bake


def test_a_member_that_has_outlived_a_bake_time_is_no_part_of_a_crash_loop():
    assert after_two_crashes(BAKE, BEGAN_MS).is_over
    assert not after_two_crashes(BAKE, BEGAN_MS + 1).is_over


def test_an_operator_overrules_a_crash_loop():
    ended = end_bake(snapshot(record("1.0", bake=BAKE), new()), EndBake("ann")).bake
    assert after_two_crashes(ended, BEGAN_MS + 1).is_over


def test_a_protocol_level_waits_for_it():
    updated, waiting = member("a", bake_ms=BAKE_MS, highest_level=4), LevelBake(4, BEGAN_MS)
    _, state = decide(BEGAN_MS, updated, level=2)
    assert (state.record.level, state.record.level_bake) == (2, waiting)
    assert next_deadline_ms(state, BEGAN_MS, 0) == ENDS_MS
    ended = end_bake(state, EndBake("ann")).level_bake
    for now_ms, bake in ((ENDS_MS, waiting), (BEGAN_MS, ended)):
        after = decide(now_ms, updated, level=2, level_bake=bake)[1].record
        assert (after.level, after.level_bake) == (4, None)
    older = member("b", highest_level=2)
    assert decide(ENDS_MS, updated, older, level=2, level_bake=waiting)[0] == ["bake void"]


@pytest.mark.parametrize(
    ("of_members", "of_rollout"), [(BAKE_MS, 0), (0, BAKE_MS), (BAKE_MS, 5), (5, BAKE_MS)]
)
def test_a_rollout_has_one_bake_time_whoever_asks_for_it(of_members, of_rollout):
    rollout = Rollout("1.1", V("2.0"), "ann", "", BEGAN_MS, strategy=Strategy(bake_ms=of_rollout))
    _, state = decide(BEGAN_MS, new(bake_ms=of_members), rollout=rollout)
    assert is_baking(state, BEGAN_MS)
    (told,) = (one for one in find_blockers(state, BEGAN_MS) if one.code.startswith("bak"))
    assert "900 s" in told.evidence
    assert told.remedy.endswith("peerupgrade bake end")
    request = end_bake(state, EndBake("ann"))
    kinds, state = decide(BEGAN_MS, state.members["a"], bake=request.bake, rollout=request.rollout)
    assert (kinds, is_baking(state, BEGAN_MS)) == ([DecisionKind.FLOOR], False)


def test_why_names_the_crashes_while_no_container_runs():
    upgrading = decide(BEGAN_MS, new())[1].record
    state = snapshot(upgrading, crashes=(Crash("x", V("2.0"), 1, 2, 3),))
    (blocker,) = all_blockers(state, BEGAN_MS)
    assert "2.0 has crashed" in blocker.evidence
    assert "deploy 1.0 again" in blocker.remedy


@pytest.mark.parametrize("observes", [False, True])
@pytest.mark.parametrize("runs", [1, 3])
def test_a_job_with_an_old_image_is_no_reason_to_deploy_the_old_release(runs, observes):
    server = new(ephemeral=True)
    upgrade = decide(BEGAN_MS, server)[1].record.upgrade
    job = member("job", "1.0", ephemeral=True, observes=observes)
    for _ in range(runs):
        _, state = decide(BEGAN_MS + 1, server, job, bake=BAKE, upgrade=upgrade)
        upgrade = state.record.upgrade
    _, state = decide(BEGAN_MS + 2, server, upgrade=upgrade)
    (blocker,) = find_blockers(state, BEGAN_MS + 2)
    assert "job joined with the older release 1.0" in blocker.evidence
    assert "deploy 2.0 to whatever still starts with 1.0, such as a cron job" in blocker.remedy
    assert "1.0 again" not in blocker.remedy
    assert blocker.remedy.startswith("wait") == (runs == 1)


OVER = replace(BAKE, is_over=True)
AWAY = new("b", membership=MembershipState.AWAY)
FAILING = new("b", process=ProcessReport(9, 9))
LATER_MS = ENDS_MS + 5
AGAIN = Bake(V("2.0"), LATER_MS, LATER_MS + BAKE_MS)


def test_a_time_is_dropped_once_the_version_has_risen_without_it():
    state = snapshot(record("2.0", bake=BAKE), new("a"), member("b", "2.0"))
    assert due_bake(state, BEGAN_MS, 0) == (None, "")


@pytest.mark.parametrize(
    ("bake", "other", "due"),
    [
        (OVER, new("b"), OVER),
        (None, new("b"), None),
        (OVER, member("b", "1.0"), AGAIN),
        (BAKE, member("b", "1.0"), BAKE),
        (None, member("b", "1.0"), None),
        (OVER, new("b", health=Health(HealthState.UNHEALTHY, required=True)), OVER),
        (OVER, FAILING, AGAIN),
        (BAKE, FAILING, BAKE),
    ],
)
def test_a_disturbance_during_the_raise_starts_the_time_over_once(bake, other, due):
    state = snapshot(record(floor=V("2.0"), bake=bake), new("a"), other)
    assert due_bake(state, LATER_MS, 0)[0] == due


def test_a_time_that_has_started_over_withdraws_the_floor_unless_a_downgrade_is_undone():
    assert decide(BEGAN_MS, new(), floor=V("2.0"), bake=BAKE)[0] == [DecisionKind.FLOOR_WITHDRAWN]
    undoing = decide(BEGAN_MS, new(), floor=V("2.0"), bake=BAKE, downgraded_from=V("2.0"))
    assert undoing[0][0] is DecisionKind.RAISED


@pytest.mark.parametrize("members", [[], [member("a", "2.0")]])
def test_no_member_is_blamed_if_none_asks_for_the_time_any_longer(members):
    assert due_bake(snapshot(record(bake=BAKE), *members), BEGAN_MS, 0) == (None, "")


def test_failing_requests_are_named_as_the_reason_why_no_time_runs():
    _, state = decide(BEGAN_MS, new("a"), FAILING)
    assert [one.code for one in all_blockers(state, BEGAN_MS)] == ["requests_fail"]


def test_a_series_of_new_masters_waits_for_a_returning_release_only_once():
    state = snapshot(record(bake=BAKE), new(), bake_due_ms=ENDS_MS)
    assert due_bake(state, ENDS_MS + 10_000, ENDS_MS + 9000)[0] == OVER
    assert due_bake(replace(state, bake_due_ms=0), ENDS_MS + 10_000, ENDS_MS + 9000)[0] == BAKE


def test_a_finished_time_vouches_only_for_its_own_version():
    newer = replace(new(), installed=V("3.0"))
    assert is_baked(snapshot(record(bake=OVER), new()))
    assert not is_baked(snapshot(record(bake=OVER), newer))
    assert is_baked(snapshot(record(floor=V("3.0")), newer))
    assert is_baked(snapshot(None, newer))


def test_the_time_of_a_later_version_goes_on_after_a_raise():
    later = replace(BAKE, version=V("3.0"))
    raising = record(floor=V("2.0"), bake=later)
    assert bake_after_raise(snapshot(raising, new()), raising) == later


def test_the_time_of_a_protocol_level_begins_only_when_all_members_are_ready():
    members = new(highest_level=9), replace(AWAY, highest_level=9)
    assert due_level_bake(snapshot(record("2.0"), *members), BEGAN_MS) is None


@pytest.mark.parametrize(("earlier", "is_routine"), [(0, False), (1, True)])
def test_only_the_first_setback_of_a_release_stays_in_the_history(earlier, is_routine):
    upgrade = UpgradeInProgress("1.0", 1, Setback("before", 1, earlier) if earlier else None)
    state = snapshot(record(bake=BAKE, upgrade=upgrade), new("a"), FAILING)
    void = next_decision(state, BEGAN_MS, MasterKnowledge())
    why = "9 of 9 requests have failed on b"
    assert (void.kind, void.inputs, void.is_routine) == (DecisionKind.BAKE_VOID, why, is_routine)
    assert void.record.upgrade.setback == Setback(why, BEGAN_MS, earlier + 1)
    state = snapshot(replace(void.record, bake=BAKE), new("a"))
    baked = next_decision(state, ENDS_MS, MasterKnowledge())
    assert (baked.kind, baked.inputs, baked.is_routine) == (DecisionKind.BAKED, "2.0: a", False)


def test_a_newer_version_begins_its_own_time_once_all_members_are_ready():
    newer = replace(new(), installed=V("3.0"))
    state = snapshot(record(level=4, bake=OVER), newer)
    began = next_decision(state, ENDS_MS, MasterKnowledge())
    assert (began.kind, began.record.bake.later) == (
        DecisionKind.BAKE_BEGAN,
        ((V("3.0"), ENDS_MS),),
    )
    starting = snapshot(state.record, replace(newer, health=STARTING))
    assert due_bake(starting, ENDS_MS, 0)[0] == OVER


def test_the_history_shows_the_beginning_and_the_end_of_the_time_of_a_level():
    def kind(level_bake, now_ms):
        state = snapshot(record("2.0", level_bake=level_bake), new(highest_level=9))
        return next_decision(state, now_ms, MasterKnowledge()).kind

    assert kind(None, BEGAN_MS) is DecisionKind.BAKE_BEGAN
    assert kind(LevelBake(9, BEGAN_MS), ENDS_MS) is DecisionKind.BAKED
    assert kind(LevelBake(8, BEGAN_MS), ENDS_MS) is DecisionKind.BAKE_BEGAN


@pytest.mark.parametrize(("times", "first"), [(2, Act.WAIT), (3, Act.ROLLBACK)])
def test_a_time_that_keeps_starting_over_is_no_longer_waited_for(times, first):
    upgrade = UpgradeInProgress("1.0", 1, Setback("a has restarted", BEGAN_MS, times))
    assert bake_time(record(upgrade=upgrade), V("2.0"), BAKE, BEGAN_MS).ways[0].act == first

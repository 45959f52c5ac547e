"""What is advised in states where the obvious advice would do harm (R79-R81)."""

import pytest

from peerupgrade.api.responses import why_response
from peerupgrade.api.structs.status import Blocker
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.explain.why import explain
from peerupgrade.core.model import advised
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import (
    Health,
    HealthState,
    MembershipState,
    ProcessReport,
    Tombstone,
)
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.ways import Act, If, run
from peerupgrade.core.planning.downgrade_plan import plan_downgrade
from peerupgrade.core.reasons.node_reasons import no_quorum, store_unreachable
from peerupgrade.core.rollout.commands import StartRollout
from peerupgrade.core.rollout.forecast import forecast_rollout
from peerupgrade.core.rollout.offers import Offers, carry_out
from peerupgrade.core.rollout.order import next_members
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import RefusedError
from tests.core.builders import V, are_down, member, with_dead
from tests.core.rollouts import NOW_MS, at, brought, ended, health, rollout, turn, view
from tests.support.assessment import progress, verdict_on

FAILS = ProcessReport(failed=19, answered=20)


def told(shown, dead=(), own=()):
    return explain(with_dead(shown, dead), NOW_MS, are_down(set(dead)), None, own)


def acts(blockers, subject):
    return [way.act for one in blockers if one.subject == subject for way in one.ways]


@pytest.mark.parametrize("fault", [{"health": health()}, {"process": FAILS}])
def test_a_release_that_fails_after_a_deploy_by_hand_is_taken_back(fault):
    shown = view(
        member("a", "2.0", **fault), member("b"), member("c"), rollout=None, level=HIGHEST_LEVEL
    )
    older = next(one for one in told(shown) if one.subject == "b")
    assert older.evidence.endswith("2.0 fails on a")
    assert older.remedy.startswith("to go back: peerupgrade rollback 1.0")
    assert Act.INSTALL not in acts(told(shown), "b")


def test_a_release_that_works_is_to_be_installed_unless_only_that_host_serves():
    shown = view(member("a", "2.0"), member("b"), rollout=None)
    assert acts(told(shown), "b")[0] == Act.INSTALL
    assert Act.INSTALL not in acts(told(shown, dead="a"), "b")


def test_going_on_with_a_failing_release_comes_last_and_has_a_condition():
    paused = rollout(pause=Hold("a", "unhealthy", 1))
    shown = view(brought("a", health=health()), member("b"), member("c"), rollout=paused)
    (blocker,) = (one for one in told(shown) if one.subject == "a")
    assert [(way.act, way.condition) for way in blocker.ways][1:] == [
        (Act.ROLLBACK, ""),
        (Act.SKIP, If.TRUSTED),
    ]


def test_the_refusal_of_a_hotfix_names_only_commands_that_are_accepted():
    restart = rollout(task="restart", version=V("1.0"), pause=Hold("a", "unhealthy", 1))
    with pytest.raises(RefusedError) as refused:
        carry_out(view(member("a"), member("b"), rollout=restart), StartRollout(V("2.1"), "ann"))
    assert [way.act for way in refused.value.ways] == [Act.LOOK, Act.ABORT]


def test_a_dead_host_is_to_be_started_or_excluded_whatever_it_has_last_reported():
    failed = at(TurnStep.INSTALL, TurnState.FAILED)
    for dead, under_way in (
        (member("a", "2.0", health=health()), None),
        (brought("a", health=health()), rollout(pause=Hold("a", "unhealthy", 1))),
        (member("a", turn_progress=failed), rollout(turn("a"))),
    ):
        blockers = told(view(dead, member("b"), member("c"), rollout=under_way), dead="a")
        assert {one.ways[0].act for one in blockers if one.subject == "a"} == {Act.START}


def test_a_dead_host_is_not_to_be_skipped_while_the_acting_version_must_fall():
    back = rollout(version=V("0.9"), downgrade=True, lowers_later=True)
    shown = view(member("a"), member("b"), member("c"), rollout=back)
    assert acts(told(shown, dead="a"), "a") == [Act.START, Act.EXCLUDE]


@pytest.mark.parametrize(
    ("others", "under_way", "is_named"),
    [("b", rollout(), True), ("bc", rollout(), False), ("b", None, False)],
)
def test_an_exclusion_that_lets_the_last_host_be_drained_says_so(others, under_way, is_named):
    shown = view(member("a"), *map(member, others), rollout=under_way)
    remedies = " ".join(one.remedy for one in told(shown, dead="a"))
    assert ("to go on with b alone, which has no other node to serve" in remedies) == is_named


def test_the_repair_of_half_a_release_is_not_to_be_interrupted():
    def ways(**changes):
        work = at(TurnStep.INSTALL, TurnState.RUNNING, **changes)
        members = member("a", turn_progress=work), member("b"), member("c")
        return acts(told(view(*members, rollout=rollout(turn("a")))), "a")

    assert Act.SKIP in ways()
    assert Act.SKIP not in ways(undo_began=TurnStep.INSTALL, partly_installed=True)


def test_while_the_store_is_down_nothing_else_is_to_be_done():
    shown = view(member("a", "2.0"), member("b"), rollout=None)
    own = no_quorum("a", (), 0), store_unreachable("a", "refused", 0)
    first, *others = told(shown, dead="b", own=own)
    assert first.code == "store_unreachable"
    assert {way.act for one in others for way in one.ways} == {Act.WAIT}


@pytest.mark.parametrize(("age_s", "first"), [(60, Act.WAIT), (400, Act.FIX)])
def test_the_advice_to_wait_for_a_start_ends(age_s, first):
    starting = member(
        "a",
        health=Health(HealthState.UNKNOWN, required=True),
        health_since_ms=NOW_MS - age_s * 1000,
    )
    assert acts(told(view(starting, member("b"), rollout=None)), "a")[0] == first


@pytest.mark.parametrize(("process", "is_said"), [(ProcessReport(), True), (FAILS, False)])
def test_no_action_needed_is_not_said_while_requests_fail(process, is_said):
    shown = view(member("a", process=process), member("b"), rollout=rollout())
    assert any("no action needed" in one.remedy for one in told(shown)) == is_said


def test_the_headline_promises_progress_only_if_waiting_suffices_and_nothing_fails():
    running = progress(1, 3)
    assert verdict_on((), running).text.startswith("In progress")
    failing = verdict_on((), running, failing={"a": "a is unhealthy"})
    assert failing.text == "Degraded: a is unhealthy; 1 of 3 nodes is done"
    held = view(member("a"), rollout=None, hold=Hold("ann", "audit", 1))
    sent = [Blocker.of(one, urgent=one.is_urgent) for one in told(held)]
    assert verdict_on(sent, None).text == "Waiting: ann holds the acting version: audit"


def test_a_command_is_offered_only_if_its_rule_accepts_it():
    running = view(member("a"), member("b"), rollout=rollout())
    asked = (
        run(advised.Resume()),
        run(advised.Retry(), "a"),
        run(advised.EndBake()),
        run(advised.Abort()),
    )
    assert Offers(running).of(asked) == (run(advised.Abort()),)


def test_the_host_that_a_release_has_broken_is_not_to_be_excluded_before_the_rollback():
    members = brought("a", health=health()), member("b")
    offered = acts(told(view(*members, rollout=rollout()), dead="a"), "a")
    assert (Act.ROLLBACK in offered, Act.EXCLUDE in offered) == (True, False)


def test_a_pause_is_not_simply_to_be_resumed_because_its_node_was_excluded():
    shown = view(member("b"), member("c"), rollout=rollout(pause=Hold("a", "restart failed", 1)))
    gone = shown.updated(excluded={"a": Tombstone("a", 1, "", "ann", "gone", 1)})
    paused = next(one for one in told(gone) if one.code == "rollout_paused")
    assert paused.remedy.startswith("to go back: peerupgrade rollback 1.0")


def test_a_rollback_is_not_simply_advised_again_if_its_release_has_broken_a_node():
    work = at(TurnStep.RETURN, version=V("1.0"), before=V("2.0"))
    members = member("a", health=health(), turn_progress=work), member("b", "2.0")
    last = ended("1.0", downgrade=True, aborted=True)
    shown = view(*members, rollout=None, rollout_end=last, level=HIGHEST_LEVEL)
    ways = [way for one in told(shown) for way in one.ways]
    assert {way.condition for way in ways if way.act == Act.ROLLBACK} == {If.OLDER_WORKS}
    assert run(advised.RollOut(V("2.0"))) in ways


def test_a_rollout_does_not_promise_to_repair_a_node_that_has_its_release_already():
    shown = view(member("a", "2.0", health=health()), member("b"), member("c"), rollout=rollout())
    assert acts(told(shown), "a")[:2] == [Act.FIX, Act.ROLLBACK]


def going_back(way_back, *others):
    """Node a has returned to 1.0, which does not start."""
    work = at(TurnStep.RESTART, TurnState.FAILED, version=V("1.0"), before=V("2.0"), restores=True)
    order = turn("a", version=V("1.0"), restores=True)
    stuck = rollout(order, pause=Hold("a", "restart failed", 1), **way_back)
    newer = (member(name, "2.0") for name in others)
    return view(member("a", turn_progress=work), *newer, rollout=stuck, level=HIGHEST_LEVEL)


@pytest.mark.parametrize(
    ("way_back", "stop"),
    [
        ({"rollback": True}, "peerupgrade upgrade skip b c, then: peerupgrade upgrade skip a"),
        ({"downgrade": True, "version": V("1.0")}, "peerupgrade upgrade abort"),
    ],
)
def test_skips_do_not_spread_an_older_release_that_fails(way_back, stop):
    (failed,) = (one for one in told(going_back(way_back, "b", "c")) if one.subject == "a")
    assert [way.condition for way in failed.ways] == ["", If.OLDER_BROKEN, If.OLDER_WORKS]
    assert f"{stop}; or" in failed.remedy
    (last,) = (one for one in told(going_back(way_back)) if one.subject == "a")
    assert run(advised.Skip(), "a").to("end the rollback") in last.ways


def test_the_refusal_of_a_hotfix_says_how_to_end_a_stuck_rollback():
    with pytest.raises(RefusedError) as refused:
        carry_out(going_back({"rollback": True}, "b", "c"), StartRollout(V("2.1"), "ann"))
    assert "end the rollback early: peerupgrade upgrade skip b c, then" in refused.value.hint


@pytest.mark.parametrize("is_unnoticed", [False, True])
def test_a_refusal_names_the_member_that_keeps_the_store_unverified(is_unnoticed):
    shown = view(member("a", verification=5), member("b"), rollout=None, identity="")
    shown = shown.updated(quarantine_until_ms=5, is_change_unnoticed=is_unnoticed)
    with pytest.raises(RefusedError) as refused:
        carry_out(shown, StartRollout(V("2.0"), "ann"))
    assert refused.value.rule == "unverified"
    assert ("peerupgrade exclude b" in refused.value.hint) != is_unnoticed
    assert (Act.EXCLUDE in acts(told(shown, dead="b"), "b")) != is_unnoticed


def test_an_unhealthy_program_that_blocks_nothing_gets_advice_as_a_warning():
    ill = member("a", health=Health(HealthState.UNHEALTHY, "no answer", required=False))
    shown = view(ill, member("b"), rollout=None)
    why = why_response(ClusterReport(tuple(told(shown)), True, NOW_MS, "", shown, NOW_MS))
    assert why.blockers == ()
    assert "fix the program or its release on a" in str(why.warnings)


def test_a_hotfix_begins_with_the_node_that_fails_its_requests():
    fix = rollout(version=V("2.1"))
    shown = view(member("a"), member("b", "2.0", process=FAILS), rollout=fix, master="")
    assert [one.id for one in next_members(shown, NOW_MS)] == ["b"]
    assert forecast_rollout(shown, fix, 0).batches[0].members == ("b",)


@pytest.mark.parametrize(("other", "condition"), [(health(), If.OLDER_WORKS), (None, "")])
def test_a_rollback_has_a_condition_if_the_older_release_works_nowhere(other, condition):
    members = brought("a"), member("b", health=health()), member("c", health=other)
    shown = view(*members, rollout=rollout(pause=Hold("b", "unhealthy", 1), excused=()))
    back, on, *_ = next(one.ways for one in told(shown) if one.subject == "b")
    assert (back.act, back.condition) == (Act.ROLLBACK, condition)
    assert (on.act, on.condition) == (Act.RESUME, If.ONLY_FORWARD)
    plan = plan_downgrade(shown, StartDowngrade(V("1.0"), "ann"))
    assert ("1.0 fails on b and c" in str(plan.warnings)) == bool(condition)


def test_the_way_further_back_does_not_wait_for_a_rollback_that_is_stuck():
    with pytest.raises(RefusedError) as refused:
        carry_out(going_back({"rollback": True}), StartDowngrade(V("0.9"), "ann"))
    assert refused.value.hint.startswith("to end the rollback early: peerupgrade upgrade skip a")


def test_a_dead_host_may_be_excluded_if_no_rollback_works_without_that():
    members = brought("a", health=health()), member("b", verification=5)
    shown = view(*members, rollout=rollout(), identity="").updated(quarantine_until_ms=5)
    assert acts(told(shown, dead="a"), "a") == [Act.START, Act.EXCLUDE]


def test_no_action_needed_is_not_said_after_a_failed_probe():
    failed = brought("a", health=Health(HealthState.HEALTHY, "status 500"))
    assert "no action needed" not in str(told(view(failed, member("b"), rollout=rollout())))


def test_a_rollback_does_not_wait_for_a_member_that_only_its_turn_can_bring_back():
    too_old = member("b", "0.9", membership=MembershipState.STANDBY)
    shown = view(brought("a"), too_old, member("c"), rollout=rollout(rollback=True), master="c")
    assert [one.id for one in next_members(shown, NOW_MS)] == ["b"]

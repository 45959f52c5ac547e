"""Rollouts: unhealthy programs, automatic rollbacks and the bake time."""

import pytest

from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.liveness.verdicts import Verdict
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.messages.requests import Commit, ReturnSlot, SlotOutcome
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Health, HealthState, MembershipState, Slot
from peerupgrade.core.model.rollout import TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.rollout.commands import AbortRollout, ResumeRollout, SkipNode, apply_command
from peerupgrade.core.rollout.members import pending_members
from peerupgrade.core.rollout.slots import slot_request
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, are_down, member, next_member, record, with_dead
from tests.core.rollouts import (
    BY,
    HEALTHY,
    MONDAY_MS,
    NOW_MS,
    UNKNOWN,
    at,
    brought,
    codes,
    health,
    names,
    reason,
    refused,
    remedy_for,
    rollout,
    told,
    turn,
    view,
)
from tests.sim.invariants import no_raise_while_rollout_holds
from tests.support.values import replace

# --- health ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("before", [health(), UNKNOWN], ids=["unhealthy", "unknown"])
def test_a_member_that_may_recover_counts_as_down_and_is_not_upgraded(before):
    ill = member("a", health=before, health_since_ms=NOW_MS - 9000)
    members = [ill, member("b", health=HEALTHY), member("c")]
    assert next_member(view(*members), NOW_MS) is None
    assert codes(view(*members)) == [("rollout", ""), ("unhealthy_before", "a")]
    assert next_member(view(*members, rollout=rollout(budget=2)), NOW_MS).id == "b"
    left_out = rollout(skipped=("a",))
    assert next_member(view(*members, rollout=left_out), NOW_MS).id == "b"
    assert codes(view(*members, rollout=left_out)) == [("rollout", "")]


def test_a_slot_of_an_earlier_rollout_is_returned_before_its_member_is_taken_down():
    left = Slot("a", "rollout 3.5", 1, 1)
    shown = replace(view(member("a"), member("b")), slots={"a": left})
    assert slot_request(shown, NOW_MS, (), are_down(())) == ReturnSlot(
        "a", "rollout 3.5", SlotOutcome.UNUSED
    )
    mine = replace(shown, slots={"a": replace(left, by=BY)})
    assert slot_request(mine, NOW_MS, {"a"}, are_down(())) is None


def test_members_that_do_not_recover_are_upgraded_first():
    """The release that they have may be what is broken, and the next one repairs it."""
    ill = [member(name, "1.1", health=health()) for name in "bc"]
    assert next_member(view(member("a"), *ill), NOW_MS).id == "b"
    last = replace(ill[0], labels={"upgrade": "last"})
    assert next_member(view(member("a"), last), NOW_MS) is None


@pytest.mark.parametrize("step", [TurnStep.RETURN, TurnStep.UNDRAIN])
def test_a_drained_member_is_a_blocker_with_or_without_a_rollout(step):
    left = member("a", "2.0", turn_progress=at(step, TurnState.DRAINED, note="503"))
    for rolls in (None, rollout()):
        (told,) = [
            one
            for one in find_blockers(view(left, member("b"), rollout=rolls), NOW_MS)
            if one.code == "drained"
        ]
        assert (told.subject, "503" in told.evidence) == ("a", True)
        again = "start the agent of a again" in told.remedy
        assert again == (step is TurnStep.UNDRAIN)
    in_turn = rollout(turn(abandoned=True))
    assert ("drained", "a") not in codes(view(left, rollout=in_turn))


@pytest.mark.parametrize("step", [TurnStep.RETURN, TurnStep.UNDRAIN])
@pytest.mark.parametrize("goes_back", [False, True])
def test_all_advice_for_a_member_that_is_too_new_begins_with_another_release(step, goes_back):
    """It stands by however often it is repaired or started."""
    left = member("a", "3.0", turn_progress=at(step, TurnState.DRAINED))
    left = replace(left, lowest=V("2.0"), membership=MembershipState.STANDBY, operating_revision=0)
    rolls = replace(rollout(), downgrade=True, version=V("1.0")) if goes_back else None
    found = find_blockers(view(left, member("b"), rollout=rolls), NOW_MS)
    first = {one.code: one.ways[0] for one in found if one.subject == "a"}
    assert first.keys() == {"too_new", "drained", *["member_down"] * goes_back}
    assert {(way.act, *way.arguments) for way in first.values()} == {("install", "1.0")}


@pytest.mark.parametrize("state", [TurnState.DRAINED, TurnState.RUNNING, TurnState.FAILED])
def test_a_drained_member_counts_as_down_unless_it_was_skipped(state):
    left = member("a", "1.0", turn_progress=at(TurnStep.UNDRAIN, state))
    members = (left, member("b"), member("c"))
    by_itself = rollout(skipped=("a",), failed=("a",), failures=1)
    assert next_member(view(*members, rollout=by_itself), NOW_MS) is None
    assert next_member(view(*members, rollout=rollout(skipped=("a",))), NOW_MS).id == "b"


def test_a_turn_can_end_with_the_member_drained():
    left = member("a", "2.0", turn_progress=at(TurnStep.RETURN, TurnState.DRAINED))
    step = rollout_decision(
        view(left, member("b"), rollout=rollout(turn(abandoned=True))), NOW_MS, ()
    )
    assert step.kind is DecisionKind.TURN_ENDED


@pytest.mark.parametrize("how", OnUnhealthy)
def test_a_program_that_was_unhealthy_before_does_not_pause_the_rollout(how):
    by_hand = member("b", "2.0", health=health())  # somebody else has installed it
    shown = view(member("a", health=health()), by_hand, rollout=rollout(on_unhealthy=how))
    assert rollout_decision(shown, NOW_MS, ()) is None
    assert codes(shown)[1:] == [("unhealthy_before", "a"), ("unhealthy_before", "b")]


WORSE = "a was upgraded to 2.0, and is unhealthy: 503"


def after(on_unhealthy, ill=None, **changes):
    """One member is worse for the version, one is well with it, one waits."""
    members = [brought("a", health=ill or health()), brought("b", "3.11"), member("c")]
    slots, turns = changes.pop("slots", ()), changes.pop("turns", ())
    the_rollout = rollout(*turns, on_unhealthy=on_unhealthy, **changes)
    return view(*members, rollout=the_rollout, slots=slots)


def test_a_program_that_became_unhealthy_pauses_the_rollout():
    shown = after(OnUnhealthy.PAUSE, slots=["c"])
    step = rollout_decision(shown, NOW_MS, {"c"})
    assert step.kind is DecisionKind.ROLLOUT_PAUSED
    assert step.inputs == WORSE
    paused = step.record.rollout
    assert (paused.pause.by, paused.pause.reason) == ("a", step.inputs)
    told = view(*shown.members.values(), rollout=paused)
    assert rollout_decision(told, NOW_MS, {"c"}) is None
    assert codes(told) == [("rollout", ""), ("unhealthy_after", "a")]
    assert "fix the program of a, then: peerupgrade upgrade resume; or" in remedy_for(told, "a")
    assert "upgrade resume" not in remedy_for(shown, "a")
    assert refused(told, ResumeRollout("ann")) == "unhealthy"
    left = apply_command(told, SkipNode("a", "ann")).rollout
    assert (left.pause, left.skipped) == (None, ("a",))
    assert next_member(view(*shown.members.values(), rollout=left), NOW_MS).id == "c"
    healed = view(brought("a", health=HEALTHY), member("c"), rollout=paused)
    assert next_member(healed, NOW_MS) is None
    assert codes(healed) == [("rollout", ""), ("rollout_paused", "")]
    assert apply_command(healed, ResumeRollout("ann")).rollout.pause is None


def test_unknown_health_delays_the_rollout_without_a_pause():
    shown = after(OnUnhealthy.ALL, UNKNOWN, slots=["c"])
    assert rollout_decision(shown, NOW_MS, {"c"}) is None
    assert codes(shown)[1:] == [("unhealthy_after", "a")]


def test_an_upgraded_member_that_becomes_unreachable_pauses_the_rollout():
    shown = after(OnUnhealthy.PAUSE, HEALTHY)
    assert (
        rollout_decision(shown, NOW_MS, (), are_down({"a"}, Verdict.SUSPECTED)) is None
    )  # it may yet answer
    step = rollout_decision(with_dead(shown, "ac"), NOW_MS, (), are_down({"a", "c"}))
    assert step.inputs == "a was upgraded to 2.0, and became unreachable"
    paused = replace(shown, record=step.record)
    assert told(paused, {"a"}) == [("unhealthy_after", "a", step.inputs)]
    assert "rollout_paused" not in {
        str(one.code) for one in find_blockers(paused, NOW_MS, are_down({"a"}))
    }
    remedy = remedy_for(paused, "a", {"a"})
    ways = "start a again, then", "upgrade skip a", "peerupgrade rollback 1.0", "exclude it"
    assert all(words in remedy for words in ways)
    assert codes(paused) == [("rollout", ""), ("rollout_paused", "")]  # it answers again
    for ends in ({"rollback": 1}, {"aborted": 1}):  # then it is not judged, and a person paused it
        by_a = after(OnUnhealthy.PAUSE, HEALTHY, pause=Hold("a", "lunch", 1), **ends)
        assert "rollout_paused" in {
            str(one.code) for one in find_blockers(by_a, NOW_MS, are_down({"a"}))
        }
    by_ann = after(OnUnhealthy.PAUSE, HEALTHY, pause=Hold("ann", "lunch", 1))
    assert [str(one.code) for one in find_blockers(by_ann, NOW_MS, are_down({"a"}))] == [
        "rollout",
        "rollout_paused",
    ]


def test_a_program_may_be_unhealthy_for_a_moment_because_another_node_was_drained():
    ill = brought("a", health=health(), health_since_ms=NOW_MS - 2000)
    shown = view(ill, member("b"), rollout=rollout(budget=2, on_unhealthy=OnUnhealthy.ALL))
    assert rollout_decision(shown, NOW_MS, ()) is None
    assert next_member(shown, NOW_MS) is None  # no further node is taken down meanwhile
    assert next_deadline_ms(shown, NOW_MS, 0) == NOW_MS + 8000
    assert rollout_decision(shown, NOW_MS + 8000, ()).record.rollout.rollback
    alone = view(ill, rollout=rollout())
    assert rollout_decision(alone, NOW_MS, ()) is None  # the rollout does not end either


@pytest.mark.parametrize(
    ("found", "code", "words"),
    [
        (health(note="HTTP 500"), "unhealthy_after", "which is unhealthy: HTTP 500"),
        (UNKNOWN, "step_runs", "which was started, and no probe has answered yet"),
    ],
)
def test_a_node_that_waits_for_its_program_says_what_the_probe_answers(found, code, words):
    returns = member("a", "2.0", turn_progress=at(TurnStep.RETURN), health=found)
    (told,) = [
        one
        for one in find_blockers(view(returns, slots=["a"], rollout=rollout(turn())), NOW_MS)
        if one.subject == "a"
    ]
    assert (str(told.code), words in told.evidence) == (code, True)
    assert ("no action needed" in told.remedy) == (code == "step_runs")
    assert "peerupgrade rollback 1.0" in told.remedy
    assert "exclude" not in told.remedy


def test_normal_progress_needs_no_action():
    up = {"gossip": "127.0.0.1:1"}
    for work, late in ((at(), False), (None, False), (None, True)):
        shown = view(
            member("a", turn_progress=work, **up), rollout=rollout(turn(at_ms=NOW_MS - 5000))
        )
        now_ms = NOW_MS + 6000 * late
        (told,) = [one for one in find_blockers(shown, now_ms) if one.subject == "a"]
        assert told.remedy.startswith("no action needed") != late
        (told,) = [
            one for one in find_blockers(shown, now_ms, are_down({"a"})) if one.subject == "a"
        ]
        assert "exclude it if it is gone" in told.remedy


def test_blockers_show_the_newest_probe_and_its_time():
    paused = replace(
        after(OnUnhealthy.PAUSE),
        record=rollout_decision(after(OnUnhealthy.PAUSE), 10_000, ()).record,
    )

    def now(health, **changes):
        changed = replace(paused.members["a"], health=health, changed_at_ms=900, **changes)
        return replace(paused, members={**paused.members, "a": changed})

    ill = reason(now(health(note="refused"), health_since_ms=700), "unhealthy_after")
    assert (ill.since_ms, ill.evidence) == (700, "a was upgraded to 2.0, and is unhealthy: refused")
    begins = now(Health(HealthState.UNKNOWN, "refused"))
    assert reason(begins, "unhealthy_after").evidence.endswith(
        "is not known to be healthy yet: refused"
    )
    assert reason(begins, "unhealthy_after").since_ms == 900
    well = reason(now(HEALTHY), "rollout_paused").evidence
    assert well == f"a paused the rollout: {WORSE}; a shows no fault now"
    silent = reason(now(HEALTHY), "unhealthy_after", {"a"})
    assert silent.evidence == "a was upgraded to 2.0, and became unreachable"


def test_a_failed_turn_shows_the_newest_probe():
    work = at(
        TurnStep.RETURN, TurnState.FAILED, note="not healthy within 9 s, its probes fail: 503"
    )
    for found, words in (
        (HEALTHY, "shows no fault"),
        (health(note="refused"), "is unhealthy: refused"),
    ):
        shown = view(member("a", "2.0", turn_progress=work, health=found), rollout=rollout(turn()))
        evidence = reason(shown, "step_failed").evidence
        assert evidence.endswith(f"its probes fail: 503; by the newest probe it {words}")
    same = view(
        member("a", "2.0", turn_progress=work, health=health(note="503")), rollout=rollout(turn())
    )
    assert reason(same, "step_failed").evidence.endswith("its probes fail: 503")
    other = at(TurnStep.VERIFY, TurnState.FAILED)
    shown = view(member("a", turn_progress=other, health=HEALTHY), rollout=rollout(turn()))
    assert "probe" not in reason(shown, "step_failed").evidence


def test_a_member_is_not_judged_during_its_turn():
    ill = brought("a", health=health())
    shown = view(ill, member("c"), slots=["a"], rollout=rollout(turn(), on_unhealthy="all"))
    step = rollout_decision(shown, NOW_MS, {"a"})
    assert step is None


def test_all_members_are_rolled_back_if_one_becomes_unhealthy():
    shown = after(OnUnhealthy.ALL, turns=(turn("c"),), pause=Hold("ann", "lunch", 1))
    step = rollout_decision(shown, NOW_MS, ())
    assert (step.kind, step.inputs) == (
        DecisionKind.ROLLOUT_ADJUSTED,
        f"{WORSE}; all are rolled back",
    )
    back = step.record.rollout
    assert (back.rollback, back.cause, back.pause) == (1, WORSE, None)
    assert back.turns[0].abandoned
    alone = view(*shown.members.values(), rollout=replace(back, turns=()))
    assert names(pending_members(alone)) == ["b", "a"]
    assert rollout_decision(alone, NOW_MS, ()) is None
    assert next_member(alone, NOW_MS).id == "a"  # the unhealthy one is repaired first
    ended = view(member("a"), rollout=replace(back, turns=()))
    assert rollout_decision(ended, NOW_MS, ()).record.rollout_end.cause == WORSE


def test_one_member_is_rolled_back_and_the_rollout_pauses():
    shown = after(OnUnhealthy.NODE)
    step = rollout_decision(shown, NOW_MS, ())
    assert (step.kind, step.inputs) == (
        DecisionKind.ROLLOUT_ADJUSTED,
        f"{WORSE}; it is rolled back",
    )
    left = step.record.rollout
    assert (left.skipped, left.failed, left.rolling_back) == (("a",), ("a",), ("a",))
    returns = view(*shown.members.values(), slots=["a"], rollout=left)
    assert next_member(returns, NOW_MS).id == "a"
    given = rollout_decision(returns, NOW_MS, {"a"}).record.rollout.turns
    assert [(one.node, one.version) for one in given] == [("a", V("1.0"))]
    work = TurnProgress("3.12", V("1.0"), V("2.0"), TurnStep.UNDRAIN, TurnState.ENDED)
    members = [member("a", turn_progress=work), brought("b"), member("c")]
    over = view(*members, rollout=left)
    assert next_member(over, NOW_MS) is None
    paused = rollout_decision(over, NOW_MS, ()).record.rollout
    assert (paused.pause.by, paused.pause.reason) == ("failures", "a failed; failures allowed: 0")
    resumed = apply_command(view(*members, rollout=paused), ResumeRollout("ann")).rollout
    assert next_member(view(*members, rollout=resumed), NOW_MS).id == "c"
    more = replace(left, strategy=replace(left.strategy, failures=1))
    assert next_member(view(*members, rollout=more), NOW_MS).id == "c"


def test_a_skipped_member_is_not_rolled_back():
    left = {"skipped": ("a", "b"), "failed": ("a",), "rolling_back": ("a", "b")}
    shown = after(OnUnhealthy.NODE, **left)
    assert names(pending_members(shown)) == ["a", "b", "c"]
    kept = apply_command(shown, SkipNode("a", "ann")).rollout
    assert (kept.rolling_back, kept.skipped) == (("b",), ("a", "b"))
    assert names(pending_members(view(*shown.members.values(), rollout=kept))) == ["b", "c"]
    in_turn = after(OnUnhealthy.NODE, turns=(turn("a", version=V("1.0")),), **left)
    came_back = apply_command(in_turn, SkipNode("a", "ann")).rollout
    assert (came_back.rolling_back, came_back.turns[0].abandoned) == (("b",), 1)


def test_the_rollback_of_one_member_ignores_pause_window_and_soak_time():
    waits = after(OnUnhealthy.NODE, soak_ms=10_000, turn_ended_at_ms=NOW_MS, rolling_back=("a",))
    assert next_member(waits, NOW_MS).id == "a"
    rollout_ = replace(waits.record.rollout, skipped=("a",), pause=Hold("canary", "look", 1))
    closed = replace(rollout_.strategy, windows=("mon 22:00-23:00",))
    shown = view(*waits.members.values(), rollout=replace(rollout_, strategy=closed))
    assert next_member(shown, MONDAY_MS).id == "a"


@pytest.mark.parametrize("how", [OnUnhealthy.NODE, OnUnhealthy.ALL])
def test_no_rollback_below_the_acting_version(how):
    shown = after(how)
    risen = replace(shown, record=replace(shown.record, acting=V("2.0")))
    step = rollout_decision(risen, NOW_MS, ())
    assert step.kind is DecisionKind.ROLLOUT_PAUSED
    assert step.inputs.endswith("it cannot be rolled back, because the cluster now acts at 2.0")


@pytest.mark.parametrize("how", OnUnhealthy)
def test_a_member_that_stays_unhealthy_after_its_turn_is_rolled_back(how):
    stopped = at(TurnStep.RETURN, TurnState.FAILED, note="not healthy within 60 s")
    ill = member("a", "2.0", turn_progress=stopped, health=health())
    shown = view(ill, member("b"), slots=["a"], rollout=rollout(turn(), on_unhealthy=how))
    step = rollout_decision(shown, NOW_MS, {"a"})
    after_it = step.record.rollout
    why = "a: verify failed: not healthy within 60 s"  # the guide names no step `return`
    if how is OnUnhealthy.PAUSE:
        assert (step.inputs, after_it.pause.by) == (why, "a")
    else:
        assert after_it.turns[0].abandoned
        assert (after_it.rollback, after_it.rolling_back) == (
            (1, ()) if how is OnUnhealthy.ALL else (0, ("a",))
        )
    ended = replace(stopped, state=TurnState.ENDED)
    over = view(replace(ill, turn_progress=ended), member("b"), rollout=replace(after_it, turns=()))
    if how is not OnUnhealthy.PAUSE:
        assert next_member(over, NOW_MS).id == "a"
    back = view(ill, rollout=rollout(turn(version=V("1.0")), on_unhealthy=how, rollback=True))
    assert rollout_decision(back, NOW_MS, ()).kind is DecisionKind.ROLLOUT_PAUSED


# --- bake time ------------------------------------------------------------------------------------


def test_the_bake_time_begins_when_all_members_are_upgraded():
    bakes = rollout(bake_ms=500, turn_ended_at_ms=NOW_MS - 400)
    shown = view(brought("a"), brought("b", "3.11"), rollout=bakes)
    assert rollout_decision(shown, NOW_MS, ()) is None
    assert codes(shown) == [("rollout", ""), ("baking", "")]
    (_, told) = find_blockers(shown, NOW_MS)
    assert (told.since_ms, told.remedy.split("; or: ")[1]) == (
        NOW_MS - 400,
        "peerupgrade bake end",
    )
    assert rollout_decision(shown, NOW_MS + 100, ()).kind is DecisionKind.ROLLOUT_ENDED
    again = view(brought("a", joined_at_ms=NOW_MS), rollout=bakes)
    assert rollout_decision(again, NOW_MS + 100, ()) is None
    for changes in ({"pause": Hold("ann", "looking", 1)}, {"bake_ms": 0}):
        other = rollout(**{"bake_ms": 500, "turn_ended_at_ms": NOW_MS - 400, **changes})
        ends = rollout_decision(view(brought("a"), rollout=other), NOW_MS + 100, ()) is not None
        assert ends == ("bake_ms" in changes)


@pytest.mark.parametrize("state", [HealthState.UNKNOWN, HealthState.UNHEALTHY])
def test_any_unhealthy_program_extends_the_bake_time(state):
    by_hand = member("b", "2.0", health=health(state))
    bakes = rollout(bake_ms=500, turn_ended_at_ms=NOW_MS - 600)
    shown = view(brought("a"), by_hand, rollout=bakes)
    assert rollout_decision(shown, NOW_MS, ()) is None
    assert codes(shown) == [("rollout", ""), ("unhealthy_before", "b")]
    left = apply_command(shown, SkipNode("b", "ann")).rollout
    step = rollout_decision(view(brought("a"), by_hand, rollout=left), NOW_MS, ())
    assert step.kind is DecisionKind.ROLLOUT_ENDED


def test_aborts_and_rollbacks_have_no_bake_time():
    for changes in ({"aborted": 1}, {"rollback": 1}):
        over = rollout(bake_ms=500, turn_ended_at_ms=NOW_MS, **changes)
        assert rollout_decision(view(member("a"), rollout=over), NOW_MS, ()).record.rollout is None


def test_no_raise_during_the_bake_time():
    shown = view(brought("a"), brought("b"), rollout=rollout(bake_ms=500))
    assert [one.code for one in raise_blockers(shown, NOW_MS)] == ["baking"]
    waits = view(brought("a"), member("b"), rollout=rollout(bake_ms=500))
    assert ("baking", "") not in codes(waits)  # the rollout itself is named


def test_no_raise_while_a_member_is_rolled_back():
    shown = view(brought("a"), brought("b"), rollout=rollout(rolling_back=("b",), skipped=("b",)))
    (found,) = raise_blockers(shown, NOW_MS)
    assert (found.code, found.remedy.endswith("skip b")) == ("rollback", True)
    assert "returns b to the last good release" in found.evidence


@pytest.mark.parametrize("changes", [{"rollback": 1}, {"rolling_back": ("a",), "skipped": ("a",)}])
def test_a_member_is_not_rolled_back_below_a_later_raise(changes):
    """Members may have brought the store up to a raise that it had forgotten."""
    back = rollout(**changes)
    assert next_member(view(brought("a"), rollout=back), NOW_MS).id == "a"
    left_behind = view(brought("a"), rollout=back, acting="2.0")
    assert next_member(left_behind, NOW_MS) is None
    assert rollout_decision(left_behind, NOW_MS, ()).kind is DecisionKind.ROLLOUT_ENDED


def test_a_rollback_turn_below_the_acting_version_is_abandoned():
    back = rollout(turn(id="3.12", version=V("1.0")), rollback=True)
    left_behind = view(brought("a"), rollout=back, acting="2.0")
    step = rollout_decision(left_behind, NOW_MS, ())
    assert step.kind is DecisionKind.ROLLOUT_ADJUSTED
    assert step.record.rollout.turns[0].abandoned
    assert "the cluster now acts at 2.0" in step.inputs


_FORBIDS_A_RAISE = [
    {"bake_ms": 1},
    {"rollback": 1},
    {"rolling_back": ("a",), "skipped": ("a",)},
    {"canary": 1},
    {"pause": Hold("ann", "looking", 1)},
]


@pytest.mark.parametrize("changes", _FORBIDS_A_RAISE)
def test_a_raise_that_a_rollout_forbids_is_a_violation(changes):
    assert no_raise_while_rollout_holds(record(rollout=rollout(**changes)), V("2.0")).startswith(
        "S21"
    )
    assert no_raise_while_rollout_holds(record(rollout=rollout()), V("2.0")) is None


@pytest.mark.parametrize("changes", _FORBIDS_A_RAISE)
def test_the_store_refuses_a_raise_that_a_rollout_forbids(changes):
    """As it takes none against a hold, whatever the master thinks."""
    kept = record(rollout=rollout(**changes))
    state = StoreState(record=kept, master_token="t")
    raised = replace(kept, acting=V("2.0"), rollout=None)
    commit = Commit("t", 3, 10, 0, raised, "raised", "")
    reply, _ = execute(state, commit, NOW_MS, "server")
    assert (reply.rule, state.record) == ("held_by_rollout", kept)
    state.record = replace(kept, rollout=rollout())
    assert isinstance(execute(state, commit, NOW_MS, "server")[0], Done)


def test_an_unhealthy_member_that_the_rollout_skipped_uses_the_budget():
    ill = brought("a", health=health())
    left_out = rollout(failures=1, skipped=("a",), failed=("a",))
    assert next_member(view(ill, member("b"), rollout=left_out), NOW_MS) is None
    by_somebody = replace(left_out, failed=())
    assert next_member(view(ill, member("b"), rollout=by_somebody), NOW_MS).id == "b"


def test_a_rollback_includes_the_member_that_failed():
    failed = rollout(failures=1, skipped=("a",), failed=("a",))
    shown = view(brought("a"), brought("b"), member("c"), rollout=failed)
    back = apply_command(shown, AbortRollout("ann", "slow", rollback=True)).rollout
    left = pending_members(view(*shown.members.values(), rollout=back))
    assert {one.id for one in left} == {"a", "b"}
    skipped = apply_command(
        view(*shown.members.values(), rollout=back), SkipNode("b", "ann")
    ).rollout
    assert [one.id for one in pending_members(view(*shown.members.values(), rollout=skipped))] == [
        "a"
    ]


def test_a_canary_pause_does_not_replace_an_operators_pause():
    pause = Hold("ann", "freeze until Monday", 1)
    shown = view(brought("a"), member("b"), rollout=rollout(canary=1, pause=pause))
    assert rollout_decision(shown, NOW_MS, ()) is None
    resumed = replace(shown.record.rollout, pause=None)
    step = rollout_decision(view(*shown.members.values(), rollout=resumed), NOW_MS, ())
    assert step.record.rollout.pause.by == "canary"


def test_unreachable_and_down_members_each_use_the_budget():
    members = [member("a"), member("b"), member("c", membership=MembershipState.AWAY)]
    shown = view(*members, rollout=rollout(budget=2))
    assert slot_request(shown, NOW_MS, (), are_down(())).budget == 2
    assert (
        slot_request(shown, NOW_MS, (), are_down(("b",))).budget == 1
    )  # "c" is down: the store refuses
    (spent,) = [
        one for one in find_blockers(shown, NOW_MS, are_down(("b",))) if one.code == "budget_spent"
    ]
    assert "b counts as down, c is down" in spent.evidence

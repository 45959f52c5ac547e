"""Rollouts: how the master begins and ends turns, and how their progress is shown."""

import pytest

from peerupgrade.core.explain.why import find_blockers, without_false_alarms
from peerupgrade.core.messages.requests import ReturnSlot, SlotOutcome, TakeSlot
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState, Slot
from peerupgrade.core.model.rollout import Turn, TurnState, TurnStep
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.reasons.rollout_reasons import step_manual, unhealthy_after, unhealthy_before
from peerupgrade.core.rollout.order import next_members, should_hand_over
from peerupgrade.core.rollout.progress import rollout_view
from peerupgrade.core.rollout.slots import slot_request
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, are_down, member, next_member
from tests.core.rollouts import BY, NOW_MS, UNKNOWN, at, codes, names, rollout, turn, view
from tests.support.values import replace

# --- what the master does -------------------------------------------------------------------------


def test_a_turn_is_given_only_with_a_slot():
    shown = view(member("a"), member("b"))
    assert slot_request(shown, NOW_MS, ()) == TakeSlot("a", BY, 1, revision=10)
    assert rollout_decision(shown, NOW_MS, ()) is None
    given = view(member("a"), member("b"), slots=["a"])
    assert rollout_decision(given, NOW_MS, ()) is None  # by another mastership: ask again
    assert slot_request(given, NOW_MS, ()) == TakeSlot("a", BY, 1, revision=10)
    step = rollout_decision(given, NOW_MS, {"a"})
    assert (step.kind, step.inputs) == (DecisionKind.TURN_GIVEN, "a has 1.0")
    assert step.record.rollout.turns == (Turn("3.11", "a", V("2.0"), NOW_MS),)
    assert slot_request(given, NOW_MS, {"a"}) is None


def test_members_that_fit_into_the_budget_are_taken_down_together():
    members = [member(name) for name in "abcde"]
    shown = view(*members, rollout=rollout(budget=3), master="e")
    assert slot_request(shown, NOW_MS, ()) == TakeSlot("a", BY, 3, revision=10, others=("b", "c"))
    given = view(*members, rollout=rollout(budget=3), master="e", slots="abc")
    step = rollout_decision(given, NOW_MS, {"a", "c"})
    assert (step.kind, step.inputs) == (DecisionKind.TURN_GIVEN, "a has 1.0; c has 1.0")
    assert [one.node for one in step.record.rollout.turns] == ["a", "c"]
    all_down = view(*members, rollout=rollout(*map(turn, "abc"), budget=9), master="e")
    assert names(next_members(all_down, NOW_MS)) == ["d"]  # the master waits for all others


@pytest.mark.parametrize(
    ("changes", "together"),
    [
        ({"budget": 9}, "bdac"),
        ({"budget": 9, "canary": 2}, "bd"),
        ({"budget": 9, "one_zone": True}, "bd"),
        ({"budget": 9, "rolling_back": ("a",)}, "a"),
        ({"budget": 0}, ""),
    ],
)
def test_members_are_taken_down_together_if_one_after_the_other_could_be(changes, together):
    members = [member(name, zone=zone) for name, zone in zip("abcd", "zyzy", strict=True)]
    if "rolling_back" in changes:
        members[0] = member(
            "a", "2.0", zone="z", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED)
        )
    shown = view(*members, rollout=rollout(**changes))
    found = "".join(names(next_members(shown, NOW_MS)))
    one_by_one = ""
    while (one := next_member(shown, NOW_MS)) is not None:
        one_by_one += one.id
        turns = map(turn, one_by_one)
        shown = view(*members, rollout=rollout(*turns, **changes))
    assert found == together == one_by_one[: len(found)]


def test_a_member_that_the_store_counts_as_down_uses_up_the_budget():
    down = member("d", "2.0", membership=MembershipState.AWAY)
    shown = view(*map(member, "abc"), down, rollout=rollout(budget=3))
    assert slot_request(shown, NOW_MS, ()) == TakeSlot("a", BY, 3, revision=10, others=("b",))


def test_turns_end_together():
    back = [
        member(name, "2.0", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED)) for name in "ab"
    ]
    turns = rollout(turn(), turn("b"), turn("c"), budget=3)
    shown = view(*back, member("c"), slots="abc", rollout=turns)
    assert slot_request(shown, NOW_MS, set("abc")) == ReturnSlot(
        "a", BY, SlotOutcome.UP, others=("b",)
    )
    step = rollout_decision(view(*back, member("c"), slots="c", rollout=turns), NOW_MS, set("abc"))
    assert step.kind is DecisionKind.TURN_ENDED
    assert [one.node for one in step.record.rollout.turns] == ["c"]
    assert step.record.rollout.turns_done == 2


def test_a_turn_ends_only_after_its_slot_was_returned():
    back = member("a", "2.0", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED))
    shown = view(back, member("b"), slots=["a"], rollout=rollout(turn()))
    assert rollout_decision(shown, NOW_MS, {"a"}) is None
    assert slot_request(shown, NOW_MS, {"a"}) == ReturnSlot("a", BY, SlotOutcome.UP)
    step = rollout_decision(replace(shown, slots={}), NOW_MS, ())
    assert (step.kind, step.record.rollout.turns) == (DecisionKind.TURN_ENDED, ())


@pytest.mark.parametrize(
    ("changes", "gone", "counted"),
    [
        ({}, False, (3, 5000 + NOW_MS - 2000)),
        ({"abandoned": 1}, False, (2, 5000)),
        ({}, True, (2, 5000)),
    ],
    ids=["done", "given up", "gone"],
)
def test_the_duration_of_turns_is_kept_until_the_end(changes, gone, counted):
    back = member("a", "2.0", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED))
    known = rollout(turn(**changes), turns_done=2, turns_duration_ms=5000)
    shown = view(member("b", "2.0") if gone else back, rollout=known)
    step = rollout_decision(shown, NOW_MS, ())
    assert step.kind is DecisionKind.TURN_ENDED
    assert (step.record.rollout.turns_done, step.record.rollout.turns_duration_ms) == counted
    end = rollout_decision(replace(shown, record=step.record), NOW_MS, ()).record.rollout_end
    assert (end.turns_done, end.turns_duration_ms) == counted


@pytest.mark.parametrize(
    ("slot", "outcome"),
    [
        (Slot("a", BY, 1, 1, was_away=True), SlotOutcome.UP),
        (Slot("a", BY, 1, 0), SlotOutcome.UP),
        (Slot("a", BY, 1, 1), SlotOutcome.UNUSED),
    ],
    ids=["it was away", "it was started anew", "neither"],
)
def test_a_slot_without_a_restart_is_returned_unused(slot, outcome):
    back = member("a", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED))
    shown = replace(view(back, rollout=rollout(turn())), slots={"a": slot})
    assert slot_request(shown, NOW_MS, ()) == ReturnSlot("a", BY, outcome)


def test_a_slot_is_returned_only_after_its_member_has_confirmed():
    ended = at(TurnStep.UNDRAIN, TurnState.ENDED)
    early = member("a", "2.0", turn_progress=ended, operating_revision=0)
    turns = rollout(turn(), turn("b"), budget=2)
    shown = view(early, member("b", "2.0", turn_progress=ended), slots="ab", rollout=turns)
    assert slot_request(shown, NOW_MS, set("ab")) == ReturnSlot("b", BY, SlotOutcome.UP)
    assert slot_request(view(early, slots="a", rollout=rollout(turn())), NOW_MS, {"a"}) is None


def test_a_member_that_went_down_before_its_turn_does_not_stop_the_others():
    away = member("a", membership=MembershipState.AWAY)
    shown = view(away, member("b"), member("c"), slots="a", rollout=rollout(budget=2))
    assert slot_request(shown, NOW_MS, {"a"}) == TakeSlot("b", BY, 2, revision=10)


def test_the_turn_of_a_member_that_has_left_ends():
    shown = view(member("b"), slots=["a"], rollout=rollout(turn()))
    assert slot_request(shown, NOW_MS, ()) == ReturnSlot("a", BY, SlotOutcome.GONE)
    assert rollout_decision(replace(shown, slots={}), NOW_MS, ()).kind is DecisionKind.TURN_ENDED


def test_the_slot_of_a_member_that_has_left_outlasts_its_turn():
    """If the member returned to a turn without a slot, it would go down beside another one."""
    shown = view(member("b"), slots=["a"], rollout=rollout(turn()))
    ended = rollout_decision(shown, NOW_MS, ())
    assert (ended.kind, ended.record.rollout.turns) == (DecisionKind.TURN_ENDED, ())
    after = replace(shown, record=ended.record)
    assert slot_request(after, NOW_MS, ()) == ReturnSlot("a", BY, SlotOutcome.GONE)


def test_progress_of_another_turn_is_ignored():
    old = at(TurnStep.UNDRAIN, TurnState.ENDED, turn="3.8")
    shown = view(member("a", turn_progress=old), slots=["a"], rollout=rollout(turn()))
    assert slot_request(shown, NOW_MS, ()) is None
    assert rollout_decision(shown, NOW_MS, ()) is None


def test_a_lost_slot_is_taken_again_while_the_member_may_be_down():
    shown = view(member("a", turn_progress=at()), rollout=rollout(turn()))
    assert slot_request(shown, NOW_MS, ()) == TakeSlot("a", BY, 1, revision=10)
    back = view(member("a", turn_progress=at(TurnStep.RETURN)), rollout=rollout(turn()))
    assert slot_request(back, NOW_MS, ()) is None


def test_a_leftover_slot_is_returned_but_not_that_of_an_operator():
    shown = view(member("a", "2.0"), slots=["a"], rollout=None)
    assert slot_request(shown, NOW_MS, ()) == ReturnSlot("a", BY, SlotOutcome.UNUSED)
    script = replace(shown, slots={"a": Slot("a", "bob", 1, 1)})
    assert slot_request(script, NOW_MS, ()) is None


def test_a_rollout_ends_when_all_unskipped_members_are_upgraded():
    step = rollout_decision(
        view(member("a", "2.0"), member("b"), rollout=rollout(skipped=("b",))), NOW_MS, ()
    )
    assert step.kind is DecisionKind.ROLLOUT_ENDED
    assert step.inputs == "upgrade to 2.0, without b, done"
    assert step.record.rollout is None
    assert step.record.rollout_end.skipped == ("b",)


def test_an_unverified_store_stops_the_rollout():
    shown = replace(view(member("a"), slots=["a"]), identity="another server")
    assert rollout_decision(shown, NOW_MS, {"a"}) is None
    assert slot_request(shown, NOW_MS, {"a"}) is None
    assert not should_hand_over(
        replace(view(member("a"), member("b", "2.0"), master="a"), identity="x"), NOW_MS
    )


# --- progress and blockers ------------------------------------------------------------------------


def test_progress_and_remaining_time_are_shown():
    members = [
        member("a", "2.0", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED, turn="3.12")),
        member("b", turn_progress=at()),
        member("c"),
        member("d"),
    ]
    took = {"turns_done": 1, "turns_duration_ms": 10_000}
    shown = view(*members, rollout=rollout(turn("b"), skipped=("d",), **took))
    seen = rollout_view(replace(shown, now_ms=11_000))
    assert [(one.member.id, one.state) for one in seen.members] == [
        ("b", "in_progress"),
        ("c", "waiting"),
        ("d", "skipped"),
        ("a", "done"),
    ]
    assert (seen.done, seen.remaining_s) == (1, 11.0)
    assert seen.members[0].turn_progress.step is TurnStep.INSTALL


@pytest.mark.parametrize(("attempt", "counted"), [(1, 1), (2, 0)])
def test_a_node_upgrade_that_waited_for_an_operator_is_no_measure(attempt, counted):
    done = member("a", "2.0", turn_progress=at(TurnStep.UNDRAIN, TurnState.ENDED))
    shown = view(done, member("b"), rollout=rollout(turn(attempt=attempt)))
    ended = rollout_decision(shown, NOW_MS, ()).record.rollout
    assert (ended.turns, ended.turns_done) == ((), counted)


@pytest.mark.parametrize(
    ("versions", "now_s", "left_s", "how"),
    [
        ("2111", 20, 30, {}),
        ("2111", 9999, 30, {}),  # it was paused
        ("2111", 20, 20, {"budget": 2}),
        ("2111", 20, 30 + 5 + 5, {"soak_ms": 5000}),
        ("2111", 12, 30 + 3 + 5 + 5, {"soak_ms": 5000}),
        ("2111", 20, 30 + 60, {"bake_ms": 60_000}),
        ("2222", 20, 50, {"bake_ms": 60_000}),
        ("2222", 9999, 1, {"bake_ms": 60_000}),  # something still lasts
    ],
)
def test_the_remaining_time_is_that_of_the_work(versions, now_s, left_s, how):
    took = {"turns_done": 1, "turns_duration_ms": 10_000, "turn_ended_at_ms": 10_000}
    members = [member(f"n{at}", f"{version}.0") for at, version in enumerate(versions)]
    shown = view(*members, rollout=rollout(**took, **how))
    assert rollout_view(replace(shown, now_ms=now_s * 1000)).remaining_s == left_s


@pytest.mark.parametrize(
    ("work", "code"),
    [
        (None, "turn_not_begun"),
        (at(), "step_runs"),
        (at(state=TurnState.WAITING), "step_manual"),
        (at(state=TurnState.FAILED), "step_failed"),
        (at(state=TurnState.UNKNOWN), "step_unknown"),
    ],
)
def test_blockers_show_the_current_step(work, code):
    away = member("a", membership=MembershipState.AWAY, turn_progress=work)
    shown = view(away, member("b"), slots=["a"], rollout=rollout(turn()))
    assert codes(shown) == [("rollout", ""), (code, "a")]


def test_only_an_agent_is_to_be_sent_sighup_after_an_installation_by_hand():
    """The signal ends a program that embeds its node, and the store cannot tell the two apart."""
    waits = step_manual(member("a"), at(state=TurnState.WAITING))
    assert "start its program again; if a is an agent, then send it SIGHUP;" in waits.remedy


@pytest.mark.parametrize("upgraded", [False, True])
def test_a_program_that_has_just_started_needs_nobody(upgraded):
    started = member("a", health=UNKNOWN, health_since_ms=NOW_MS)
    one = (
        unhealthy_after(started, UNKNOWN, rollout())
        if upgraded
        else unhealthy_before(started, UNKNOWN)
    )
    needed = [
        not shown.in_progress
        for passed_ms in (9_000, 11_000)
        for shown in without_false_alarms([one], NOW_MS + passed_ms)
    ]
    assert needed == [False, True]


@pytest.mark.parametrize(
    ("restores", "said"), [(True, "the node goes back"), (False, "returns with what it has")]
)
def test_an_abandoned_upgrade_says_what_the_node_will_have(restores, said):
    away = member("a", membership=MembershipState.AWAY, turn_progress=at())
    ended = rollout(turn(abandoned=True, restores=restores), aborted=True)
    (_, step) = find_blockers(view(away, slots=["a"], rollout=ended), NOW_MS)
    assert said in step.evidence


@pytest.mark.parametrize(
    ("gossip", "unreachable", "progress", "is_urgent"),
    [
        ("", "", at(), True),
        ("10.0.0.1:7946", "", at(), True),
        ("10.0.0.1:7946", "a", at(), False),
        ("", "", at(TurnStep.DRAIN, note="3 jobs are running"), False),
    ],
    ids=["no gossip", "alive, perhaps without the store", "gossip tells", "it says why it waits"],
)
def test_a_step_without_a_report_becomes_urgent(gossip, unreachable, progress, is_urgent):
    long = member("a", turn_progress=progress, gossip=gossip, changed_at_ms=NOW_MS)
    shown = view(long, slots=["a"], rollout=rollout(turn()))
    (_, step) = find_blockers(shown, NOW_MS + 3_600_000, are_down(set(unreachable)))
    assert step.is_urgent == ("can reach the store" in step.remedy) == is_urgent
    assert ("no action" in step.remedy) == bool(progress.note)
    assert step.in_progress  # it may just be slow, so a fleet goes on waiting


def test_pending_members_have_no_remedy_of_their_own():
    shown = view(member("a", "2.0"), member("b"), member("c"), rollout=rollout(turn("b")))
    assert ("older_version", "b") not in codes(shown)
    assert ("older_version", "c") not in codes(shown)
    assert ("older_version", "c") in codes(view(member("a", "2.0"), member("c"), rollout=None))


def test_blockers_show_what_delays_the_next_member():
    down = member("b", membership=MembershipState.AWAY)
    assert codes(view(member("a"), down)) == [
        ("rollout", ""),
        ("member_down", "b"),
        ("budget_spent", "a"),
    ]
    taken = replace(view(member("a")), slots={"a": Slot("a", "bob", 1, 1)})
    assert codes(taken) == [("rollout", ""), ("budget_spent", "a")]
    paused = view(member("a"), rollout=rollout(pause=Hold("ann", "lunch", 1)))
    assert codes(paused) == [("rollout", ""), ("rollout_paused", "")]

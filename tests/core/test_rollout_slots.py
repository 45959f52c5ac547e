"""The slots that the master takes and returns for a rollout (R29)."""

import pytest

from peerupgrade.core.messages.requests import ReturnSlot, SlotOutcome, TakeSlot
from peerupgrade.core.model.member import Slot
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.rollout.slots import slot_request, slots_after
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.core.rollout.turns import goes_down
from tests.core.builders import member
from tests.core.rollouts import BY, NOW_MS, brought, rollout, turn, view
from tests.support.values import replace


def test_no_slot_is_taken_from_a_store_that_is_not_verified():
    assert slot_request(replace(view(member("a")), identity="restarted"), NOW_MS, ()) is None


def test_a_slot_that_the_store_has_lost_is_taken_again_before_the_turn_is_given():
    shown = view(member("a"))
    assert rollout_decision(shown, NOW_MS, ["a"]) is None
    assert slot_request(shown, NOW_MS, ["a"]) == TakeSlot("a", BY, 1, revision=10)


def test_no_slot_is_taken_for_the_turn_of_a_member_that_has_left():
    assert slot_request(view(member("b"), rollout=rollout(turn("a"))), NOW_MS, ()) is None


def test_a_turn_ends_although_a_script_has_taken_the_slot_since():
    shown = view(brought("a"), rollout=rollout(turn("a")))
    shown = replace(shown, slots={"a": Slot("a", "cron", NOW_MS, 1)})
    assert rollout_decision(shown, NOW_MS, ()).kind is DecisionKind.TURN_ENDED


def test_an_unused_slot_is_returned_at_once_while_finished_turns_wait_for_others():
    members = brought("a", changed_at_ms=NOW_MS), member("b"), member("c")
    running = rollout(turn("a"), turn("b", id="3.11"), budget=3, skipped=("c",))
    request = slot_request(view(*members, rollout=running, slots="abc"), NOW_MS, "abc")
    assert request == ReturnSlot("c", BY, SlotOutcome.UNUSED)


def test_only_slots_with_the_same_outcome_are_returned_together():
    running = rollout(turn("a"), turn("b"), turn("c"), budget=3)
    shown = view(brought("a"), brought("c"), rollout=running, slots="abc")
    assert slot_request(shown, NOW_MS, "abc") == ReturnSlot("a", BY, SlotOutcome.UP, others=("c",))


@pytest.mark.parametrize(("running", "is_asked"), [(rollout(), False), (None, True)])
def test_the_slot_of_an_unconfirmed_member_is_offered_only_after_the_rollout(running, is_asked):
    """The store may refuse it, which would delay the other slots of a running rollout."""
    shown = view(member("a", operating_revision=0), rollout=running, slots="a")
    expected = ReturnSlot("a", BY, SlotOutcome.UNUSED) if is_asked else None
    assert slot_request(shown, NOW_MS, ()) == expected


def test_the_master_forgets_a_slot_that_it_has_returned():
    shown = view(member("a"), member("b"), slots="ab")
    assert set(slots_after(shown, ReturnSlot("a", BY), NOW_MS).slots) == {"b"}


def test_a_member_may_leave_before_the_reply_about_its_slot_arrives():
    granted = TakeSlot("a", BY, 2, others=("b",))
    assert set(slots_after(view(member("b")), granted, NOW_MS).slots) == {"b"}


def test_a_master_that_is_next_hands_over_before_it_takes_a_slot():
    shown = view(member("a"), member("b", "2.0"), master="a")
    assert slot_request(shown, NOW_MS, ()) is None
    assert slot_request(view(member("a"), master="a"), NOW_MS, ()).id == "a"


def test_a_member_that_has_not_begun_its_turn_still_goes_down():
    assert goes_down(member("a"), turn("a"))

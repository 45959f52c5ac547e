"""R29: slots, by the rules of the store alone."""

import pytest

from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.core.messages.replies import Conflict, Done, Refused
from peerupgrade.core.messages.requests import ReturnSlot, SlotOutcome, TakeSlot
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.refusals import refusal_error
from tests.core.builders import V, member, record
from tests.support.values import replace


def store(*members):
    state = StoreState(record=record())
    state.members.update((one.id, one) for one in members)
    return state


def ask(state, request):
    reply, _ = execute(state, request, 1000, "server")
    return reply.rule if isinstance(reply, Refused) else type(reply)


def test_slots_never_exceed_the_budget():
    state = store(member("a"), member("b"), member("c", membership=MembershipState.AWAY))
    assert ask(state, TakeSlot("a", "ann", 1)) == "budget_spent"  # c is down anyway
    assert ask(state, TakeSlot("a", "ann", 2)) is Done
    assert ask(state, TakeSlot("b", "bob", 2)) == "budget_spent"
    assert ask(state, TakeSlot("a", "bob", 2)) == "slot_taken"
    assert ask(state, TakeSlot("a", "ann", 2)) is Done


def test_reports_before_the_slot_was_taken_prove_nothing():
    state = store(member("a"))
    ask(state, TakeSlot("a", "ann", 1))
    assert ask(state, ReturnSlot("a", "ann")) == "slot_in_use"
    state.members["a"] = replace(state.members["a"], incarnation=2)
    assert ask(state, ReturnSlot("a", "ann")) is Done


def test_reports_before_the_slot_was_taken_again_prove_nothing():
    """Whoever had it first has died, and the member was started anew for another reason."""
    state = store(member("a"))
    ask(state, TakeSlot("a", "ann", 1))
    state.members["a"] = replace(state.members["a"], incarnation=2)
    assert ask(state, TakeSlot("a", "ann", 1)) is Done
    assert ask(state, ReturnSlot("a", "ann")) == "slot_in_use"


@pytest.mark.parametrize("outcome", SlotOutcome)
def test_a_slot_stays_taken_while_its_member_is_down(outcome):
    state = store(member("a"))
    ask(state, TakeSlot("a", "ann", 1))
    state.members["a"] = replace(state.members["a"], incarnation=2, operating_revision=0)
    assert ask(state, ReturnSlot("a", "ann", outcome)) == "slot_in_use"


def test_a_slot_that_waits_for_a_program_says_what_is_wrong_with_it():
    """The program is up, and "start it" would mislead."""
    state = store(member("a", health=Health(HealthState.HEALTHY)))
    ask(state, TakeSlot("a", "ann", 1))
    killed = Health(HealthState.UNHEALTHY, "it was killed by SIGTERM")
    state.members["a"] = replace(state.members["a"], health=killed)
    refused, _ = execute(state, ReturnSlot("a", "ann"), 1000, "server")
    assert isinstance(refused, Refused)
    error = refusal_error(refused, "a", V("1.0"), V("0"), "")
    assert "its program is unhealthy: it was killed by SIGTERM" in str(error)
    assert "wait until it is healthy" in str(error)


def test_a_master_with_an_outdated_decision_gets_no_slot():
    state = store(member("a"))
    state.master_token = "m"
    asked = TakeSlot("a", "rollout 3", 1, "m", state.record.epoch, state.record.revision)
    assert ask(state, replace(asked, revision=asked.revision - 1)) is Conflict
    assert state.slots == {}
    assert ask(state, asked) is Done

"""What holds on every path through the master's table, and which replies make it read again."""

import pytest

from peerupgrade.core.mastership.master_states import (
    TRANSITIONS,
    Event,
    State,
    event_of_reply,
    next_state,
)
from peerupgrade.core.messages.broadcasts import MemberChanged
from peerupgrade.core.messages.replies import Done, Failed, SnapshotRead, View
from peerupgrade.core.messages.requests import ReadSnapshot
from tests.core.builders import member, record, snapshot
from tests.core.test_master import began, requested
from tests.support.values import replace

SENT = (Event.READ_SENT, Event.WRITE_SENT)
REPLIES = (Event.ANSWERED, Event.ANSWERED_OUTDATED, Event.FENCED)


def paths(state=State.OFF, events=()):
    yield state, events
    if len(events) < 8:
        for event in (*TRANSITIONS[state], Event.ELECTED, Event.RESIGNED):
            yield from paths(next_state(state, event), (*events, event))


def latest(events, *kinds):
    return next((event for event in reversed(events) if event in kinds), None)


def test_the_master_writes_exactly_when_it_has_read_and_missed_nothing_since():
    reached = set()
    for state, events in paths():
        reached.add(state)
        is_in_office = latest(events, Event.ELECTED, Event.RESIGNED, Event.FENCED) is Event.ELECTED
        is_waiting = latest(events, Event.ELECTED, Event.RESIGNED, *SENT, *REPLIES) in SENT
        doubts = (Event.ELECTED, Event.CHANGE_MISSED, Event.ANSWERED_OUTDATED)
        is_current = latest(events, Event.READ_SENT, *doubts) is Event.READ_SENT
        allowed = {Event.CHANGE_MISSED}
        if is_waiting:
            allowed.update(REPLIES)
        elif is_in_office:
            allowed.update(SENT if is_current else [Event.READ_SENT])
        assert set(TRANSITIONS[state]) == allowed, events
    assert reached == set(State)


def test_a_write_before_the_first_read_is_a_bug():
    with pytest.raises(AssertionError, match=r"WRITE_SENT .* MUST_READ"):
        next_state(State.MUST_READ, Event.WRITE_SENT)


def test_only_a_commit_whose_reply_says_everything_saves_the_read():
    master, (asked,) = began(snapshot(record(), member("a", "2.0")))
    commit, done = asked.request, Done(View(record(), "server"))
    assert event_of_reply(commit, done, master.snapshot) is Event.ANSWERED
    for request, reply in [
        (commit, Failed("no answer")),
        (replace(commit, repair=True), done),
        (commit, Done(View(record(partitions=4), "server"))),
    ]:
        assert event_of_reply(request, reply, master.snapshot) is Event.ANSWERED_OUTDATED


def test_a_broadcast_that_is_lost_during_the_first_read_causes_another():
    view = snapshot(record(), member("a"))
    master, _ = began(view)
    master.begin(1.0, 5, "token", True)
    (read,) = master.members_subscribed(1.0)
    master.receive_members(1.0, [MemberChanged("c", member("c"), view.members_revision + 2)])
    assert requested(master.replied(1.0, read.call, SnapshotRead(view))) == [ReadSnapshot()]

"""Commands that change a cluster: holds, exclusions, slots and shared data."""

import getpass
import json
import os

import pytest
from fake_node import HOUR_MS, MEMBERS, NOW_MS, RECORD, V2, FakeNode, serving

from peerupgrade.api.discovery import publish
from peerupgrade.cli import waiting
from peerupgrade.core.messages.replies import Done, Resolved, View
from peerupgrade.core.messages.requests import (
    ReleaseHold,
    Resolve,
    ReturnSlot,
    SetHold,
    SlotOutcome,
    TakeSlot,
)
from peerupgrade.core.model.collections import CollectionView, Parked
from peerupgrade.core.model.holders import with_holds
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.errors import ExitCode, RefusedError
from tests.support.values import replace


def test_a_hold_shows_its_end(run, node):
    code, out, err = run("hold", "--reason", "closing", "--for", "1h30m", "--by", "ann")
    assert (code, out) == (0, "")
    assert err == "peerupgrade: the acting version is held at 1.0 until 2026-05-28 21:26:40Z\n"
    assert node.asked == [SetHold("ann", "closing", NOW_MS + 3 * HOUR_MS // 2)]


def test_the_author_is_the_user_at_the_machine(run, node, monkeypatch):
    monkeypatch.setattr("getpass.getuser", lambda: "bob")
    monkeypatch.setattr("socket.gethostname", lambda: "desk")
    node.reply = Done(View(RECORD, "server1"))
    code, _, err = run("release", "--reason", "done")
    assert (code, err) == (0, "peerupgrade: nothing was released, because bob@desk has no hold\n")
    assert node.asked == [ReleaseHold("bob@desk", "done", allows_removed=True)]


def test_exclude_hands_everything_on(run, node):
    code, out, err = run("exclude", "n2", "--reason", "gone", "--by", "ann", "--confirm-stopped")
    assert (code, out) == (0, "")
    assert "n2 is excluded" in err
    run("exclude", "n2", "--reason", "gone", "--by", "ann")
    assert node.asked == [("n2", "ann", "gone", True), ("n2", "ann", "gone", False)]


def test_slots_are_taken_and_returned(run, node):
    code, out, err = run("slot", "take", "n2", "--budget", "2", "--by", "ann")
    granted, advice = err.splitlines()
    assert (code, out, granted) == (0, "", "peerupgrade: n2 may be taken down")
    assert "not drained yet" in advice
    code, out, err = run("slot", "return", "n2", "--by", "ann")
    assert (code, out, err) == (0, "", "peerupgrade: the slot of n2 is returned\n")
    run("slot", "return", "n2", "--by", "ann", "--gone")
    assert node.asked == [
        TakeSlot("n2", "ann", 2),
        ReturnSlot("n2", "ann", SlotOutcome.UP),
        ReturnSlot("n2", "ann", SlotOutcome.GONE),
    ]
    assert run("slot", "return", "n2", "--gone", "--unused")[0] == ExitCode.USAGE


def test_a_slot_is_waited_for_as_long_as_it_may_yet_be_given(run, node, monkeypatch):
    async def free():
        node.error = None

    monkeypatch.setattr(waiting, "next_poll", free)
    node.error = RefusedError("n1 is down", rule="budget_spent")
    code, _, err = run("slot", "take", "n2", "--wait")
    assert code == 0
    assert err.startswith("peerupgrade: waiting: n1 is down\npeerupgrade: n2 may be taken down\n")
    node.error = RefusedError("no slot", rule="no_slot")
    assert run("slot", "return", "n2", "--wait")[0] == ExitCode.REFUSED


def with_notes(node, **view):
    report = node.the_report
    members = {"n1": replace(MEMBERS["n1"], collections={"notes": (MEMBERS["n2"].installed,)})}
    notes = CollectionView(counts={"0.9": 1, "1.0": 2}, **view)
    snapshot = replace(report.snapshot, members=members, collections={"notes": notes})
    node.the_report = replace(report, snapshot=snapshot)


def test_shared_data_is_shown_with_a_bar_and_its_end(run, node):
    assert run("data", "show")[1] == "no shared data\n"
    with_notes(node, converted=2, started_at_ms=NOW_MS - 60_000)
    line = "3 records, [#############.......] 67% in format 1.0, about 30s left"
    assert run("data", "show")[1] == f"notes  {line}\n"
    assert f"data notes  {line}" in run("status")[1].replace("\n           ", "")


def test_shared_data_that_is_finished_has_no_bar(run, node):
    with_notes(node, parked={"k": Parked("0.9", "why", 1)}, skipped=2)
    assert run("data", "show")[1] == (
        "notes  3 records, [####################] 100% in format 1.0, 1 parked, 2 skipped\n"
    )


def test_steps_are_shown_with_a_bar_their_end_and_why_they_failed(run, node):
    record = replace(RECORD, floor=V2)
    half = HookState(HookPhase.BEFORE, V2, "fill", done=5, total=10, started_at_ms=NOW_MS - 30_000)
    half = replace(half, saved_at_ms=NOW_MS)
    snapshot = replace(node.the_report.snapshot, record=record, steps={half.key: half})
    node.the_report = replace(node.the_report, snapshot=snapshot)
    bar = "2.0 fill: [##########..........] 50%"
    assert f"before     {bar}, about 30s left" in run("status")[1]
    failed = replace(half, failure="no room")
    snapshot = replace(snapshot, steps={half.key: failed})
    node.the_report = replace(node.the_report, snapshot=snapshot)
    assert f"before     {bar}, failed: no room" in run("status")[1]
    (said,) = json.loads(run("status", "--json")[1])["steps"]
    assert (said["name"], said["units_done"], said["progress"]) == ("fill", 5, 0.5)


def test_the_conversion_is_paused_and_resumed(run, node):
    assert run("data", "pause", "--reason", "peak", "--by", "ann")[0] == 0
    assert run("data", "resume", "--by", "ann")[0] == 0
    assert node.asked == [
        SetHold("ann", "peak", kind="pause"),
        ReleaseHold("ann", kind="pause"),
    ]


@pytest.mark.parametrize("words", ["upgrade pause", "data pause"])
def test_a_pause_in_an_emergency_needs_no_reason(run, node, words):
    assert run(*words.split(), "--by", "ann")[0] == 0
    (asked,) = node.asked
    assert (asked.by, asked.reason) == ("ann", "no reason given")


def test_an_operator_without_a_name_is_known_by_the_user_id(run, node, monkeypatch):
    def unknown():
        raise KeyError("getpwuid(): uid not found: 1000690000")

    monkeypatch.setattr(getpass, "getuser", unknown)
    assert run("hold", "--reason", "peak")[0] == 0
    assert node.asked[0].by.startswith(f"{os.getuid()}@")


def test_a_reason_is_one_line(run, node):
    code, _, err = run("hold", "--reason", "a\nb")
    assert (code, "`reason` has control characters" in err) == (2, True)


@pytest.mark.parametrize(
    ("verdict", "outcome"),
    [("retry", "will be converted again"), ("skip", "are skipped"), ("delete", "are deleted")],
)
def test_parked_records_are_resolved(run, node, verdict, outcome):
    node.resolved = Resolved(2)
    code, _, err = run("data", verdict, "notes", "--by", "ann")
    assert (code, err) == (0, f"peerupgrade: 2 parked records {outcome}\n")
    assert node.asked == [Resolve("notes", "", verdict, "ann")]
    node.resolved = Resolved(0)
    assert run("data", verdict, "notes", "k")[0] == ExitCode.NOT_FOUND
    assert node.asked[-1].key == "k"


def test_master_show_and_resign(run, node):
    assert run("master", "show") == (0, "n1 (epoch 4)\n", "")
    code, _, err = run("master", "resign")
    assert (code, node.asked) == (0, ["resign"])
    assert "resigned" in err


def test_resign_asks_the_master_by_itself(run, node):
    other = FakeNode()
    other.master = False
    with serving(other) as (url, _):
        publish("blue", "a0", url, "secret")  # the first by name, so others are asked for
        assert run("master", "resign")[0] == 0
        assert (node.asked, other.asked) == (["resign"], [])
        code, _, err = run("master", "resign", "--node", "a0")
    assert code == ExitCode.REFUSED
    assert err == "peerupgrade: n1 is not the master; ask the master: --node n1\n"


def holding(*holds):
    return with_holds(RECORD, holds)


OF_ANN, OF_BOB = Hold("ann", "closing", NOW_MS), Hold("bob b", "backup", NOW_MS, NOW_MS + HOUR_MS)
BOB_REMAINS = (
    "peerupgrade: the version is still held by bob b (backup, until 2026-05-28 21:26:40Z);"
    " to end that: peerupgrade release --owner 'bob b'"
)
ANN_IS_ENDED = "peerupgrade: this has ended the hold of ann (closing)"
BOB_IS_ENDED = "peerupgrade: this has ended the hold of bob b (backup, until 2026-05-28 21:26:40Z)"


@pytest.mark.parametrize(
    ("words", "before", "after", "first", "others"),
    [
        (
            ("hold", "--reason", "closing"),
            [OF_BOB],
            [OF_BOB, OF_ANN],
            "it is released",
            BOB_REMAINS,
        ),
        (("release",), [OF_ANN], [], "the hold is released", ANN_IS_ENDED),
        (("hold", "--reason", "x"), [OF_ANN], [Hold("ann", "x", 1)], "released", ANN_IS_ENDED),
        (("release",), [OF_BOB], [OF_BOB], "because ann has no hold", BOB_REMAINS),
        (("release", "--owner", "bob b"), [OF_BOB], [], "the hold is released", BOB_IS_ENDED),
    ],
)
def test_hold_and_release_say_what_becomes_of_other_holds(
    run, node, words, before, after, first, others
):
    node.knows(record=holding(*before))
    node.reply = Done(View(holding(*after), "server1"))
    code, _, err = run(*words, "--by", "ann")
    outcome, *more = err.splitlines()
    assert (code, more) == (0, [others])
    assert outcome.endswith(first)


@pytest.mark.parametrize(
    ("holds", "options", "code"),
    [
        ([OF_BOB], (), ExitCode.NOT_SETTLED),
        ([OF_BOB], ("--owner", "bbo"), ExitCode.NOT_SETTLED),
        ([OF_BOB], ("--by", "pipeline"), 0),
        ([], (), 0),
    ],
)
def test_a_release_that_ends_nothing_fails_only_for_a_person_who_is_still_held_up(
    run, node, holds, options, code
):
    node.knows(record=holding(*holds))
    node.reply = Done(View(holding(*holds), "server1"))
    exited, _, err = run("release", *options)
    assert (exited, BOB_REMAINS in err) == (code, bool(holds))
    assert "nothing was released" in err

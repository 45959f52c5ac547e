"""A migration waits for a container that has vanished while its gate was closed (R98)."""

import pytest

from peerupgrade.core.mastership.vanished import (
    ConfirmStopped,
    end_wait,
    require_confirmation,
    track_vanished,
)
from peerupgrade.core.model.member import VanishedMember
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.raising.blockers import hook_blockers
from peerupgrade.core.raising.moved_waits import after_step_back
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

NOW_MS = 100_000
STEPS = {"migration": (V("2.0"),), "migration:to_cents": (V("2.0"),)}
DRAIN = {"migration": (V("2.0"),), "repeatable:drain-jobs": (V("2.0"),)}
NOTE = VanishedMember("b", (V("2.0"),), NOW_MS, 60_000)
LEASE = {"lease_ms": 30_000, "lease_until_ms": 50_000}
GONE = member("b", "2.0", ephemeral=True, bake_ms=60_000, steps=STEPS, **LEASE)
RAISED = replace(record(), acting=V("2.0"), floor=V("2.0"), raised_revision=7, settled_revision=0)
SETTLED = replace(RAISED, settled_revision=7)


def notes_after(the_record, *members, now_ms=NOW_MS):
    decision = track_vanished(snapshot(the_record, *members), now_ms, 1)
    return (decision.record if decision else the_record).vanished


@pytest.mark.parametrize(
    ("the_record", "changes", "wait_ms"),
    [
        (record(), {}, 60_000),
        (record(), {"bake_ms": 0}, 900_000),
        (record(), {"lease_until_ms": NOW_MS + 1}, None),
        (record(), {"ephemeral": False}, None),
        (record(), {"installed": V("1.0")}, None),
        (record(), {"steps": {}}, None),
        (record(), {"steps": DRAIN}, None),
        (RAISED, {"operating_revision": 6}, 60_000),
        (RAISED, {"operating_revision": 7}, None),
        (SETTLED, {"operating_revision": 0}, None),
    ],
)
def test_only_a_container_with_such_a_gate_closed_is_noted(the_record, changes, wait_ms):
    expected = (replace(NOTE, wait_ms=wait_ms),) if wait_ms else ()
    assert notes_after(the_record, replace(GONE, **changes)) == expected


def test_the_migration_may_belong_to_another_program():
    assert notes_after(record(), replace(GONE, steps={}), member("a", "2.0", steps=STEPS)) == (
        NOTE,
    )


def test_a_note_ends_with_its_time_or_when_its_member_operates_again():
    noted, end_ms = record(vanished=(NOTE,)), NOTE.awaited_until_ms
    back = replace(GONE, lease_until_ms=NOW_MS + 30_000, operating=V("1.0"))
    assert notes_after(noted, now_ms=end_ms - 1) == (NOTE,)
    assert track_vanished(snapshot(noted), end_ms, 1).kind is DecisionKind.ACCOUNTED_FOR
    assert notes_after(noted, replace(back, operating=None)) == (NOTE,)
    assert notes_after(noted, back) == ()


def test_a_short_wait_does_not_keep_the_master_from_excluding_the_member():
    assert track_vanished(snapshot(record(vanished=(NOTE,)), GONE), 2 * NOW_MS, 1) is None


def test_a_step_back_of_the_clock_does_not_prolong_the_wait():
    assert after_step_back(record(vanished=(NOTE,)), 1000).vanished == (replace(NOTE, at_ms=1000),)


def test_why_names_the_member_and_the_command_that_ends_the_wait():
    state = snapshot(replace(SETTLED, vanished=(NOTE,)), member("a", "2.0", steps=STEPS))
    (blocker,) = hook_blockers(state, NOW_MS + 1000)
    assert "waits for it for another 59 s" in blocker.evidence
    assert "peerupgrade exclude b --confirm-stopped" in blocker.remedy
    assert end_wait(state, ConfirmStopped("b", "ann", "gone")).vanished == ()


@pytest.mark.parametrize("state", [snapshot(record(vanished=(NOTE,))), snapshot(record(), GONE)])
def test_an_expired_lease_does_not_prove_that_such_a_member_has_stopped(state):
    require_confirmation(state, "a")
    with pytest.raises(RefusedError, match="--confirm-stopped"):
        require_confirmation(state, "b")

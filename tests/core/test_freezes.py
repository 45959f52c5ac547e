"""Freezes: periods in which nothing is upgraded."""

import pytest

from peerupgrade.core.calendar.dates import parse_period
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.record import UpgradeInProgress
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.freezes import AddFreeze, RemoveFreeze, change_freezes
from peerupgrade.errors import ConfigError, RefusedError
from tests.core.builders import V, member, next_member, record, snapshot
from tests.support.values import replace

HOUR_MS = 3_600_000
CHRISTMAS = "2026-12-20..2026-12-26 UTC"
BEGINS_MS, ENDS_MS = parse_period(CHRISTMAS)[1:]
FREEZE = Freeze(CHRISTMAS, BEGINS_MS, ENDS_MS, "ann", "holidays")


def rolling(*, freezes=(FREEZE,), **strategy):
    under_way = Rollout("3.9", V("2.0"), "ann", "new", 1000, Strategy(**strategy))
    return snapshot(record(rollout=under_way, freezes=freezes), member("a"), member("b"))


def told(shown, now_ms):
    return [one.code for one in find_blockers(shown, now_ms)]


def test_no_node_is_taken_down_in_a_freeze():
    shown = rolling()
    assert next_member(shown, BEGINS_MS - 1).id == "a"
    assert next_member(shown, BEGINS_MS) is None
    assert next_member(shown, ENDS_MS - 1) is None
    assert next_member(shown, ENDS_MS).id == "a"
    assert told(shown, BEGINS_MS) == ["rollout", "frozen"]
    assert next_deadline_ms(shown, BEGINS_MS, 0) == ENDS_MS


def test_after_a_freeze_the_rollout_waits_for_its_window():
    shown = rolling(windows=("sat 10:00-11:00",))
    opens_ms = ENDS_MS + 6 * 24 * HOUR_MS + 10 * HOUR_MS  # 2027-01-02
    assert next_member(shown, opens_ms - 1) is None
    assert next_member(shown, opens_ms).id == "a"
    assert next_deadline_ms(shown, ENDS_MS, 0) == opens_ms
    (_, closed) = find_blockers(shown, ENDS_MS)
    assert "wait until sat 2027-01-02 10:00 UTC, in 154.0 h" in closed.remedy


def test_a_rollout_begins_when_it_may():
    shown = rolling(freezes=(), not_before="2026-12-20 10:00 Europe/Berlin")
    begins_ms = BEGINS_MS + 9 * HOUR_MS
    assert next_member(shown, begins_ms - 1) is None
    assert next_member(shown, begins_ms).id == "a"
    (_, closed) = find_blockers(shown, BEGINS_MS)
    assert closed.evidence == "nodes are upgraded only from 2026-12-20 10:00 Europe/Berlin on"
    assert closed.remedy == (
        "wait until sun 2026-12-20 10:00 Europe/Berlin, in 9.0 h; or:"
        ' peerupgrade upgrade change --not-before ""'
    )


def test_the_acting_version_does_not_rise_in_a_freeze():
    shown = snapshot(record(level=2, freezes=(FREEZE,)), member("a", "2.0"), member("b", "2.0"))
    began = next_decision(shown, BEGINS_MS, MasterKnowledge())
    assert began.kind is DecisionKind.BEGAN
    shown = replace(shown, record=began.record)
    assert next_decision(shown, BEGINS_MS, MasterKnowledge()) is None
    assert told(shown, BEGINS_MS) == ["frozen"]
    floor = next_decision(shown, ENDS_MS, MasterKnowledge())
    assert floor.kind is DecisionKind.FLOOR


def test_a_raise_that_a_freeze_interrupts_is_withdrawn():
    began = UpgradeInProgress("1.0", 1000)
    raising = record(level=2, freezes=(FREEZE,), upgrade=began, floor=V("2.0"), floor_revision=9)
    shown = snapshot(raising, member("a", "2.0"), member("b", "2.0"))
    assert next_decision(shown, BEGINS_MS, MasterKnowledge()).kind is DecisionKind.FLOOR_WITHDRAWN


def test_freezes_are_sorted_and_past_ones_are_dropped():
    past = Freeze("long ago", 1, 2, "bob", "old")
    shown = snapshot(record(level=2, freezes=(past, FREEZE)), now_ms=BEGINS_MS - HOUR_MS)
    sales = "2026-11-27..2026-12-20 Europe/Berlin"
    request = change_freezes(shown, AddFreeze(sales, "bob", "sales"))
    assert [one.period for one in request.freezes] == [sales, CHRISTMAS]
    assert (request.kind, request.by) == (f"frozen {sales}", "bob")
    again = change_freezes(shown, AddFreeze("2026-12-20..2026-12-26", "bob", "longer holidays"))
    assert [(one.by, one.reason) for one in again.freezes] == [("bob", "longer holidays")]
    removed = change_freezes(shown, RemoveFreeze("2026-12-20..2026-12-26", "bob"))
    assert (removed.freezes, removed.kind) == ((), f"unfrozen {CHRISTMAS}")


def test_what_has_no_effect_is_refused():
    shown = snapshot(record(level=2, freezes=(FREEZE,)), now_ms=BEGINS_MS)
    with pytest.raises(RefusedError, match="there is no freeze '2026-12-21"):
        change_freezes(shown, RemoveFreeze("2026-12-21..2026-12-22", "ann"))
    with pytest.raises(RefusedError, match="is over"):
        change_freezes(shown, AddFreeze("2025-12-21..2025-12-22", "ann", "late"))
    with pytest.raises(ConfigError, match="cannot parse"):
        change_freezes(shown, AddFreeze("christmas", "ann", "holidays"))
    with pytest.raises(RefusedError, match="no cluster"):
        change_freezes(snapshot(None), AddFreeze(CHRISTMAS, "ann", "holidays"))

"""The provisional behaviour of the next version, before the acting version rises.

Tests peerupgrade.core.raising.probation and peerupgrade.core.model.record together. The scenarios
are in tests/simulated/test_probation.py.
"""

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import Probation, UpgradeInProgress
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.rollout.forecast import forecast_rollout
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

NOW_MS = 100_000
TRYING = Rollout(
    "3.9", V("2.0"), "ann", "new", 1000, Strategy(probation_ms=60_000), on_probation=True
)
FORMATS = {"notes": (V("0.9"), V("1.0"), V("2.0"))}


def raising(*members, **changes):
    known = {"rollout": TRYING, "floor": V("2.0"), "floor_revision": 9, "level": 2}
    began = UpgradeInProgress("1.0", 1000)
    return snapshot(record(upgrade=began, **known | changes), *members)


def upgraded(name, **changes):
    seen = {"acknowledged_revision": 9, "operating": V("1.0"), "operating_revision": 9}
    return member(name, "2.0", collections=FORMATS, **seen | changes)


def decide(shown, now_ms=NOW_MS):
    return next_decision(shown, now_ms, MasterKnowledge())


def test_it_begins_once_every_member_has_acknowledged_the_floor():
    late = upgraded("b", acknowledged_revision=8)
    assert decide(raising(upgraded("a"), late)) is None
    decision = decide(raising(upgraded("a"), upgraded("b")))
    assert decision.kind is DecisionKind.PROBATION
    assert decision.record.probation == Probation(V("2.0"), NOW_MS, ("2.0",))


def test_newer_formats_are_refused_meanwhile():
    trying = record(probation=Probation(V("2.0"), 1, ("2.0",)))
    assert [trying.refuses_format(one) for one in ("0.9", "1.0", "2.0")] == [False, False, True]
    assert not record().refuses_format("2.0")


def test_it_lasts_as_long_as_the_strategy_says():
    shown = raising(upgraded("a"), probation=Probation(V("2.0"), NOW_MS))
    ends_ms = NOW_MS + 60_000
    assert next_deadline_ms(shown, NOW_MS, 0) == ends_ms
    assert decide(shown, ends_ms - 1) is None
    passed = decide(shown, ends_ms)
    assert passed.kind is DecisionKind.PROBATION_PASSED
    shown = replace(shown, record=passed.record)
    assert decide(shown, ends_ms).kind is DecisionKind.RAISED
    assert decide(shown, ends_ms).record.probation is None


def test_operators_see_until_when_it_can_be_taken_back():
    shown = raising(upgraded("a"), probation=Probation(V("2.0"), NOW_MS))
    (_, trying) = find_blockers(shown, NOW_MS)
    assert trying.evidence == (
        "the provisional behaviour of 2.0 is on; until the acting version rises, it can be taken"
        " back"
    )
    assert trying.remedy == (
        "wait 60 s; or, to take it back: peerupgrade upgrade pause --reason errors"
    )
    before = raising(upgraded("a"), floor=V("1.0"), rollout=replace(TRYING, on_probation=False))
    (held,) = raise_blockers(before, NOW_MS)
    assert "its provisional behaviour is on for 60 s before the acting version" in held.evidence


def test_the_floor_stays_until_every_running_member_has_ended_it():
    withdrawn = {"rollout": replace(TRYING, rollback=True), "withdrawn_revision": 10}
    ended = upgraded("a", acknowledged_revision=10)
    gone = upgraded("c", membership=MembershipState.AWAY)
    changing = upgraded("b", membership=MembershipState.STANDBY)
    for late in (upgraded("b"), changing):
        shown = raising(ended, late, **withdrawn)
        assert decide(shown) is None
        assert "not_withdrawn" in [one.code for one in find_blockers(shown, NOW_MS)]
    assert decide(raising(ended, gone, **withdrawn)).kind is DecisionKind.FLOOR_WITHDRAWN


def test_the_forecast_includes_it():
    idle = snapshot(record(), member("a"), now_ms=NOW_MS)
    planned = replace(TRYING, on_probation=False)
    assert forecast_rollout(idle, planned, 5000).ends_at_ms == NOW_MS + 5000 + 60_000


def test_a_member_that_was_rolled_back_and_has_left_does_not_hold_it():
    """Otherwise the raise would wait for the end of the rollout, and the rollout for the raise."""
    returned = replace(TRYING, rolling_back=("a",), skipped=("a",))
    shown = raising(upgraded("b"), floor=V("1.0"), rollout=returned)
    assert shown.record.rollout_holds_raise
    released = rollout_decision(shown, NOW_MS, ())
    assert released.kind is DecisionKind.ROLLOUT_ADJUSTED
    assert not released.record.rollout_holds_raise
    assert rollout_decision(replace(shown, record=released.record), NOW_MS, ()) is None
    older = raising(member("a", "1.0"), upgraded("b"), floor=V("1.0"), rollout=returned)
    assert rollout_decision(older, NOW_MS, ()).kind is DecisionKind.ROLLOUT_ENDED

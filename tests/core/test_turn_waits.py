"""The rule, the master's timer, `why` and the estimate agree on every wait before a turn."""

import pytest

from peerupgrade.core.calendar.dates import check_moment, moment_ms
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Verdict
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.member import MembershipState, Slot
from peerupgrade.core.model.record import Probation
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.ways import Act
from peerupgrade.core.rollout import holdups, waits
from peerupgrade.core.rollout.order import next_members, turn_waits
from peerupgrade.core.rollout.progress import rollout_view
from tests.core.builders import V, are_down, member
from tests.core.rollouts import NOW_MS, at, brought, health, rollout, turn, view
from tests.support.values import replace

TURN_MS, HOUR_MS = 60_000, 3_600_000
ONE_DONE = {"turns_done": 1, "turns_duration_ms": TURN_MS, "turn_ended_at_ms": NOW_MS}
LATER = check_moment("2026-12-20 22:00")
FREEZE = Freeze("1970-01-01..1970-01-01", 0, 24 * HOUR_MS, "ann", "sales")


def after_one_turn(*others, freezes=(), **options):
    members = others or (member("b"),)
    return view(brought("a"), *members, rollout=rollout(**ONE_DONE, **options), freezes=freezes)


@pytest.mark.parametrize(
    ("code", "shown", "until_ms"),
    [
        ("soaking", after_one_turn(soak_ms=HOUR_MS), NOW_MS + HOUR_MS),
        ("stage", after_one_turn(stages="1:2h"), NOW_MS + 2 * HOUR_MS),
        ("window_closed", after_one_turn(windows=("05:00-06:00",)), 5 * HOUR_MS),
        ("window_closed", after_one_turn(not_before=LATER), moment_ms(LATER)),
        ("frozen", after_one_turn(freezes=(FREEZE,)), FREEZE.ends_at_ms),
    ],
)
def test_all_read_the_same_end_of_a_wait(code, shown, until_ms):
    assert not next_members(shown, until_ms - 1)
    assert not turn_waits(shown, until_ms, ALL_ALIVE)
    assert next_deadline_ms(shown, NOW_MS, 0) == until_ms
    told = [(one.code, one.until_ms) for one in find_blockers(shown, NOW_MS) if one.until_ms]
    assert told == [(code, until_ms)]
    assert rollout_view(shown).remaining_s == (until_ms - NOW_MS + TURN_MS) / 1000


def test_the_estimate_has_the_waits_that_are_yet_to_come():
    """The soak time after b ends beyond the window, so that c must wait for the next day."""
    shown = after_one_turn(member("b"), member("c"), soak_ms=HOUR_MS, windows=("00:00-02:00",))
    assert rollout_view(shown).remaining_s == (24 * HOUR_MS - NOW_MS + TURN_MS) / 1000


def test_the_estimate_of_an_aborted_rollout_ends_with_its_running_turn():
    aborted = rollout(turn("b", at_ms=NOW_MS), aborted=True, bake_ms=HOUR_MS, **ONE_DONE)
    shown = view(brought("a"), member("b"), member("c"), rollout=aborted)
    assert rollout_view(shown).remaining_s == TURN_MS / 1000


def test_the_estimate_has_only_the_rest_of_a_probation():
    trying = rollout(on_probation=True, probation_ms=HOUR_MS, **ONE_DONE)
    probation = Probation(V("2.0"), NOW_MS - 1000)
    shown = view(brought("a"), rollout=trying, floor=V("2.0"), probation=probation)
    assert rollout_view(shown).remaining_s == 3599


def test_the_estimate_lets_a_probation_wait_for_a_freeze():
    shown = view(brought("a"), rollout=rollout(probation_ms=HOUR_MS, **ONE_DONE), freezes=(FREEZE,))
    assert rollout_view(shown).remaining_s == (FREEZE.ends_at_ms - NOW_MS + HOUR_MS) / 1000


def test_a_stage_is_not_told_during_a_pause_but_still_counts():
    shown = after_one_turn(stages="1:1h", pause=Hold("ann", "look", NOW_MS))
    assert "stage" not in [one.code for one in find_blockers(shown, NOW_MS)]
    assert rollout_view(shown).remaining_s == (HOUR_MS + TURN_MS) / 1000


@pytest.mark.parametrize(
    ("code", "changes", "slots"),
    [
        ("member_down", {"membership": MembershipState.AWAY}, {}),
        ("unhealthy_before", {"health": health(), "health_since_ms": NOW_MS}, {}),
        ("budget_spent", {}, {"b": Slot("b", "bob", NOW_MS, 1)}),
    ],
)
def test_the_wait_that_passes_over_a_member_says_why(code, changes, slots):
    shown = replace(after_one_turn(member("b", **changes), member("c"), budget=2), slots=slots)
    (wait,) = turn_waits(shown, NOW_MS, ALL_ALIVE)
    assert wait.nodes == {"b"}
    assert [(one.code, one.subject) for one in wait.describe()] == [(code, "b")]
    assert [one.id for one in next_members(shown, NOW_MS)] == ["c"]


def test_the_master_words_no_evidence(monkeypatch):
    for module in (waits, holdups):
        monkeypatch.setattr(module, "reasons", None)
    others = member("b", health=health()), member("c", membership=MembershipState.AWAY)
    shown = after_one_turn(*others, soak_ms=HOUR_MS, stages="1:2h", not_before=LATER)
    assert not next_members(shown, NOW_MS)
    assert next_deadline_ms(shown, NOW_MS, 0) == NOW_MS + HOUR_MS


def described(shown, liveness=ALL_ALIVE):
    return [one for wait in turn_waits(shown, NOW_MS, liveness) for one in wait.describe()]


def test_a_node_that_is_lost_in_its_restart_holds_all_others_back():
    lost = member("a", turn_progress=at(TurnStep.RESTART), has_own_program=True)
    shown, liveness = view(lost, member("b"), rollout=rollout(turn("a"), budget=3)), are_down("a")
    assert not next_members(shown, NOW_MS, liveness)
    (blocker,) = described(shown, liveness)
    assert "a has not come back from its restart" in blocker.evidence


def test_a_member_that_is_not_alive_is_passed_over():
    shown, liveness = after_one_turn(member("b"), member("c")), are_down("b", Verdict.STOPPED)
    assert [one.id for one in next_members(shown, NOW_MS, liveness)] == ["c"]
    assert [wait.nodes for wait in turn_waits(shown, NOW_MS, liveness)] == [{"b"}]
    assert described(shown, liveness) == []  # until the store shows that it does not serve


def test_a_broken_member_is_not_to_be_skipped_in_the_downgrade_that_repairs_it():
    back = rollout(version=V("1.0"), downgrade=True)
    (blocker,) = described(view(member("a", "2.0", health=health()), rollout=back))
    assert [way.act for way in blocker.ways] == [Act.WAIT]

"""What the counts of routes and tasks mean for a bake time (R69)."""

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.member import ProcessReport
from peerupgrade.core.model.record import Bake, UpgradeInProgress
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.work import Tally, WorkNotes, WorkReport
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.bake import due_bake
from peerupgrade.core.raising.blockers import all_blockers
from peerupgrade.core.raising.decision_filter import may_allow_decision
from peerupgrade.core.raising.undisturbed import blamed_members, failing_requests
from peerupgrade.core.raising.work_notes import due_work_notes as notes_at
from peerupgrade.core.raising.work_notes import is_noted
from peerupgrade.core.rollout.bake_end import EndBake, end_bake
from peerupgrade.core.rollout.timing import is_baking
from tests.core.builders import NOW_MS, V, member, record, snapshot
from tests.support.values import replace

BAKE = Bake(V("2.0"), NOW_MS - 1000, NOW_MS)
HAD_WORK = WorkNotes(active=V("1.0"))
UPGRADE = UpgradeInProgress("1.0", 0)


def node(name, *tallies, installed="2.0", worked=False, counters="", failed=0, **changes):
    work = WorkReport(V(installed) if worked else None, tallies, counters or name)
    process = ProcessReport(failed, failed, work=work)
    given = {"bake_ms": 1000, "has_own_program": True, "process": process}
    return member(name, installed, **given | changes)


def charge(succeeded=0, failed=0, unready=0):
    return Tally("task charge", succeeded, failed, unready)


def due_work_notes(state):
    return notes_at(state, NOW_MS)


def passes(*members, notes=HAD_WORK):
    bake, _ = due_bake(snapshot(record(bake=BAKE, work=notes), *members), NOW_MS, 0)
    return bake is not None and bake.is_over


@pytest.mark.parametrize(
    ("members", "fails"),
    [
        ([node("a", charge(4, 5))], True),
        ([node("a", charge(0, 4))], False),
        ([node("a", charge(5, 5))], False),
        ([node("a", charge(0, 3)), node("b", charge(0, 2))], True),
        ([node("a", charge(0, 3)), node("b", charge(0, 2)), node("c", charge(9))], False),
        ([node("a", charge(0, 3)), node("b", charge(0, 3), counters="a")], False),
        ([node("a"), node("b", charge(0, 9), observes=True)], False),
    ],
    ids=["most", "few", "half", "spread", "rare", "forked", "observer"],
)
def test_a_name_fails_by_the_calls_of_all_members(members, fails):
    assert passes(*members, notes=WorkNotes()) != fails


def test_why_names_the_task_and_bake_end_overrules_it():
    state = snapshot(record(upgrade=UPGRADE), node("a", charge(1, 6)), node("b"))
    (blocker,) = all_blockers(state, NOW_MS)
    assert "task charge has failed 6 of 7 times on a" in blocker.evidence
    assert end_bake(state, EndBake("ann")).bake.is_over


def test_a_name_that_has_failed_before_holds_nothing_even_if_it_is_the_busiest():
    notes = WorkNotes(excused=("task charge",))
    assert passes(node("a", charge(0, 9, 2), failed=9), notes=notes)
    assert not passes(node("a", charge(0, 9), Tally("GET /", 0, 5)), notes=notes)


def test_the_total_of_a_process_counts_until_its_failures_expire():
    many = [Tally(f"GET /{name}", failed=2) for name in "abc"]
    assert not passes(node("a", *many, failed=6), notes=WorkNotes())
    assert passes(node("a", failed=6), notes=WorkNotes())
    assert not passes(node("a", process=ProcessReport(6, 6)), notes=WorkNotes())  # of 0.6.0


def test_the_notes_follow_the_previous_release_and_outlast_it():
    def noted(notes, *members):
        return due_work_notes(snapshot(record(work=notes), *members))

    notes = noted(WorkNotes(), node("a", charge(0, 5), installed="1.0", worked=True))
    assert notes == WorkNotes(active=V("1.0"), excused=("task charge",))
    assert noted(notes) == noted(notes, node("b", charge(9))) == notes
    assert noted(notes, node("a", charge(9, 5), installed="1.0")) == HAD_WORK
    assert noted(HAD_WORK, node("b", charge(0, 5))).excused == ()
    assert noted(HAD_WORK, node("b", charge(0, 2))).watched == ("task charge",)


def test_the_failures_of_a_release_that_was_rolled_back_do_not_excuse_its_correction():
    faulty = node("a", charge(0, 5))
    notes = due_work_notes(snapshot(record(acting="2.0", downgrades=1), faulty))
    assert notes.excused == ("task charge",)
    assert due_work_notes(snapshot(record(acting="2.0", downgrades=1, work=notes))).excused
    notes = due_work_notes(snapshot(record(downgrades=2, work=notes), faulty))
    assert not passes(faulty, notes=notes)


def test_the_failures_of_a_stopping_process_are_kept_for_a_bake_time():
    report = WorkReport(tallies=(charge(0, 3),), counters="a")
    stopping = node("a", process=ProcessReport(is_closed=True, work=report))
    notes = due_work_notes(snapshot(record(), stopping))
    assert passes(stopping, notes=notes)
    assert not passes(node("b", charge(0, 2)), notes=notes)
    assert passes(node("b", charge(0, 2), installed="3.0"), notes=notes)
    assert not notes_at(snapshot(record(work=notes)), NOW_MS + 1000).departed


def test_a_member_may_leave_only_once_the_cluster_has_noted_its_work():
    def may_leave(one, **changes):
        return is_noted(record(**changes), one.installed, one.process)

    old, new = node("a", charge(0, 5), installed="1.0", worked=True), node("b", worked=True)
    assert not may_leave(old)
    assert not may_leave(old, work=HAD_WORK)
    assert may_leave(old, work=due_work_notes(snapshot(record(), old)))
    assert not may_leave(new, bake=BAKE)
    assert may_leave(new, bake=BAKE, work=WorkNotes(baking=V("2.0")))
    assert may_leave(member("without reports", "2.0"))
    stopping = node("c", charge(0, 2))
    stopping = replace(stopping, process=replace(stopping.process, is_closed=True))
    assert not may_leave(stopping)
    assert may_leave(stopping, work=due_work_notes(snapshot(record(), stopping)))


def test_the_master_notes_new_work_at_once():
    idle, busy = node("a", installed="1.0"), node("a", installed="1.0", worked=True)
    assert may_allow_decision(snapshot(record(), idle), "a", busy)
    decision = next_decision(snapshot(record(), busy), NOW_MS, MasterKnowledge())
    assert (decision.kind, decision.record.work) == (DecisionKind.WORK_NOTED, HAD_WORK)


def test_the_notes_are_bounded():
    tallies = [Tally(f"GET /{number}", failed=5) for number in range(200)]
    notes = due_work_notes(snapshot(record(), node("a", *tallies, installed="1.0")))
    assert len(notes.excused) + len(notes.watched) < 100


def test_a_release_must_do_some_work_if_the_previous_one_had_any():
    assert not passes(node("a"))
    assert not passes(node("a"), node("b", worked=True, observes=True))
    assert not passes(node("a"), member("agent", "2.0"))
    assert passes(node("a"), node("b", worked=True))
    assert passes(node("a"), notes=WorkNotes())
    assert passes(node("a"), notes=WorkNotes(V("1.0"), baking=V("2.0")))
    assert passes(node("a"), notes=WorkNotes(active=V("0.9")))  # 1.0 has had none


def test_members_that_cannot_report_their_work_are_not_waited_for():
    assert passes(node("a"), node("b", process=ProcessReport()))
    assert passes(member("agent", "2.0", bake_ms=1000))


def test_work_counts_for_one_bake_time_and_then_for_the_next_release():
    notes = due_work_notes(snapshot(record(bake=BAKE, work=HAD_WORK), node("a", worked=True)))
    assert notes == WorkNotes(V("1.0"), baking=V("2.0"))
    assert due_work_notes(snapshot(record(bake=BAKE, work=notes))) == notes
    assert due_work_notes(snapshot(record(work=notes))) == HAD_WORK
    assert due_work_notes(snapshot(record("2.0", work=notes))) == WorkNotes(V("2.0"))


def test_why_names_the_silence_and_bake_end_overrules_it():
    state = snapshot(record(bake=BAKE, work=HAD_WORK, upgrade=UPGRADE), node("a"))
    (blocker,) = all_blockers(state, NOW_MS)
    assert "no request or job has succeeded with 2.0" in blocker.evidence
    assert not blocker.is_urgent
    assert all_blockers(state, NOW_MS + 1000)[0].is_urgent
    ended = end_bake(state, EndBake("ann")).bake
    assert due_bake(snapshot(record(bake=ended, work=HAD_WORK), node("a")), NOW_MS, 0)[0].is_over


def test_a_route_that_is_not_ready_yet_delays_the_end_without_starting_over():
    state = snapshot(record(bake=BAKE), node("a", charge(unready=1)))
    assert due_bake(state, NOW_MS, 0) == (BAKE, "")


@pytest.mark.parametrize("bake_ms", [0, 1000])
def test_only_the_bake_time_of_a_rollout_waits(bake_ms):
    rollout = Rollout("1.1", V("2.0"), "ann", "", 0, Strategy(bake_ms=bake_ms), failing_before=())
    idle = snapshot(record(rollout=rollout, work=HAD_WORK), node("a", bake_ms=0))
    failing = snapshot(record(rollout=rollout), node("a", charge(0, 9), bake_ms=0))
    assert is_baking(idle, NOW_MS) == is_baking(failing, NOW_MS) == bool(bake_ms)
    assert failing_requests(failing)
    assert not blamed_members(failing)
    said = [one.evidence for one in find_blockers(idle, NOW_MS)]
    assert any("no request or job" in evidence for evidence in said) == bool(bake_ms)


@pytest.mark.parametrize("fails", [False, True])
def test_a_failure_during_a_freeze_voids_a_bake_time_that_was_over(fails):
    freezes = (Freeze("the holidays", 0, NOW_MS + 1, "ann", ""),)
    known = record(bake=replace(BAKE, is_over=True), upgrade=UPGRADE, freezes=freezes)
    worker = node("a", charge(0, 9 if fails else 0), worked=True)
    for now_ms in (NOW_MS, NOW_MS + 1):
        for _ in range(5):
            state = snapshot(known, worker, now_ms=now_ms)
            if decision := next_decision(state, now_ms, MasterKnowledge()):
                known = decision.record
        assert (known.floor == V("2.0")) == (now_ms > NOW_MS and not fails)


@pytest.mark.parametrize(
    "changes", [{"aborted": True, "rollback": True}, {"skipped": ("b",)}], ids=["abort", "skip"]
)
def test_the_failures_of_a_node_that_is_skipped_or_rolled_back_delay_no_rollout(changes):
    rollout = Rollout("1.1", V("2.0"), "ann", "", 0, Strategy(bake_ms=1000), failing_before=())
    members = node("a", worked=True, bake_ms=0), node("b", charge(0, 9), bake_ms=0)
    states = (
        snapshot(record(rollout=one), *members) for one in (rollout, replace(rollout, **changes))
    )
    assert [is_baking(state, NOW_MS) for state in states] == [True, False]

"""Only time in which the release runs, and its jobs have workers, counts for a bake time (R99)."""

import pytest

from peerupgrade.core.data.workers import takes_everything
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Crash, DueJobs, Intake, MembershipState, ProcessReport
from peerupgrade.core.model.notes import downgrade_note
from peerupgrade.core.model.record import Bake, BakeWatch, UpgradeInProgress
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.ways import Act
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.downgrade import obstacles
from peerupgrade.core.rollout.bake_end import EndBake, end_bake
from peerupgrade.core.rollout.rollback_command import StartDowngrade, rollout_obstacles
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

BAKE_MS, BEGAN_MS, HOUR_MS = 900_000, 1_000_000, 3_600_000
BAKE = Bake(V("2.0"), BEGAN_MS, BEGAN_MS + BAKE_MS)
BAKING = record("1.0", bake=BAKE, upgrade=UpgradeInProgress("1.0", BEGAN_MS))
DUE = (DueJobs("jobs", "mail", 3),)


def new(name="a", joined_at_ms=1, **changes):
    return member(name, "2.0", bake_ms=BAKE_MS, joined_at_ms=joined_at_ms, **changes)


def with_backlog(name, *queues, unattended=(), **changes):
    process = ProcessReport(intakes=(Intake("jobs", queues),), unattended=unattended)
    return new(name, backlogs=("jobs",), process=process, **changes)


def watch(known, from_ms, until_ms, *members, since_ms=None, **more):
    """Let one master decide at each of its deadlines; return the record and the time at its end."""
    now_ms, since_ms = from_ms, from_ms if since_ms is None else since_ms
    while True:
        state = snapshot(known, *members, now_ms=now_ms, **more)
        decision = next_decision(state, now_ms, MasterKnowledge(since_ms=since_ms))
        if decision is not None:
            known = decision.record
            if decision.kind is DecisionKind.BAKED:
                return known, now_ms
        elif (now_ms := next_deadline_ms(state, now_ms, since_ms) or until_ms + 1) > until_ms:
            return known, until_ms


def end_ms(known, from_ms, *members, **more):
    """Return when the bake time is over; None if it is not within a day."""
    known, at_ms = watch(known, from_ms, from_ms + 24 * HOUR_MS, *members, **more)
    return at_ms if known.bake.is_over else None


@pytest.mark.parametrize("beside", [(), (new("dead"),), (new("shell", observes=True),)])
def test_the_time_without_a_running_member_does_not_count(beside):
    known, _ = watch(BAKING, BEGAN_MS, BEGAN_MS + 300_000, new())
    back_ms = BEGAN_MS + HOUR_MS
    left_ms = end_ms(known, back_ms, new("b", back_ms), *beside) - back_ms
    assert 600_000 <= left_ms <= 600_000 + BAKE_MS // 10


@pytest.mark.parametrize("life_ms", [2500, 7900, 60_000, 400_000])
def test_short_lives_add_up_to_between_one_and_two_bake_times(life_ms):
    known, start_ms, lived_ms = BAKING, BEGAN_MS, 0
    while not known.bake.is_over:
        # The store notes when the first master took office after the end of the bake time.
        due_ms = known.bake.ends_at_ms if known.bake_watch else 0
        life = start_ms, start_ms + life_ms
        known, until_ms = watch(known, *life, new("a", start_ms), bake_due_ms=due_ms)
        lived_ms, start_ms = lived_ms + until_ms - start_ms, start_ms + life_ms + 60_000
        assert lived_ms <= 2 * BAKE_MS
    assert lived_ms >= BAKE_MS


def test_a_deploy_that_replaces_every_member_costs_no_time():
    joined_ms = BEGAN_MS + 300_000
    known, _ = watch(BAKING, BEGAN_MS, joined_ms, new())
    known, _ = watch(known, joined_ms, joined_ms, new(), new("b", joined_ms), since_ms=BEGAN_MS)
    assert end_ms(known, joined_ms + 500, new("b", joined_ms)) == BAKE.ends_at_ms


def test_a_gap_hides_no_crash_loop():
    crashes = (
        Crash("a", V("2.0"), 1, BEGAN_MS + 1, BEGAN_MS + 2),
        Crash("b", V("2.0"), BEGAN_MS + 10, BEGAN_MS + 20, BEGAN_MS + 30),
    )
    known = replace(BAKING, bake_watch=BakeWatch(BEGAN_MS + 15))
    back_ms = BEGAN_MS + HOUR_MS
    assert watch(known, back_ms, back_ms, new("c", back_ms), crashes=crashes)[0].upgrade.setback


def test_a_start_in_the_future_moves_nothing():
    assert watch(BAKING, BEGAN_MS, BEGAN_MS + 5000, new("a", HOUR_MS))[0].bake == BAKE


@pytest.mark.parametrize(
    ("other", "is_worker"),
    [
        (with_backlog("b"), False),
        (with_backlog("b", "reports"), False),
        (with_backlog("b", "mail", membership=MembershipState.STANDBY), False),
        (new("b"), False),
        (with_backlog("b", "reports", "mail"), True),
        (with_backlog("b", ""), True),
        (new("b", backlogs=("jobs",)), True),  # release 0.6.0, or a queue without an integration
    ],
)
def test_due_jobs_stop_the_time_unless_a_member_takes_them(other, is_worker):
    assert bool(end_ms(BAKING, BEGAN_MS, with_backlog("a", unattended=DUE), other)) is is_worker


def test_the_time_goes_on_where_it_stood_when_a_worker_joins():
    web, stop_ms = with_backlog("a", unattended=DUE), BEGAN_MS + 300_000
    known, _ = watch(BAKING, BEGAN_MS, stop_ms, with_backlog("a"))
    known, back_ms = watch(known, stop_ms, stop_ms + HOUR_MS, web, since_ms=BEGAN_MS)
    worker = with_backlog("b", "mail", joined_at_ms=back_ms)
    assert end_ms(known, back_ms, web, worker, since_ms=BEGAN_MS) == back_ms + 600_000


def test_why_names_the_queue_and_an_operator_overrules_it():
    web = with_backlog("a", unattended=DUE)
    known, now_ms = watch(BAKING, BEGAN_MS, BEGAN_MS + HOUR_MS, web)
    state = snapshot(known, web, now_ms=now_ms)
    (blocker,) = find_blockers(state, now_ms)
    assert "for 3 due jobs in the queue 'mail' of the backlog 'jobs'" in blocker.evidence
    assert (blocker.is_urgent, blocker.ways[-1].act) == (True, Act.END_BAKE)
    ended = replace(state, record=replace(known, bake=end_bake(state, EndBake("ann")).bake))
    assert next_decision(ended, now_ms, MasterKnowledge()).kind is DecisionKind.FLOOR


def test_a_whole_bake_time_follows_the_hold_of_a_downgrade():
    held = replace(BAKING, hold=Hold("ann", downgrade_note("2.0", ""), BEGAN_MS))
    known, now_ms = watch(held, BEGAN_MS, BEGAN_MS + HOUR_MS, new())
    told = [one.evidence for one in find_blockers(snapshot(known, new(), now_ms=now_ms), now_ms)]
    assert "once the hold has ended, 2.0 gets a whole bake time of 900 s" in told
    assert end_ms(replace(known, hold=None), now_ms, new(), since_ms=BEGAN_MS) == now_ms + BAKE_MS


def test_the_time_runs_during_the_hold_of_an_operator():
    held = replace(BAKING, hold=Hold("ann", "month-end closing", BEGAN_MS))
    assert end_ms(held, BEGAN_MS, new()) == BAKE.ends_at_ms


@pytest.mark.parametrize(
    ("changes", "bake_ms", "is_refused"),
    [
        ({"bake": BAKE}, BAKE_MS, False),
        ({}, BAKE_MS, False),  # the bake time has not begun, or is void
        ({"floor": V("2.0")}, BAKE_MS, True),
        ({}, 0, True),
    ],
)
def test_the_kill_switch_works_until_the_raise_of_a_later_change(changes, bake_ms, is_refused):
    known = replace(BAKING, **{"bake": None, **changes})
    state = snapshot(known, replace(new(), bake_ms=bake_ms, lowest=V("0.9")))
    assert (
        Rule.UPGRADE_UNDER_WAY in [one.rule for one in obstacles(state, V("0.9"))]
    ) is is_refused


def test_the_release_that_was_baking_at_the_kill_switch_is_not_taken_for_a_correction():
    known = record("0.9", hold=Hold("ann", downgrade_note("1.0", ""), BEGAN_MS))
    first, *_ = find_blockers(snapshot(known, new(), now_ms=BEGAN_MS), BEGAN_MS)
    assert "deploy 0.9 or a corrected release" in first.remedy


def test_only_a_worker_for_all_queues_makes_a_count_unnecessary():
    assert takes_everything(snapshot(record(), with_backlog("a", "")), "jobs")
    assert not takes_everything(snapshot(record(), with_backlog("a", "mail")), "jobs")


@pytest.mark.parametrize("bake", [None, Bake(V("2.0"), 0, 1000)])
def test_a_rollback_before_the_raise_says_how_to_keep_the_gate_closed(bake):
    state = snapshot(record(bake=bake), new(ephemeral=True))
    (obstacle,) = rollout_obstacles(state, StartDowngrade(V("1.0"), "ann"))
    assert ("`peerupgrade hold --reason rollback` keeps it" in obstacle.evidence) == (
        bake is not None
    )

"""The master responds to failures in real records; `test_response_rows.py` checks the table."""

import pytest

from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.model.record import Downgrade
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.rollout.catching_up import catch_up_release
from peerupgrade.core.rollout.failures import handle_failed_step, handle_unhealthy
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, are_down, member, record, snapshot, with_dead
from tests.core.rollouts import HEALTHY, NOW_MS, UNKNOWN, at, health, rollout, turn, upgraded, view
from tests.core.turns import back
from tests.support.values import replace

PREPARE, DRAIN, LEAVE, INSTALL, RESTART, VERIFY, RETURN, UNDRAIN = TurnStep
RUNNING, WAITING, FAILED, IN_DOUBT, ENDED, DRAINED = TurnState
OLD, NEW = V("1.0"), V("2.0")
BROKEN = health()
SLOW = Health(HealthState.UNHEALTHY, "latency", by_checks=True)
AUTOMATIC = {"on_unhealthy": OnUnhealthy.ALL}
BACK = {"rollback": True, "last_good": OLD}
GO_BACK = turn(id="3.20", version=OLD, restores=True)


def decide(running, *members, down=(), acting="1.0"):
    shown = view(*members, rollout=running, acting=acting)
    decision = handle_unhealthy(with_dead(shown, down), NOW_MS, are_down(down))
    return decision and decision.record.rollout


def after_step(running, *members, acting="1.0"):
    shown = view(*members, rollout=running, acting=acting)
    return handle_failed_step(shown, running.turns[0], NOW_MS, are_down(())).record.rollout


def response(changed):
    if changed is None:
        return "wait"
    return "pause" if changed.pause else "roll back" if changed.rollback else "go on"


# --- a failed step --------------------------------------------------------------------------------


def test_only_a_release_that_came_too_late_is_said_not_to_be_rolled_back():
    failed = member("a", turn_progress=at(DRAIN, FAILED))
    assert "cannot be" not in after_step(rollout(turn(), **AUTOMATIC), failed).pause.reason
    sick = upgraded("a", 0, health=BROKEN)
    assert "cannot be rolled back" in decide(rollout(**AUTOMATIC), sick, acting="2.0").pause.reason
    restarted = decide(rollout(task="restart", **AUTOMATIC), sick)
    assert "cannot be" not in restarted.pause.reason


def test_a_failed_release_does_not_interrupt_the_other_turns():
    turns = (turn(), turn("b", id="3.11"))
    failed = member("a", "2.0", turn_progress=at(VERIFY, FAILED))
    other = member("b", "2.0", turn_progress=at(VERIFY, turn="3.11"))
    changed = after_step(rollout(*turns, **AUTOMATIC), failed, other)
    assert (response(changed), changed.turn_of("b").interrupts) == ("roll back", 0)


@pytest.mark.parametrize("is_partial", [False, True])
def test_a_member_that_is_left_out_is_restored_only_after_an_install_step(is_partial):
    work = at(INSTALL if is_partial else DRAIN, FAILED, partly_installed=is_partial)
    changed = after_step(rollout(turn(), failures=1), member("a", turn_progress=work))
    assert changed.turns[0].restores == is_partial


def test_a_failed_undoing_is_not_tolerated_like_a_failed_upgrade():
    work = back(INSTALL, FAILED, turn="3.10", undo_began=0, partly_installed=True)
    changed = after_step(rollout(turn(), failures=1), member("a", turn_progress=work))
    assert response(changed) == "pause"


def test_a_failed_install_step_is_not_retried_for_its_prepare_step():
    failed = member("a", turn_progress=back(DRAIN, FAILED, skipped_prepare=True))
    assert response(after_step(rollout(GO_BACK, **BACK), failed)) == "pause"


def test_a_retry_leaves_the_other_turns_alone():
    other = replace(GO_BACK, node="b", id="3.21")
    failed = member("a", turn_progress=back(VERIFY, FAILED, skipped_prepare=True))
    changed = after_step(rollout(GO_BACK, other, **BACK), failed, upgraded("b", 1))
    assert changed.turns == (replace(GO_BACK, attempt=2), other)


def test_a_paused_rollback_does_not_list_the_victims_of_the_bad_release():
    failed = member("a", turn_progress=back(INSTALL, FAILED))
    changed = after_step(rollout(GO_BACK, **BACK), failed, upgraded("b", 1, health=BROKEN))
    assert changed.pause.reason == "a: install failed"


# --- a member that goes back ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("order", "work", "expected"),
    [
        ({}, {}, "roll back"),
        ({"restores": True}, {}, "wait"),
        ({"abandoned": True}, {}, "wait"),
        ({}, {"undo_began": 0}, "wait"),
    ],
)
def test_going_back_without_an_order_shows_that_the_release_has_failed(order, work, expected):
    turned = member("a", turn_progress=back(INSTALL, turn="3.10", **work))
    assert response(decide(rollout(turn(**order), **AUTOMATIC), turned)) == expected


WAITS = upgraded("b", 1, health=BROKEN)
RESTORED = {
    "it has recovered": (back(RETURN, FAILED), {"health": HEALTHY}, (), True),
    "it has not failed": (back(RETURN), {"health": HEALTHY}, (), False),
    "it does not operate yet": (
        back(RETURN, FAILED), {"health": HEALTHY, "operating_revision": 0}, (), False),
    "it stays unhealthy": (back(RETURN), {"health": BROKEN}, (WAITS,), True),
    "nothing is known of its program": (back(RETURN), {"health": UNKNOWN}, (WAITS,), False),
    "it still installs": (back(INSTALL), {"health": BROKEN}, (WAITS,), False),
    "its turn is over": (back(RETURN, DRAINED), {"health": BROKEN}, (WAITS,), False),
    "its install step has failed": (back(INSTALL, FAILED), {}, (WAITS,), False),
    "it has not turned around yet": (at(RETURN, turn="3.20"), {"health": BROKEN}, (WAITS,), False),
    "it is being retried": (back(VERIFY, FAILED, attempt=0), {}, (WAITS,), False),
}  # fmt: skip


@pytest.mark.parametrize("case", RESTORED)
def test_the_turn_of_a_restored_member_is_cut_short_if(case):
    work, state, others, is_cut_short = RESTORED[case]
    restored = member("a", turn_progress=work, **state)
    changed = decide(rollout(GO_BACK, **BACK), restored, *others)
    assert [one.abandoned for one in (changed.turns if changed else ())] == [True] * is_cut_short


def test_a_member_that_undoes_its_installation_is_not_cut_short():
    undoing = member(
        "a", turn_progress=back(RETURN, FAILED, turn="3.10", undo_began=0), health=HEALTHY
    )
    assert decide(rollout(turn()), undoing) is None


def test_an_unprepared_release_that_stays_unhealthy_ends_its_turn_to_get_another():
    failing = member("a", turn_progress=back(RETURN, skipped_prepare=True), health=BROKEN)
    shown = view(failing, rollout=rollout(GO_BACK, **BACK))
    decision = handle_unhealthy(shown, NOW_MS, are_down(()))
    assert decision.record.rollout.turns == (replace(GO_BACK, abandoned=True, restores=False),)
    assert decision.inputs == "a does not work with 1.0, and prepares it unless it recovers"


def test_a_release_that_was_not_prepared_gets_its_time_to_start():
    starting = member("a", turn_progress=back(RETURN, skipped_prepare=True), health=UNKNOWN)
    assert decide(rollout(GO_BACK, **BACK), starting) is None


# --- an outage after the way back (R82) -----------------------------------------------------------

UNATTENDED = {**BACK, "is_ordered": False}
PAUSED = {**UNATTENDED, "pause": Hold("a", "a: return failed", 1)}
STUCK = member("a", turn_progress=back(RETURN, FAILED, may_return=True), health=BROKEN)
GIVEN_UP = replace(STUCK, turn_progress=back(RETURN, DRAINED, may_return=True))
WAITING_IN_TURN = replace(STUCK, turn_progress=back(RETURN, may_return=True))
BACK_TURN, WITNESS = rollout(GO_BACK, **UNATTENDED), member("b", health=BROKEN)
DRAINED_B = member("b", turn_progress=at(RETURN, DRAINED, turn="3.5"))
OUTAGES = {
    "the probes fail here and elsewhere": (BACK_TURN, [WAITING_IN_TURN, WITNESS], True),
    "they fail only here": (BACK_TURN, [WAITING_IN_TURN, DRAINED_B], False),
    "elsewhere only with another release": (
        BACK_TURN, [WAITING_IN_TURN, replace(WITNESS, installed=V("0.9"), ephemeral=True)], False),
    "the program may still be starting": (
        BACK_TURN, [replace(WAITING_IN_TURN, health_since_ms=NOW_MS - 29_000), WITNESS], False),
    "it has not been probed yet": (
        BACK_TURN, [replace(WAITING_IN_TURN, health=UNKNOWN), WITNESS], False),
    "nobody serves": (rollout(GO_BACK, **PAUSED), [STUCK], True),
    "the turn has ended": (rollout(**PAUSED), [GIVEN_UP], True),
    "a neighbour only stands by": (
        rollout(GO_BACK, **PAUSED), [STUCK, member("b", membership=MembershipState.STANDBY)], True),
    "a neighbour serves": (rollout(GO_BACK, **PAUSED), [STUCK, member("b")], False),
    "nothing has failed": (rollout(**UNATTENDED), [GIVEN_UP], False),
    "an operator has paused": (
        rollout(**UNATTENDED, pause=Hold("ann", "", 1)), [GIVEN_UP], False),
    "the rollback was aborted": (
        rollout(pause=PAUSED["pause"], aborted=True, last_good=OLD), [GIVEN_UP], False),
    "the others may still recover": (
        rollout(**PAUSED, turn_ended_at_ms=NOW_MS - 19_000), [GIVEN_UP], False),
    "a retry runs": (rollout(replace(GO_BACK, attempt=2), **PAUSED), [STUCK], False),
    "the newer release had failed here": (
        rollout(**PAUSED, cause="b fails its probes"),
        [replace(STUCK, turn_progress=back(RETURN, DRAINED))], False),
    "the member was skipped": (rollout(**PAUSED, skipped=("a",)), [GIVEN_UP], False),
    "it went back in an earlier rollout": (rollout(**PAUSED, id="3.25"), [GIVEN_UP], False),
}  # fmt: skip


@pytest.mark.parametrize("case", OUTAGES)
def test_the_release_that_last_worked_is_restored_if(case):
    running, members, restores = OUTAGES[case]
    changed = decide(running, *members)
    assert ([one.version for one in changed.turns] if changed else []) == [NEW] * restores


@pytest.mark.parametrize(
    ("how", "returns"),
    [
        ({"is_ordered": True}, False),
        ({"is_ordered": True, "cause": "b fails its probes"}, False),
        ({"is_ordered": False}, True),
        ({"is_ordered": None}, False),
        ({"is_ordered": None, "cause": "b fails its probes"}, True),
        ({"rollback": False, "downgrade": True, "version": OLD}, False),
    ],
)
def test_the_newer_release_returns_only_if_no_person_has_ordered_the_rollback(how, returns):
    assert (decide(rollout(**PAUSED | how), GIVEN_UP) is not None) == returns


@pytest.mark.parametrize(("waited_ms", "attempts"), [(14_000, None), (15_000, [2])])
@pytest.mark.parametrize("step", [RESTART, VERIFY])
def test_a_host_keeps_trying_the_good_release_in_the_pause(step, waited_ms, attempts):
    failed = member("a", turn_progress=back(step, FAILED), changed_at_ms=NOW_MS - waited_ms)
    changed = decide(rollout(GO_BACK, **PAUSED | {"is_ordered": True}), failed)
    assert (changed and changed.pause and [one.attempt for one in changed.turns]) == attempts


@pytest.mark.parametrize(("state", "stays_paused"), [(ENDED, False), (DRAINED, True)])
def test_the_rollback_goes_on_once_that_host_serves(state, stays_paused):
    restored = member("a", turn_progress=back(UNDRAIN, state))
    shown = view(restored, member("b", "2.0"), rollout=rollout(GO_BACK, **PAUSED))
    assert bool(rollout_decision(shown, NOW_MS, ()).record.rollout.pause) == stays_paused


@pytest.mark.parametrize(
    ("work", "ends"),
    [
        (back(VERIFY, FAILED, turn="3.21"), True),
        (back(RETURN, turn="3.21"), True),
        (back(INSTALL, turn="3.21"), False),
        (at(RETURN, DRAINED, turn="3.5"), False),
    ],
)
def test_the_turns_that_only_wait_end_when_a_release_is_restored(work, ends):
    turns = (GO_BACK, replace(GO_BACK, node="b", id="3.21"))
    automatic = rollout(*turns, **PAUSED, cause="b fails its probes")
    changed = decide(automatic, STUCK, member("b", turn_progress=work))
    assert [(one.node, one.abandoned) for one in changed.turns] == [("b", ends), ("a", False)]


def test_a_dead_host_does_not_show_that_the_older_release_fails():
    assert decide(BACK_TURN, WAITING_IN_TURN, WITNESS, down="b") is None


def test_the_pause_after_a_restoration_still_says_what_had_failed():
    assert "(a: return failed)" in decide(rollout(GO_BACK, **PAUSED), STUCK).pause.reason


def test_a_restoration_turns_the_rollback_into_an_upgrade_that_is_not_rolled_back_again():
    running = rollout(GO_BACK, **PAUSED, **AUTOMATIC, cause="b fails its probes")
    changed = decide(replace(running, preparing=(turn("b", id="3.21"),)), STUCK, WITNESS)
    assert (changed.rollback, changed.cause, changed.preparing) == (False, "", ())
    assert (changed.strategy.on_unhealthy, changed.excused) == (OnUnhealthy.PAUSE, ("a", "b"))


def test_a_member_that_has_had_no_turn_has_no_release_to_restore():
    assert decide(rollout(**PAUSED), member("a", health=BROKEN)) is None


# --- a member that fails after its turn -----------------------------------------------------------

BUSY = member("b", turn_progress=at(INSTALL, turn="3.11"))


@pytest.mark.parametrize(
    ("work", "since_ms", "expected"),
    [
        ((DRAIN,), 0, "roll back"),
        ((INSTALL,), 300_000, "wait"),
        ((RETURN,), 9_000, "wait"),
        ((RETURN,), 10_000, "roll back"),
        ((UNDRAIN, ENDED), 0, "wait"),
    ],
)
def test_an_install_step_may_stall_the_upgraded_nodes(work, since_ms, expected):
    busy = member("b", turn_progress=at(*work, turn="3.11"), changed_at_ms=NOW_MS - since_ms)
    running = rollout(turn("b", id="3.11"), **AUTOMATIC)
    assert response(decide(running, upgraded("a", 0, health=BROKEN), busy)) == expected


@pytest.mark.parametrize(("since_ms", "expected"), [(9_000, "wait"), (10_000, "roll back")])
def test_they_get_time_to_recover_after_a_quick_turn(since_ms, expected):
    running = rollout(**AUTOMATIC, turn_ended_at_ms=NOW_MS - since_ms)
    assert response(decide(running, upgraded("a", 0, health=BROKEN))) == expected


BESIDE = rollout(turn("b", id="3.11"))


@pytest.mark.parametrize(
    ("probes", "down", "expected"),
    [(BROKEN, (), "wait"), (SLOW, (), "pause"), (BROKEN, "a", "pause"), (HEALTHY, "a", "pause")],
)
def test_only_failing_probes_wait_for_the_turn_beside_them(probes, down, expected):
    assert response(decide(BESIDE, upgraded("a", 0, health=probes), BUSY, down=down)) == expected


def starting(step=RETURN, name="b", turn="3.11", **changes):
    """A member in its turn whose new release has failed its probes for a long time."""
    changes = {"health": BROKEN, "turn_progress": at(step, turn=turn), **changes}
    return member(name, "2.0", **changes)


@pytest.mark.parametrize("step", [DRAIN, LEAVE, INSTALL, RESTART, VERIFY, RETURN])
def test_two_broken_hosts_pause_a_turn_once_it_has_started_the_release(step):
    changed = decide(BESIDE, upgraded("a", 0, health=BROKEN), starting(step))
    assert response(changed) == ("pause" if step in (VERIFY, RETURN) else "wait")
    assert changed is None or changed.pause.reason.endswith("failed as well: b")


@pytest.mark.parametrize(("coped", "expected"), [(True, "pause"), (None, "wait"), (False, "wait")])
def test_a_broken_old_host_counts_only_if_it_does_not_need_its_peers(coped, expected):
    running = replace(BESIDE, others_coped=coped, excused=())
    assert response(decide(running, member("a", health=BROKEN), starting())) == expected


@pytest.mark.parametrize(
    ("how", "changes"),
    [
        pytest.param({"others_coped": False}, {}, id="needs its peers"),
        pytest.param({}, {"health": UNKNOWN}, id="not probed yet"),
        pytest.param({}, {"health_since_ms": NOW_MS - 15_000}, id="has just started"),
        pytest.param(
            {"turns_done": 1, "turns_duration_ms": 90_000},
            {"health_since_ms": NOW_MS - 100_000},
            id="starts as slowly as on the first host",
        ),
        pytest.param(
            {},
            {"membership": MembershipState.AWAY, "changed_at_ms": NOW_MS - 1000},
            id="its probes have failed during a long restart step",
        ),
        pytest.param({"turn_ended_at_ms": NOW_MS - 1000}, {}, id="another turn has just ended"),
    ],
)
def test_a_slow_start_beside_a_broken_host_is_waited_for(how, changes):
    running = replace(BESIDE, **how)
    assert decide(running, upgraded("a", 0, health=BROKEN), starting(**changes)) is None


def test_a_host_that_goes_back_is_no_second_broken_host():
    going_back = starting(turn_progress=back(VERIFY, turn="3.11", undo_began=0))
    assert decide(BESIDE, upgraded("a", 0, health=BROKEN), going_back) is None


def test_a_later_report_gives_a_host_that_has_returned_no_more_time():
    changed = decide(BESIDE, upgraded("a", 0, health=BROKEN), starting(changed_at_ms=NOW_MS - 1000))
    assert response(changed) == "pause"


def test_two_broken_hosts_wait_for_the_install_step_of_a_third():
    running = rollout(turn("b", id="3.11"), turn("c", id="3.12"))
    members = upgraded("a", 0, health=BROKEN), starting(), starting(INSTALL, "c", "3.12")
    assert decide(running, *members) is None


def test_a_member_that_is_disturbed_does_not_wait_for_a_peer():
    running = replace(BESIDE, others_coped=False, failing_before=())
    assert decide(running, upgraded("a", 0, health=SLOW), BUSY) is None
    disturbed = upgraded("a", 0, health=HEALTHY)
    disturbed = replace(disturbed, process=replace(disturbed.process, failed=19, answered=20))
    assert response(decide(running, disturbed, BUSY)) == "pause"


@pytest.mark.parametrize(
    ("changes", "down", "expected"),
    [({}, (), "wait"), ({}, "a", "pause"), ({"on_probation": True}, (), "pause")],
)
def test_a_program_gets_time_to_recover_unless_it_is_dead_or_on_probation(changes, down, expected):
    sick = upgraded("a", 0, health=BROKEN, health_since_ms=NOW_MS - 1000)
    assert response(decide(rollout(**changes), sick, down=down)) == expected


@pytest.mark.parametrize(
    ("turns", "other", "expected"),
    [
        ((), member("b", "2.0"), "pause"),
        ((), member("b", "2.0", health=BROKEN), "wait"),
        ((replace(GO_BACK, node="b", id="3.21"),), member("b", "2.0"), "wait"),
    ],
)
def test_a_downgraded_member_is_not_judged_while_the_newer_release_may_harm_it(
    turns, other, expected
):
    sick = member("a", turn_progress=back(UNDRAIN, ENDED), health=SLOW)
    assert response(decide(rollout(*turns, downgrade=True, version=OLD), sick, other)) == expected


@pytest.mark.parametrize(("ago_ms", "expected"), [(1000, "wait"), (600_000, "pause")])
def test_a_program_that_needs_its_peers_gets_a_limited_time_after_their_turns(ago_ms, expected):
    running = rollout(others_coped=False, turn_ended_at_ms=NOW_MS - ago_ms)
    assert response(decide(running, upgraded("a", 0, health=BROKEN))) == expected


# --- a bystander ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("step", "failing_ms", "expected", "interrupts"),
    [
        (VERIFY, 20_000, "roll back", 1),
        (VERIFY, 19_000, "wait", None),
        (INSTALL, 20_000, "wait", None),
        (DRAIN, 20_000, "wait", None),
    ],
)
def test_a_bystander_ends_the_first_turn_once_the_release_may_be_the_cause(
    step, failing_ms, expected, interrupts
):
    running = rollout(turn(), excused=(), others_coped=True, **AUTOMATIC)
    bystander = member("b", health=BROKEN, health_since_ms=NOW_MS - failing_ms)
    changed = decide(running, member("a", turn_progress=at(step)), bystander)
    assert (response(changed), changed and changed.turns[0].interrupts) == (expected, interrupts)


# --- the release for a late host (R84) ------------------------------------------------------------


def test_a_late_host_waits_for_a_verified_store_and_for_a_downgrade():
    shown = snapshot(record("2.0"), member("b", "2.0"))
    assert catch_up_release(shown) == NEW
    assert catch_up_release(replace(shown, identity="another")) is None
    assert catch_up_release(snapshot(record(None), member("b", "2.0"))) is None
    lowering = record("2.0", downgrade=Downgrade(OLD, "ann", "", 1))
    assert catch_up_release(replace(shown, record=lowering)) is None


def test_a_late_host_installs_nothing_in_a_freeze():
    frozen = record("2.0", freezes=(Freeze("always", 0, 2 * NOW_MS, "ann", "sale"),))
    assert catch_up_release(snapshot(frozen, member("b", "2.0"))) is None


def test_a_late_host_does_not_get_the_release_that_a_rollout_still_tries():
    assert catch_up_release(view(upgraded("b", 1), rollout=rollout(last_good=OLD))) == OLD


def test_a_restart_does_not_change_the_release_for_a_late_host():
    restart = rollout(task="restart", version=V("2.0"), last_good=NEW)
    members = (member("b", "2.1"), member("c", "2.1"))
    idle = catch_up_release(snapshot(record("2.0"), *members))
    assert catch_up_release(snapshot(record("2.0", rollout=restart), *members)) == idle == V("2.1")


@pytest.mark.parametrize(("acting", "release"), [("2.0", None), ("1.0", OLD), ("0.9", OLD)])
def test_a_late_host_gets_the_release_of_a_downgrade_once_that_may_serve(acting, release):
    shown = view(member("b", "2.0"), rollout=rollout(downgrade=True, version=OLD), acting=acting)
    assert catch_up_release(shown) == release

"""A node with real records does what its turn requires; `test_turn_rows.py` checks the table."""

import pytest

from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.effects import CallStore, TurnStepOrder
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.messages.replies import View
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Health, HealthState, MembershipState, ProcessReport
from peerupgrade.core.model.notes import PREPARE_NOTE
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.rollout.turn_states import Course, state_of
from tests.core.builders import V, record
from tests.core.rollouts import HEALTHY, UNKNOWN, at, ended, health, rollout, turn
from tests.core.turns import (
    NOW_S,
    TURN,
    back,
    does,
    lagging,
    late,
    node,
    partial,
    prepared,
    saves,
    says,
    task,
    unheard,
)
from tests.support.values import replace

PREPARE, DRAIN, LEAVE, INSTALL, RESTART, VERIFY, RETURN, UNDRAIN = TurnStep
RUNNING, WAITING, FAILED, IN_DOUBT, ENDED, DRAINED = TurnState
SERVING, STANDBY, AWAY = MembershipState
OLD, NEW = V("1.0"), V("2.0")
BROKEN = health()
SLOW = Health(HealthState.UNHEALTHY, "latency", by_checks=True)

ABORTED, ROLLED_BACK = turn(abandoned=True), turn(abandoned=True, restores=True)
RETRIED, RESTARTS = turn(attempt=2), turn(version=OLD, task="restart")
GO_BACK = turn(id="3.20", version=OLD, restores=True)
IN_ROLLBACK = {"rollback": True, "last_good": OLD}
AUTOMATIC = {"on_unhealthy": OnUnhealthy.ALL}
UPGRADED = at(UNDRAIN, ENDED)


# --- beginning ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("made", "sentence"),
    [
        (node, "Upgrading this node from 1.0 to 2.0."),
        (lambda: node(UPGRADED, GO_BACK, "2.0"), "Rolling this node back from 2.0 to 1.0."),
        (lambda: node(None, RESTARTS), "Running the task 'restart' on this node."),
        (lambda: node(at(RETURN), ROLLED_BACK, "2.0"), "Rolling this node back from 2.0 to 1.0."),
        (lambda: node(partial(INSTALL, FAILED), ROLLED_BACK), "Rolling this node back to 1.0."),
        (lambda: lagging(None), "This node has missed a rollout. Upgrading it from 1.0 to 2.0."),
    ],
)
def test_the_log_says_where_a_node_is_heading(made, sentence):
    assert says(made()) == [sentence]


def test_a_turn_waits_until_that_very_turn_is_on_disk():
    made = node()
    given = made.membership.view.record
    made.membership.view = View(replace(given, rollout=rollout(turn(id="3.11"))), "server")
    assert does(made) == "nothing"


@pytest.mark.parametrize(
    ("failures", "probes", "state", "begins"),
    [
        (0, BROKEN, SERVING, False),
        (1, HEALTHY, SERVING, False),
        (1, BROKEN, SERVING, True),
        (1, BROKEN, AWAY, False),
    ],
)
def test_a_node_that_does_not_operate_begins_only_if_its_program_cannot_switch(
    failures, probes, state, begins
):
    made = node(health=probes, state=state)
    made.membership.switch.version, made.membership.switch.failures = None, failures
    assert (saves(made) is not None) == begins


def test_no_turn_begins_without_a_store_or_a_registration():
    assert does(node(is_cut_off=True)) == "nothing"
    made = node()
    made.membership.registration.registered = False
    assert does(made) == "nothing"


def test_a_task_keeps_a_release_that_was_installed_since_it_was_ordered():
    work = saves(node(None, RESTARTS, "1.5"))
    assert (work.version, work.before, work.step) == (V("1.5"), V("1.5"), DRAIN)


def test_a_newer_release_is_no_reason_to_leave_out_a_downgrade():
    work = saves(node(None, GO_BACK, "2.0", within={"downgrade": True}))
    assert (work.state, work.before) == (RUNNING, NEW)


def test_a_newer_release_does_not_excuse_a_partial_install():
    work = saves(node(partial(UNDRAIN, ENDED, turn="3.5"), TURN, "3.0"))
    assert (work.state, work.before) == (RUNNING, OLD)


def test_a_turn_that_is_rolled_back_before_it_begins_ends_as_no_rollback():
    work = saves(node(None, ROLLED_BACK))
    assert (work.state, work.restores, work.partly_installed) == (ENDED, False, False)


def test_a_needless_turn_leaves_a_serving_node_serving():
    assert does(node(replace(UPGRADED, turn="3.5"), TURN, "2.0")) == "drain ended 2.0"


def test_a_failed_verify_step_is_remembered_into_the_next_turn():
    last = at(UNDRAIN, ENDED, turn="3.5", verify_failure="503")
    assert saves(node(last, RESTARTS, "2.0")).verify_failure == "503"


@pytest.mark.parametrize(
    ("last", "order", "installed", "acting", "before"),
    [
        (UPGRADED, turn(id="3.30", task="restart"), "2.0", "1.0", "1.0"),
        (UPGRADED, turn(id="3.30", task="restart"), "2.5", "1.0", "2.5"),
        (back(UNDRAIN, ENDED), turn(id="3.30", task="restart"), "1.0", "1.0", "1.0"),
        (UPGRADED, turn(id="3.30", version=V("3.0")), "2.0", "1.0", "2.0"),
        (back(UNDRAIN, ENDED, partly_installed=True), turn(id="3.30"), "1.5", "1.0", "1.0"),
        (partial(UNDRAIN, ENDED), turn(id="3.30", version=V("3.0")), "2.0", "2.0", "2.0"),
    ],
)
def test_a_turn_notes_the_release_to_return_to(last, order, installed, acting, before):
    assert saves(node(last, order, installed, acting=acting)).before == V(before)


@pytest.mark.parametrize(
    ("order", "probes", "stops_first", "may_return"),
    [
        (GO_BACK, BROKEN, True, False),
        (GO_BACK, SLOW, False, True),
        (GO_BACK, UNKNOWN, False, True),
        (turn(id="3.20", version=V("3.0")), BROKEN, False, False),
    ],
)
def test_only_a_broken_program_is_stopped_first_and_never_restored(
    order, probes, stops_first, may_return
):
    work = saves(node(UPGRADED, order, "2.0", health=probes))
    assert (work.stops_first, work.may_return) == (stops_first, may_return)


def test_nor_is_a_partial_install_restored_or_a_release_that_fails_its_requests():
    assert not saves(node(partial(UNDRAIN, ENDED), GO_BACK, "2.0")).may_return
    made = node(UPGRADED, GO_BACK, "2.0")
    made.membership.process = ProcessReport(failed=19, answered=20)
    assert not saves(made).may_return


def test_a_turn_that_is_known_only_by_gossip_does_not_begin():
    made = node()
    made.membership.learned_by_gossip = True
    assert (does(node()), does(made)) == ("drain running 2.0", "nothing")


# --- steps ----------------------------------------------------------------------------------------

BESIDE = {"takes_over": True}
STEPS = {
    "an undisturbed takeover runs": (at(RESTART), TURN, "1.0", BESIDE, "run"),
    "a takeover that was given up does not": (
        at(RESTART), ABORTED, "1.0", BESIDE, "return running 2.0"),
    "unless it has happened": (at(RESTART), ABORTED, "2.0", BESIDE, "run"),
    "or the old program was stopped first": (
        at(RESTART, stops_first=True), ABORTED, "1.0", BESIDE, "run"),
    "without takeovers, an installed release starts": (at(RESTART), ABORTED, "1.0", {}, "run"),
    "a restart that was given up does not take over": (
        task(RESTART), ABORTED, "1.0", BESIDE, "return running 1.0"),
    "another task runs to its end": (
        task(RESTART, name="vacuum"), ABORTED, "1.0", BESIDE, "run"),
    "so does an installation": (
        at(INSTALL), ABORTED, "1.0", {**BESIDE, "is_running": True}, "nothing"),
    "a drain that waits goes on waiting": (
        at(DRAIN, note="a budget"), TURN, "1.0", {"is_running": True}, "nothing"),
    "a verify step that this process has begun runs": (at(VERIFY), ABORTED, "2.0", {}, "run"),
    "a rollback waits for the running step": (
        partial(INSTALL), ROLLED_BACK, "1.0", {"is_running": True}, "nothing"),
    "a turn that goes back anyway does not turn around": (
        partial(INSTALL), turn(restores=True), "1.0", {}, "run"),
    "a task by hand waits for a restart": (
        task(RESTART, WAITING), TURN, "1.0", {}, "nothing"),
    "an untried release is undone": (
        partial(RESTART, FAILED), ABORTED, "1.0", BESIDE, "leave running 1.0"),
    "also before its first step, if the old program was to be stopped": (
        partial(LEAVE, stops_first=True), ABORTED, "1.0", BESIDE, "leave running 1.0"),
    "but not if nothing was installed": (at(LEAVE), ABORTED, "1.0", BESIDE, "return running 2.0"),
    "nor after its takeover": (
        partial(VERIFY, FAILED), ABORTED, "2.0", BESIDE, "return running 2.0"),
    "nor in a task": (
        task(LEAVE, partly_installed=True), ABORTED, "1.0", BESIDE, "return running 1.0"),
    "nor below the acting version": (
        partial(RESTART, FAILED), ABORTED, "1.0", {**BESIDE, "acting": "1.5"},
        "return running 2.0"),
    "a partial install waits for the operator": (
        partial(INSTALL, FAILED), TURN, "2.0", {}, "nothing"),
    "so does its failed repair": (
        back(INSTALL, FAILED, replaces_half=True), GO_BACK, "2.0", {}, "nothing"),
    "a late recovery alone ends no turn": (
        at(RETURN, FAILED), TURN, "2.0", {"health": HEALTHY}, "nothing"),
    "an abandoned node that has recovered gets work": (
        at(RETURN, FAILED), ABORTED, "2.0", {"health": HEALTHY}, "undrain running 2.0"),
    "one that has not stays drained": (
        at(RETURN, FAILED), ABORTED, "2.0", {"health": BROKEN}, "return drained 2.0"),
    "a healthy one does not go on with another step": (
        at(DRAIN, FAILED), ABORTED, "1.0", {"health": HEALTHY}, "return running 2.0"),
    "an abandoned node waits for a verdict on its program": (
        at(RETURN), ABORTED, "2.0", {"health": UNKNOWN}, "nothing"),
    "a drained node waits for a healthy program": (
        at(RETURN, DRAINED), None, "2.0", {"health": BROKEN}, "nothing"),
    "and then does not wait": (
        at(RETURN, DRAINED), None, "2.0", {"health": HEALTHY}, "undrain running 2.0"),
    "a node that is too old fails its return": (
        at(RETURN), TURN, "1.0", {"state": STANDBY, "acting": "1.5"}, "return failed 2.0"),
    "or ends its abandoned turn": (
        at(RETURN), ABORTED, "1.0", {"state": STANDBY, "acting": "1.5"}, "return drained 2.0"),
    "one that stands by for another reason waits": (
        at(RETURN), TURN, "2.0", {"state": STANDBY}, "nothing"),
    "an install step by hand is not needed if the release is there": (
        at(LEAVE), TURN, "2.0", {"installs": False}, "install running 2.0"),
    "a task by hand needs the operator for one step only": (
        task(RESTART, WAITING), TURN, "1.0", {"restarts": False, "was_restarted": True},
        "verify running 1.0"),
    "a retry verifies again if the release is there": (
        at(VERIFY, FAILED), RETRIED, "2.0", {}, "verify running 2.0"),
    "and otherwise installs again": (
        at(VERIFY, FAILED), RETRIED, "1.5", {}, "install running 2.0"),
    "a retry of the drain step drains, even on a node that is too old": (
        at(DRAIN, FAILED), RETRIED, "1.0", {"state": STANDBY, "acting": "1.5"},
        "drain running 2.0"),
}  # fmt: skip


@pytest.mark.parametrize("case", STEPS)
def test_the_next_step(case):
    work, order, installed, traits, expected = STEPS[case]
    assert does(node(work, order, installed, **traits)) == expected


def test_a_node_is_not_undrained_before_it_knows_the_acting_version():
    made = node(at(RETURN), TURN, "2.0")
    made.membership.switch.version = None
    assert does(made) == "nothing"


@pytest.mark.parametrize(("probes", "pauses"), [(HEALTHY, True), (BROKEN, False)])
def test_the_pause_after_a_failed_undrain_step_begins_once_the_program_works(probes, pauses):
    made = node(at(UNDRAIN, DRAINED), None, "2.0", health=probes)
    assert bool(made.reconcile(NOW_S)) == pauses


def test_without_a_store_a_healthy_program_gets_no_work_before_it_may_serve():
    made = node(at(RETURN, FAILED), ABORTED, "2.0", state=AWAY, health=HEALTHY, is_cut_off=True)
    assert does(made) == "return drained 2.0"


def test_only_the_store_decides_that_a_release_is_too_old():
    made = node(at(RETURN), TURN, "1.0", state=SERVING, acting="1.5")
    made.membership.switch.version = None
    assert does(made) == "nothing"  # the store has yet to put it on standby


def test_checks_alone_do_not_keep_a_node_from_returning():
    made = node(at(RETURN), TURN, "2.0")
    made.membership.health = SLOW  # from an earlier rollout; nothing probes this program
    assert does(made) == "undrain running 2.0"


def test_a_node_asks_for_its_admission_once():
    made = node(at(RETURN), TURN, "2.0", state=AWAY)
    assert [type(one) for one in made.reconcile(NOW_S)] == [CallStore]
    made.membership.registration.admit_again = False  # the store has refused
    made.reconcile(NOW_S)
    assert not made.membership.registration.admit_again


def test_an_admission_is_withdrawn_only_for_another_installation():
    made = node(at(RETURN), TURN, "2.0", state=AWAY, is_cut_off=True)
    made.membership.state, made.membership.registration.admit_again = NodeState.STARTING, True
    assert does(made) == "undrain running 2.0"
    assert made.membership.registration.admit_again


def test_a_late_result_of_another_step_is_ignored():
    made = node(at(INSTALL), is_running=True)
    assert made.step_ended(NOW_S, TurnStepOrder(at(DRAIN)), StepOutcome.DONE, "") == []
    assert made.preparation.ended(NOW_S, TurnStepOrder(at(PREPARE)), StepOutcome.DONE, "") == []


@pytest.mark.parametrize(
    ("outcome", "note", "failure"),
    [
        (StepOutcome.FAILED, "503", "503"),
        (StepOutcome.FAILED, "", "it has failed"),
        (StepOutcome.UNKNOWN, "", "earlier"),
        (StepOutcome.DONE, "", ""),
    ],
)
def test_a_verify_step_leaves_its_verdict(outcome, note, failure):
    made = node(at(VERIFY, verify_failure="earlier"), TURN, "2.0")
    assert saves(made, outcome, note).verify_failure == failure


@pytest.mark.parametrize(
    ("work", "installed", "state", "is_partial"),
    [
        (partial(VERIFY), "2.0", RUNNING, False),
        (partial(VERIFY), "1.5", FAILED, True),
        (task(VERIFY, partly_installed=True), "1.0", RUNNING, True),
    ],
)
def test_only_a_verified_installation_is_complete(work, installed, state, is_partial):
    work = saves(node(work, TURN, installed), StepOutcome.DONE)
    assert (work.state, work.partly_installed) == (state, is_partial)


def test_an_interrupted_installation_that_has_left_a_third_version_is_completed():
    made = node(partial(INSTALL), ABORTED, "1.5", was_restarted=True)
    assert saves(made, StepOutcome.NOT_DONE) is None  # it saves the same step again
    assert made.membership.saving


def test_a_lost_program_is_not_replaced_on_hearsay():
    paused = {"pause": Hold("a", "restart failed", 1)}
    for by_gossip, expected in ((False, "leave running 1.0"), (True, "nothing")):
        made = node(partial(RESTART, FAILED), TURN, within=paused, takes_over=True)
        made.prober.supervision, made.membership.learned_by_gossip = object(), by_gossip
        assert does(made) == expected


def test_gossip_delays_only_a_step_that_turns_a_node_around():
    made = node(at(INSTALL))
    made.membership.learned_by_gossip = True
    assert does(made) == "run"


def test_a_retry_comes_before_the_undoing_of_a_lost_program():
    paused = {"pause": Hold("b", "restart failed", 1)}
    made = node(partial(RESTART, FAILED), RETRIED, within=paused, takes_over=True)
    made.prober.supervision = object()
    assert does(made) == "restart running 2.0"


def test_a_drained_node_goes_on_to_leave():
    assert saves(node(at(DRAIN)), StepOutcome.DONE).step is LEAVE


def test_the_failure_of_another_step_is_not_noted_as_that_of_the_verify_step():
    assert saves(node(at(DRAIN)), StepOutcome.FAILED, "no route").verify_failure == ""


def test_the_first_undrain_after_a_recovery_is_not_counted_as_a_retry():
    work = saves(node(at(RETURN, DRAINED), None, "2.0", state=SERVING, health=HEALTHY))
    assert (work.step, work.attempt) == (UNDRAIN, 1)


def test_a_node_that_returns_early_keeps_the_output_of_its_failed_step():
    work = saves(node(at(DRAIN, FAILED, note="no route"), ABORTED))
    assert (work.step, work.note) == (RETURN, "no route")


def test_probes_that_have_not_answered_in_time_are_not_said_to_fail():
    made = node(at(RETURN), TURN, "2.0", state=SERVING, health=UNKNOWN)
    made._attempt = replace(made._attempt, waits_until_s=NOW_S)
    assert "its probes have not answered yet" in saves(made).note


# --- turning around -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("work", "installed", "interrupts", "exits", "may_return"),
    [
        (at(RETURN), "2.0", 0, 0, True),
        (at(RETURN), "2.0", 0, 1, False),
        (partial(VERIFY, FAILED), "2.0", 0, 0, False),
        (partial(VERIFY, FAILED), "2.0", 1, 0, True),
        (partial(VERIFY, IN_DOUBT), "2.0", 0, 0, True),
        (at(UNDRAIN, FAILED), "2.0", 0, 0, True),
        (partial(INSTALL, FAILED), "2.0", 0, 0, False),
        (partial(INSTALL, FAILED), "1.0", 0, 0, False),
    ],
)
def test_a_release_may_return_unless_it_was_seen_to_fail(
    work, installed, interrupts, exits, may_return
):
    made = node(work, replace(ROLLED_BACK, interrupts=interrupts), installed)
    made.prober.exits = exits
    assert saves(made).may_return == may_return


def test_a_node_that_undoes_turns_around_only_for_another_release():
    undoing = back(
        INSTALL, FAILED, turn="3.10", version=V("1.5"), undo_began=0, partly_installed=True
    )
    work = saves(node(undoing, ROLLED_BACK, "1.5", within=IN_ROLLBACK))
    assert (work.version, work.may_return) == (OLD, False)
    assert does(node(undoing, ROLLED_BACK, "1.5", within={"rollback": True})) == "nothing"


def test_a_rollback_keeps_its_course_if_the_last_good_release_changes():
    work = back(INSTALL, turn="3.10", version=V("1.5"), partly_installed=True)
    assert does(node(work, ROLLED_BACK, "2.0", within=IN_ROLLBACK)) == "run"


def test_a_master_of_an_older_release_gets_back_what_the_node_had():
    work = saves(node(at(RETURN, before=V("1.5")), ROLLED_BACK, "2.0", within={"rollback": True}))
    assert work.version == V("1.5")


def test_an_undoing_outlasts_the_retries_and_interruptions_before_it():
    order = turn(abandoned=True, attempt=4, interrupts=2)
    work = saves(node(partial(RESTART, FAILED), order, takes_over=True))
    assert (work.attempt, work.undo_began) == (5, 2)


@pytest.mark.parametrize(("given_up", "version"), [((), "1.5"), ((V("1.5"),), "1.0")])
def test_a_partial_install_is_not_replaced_by_a_rejected_release(given_up, version):
    made = node(
        partial(INSTALL, FAILED, before=V("1.5")), ABORTED, "2.0", within={"last_good": OLD}
    )
    disk = made.membership.disk
    last = ended("1.5", given_up=given_up)
    disk.saved = replace(disk.saved, record=replace(disk.saved.record, rollout_end=last))
    assert saves(made).version == V(version)


def test_a_repair_that_starts_over_without_an_order_is_not_abandoned():
    work = back(INSTALL, FAILED, replaces_half=True, partly_installed=True)
    again = saves(node(work, None, "2.0", was_restarted=True))
    assert not again.is_abandoned(None)


def test_a_rollback_that_is_undone_to_the_same_release_remains_a_rollback():
    failed = back(RESTART, FAILED, turn="3.10", before=OLD, partly_installed=True)
    work = saves(node(failed, ABORTED, takes_over=True))
    assert (work.step, work.version, work.is_restoring) == (LEAVE, OLD, True)


def test_a_retry_prepares_a_release_that_was_installed_unprepared_before_a_restart():
    failed = back(VERIFY, FAILED, is_unprepared=True)
    work = saves(node(failed, replace(GO_BACK, attempt=2), prepares=True, was_restarted=True))
    assert (work.step, work.note) == (LEAVE, PREPARE_NOTE)


@pytest.mark.parametrize(("installed", "is_unprepared"), [("1.0", True), ("2.0", False)])
def test_an_abandoned_second_attempt_leaves_the_files_of_the_first(installed, is_unprepared):
    order = replace(GO_BACK, abandoned=True, restores=False)
    work = saves(node(back(LEAVE, note=PREPARE_NOTE), order, installed, prepares=True))
    assert (work.step, work.is_unprepared) == (RETURN, is_unprepared)


def test_a_node_that_undoes_to_the_last_good_release_keeps_its_course():
    undoing = back(INSTALL, turn="3.10", undo_began=0, partly_installed=True)
    assert does(node(undoing, ROLLED_BACK, "2.0", within=IN_ROLLBACK)) == "run"


@pytest.mark.parametrize(
    ("work", "restores"),
    [
        (partial(RESTART, FAILED), True),
        (back(RESTART, FAILED, turn="3.10", partly_installed=True), False),
    ],
    ids=["an upgrade", "a rollback"],
)
def test_an_undoing_reverses_the_direction_of_the_turn(work, restores):
    undoing = saves(node(work, ABORTED, str(work.before), takes_over=True))
    assert (undoing.version, undoing.restores) == (work.before, restores)


# --- getting the release (R76) --------------------------------------------------------------------

NEVER_HAD = at(LEAVE, before=V("1.5"))


@pytest.mark.parametrize(
    ("traits", "expected"),
    [
        ({"prepares": True}, "return running 2.0"),
        ({"prepares": True, "health": SLOW}, "return running 2.0"),
        ({"prepares": True, "health": UNKNOWN}, "return running 2.0"),
        ({"prepares": True, "health": BROKEN}, "leave running 1.0"),
        ({"prepares": True, "oldest": OLD}, "return running 2.0"),
        ({"prepares": True, "oldest": OLD, "asks_version": True}, "leave running 1.0"),
        ({"prepares": False}, "leave running 1.0"),
    ],
)
def test_a_working_node_turns_around_only_for_a_release_that_it_has(traits, expected):
    assert does(node(NEVER_HAD, ROLLED_BACK, "1.5", within=IN_ROLLBACK, **traits)) == expected


@pytest.mark.parametrize(("id_", "note"), [("3.15", ""), ("3.5", PREPARE_NOTE)])
def test_a_prepare_step_of_an_earlier_rollout_does_not_count(id_, note):
    made = prepared(node(None, GO_BACK, "2.0", prepares=True), turn=id_)
    assert saves(made).note == note


@pytest.mark.parametrize("only_checks", [False, True])
def test_a_second_attempt_needs_a_prepare_step_that_fetches(only_checks):
    traits = {"prepare_only_checks": only_checks, "asks_version": not only_checks}
    work = saves(node(UPGRADED, GO_BACK, "2.0", prepares=True, **traits))
    assert (work.note, work.skipped_prepare) == ("", not only_checks)
    assert work.is_unprepared == (not only_checks)


def test_a_task_has_nothing_to_prepare():
    work = saves(node(None, RESTARTS, prepares=True, oldest=OLD))
    assert (work.note, work.skipped_prepare) == ("", False)


@pytest.mark.parametrize(("probes", "state"), [(HEALTHY, FAILED), (BROKEN, RUNNING)])
def test_after_a_failed_prepare_step_only_a_broken_node_goes_on(probes, state):
    made = node(back(DRAIN, note=PREPARE_NOTE), GO_BACK, "2.0", prepares=True, health=probes)
    assert saves(prepared(made, FAILED, "3.20")).state is state


@pytest.mark.parametrize(
    ("work", "result", "step", "note"),
    [
        (back(RESTART, FAILED, skipped_prepare=True), None, LEAVE, PREPARE_NOTE),
        (back(RESTART, FAILED), FAILED, LEAVE, PREPARE_NOTE),
        (back(RESTART, FAILED), ENDED, RESTART, ""),
        (back(DRAIN, FAILED), FAILED, DRAIN, PREPARE_NOTE),
        (back(DRAIN, FAILED), ENDED, DRAIN, ""),
        (back(DRAIN, FAILED), None, DRAIN, PREPARE_NOTE),  # the agent has restarted since
        (back(DRAIN, FAILED, skipped_prepare=True), None, DRAIN, PREPARE_NOTE),  # it works again
        (back(UNDRAIN, FAILED), FAILED, UNDRAIN, ""),
    ],
)
def test_a_retry_prepares_if_the_lack_of_that_may_be_the_cause(work, result, step, note):
    made = node(work, replace(GO_BACK, attempt=2), prepares=True)
    again = saves(prepared(made, result) if result else made)
    assert (again.step, again.note) == (step, note)


def test_a_skipped_node_does_not_try_a_second_time():
    made = node(
        back(INSTALL, skipped_prepare=True), replace(GO_BACK, abandoned=True, restores=False)
    )
    assert saves(made, StepOutcome.FAILED).state is FAILED


def test_a_release_that_has_come_up_needs_no_second_turn():
    assert not saves(node(back(RETURN, skipped_prepare=True), GO_BACK)).skipped_prepare


@pytest.mark.parametrize(
    ("last", "version", "expected"),
    [
        (back(RETURN, DRAINED, skipped_prepare=True), OLD, (RUNNING, PREPARE_NOTE, NEW)),
        (back(RETURN, DRAINED), OLD, (DRAINED, "", OLD)),
        (back(RETURN, DRAINED, skipped_prepare=True), V("3.0"), (RUNNING, "", OLD)),
    ],
)
def test_a_second_turn_prepares_the_release_that_has_not_come_up(last, version, expected):
    order = turn(id="3.30", version=version, restores=version == OLD)
    work = saves(node(last, order, prepares=True, health=BROKEN))
    assert (work.state, work.note, work.before) == expected


@pytest.mark.parametrize(
    ("within", "version", "probes", "runs"),
    [
        ({"downgrade": True}, OLD, BROKEN, False),
        ({"downgrade": True}, V("1.9"), BROKEN, True),
        ({"downgrade": True}, OLD, HEALTHY, True),
        ({}, OLD, BROKEN, True),
        (IN_ROLLBACK, OLD, HEALTHY, True),
        (IN_ROLLBACK, OLD, SLOW, True),
        (IN_ROLLBACK, OLD, BROKEN, False),
        ({**IN_ROLLBACK, "prepare_waived": ("a",)}, OLD, HEALTHY, False),
        ({"downgrade": True, "prepare_waived": ("a",)}, V("1.9"), HEALTHY, False),
        (IN_ROLLBACK, V("0.9"), HEALTHY, True),
    ],
)
def test_an_order_to_prepare_is_answered_at_once_only_for_a_release_to_go_back_to(
    within, version, probes, runs
):
    within = {**within, "preparing": (turn(id="3.20", version=version),)}
    made = node(UPGRADED, None, "2.0", within=within, prepares=True, health=probes)
    made.preparation.reconcile()
    assert (made.preparation.running is not None) == runs


@pytest.mark.parametrize(
    ("version", "only_checks", "runs"),
    [(OLD, False, False), (V("0.9"), False, True), (OLD, True, True)],
)
def test_a_version_probe_spares_a_downgrade_only_the_download_of_the_previous_release(
    version, only_checks, runs
):
    within = {"downgrade": True, "preparing": (turn(id="3.20", version=version),)}
    traits = {"prepares": True, "asks_version": True, "prepare_only_checks": only_checks}
    made = node(UPGRADED, None, "2.0", within=within, oldest=V("0.5"), **traits)
    made.preparation.reconcile()
    assert (made.preparation.running is not None) == runs


@pytest.mark.parametrize(
    ("work", "takes_over", "note"),
    [
        (partial(INSTALL, FAILED), False, ""),
        (partial(RESTART), True, ""),
        (partial(RESTART, FAILED), False, ""),
        (at(RETURN, FAILED), False, ""),
        (partial(VERIFY, FAILED), False, PREPARE_NOTE),
    ],
)
def test_a_node_turns_around_unprepared_only_if_the_new_release_has_not_come_up(
    work, takes_over, note
):
    traits = {"prepares": True, "takes_over": takes_over}
    turned = saves(node(work, ROLLED_BACK, "2.0", within=IN_ROLLBACK, **traits))
    assert (turned.version, turned.note, turned.is_unprepared) == (OLD, note, not note)


@pytest.mark.parametrize("work", [partial(RESTART), at(RETURN), at(UNDRAIN)])
@pytest.mark.parametrize("outcome", [StepOutcome.DONE, StepOutcome.FAILED])
def test_a_node_whose_new_release_works_prepares_before_it_turns_around(work, outcome):
    made = node(work, ROLLED_BACK, "2.0", within=IN_ROLLBACK, prepares=True)
    (run,) = made.reconcile(NOW_S)
    assert (run.order.progress.step, run.order.progress.version) == (PREPARE, OLD)
    assert made.reconcile(NOW_S) == []
    made.preparation.ended(NOW_S, run.order, outcome, "")
    made.reconcile(NOW_S)
    after = made.membership.disk.newest.turn_progress
    assert after.version == (OLD if outcome is StepOutcome.DONE else NEW)
    assert not after.is_unprepared


def test_a_program_that_only_its_turn_has_stopped_is_started_after_a_failed_prepare_step():
    traits = {"prepares": True, "health": BROKEN}
    made = node(partial(RESTART), ROLLED_BACK, "2.0", within=IN_ROLLBACK, **traits)
    prepared(made, FAILED, "3.10").reconcile(NOW_S)
    assert made.running.progress.version == NEW


@pytest.mark.parametrize("traits", [{"health": BROKEN}, {"asks_version": True}])
def test_a_node_always_prepares_a_release_that_it_has_never_had(traits):
    assert saves(node(None, GO_BACK, "2.0", prepares=True, **traits)).note == PREPARE_NOTE


def test_a_failed_prepare_step_of_this_rollout_does_not_let_a_working_node_go():
    made = prepared(node(UPGRADED, GO_BACK, "2.0", prepares=True), FAILED)
    assert saves(made).note == PREPARE_NOTE


def test_a_node_has_had_a_release_from_before_its_last_upgrade():
    made = node(at(UNDRAIN, ENDED, before=V("1.5")), None, "2.0", oldest=OLD)
    assert made.preparation.has_had(OLD)


@pytest.mark.parametrize("doubt", ["unverified", "unregistered"])
def test_an_order_to_prepare_counts_only_from_a_store_that_knows_the_node(doubt):
    made = node(None, None, within={"preparing": (TURN,)}, prepares=True)
    own = made.membership
    own.view = replace(own.view, identity="another" if doubt == "unverified" else "server")
    own.registration.registered = doubt == "unverified"
    assert made.preparation.reconcile() == []


def test_a_prepare_step_goes_on_while_the_store_is_unverified():
    made = node(None, None, within={"preparing": (TURN,)}, prepares=True)
    made.preparation.reconcile()
    made.membership.view = replace(made.membership.view, identity="another")
    assert made.preparation.reconcile() == []


def test_a_prepare_step_that_succeeds_while_it_is_stopped_counts():
    made = node(None, None, within={"preparing": (TURN,)}, prepares=True)
    (run,) = made.preparation.reconcile()
    made.membership.view = View(record(), "server")
    made.preparation.reconcile()
    made.preparation.ended(NOW_S, run.order, StepOutcome.DONE, "")
    assert made.membership.preparation.state is ENDED


def test_a_node_has_not_had_a_release_that_its_upgrade_jumped_over():
    preparation = node(UPGRADED, None, "2.0", oldest=OLD).preparation
    assert (preparation.has_had(OLD), preparation.has_had(V("1.5"))) == (True, False)


def test_a_rollback_that_has_to_prepare_after_all_stays_a_rollback():
    made = node(back(INSTALL, skipped_prepare=True), GO_BACK, "2.0", prepares=True)
    work = saves(made, StepOutcome.FAILED)
    assert (work.note, state_of(work).course) == (PREPARE_NOTE, Course.ROLLBACK)


# --- without a store (R83) ------------------------------------------------------------------------

ALONE = {
    "a failed release goes back": (partial(VERIFY, FAILED), AUTOMATIC, {}, "leave running 1.0"),
    "also after a failed install step": (
        partial(INSTALL, FAILED), AUTOMATIC, {}, "leave running 1.0"),
    "not after an unknown result": (partial(RESTART, IN_DOUBT), AUTOMATIC, {}, "nothing"),
    "nor once the version has risen": (
        partial(VERIFY, FAILED), AUTOMATIC, {"acting": "2.0"}, "nothing"),
    "nor in a task": (task(VERIFY, FAILED), {**AUTOMATIC, "task": "restart"}, {}, "nothing"),
    "nor with a lease": (partial(VERIFY, FAILED), AUTOMATIC, {"lease_s": 30.0}, "nothing"),
    "a failed drain is no sign of missing files": (
        back(DRAIN, FAILED, turn="3.10", skipped_prepare=True), {}, {}, "nothing"),
    "a running drain step ends first": (
        at(DRAIN), {}, {"is_running": True}, "nothing"),
    "a node that has left goes on": (at(LEAVE), {}, {}, "install running 2.0"),
}  # fmt: skip


@pytest.mark.parametrize("case", ALONE)
def test_without_a_store(case):
    work, within, traits, expected = ALONE[case]
    assert does(node(work, TURN, "2.0", within=within, is_cut_off=True, **traits)) == expected


@pytest.mark.parametrize(
    "work", [partial(VERIFY, FAILED), back(VERIFY, FAILED, turn="3.10", skipped_prepare=True)]
)
def test_with_a_store_the_master_decides_what_follows_a_failure(work):
    assert does(node(work, TURN, "2.0", within=AUTOMATIC)) == "nothing"


@pytest.mark.parametrize(
    ("work", "order", "is_cut_off", "expected"),
    [
        (partial(LEAVE), TURN, True, "install running 2.0"),
        (partial(LEAVE), TURN, False, "nothing"),
        (partial(LEAVE), ABORTED, True, "return running 2.0"),
        (at(LEAVE), ABORTED, False, "nothing"),
    ],
)
def test_only_a_repair_goes_on_before_the_store_knows_that_the_node_is_away(
    work, order, is_cut_off, expected
):
    assert does(unheard(work, order, is_cut_off=is_cut_off)) == expected


def test_a_node_stops_serving_before_it_repairs_itself():
    made = node(partial(LEAVE), state=SERVING, is_cut_off=True)
    assert (does(made), made.membership.operating) == ("nothing", None)


@pytest.mark.parametrize("store", ["down", "unverified"])
def test_a_node_waits_ten_seconds_for_its_store(store):
    made = unheard(at(LEAVE))
    made.reconcile(0.0)
    own = made.membership
    own.store_failed_s = 1.0 if store == "down" else None
    own.view = replace(own.view, identity="server" if store == "down" else "another")
    made.reconcile(1.0)
    made.reconcile(10.9)
    assert not own.saving
    made.reconcile(11.0)
    assert own.disk.wanted.turn_progress.gave_up


def test_the_order_that_was_read_last_outlasts_the_store():
    made = node(at(VERIFY, FAILED), TURN, "2.0", is_cut_off=True)
    own = made.membership
    own.view = View(replace(own.view.record, rollout=rollout(ABORTED)), "server")
    made._read_turn()
    own.view = replace(own.view, identity="another")
    assert does(made) == "return running 2.0"


def test_the_record_that_was_read_last_counts_before_the_one_on_disk():
    made = node(at(RETURN, before=V("1.5")), ROLLED_BACK, "2.0", within={"rollback": True})
    read = record(rollout=rollout(ROLLED_BACK, **IN_ROLLBACK))
    made.membership.view = View(read, "server")
    assert saves(made).version == OLD


def test_after_a_power_cut_the_record_on_disk_has_the_policy():
    made = node(partial(VERIFY, FAILED), TURN, "2.0", within=AUTOMATIC, is_cut_off=True)
    made.membership.view = None
    assert does(made) == "leave running 1.0"


@pytest.mark.parametrize(
    ("is_cut_off", "is_switching", "undrains"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_an_unconfirmed_program_gets_work_once_it_knows_its_version(
    is_cut_off, is_switching, undrains
):
    made = node(at(RETURN), TURN, "2.0", state=STANDBY, is_cut_off=is_cut_off)
    own = made.membership
    own.state, own.switch.switching = NodeState.STARTING, OLD if is_switching else None
    assert (does(made) == "undrain running 2.0") == undrains


def test_an_unknown_drain_step_of_a_task_does_not_keep_the_node_down():
    made = node(task(DRAIN, name="vacuum"), is_cut_off=True)
    assert saves(made, StepOutcome.UNKNOWN).gave_up


def test_a_node_that_has_given_up_its_interrupted_drain_step_returns():
    made = node(at(DRAIN, gave_up=True), is_cut_off=True, was_restarted=True)
    assert does(made) == "return running 2.0"


# --- catching up (R84) ----------------------------------------------------------------------------


def test_a_late_host_chooses_its_release_from_what_it_has_just_read():
    assert does(lagging()) == "drain running 2.0"
    changed = lagging()
    changed.membership.view = View(record("2.0", revision=11), "server")
    for made in (lagging(age_s=5.0), changed):
        assert (does(made), made.membership.wants_snapshot) == ("nothing", True)


@pytest.mark.parametrize("traits", [{"catches_up": False}, {"installs": False}])
def test_it_needs_the_setting_and_an_install_step(traits):
    made = lagging(**traits)
    assert (does(made), made.membership.wants_snapshot) == ("nothing", False)


@pytest.mark.parametrize(
    ("last", "is_partial"), [(UPGRADED, False), (partial(UNDRAIN, ENDED), True)]
)
def test_it_remembers_a_partial_install(last, is_partial):
    assert saves(lagging(last)).partly_installed == is_partial


def test_it_pauses_after_a_failure_unless_the_setting_was_turned_off():
    assert does(lagging(late(DRAIN, FAILED))) == "nothing"
    assert saves(lagging(late(DRAIN, FAILED), catches_up=False)).gave_up


def test_after_a_failure_it_follows_a_rollout_unless_it_knows_that_only_by_gossip():
    for by_gossip in (False, True):
        made = node(late(INSTALL, FAILED), TURN, acting="2.0", catches_up=True)
        made.membership.learned_by_gossip = by_gossip
        work = saves(made)
        assert (work is not None and work.turn == TURN.id) != by_gossip


def test_it_stops_trying_once_the_release_was_installed_by_hand():
    assert saves(lagging(late(DRAIN, FAILED), installed="2.0")).gave_up


@pytest.mark.parametrize(("failed", "step"), [(DRAIN, DRAIN), (INSTALL, LEAVE)])
def test_its_next_attempt_drains_only_if_that_has_not_succeeded(failed, step):
    made = lagging(late(failed, FAILED))
    made._attempt = replace(made._attempt, waits_until_s=NOW_S)
    assert saves(made).step is step


def test_it_does_not_continue_the_turn_of_an_earlier_rollout():
    assert state_of(saves(lagging(UPGRADED))).course is Course.CATCH_UP


def test_it_does_not_read_the_cluster_again_at_once_while_it_has_to_wait():
    made = lagging()
    made.membership.snapshot = replace(made.membership.snapshot, identity="another")
    assert (does(made), made.membership.wants_snapshot) == ("nothing", False)


# --- without a record -----------------------------------------------------------------------------


@pytest.mark.parametrize("known", [None, record()], ids=["no record", "no rollout"])
@pytest.mark.parametrize(
    ("work", "order", "installed", "traits", "expected"),
    [
        (None, TURN, "3.0", {}, "nothing"),
        (partial(UNDRAIN, ENDED, turn="3.5"), TURN, "2.0", {}, "nothing"),
        (at(RETURN), ROLLED_BACK, "2.0", {}, "leave running 1.0"),
        (partial(INSTALL, FAILED), ABORTED, "2.0", {}, "leave running 1.0"),
        (partial(RESTART, FAILED), TURN, "1.0", BESIDE, "nothing"),
        (partial(VERIFY, FAILED), TURN, "2.0", {"is_cut_off": True}, "nothing"),
        (back(INSTALL, turn="3.10", undo_began=0), ROLLED_BACK, "2.0", {}, "run"),
        (at(RETURN), TURN, "2.0", {"state": STANDBY}, "nothing"),
    ],
)
def test_a_node_keeps_its_order_when_the_store_has_lost_the_rollout(
    known, work, order, installed, traits, expected
):
    made = node(work, order, installed, **traits)
    made._read_turn()
    own = made.membership
    own.view, own.disk.saved = View(known, "another"), replace(own.disk.saved, record=known)
    assert does(made) == expected


def test_without_a_record_no_release_is_known_to_be_admitted_again():
    made = node(partial(RESTART, FAILED), ABORTED, takes_over=True)
    made.membership.disk.saved = replace(made.membership.disk.saved, record=None)
    assert does(made) == "return running 2.0"


def test_a_prepare_step_counts_only_within_a_rollout():
    made = prepared(node(at(RETURN), ROLLED_BACK, "2.0", prepares=True, health=BROKEN))
    made._read_turn()
    made.membership.view = View(record(), "another")
    assert saves(made).skipped_prepare


def test_a_late_host_that_has_read_nothing_yet_reads_the_cluster():
    made = lagging()
    made.membership.snapshot = None
    assert (does(made), made.membership.wants_snapshot) == ("nothing", True)


def test_a_node_without_a_store_does_not_go_on_with_a_task_that_it_has_not_begun():
    made = unheard(task(LEAVE), replace(TURN, task="restart"), is_cut_off=True)
    assert saves(made).gave_up


def test_a_node_whose_absence_the_store_knows_installs_without_it():
    assert does(node(at(LEAVE), is_cut_off=True)) == "install running 2.0"

"""Each move of a turn saves exactly the progress that it should, and the facts are as recorded."""

import pytest

from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.effects import RunTurnStep, StopTurnStep
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.notes import PREPARE_NOTE
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from tests.core.builders import V
from tests.core.rollouts import HEALTHY, at, health, turn
from tests.core.turns import (
    NEW,
    NOW_S,
    OLD,
    TURN,
    back,
    does,
    facts_of,
    lagging,
    late,
    node,
    partial,
    prepared,
    saves,
    task,
    unheard,
)
from tests.support.values import replace

PREPARE, DRAIN, LEAVE, INSTALL, RESTART, VERIFY, RETURN, UNDRAIN = TurnStep
RUNNING, WAITING, FAILED, IN_DOUBT, ENDED, DRAINED = TurnState
SERVING, STANDBY, AWAY = MembershipState
BROKEN, UPGRADED = health(), at(UNDRAIN, ENDED)
ABORTED, ROLLED_BACK = turn(abandoned=True), turn(abandoned=True, restores=True)
GO_BACK = turn(id="3.20", version=OLD, restores=True)
SKIPPED = replace(GO_BACK, abandoned=True, restores=False)
IN_ROLLBACK = {"rollback": True, "last_good": OLD}
TOO_OLD = {"state": STANDBY, "acting": "1.5"}


def after_the_wait(made):
    made._attempt = replace(made._attempt, waits_until_s=NOW_S)
    return made


def unprepared(made, turn="3.20", version=OLD):
    """Return the node after its prepare step has failed."""
    prepared(made, FAILED, turn, version)
    made.membership.preparation = replace(made.membership.preparation, note="404")
    return made


# --- moves ----------------------------------------------------------------------------------------

# Each case has a function that returns a node, and the progress that this node saves next.
MOVES = {
    "a node that is too old to serve begins its turn": (lambda: node(**TOO_OLD), at(DRAIN)),
    "a second turn remembers that the newer release has worked": (
        lambda: node(back(RETURN, DRAINED, turn="3.15", is_unprepared=True, may_return=True),
                     GO_BACK, prepares=True),
        back(DRAIN, note=PREPARE_NOTE, may_return=True)),
    "a needless rollback leaves no wait for a prepare step, and nothing to restore": (
        lambda: node(None, GO_BACK, prepares=True), back(DRAIN, ENDED, before=OLD)),
    "a needless rollback has skipped no prepare step": (
        lambda: node(None, GO_BACK, prepares=True, oldest=OLD, asks_version=True),
        back(DRAIN, ENDED, before=OLD)),
    "a release that comes back to end an outage is not prepared again": (
        lambda: node(back(UNDRAIN, ENDED), TURN, prepares=True),
        at(DRAIN, skipped_prepare=True, is_unprepared=True)),
    "a broken node does not repeat a prepare step that has just failed": (
        lambda: unprepared(node(None, GO_BACK, "2.0", prepares=True, health=BROKEN), "3.15"),
        back(DRAIN, stops_first=True, is_unprepared=True)),
    "a turn goes on after its prepare step": (
        lambda: prepared(node(back(LEAVE, note=PREPARE_NOTE), GO_BACK, prepares=True), turn="3.20"),
        back(LEAVE)),
    "a turn notes that it goes on after a failed prepare step": (
        lambda: unprepared(node(back(LEAVE, note=PREPARE_NOTE), GO_BACK, prepares=True)),
        back(LEAVE, is_unprepared=True)),
    "a late host says why it cannot get its release": (
        lambda: unprepared(
            lagging(late(DRAIN, note=PREPARE_NOTE), prepares=True, health=BROKEN), "0.7", NEW),
        late(DRAIN, FAILED, note="2.0 could not be prepared: 404")),

    "a node without an install step waits for an operator": (
        lambda: node(at(LEAVE), installs=False), at(INSTALL, WAITING)),
    "it goes on once the release is there": (
        lambda: node(at(INSTALL, WAITING), TURN, "2.0", installs=False), at(RESTART)),
    "an upgrade needs no restart step": (
        lambda: node(at(INSTALL, WAITING), TURN, "2.0", restarts=False), at(RESTART)),
    "a task runs by itself if the node has its step": (lambda: node(task(LEAVE)), task(RESTART)),
    "a retry forgets the output of the failure": (
        lambda: node(at(RESTART, FAILED, note="no port"), turn(attempt=2)), at(RESTART, attempt=2)),
    "a retry installs again if the release is too old to return": (
        lambda: node(at(RETURN, FAILED), turn(attempt=2), **TOO_OLD), at(LEAVE, attempt=2)),
    "a retry of an upgrade's drain step prepares, and still drains": (
        lambda: node(at(DRAIN, FAILED, is_unprepared=True), turn(attempt=2), prepares=True),
        at(DRAIN, attempt=2, note=PREPARE_NOTE)),
    "a retry of an unprepared install step stays at that step": (
        lambda: node(back(INSTALL, FAILED, is_unprepared=True), replace(GO_BACK, attempt=2),
                     prepares=True),
        back(INSTALL, attempt=2, note=PREPARE_NOTE, partly_installed=True)),

    "a node that is too old to return says so": (
        lambda: node(at(RETURN), **TOO_OLD),
        at(RETURN, FAILED, note="1.0 is installed, older than the acting version")),
    "an abandoned node that is unhealthy says why it stays drained": (
        lambda: node(at(RETURN), ABORTED, "2.0", health=BROKEN),
        at(RETURN, DRAINED, note="its probes fail: 503")),

    "a rollback leaves the output, the undo and the abandonment of the turn behind": (
        lambda: node(back(INSTALL, FAILED, turn="3.10", version=V("1.5"), undo_began=0,
                          gave_up=True, note="no space"), ROLLED_BACK, "2.0", within=IN_ROLLBACK),
        back(LEAVE, turn="3.10", attempt=2)),
    "a rollback that has prepared forgets that the turn had not": (
        lambda: prepared(node(at(RETURN, is_unprepared=True), ROLLED_BACK, "2.0", prepares=True,
                              within=IN_ROLLBACK)),
        back(LEAVE, turn="3.10", attempt=2, may_return=True)),
    "an undo swaps the releases, and leaves the rest of the turn behind": (
        lambda: node(partial(RESTART, FAILED, gave_up=True, may_return=True, note="no port"),
                     takes_over=True),
        back(LEAVE, turn="3.10", attempt=2, undo_began=0, partly_installed=True)),
    "a repair that starts over is no longer abandoned": (
        lambda: node(back(INSTALL, FAILED, replaces_half=True, gave_up=True, note="no space"),
                     None, "2.0", was_restarted=True),
        back(INSTALL, attempt=2, replaces_half=True, undo_began=0, partly_installed=True)),

    "alone, a node starts over with a release that it had not prepared": (
        lambda: node(back(VERIFY, FAILED, skipped_prepare=True), GO_BACK, prepares=True,
                     is_cut_off=True),
        back(LEAVE, attempt=2, note=PREPARE_NOTE)),
    "alone, a node does not begin to drain": (
        lambda: node(at(DRAIN), is_cut_off=True), at(DRAIN, gave_up=True)),

    "a late host tries again with the release of the cluster": (
        lambda: after_the_wait(lagging(late(INSTALL, FAILED, version=V("1.5"), note="404"))),
        late(LEAVE, attempt=2)),
    "a late host whose program does not come up stays drained": (
        lambda: lagging(late(RETURN, FAILED), installed="2.0"), late(RETURN, DRAINED)),
    "a late host that follows a rollout is drained already, and minds its partial install": (
        lambda: node(late(INSTALL, FAILED, partly_installed=True), TURN, "1.5"),
        partial(LEAVE, replaces_half=True)),
    "a late host has no working release to restore after a rollback": (
        lambda: node(late(VERIFY, FAILED), GO_BACK, "2.0"), back(LEAVE)),
}  # fmt: skip


@pytest.mark.parametrize("case", MOVES)
def test_the_next_progress(case):
    made, expected = MOVES[case]
    assert saves(made()) == expected


@pytest.mark.parametrize(
    ("work", "installed", "prepares"),
    [
        pytest.param(at(LEAVE), "2.0", True, id="an upgrade"),
        pytest.param(back(LEAVE), "1.5", True, id="another release"),
        pytest.param(back(LEAVE, before=OLD), "1.0", True, id="it has always had the release"),
        pytest.param(back(VERIFY, FAILED), "1.0", True, id="it has installed again"),
        pytest.param(back(LEAVE), "1.0", False, id="it has no prepare step"),
    ],
)
def test_other_early_returns_are_not_noted_as_unprepared(work, installed, prepares):
    made = node(work, replace(SKIPPED, id=work.turn), installed, prepares=prepares)
    assert saves(made) == replace(work, step=RETURN, state=RUNNING)


@pytest.mark.parametrize(
    ("work", "step"), [(at(DRAIN), RETURN), (at(INSTALL), RESTART), (at(RESTART), RETURN)]
)
def test_after_a_step_an_abandoned_turn_goes_on_only_to_start_what_it_has_installed(work, step):
    assert saves(node(work, ABORTED, "2.0"), StepOutcome.DONE).step is step


def test_a_verified_turn_says_which_release_it_has_found_instead():
    work = saves(node(at(VERIFY), TURN, "1.5"), StepOutcome.DONE)
    assert (work.state, work.note) == (FAILED, "expected 2.0, found 1.5 installed")


def test_an_interrupted_installation_that_must_not_take_over_is_undone():
    work = saves(node(partial(INSTALL), ABORTED, takes_over=True), StepOutcome.NOT_DONE)
    assert (work.step, work.version, work.undo_began) == (LEAVE, OLD, 0)


# --- actions --------------------------------------------------------------------------------------


def test_an_interrupted_step_is_checked_and_then_run_if_it_has_had_no_effect():
    made = node(at(DRAIN), was_restarted=True)
    (check,) = made.reconcile(NOW_S)
    _, run = made.step_ended(NOW_S, check.order, StepOutcome.NOT_DONE, "")
    assert (check.order.check_only, run.order.check_only) == (True, False)


def test_no_step_begins_while_the_disk_is_being_written():
    made = node(at(DRAIN))
    made.membership.disk.save(replace(made.membership.disk.saved, confirmed=NEW))
    assert does(made) == "nothing"


def test_a_rollback_that_is_known_only_by_gossip_does_not_begin():
    made = node(at(RETURN), ROLLED_BACK, "2.0")
    made.membership.learned_by_gossip = True
    assert does(made) == "nothing"


def test_alone_a_node_serves_as_after_a_restart():
    made = node(at(RETURN), TURN, "2.0", state=AWAY, is_cut_off=True)
    made.reconcile(NOW_S)
    assert made.membership.state is NodeState.STARTING


def test_a_late_host_reads_the_cluster_before_it_tries_again():
    made = after_the_wait(lagging(late(DRAIN, FAILED), age_s=5.0))
    assert (does(made), made.membership.wants_snapshot) == ("nothing", True)


@pytest.mark.parametrize("work", [None, at(VERIFY, FAILED)], ids=["idle", "in its turn"])
def test_the_wait_for_the_store_starts_over_once_it_has_answered(work):
    made = node(work, TURN if work else None, is_cut_off=True)
    made.membership.store_failed_s = None
    made.reconcile(NOW_S)
    assert not facts_of(made).is_cut_off


def test_a_prepare_step_is_stopped_once_the_turn_no_longer_needs_it():
    made = node(at(RETURN), ROLLED_BACK, "2.0", within=IN_ROLLBACK, prepares=True)
    assert [type(one) for one in made.reconcile(NOW_S)] == [RunTurnStep]
    made.membership.view = node(at(RETURN), ABORTED).membership.view
    made.reconcile(NOW_S)
    assert made.preparation.reconcile() == [StopTurnStep()]


# --- facts ----------------------------------------------------------------------------------------


def rolled_back(work, installed="2.0", **traits):
    return node(work, ROLLED_BACK, installed, within=IN_ROLLBACK, prepares=True, **traits)


NEVER_HAD = {"before": V("1.5")}
FACTS = [
    ("prepares_first", True, lambda: rolled_back(at(RESTART, **NEVER_HAD))),
    ("prepares_first", False, lambda: rolled_back(at(RESTART, **NEVER_HAD), "1.5")),
    ("prepares_first", False, lambda: rolled_back(at(INSTALL, **NEVER_HAD))),
    ("prepares_first", False, lambda: unprepared(rolled_back(at(RETURN), health=BROKEN), "3.10")),
    ("must_roll_back", True, lambda: unprepared(rolled_back(at(RETURN)), "3.5")),
    ("has_untried_release", True, lambda: node(partial(RESTART), takes_over=True)),
    ("has_untried_release", False,
     lambda: node(partial(RESTART), takes_over=True, is_running=True)),
    ("has_untried_release", False,
     lambda: node(partial(RESTART, stops_first=True), takes_over=True)),
    ("has_no_working_release", False, lambda: unheard(at(LEAVE))),
    ("has_no_working_release", True, lambda: unheard(at(LEAVE, stops_first=True))),
    ("has_no_working_release", True, lambda: unheard(back(LEAVE))),
    ("is_in_task", True, lambda: node(task(RESTART, name="vacuum"))),
    ("is_in_task", False, lambda: node(task(RESTART))),
    ("would_be_rolled_back", True, lambda: node(within={"on_unhealthy": OnUnhealthy.NODE})),
    ("would_be_rolled_back", False, lambda: node(within={"on_unhealthy": OnUnhealthy.PAUSE})),
    ("is_late", False, lambda: node(catches_up=True)),
    ("may_go_on_catching_up", True, lambda: lagging(late(VERIFY, FAILED), installed="2.0")),
    ("is_done_by_hand", False, lambda: node(at(INSTALL, WAITING), was_restarted=True)),
    ("only_waits", True, lambda: node(at(RESTART), takes_over=True)),
    ("awaits_admission", False, lambda: node(at(RETURN))),
    ("is_unhealthy", False, lambda: node(at(RETURN))),
]  # fmt: skip


@pytest.mark.parametrize(("fact", "holds", "made"), FACTS)
def test_a_fact_follows_from_the_records(fact, holds, made):
    assert getattr(facts_of(made()), fact) is holds


# --- the prepare step (R76) -----------------------------------------------------------------------


def ordered(version=OLD, work=UPGRADED, within=IN_ROLLBACK, **traits):
    """Return a node with the newer release that the master has told to prepare `version`."""
    within = {**within, "preparing": (turn(id="3.20", version=version),)}
    return node(work, None, "2.0", within=within, prepares=True, **traits)


@pytest.mark.parametrize(
    "made",
    [
        lambda: ordered(health=BROKEN),
        lambda: ordered(health=HEALTHY, prepare_only_checks=True),
        lambda: ordered(health=BROKEN, prepare_only_checks=True, within={"downgrade": True}),
    ],
)
def test_a_skipped_prepare_step_is_reported_but_has_not_fetched_the_release(made):
    made = made()
    made.preparation.reconcile()
    answer = made.membership.preparation
    assert (answer.turn, answer.state, answer.has_had) == ("3.20", ENDED, True)
    assert answer.note == "skipped, so this node installs what is on its disk"
    assert not made.preparation.has_prepared(OLD)


def test_a_prepare_step_that_the_turn_asks_for_always_runs():
    work = back(LEAVE, note=PREPARE_NOTE, before=OLD)
    made = node(work, GO_BACK, within=IN_ROLLBACK, prepares=True, health=BROKEN)
    assert [type(one) for one in made.preparation.reconcile()] == [RunTurnStep]


@pytest.mark.parametrize(
    ("version", "work", "within", "has_had"),
    [
        (OLD, UPGRADED, {"downgrade": True}, True),
        (V("0.9"), UPGRADED, IN_ROLLBACK, True),
        (V("0.9"), UPGRADED, {"downgrade": True}, False),
        (OLD, None, {"downgrade": True}, False),
        (V("0.1"), UPGRADED, IN_ROLLBACK, False),
    ],
)
def test_a_failed_prepare_step_says_whether_the_release_is_known_to_have_run(
    version, work, within, has_had
):
    made = ordered(version, work, within, oldest=V("0.5"))
    (run,) = made.preparation.reconcile()
    made.preparation.ended(NOW_S, run.order, StepOutcome.FAILED, "404")
    assert made.preparation.result(version).has_had is has_had
    assert made.preparation.result(NEW) is None


@pytest.mark.parametrize(
    ("work", "may_skip"),
    [(at(RESTART), True), (at(RESTART, stops_first=True), False), (at(VERIFY), False)],
)
def test_a_release_that_still_runs_beside_its_successor_needs_no_prepare_step(work, may_skip):
    assert rolled_back(work, takes_over=True).preparation.may_skip(OLD) is may_skip


def test_a_waiver_counts_from_the_disk_while_there_is_no_store():
    made = node(within={"prepare_waived": ("a",)})
    made.membership.view = None
    assert made.preparation.may_skip(OLD)

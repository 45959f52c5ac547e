"""Every row of the table of a turn has a case; `cases.py` explains how a case is checked.

The facts are plain values here. `test_turn_table.py` and `test_turn_moves.py` derive them from real
records, and check what the moves and actions do.
"""

from functools import partial
from typing import NamedTuple

import pytest

from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.notes import PREPARE_NOTE
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.rollout import turn_moves as moves
from peerupgrade.core.rollout.turn_facts import Facts
from peerupgrade.core.rollout.turn_states import Course, Phase, state_of
from peerupgrade.core.rollout.turn_table import FACTS_CHANGED, TRANSITIONS, Action, transition
from tests.core.cases import needless_facts, places_of, plain, row_of, when
from tests.core.rollouts import at

_, DRAIN, LEAVE, INSTALL, RESTART, VERIFY, RETURN, UNDRAIN = TurnStep
UPGRADE, ROLLBACK, UNDO, CATCH_UP = Course


class Place(NamedTuple):
    course: Course
    phase: Phase
    step: TurnStep


# --- the states, and how each is stored -----------------------------------------------------------

RUNNING_AT = {
    DRAIN: Phase.DRAINING,
    LEAVE: Phase.LEAVING,
    INSTALL: Phase.INSTALLING,
    RESTART: Phase.RESTARTING,
    VERIFY: Phase.VERIFYING,
    RETURN: Phase.RETURNING,
    UNDRAIN: Phase.UNDRAINING,
}
AT_ANY_STEP = {
    Phase.IDLE: {"state": TurnState.ENDED},
    Phase.DRAINED: {"state": TurnState.DRAINED},
    Phase.PREPARING: {"note": PREPARE_NOTE},
    Phase.MANUAL: {"state": TurnState.WAITING},
    Phase.STOPPED: {"state": TurnState.FAILED},
}
COURSES = {
    UPGRADE: {},
    ROLLBACK: {"restores": True},
    UNDO: {"undo_began": 0},
    CATCH_UP: {"turn": "0.7"},
}
STORED = {
    Place(course, phase, step): {"step": step, **of_course, **of_phase}
    for course, of_course in COURSES.items()
    for step, running in RUNNING_AT.items()
    for phase, of_phase in {running: {}, **AT_ANY_STEP}.items()
    if course is not CATCH_UP or phase not in (Phase.IDLE, Phase.DRAINED)  # it has caught up
}


def phases(*some):
    return {place for place in STORED if place.phase in some}


def courses(*some):
    return {place for place in STORED if place.course in some}


def steps(*some):
    return {place for place in STORED if place.step in some}


IDLE, DRAINED, PREPARING = phases(Phase.IDLE), phases(Phase.DRAINED), phases(Phase.PREPARING)
MANUAL, STOPPED = phases(Phase.MANUAL), phases(Phase.STOPPED)
DRAINING, LEAVING, INSTALLING, RESTARTING, VERIFYING, RETURNING, UNDRAINING = map(
    phases, RUNNING_AT.values()
)
BETWEEN_TURNS = IDLE | DRAINED
IN_TURN = set(STORED) - BETWEEN_TURNS
COMMANDS = DRAINING | INSTALLING | RESTARTING | VERIFYING | UNDRAINING
LATE = courses(CATCH_UP)
LATE_AND_STOPPED = (STOPPED & LATE) - steps(RETURN, UNDRAIN)

# --- the cases ------------------------------------------------------------------------------------

# fmt: off
AFTER_ANY_INPUT = {
    # --- between turns ---
    "a turn with nothing to install ends at once, even on hearsay":
        when(BETWEEN_TURNS, has_new_turn=True, is_needless=True).given(is_from_gossip=True)
        .then(moves.end_at_once),
    "a turn that is known only by gossip does not begin":
        when(BETWEEN_TURNS, has_new_turn=True, is_from_gossip=True).given(may_begin=True)
        .then(Action.WAIT),
    "a turn waits until the node may begin it":
        when(BETWEEN_TURNS, has_new_turn=True, may_begin=False).then(Action.WAIT),
    "a turn begins, even on a node that could catch up or be undrained":
        when(BETWEEN_TURNS, has_new_turn=True, may_begin=True, is_from_gossip=False)
        .given(is_late=True, catch_up_release=True, works=True).then(moves.begin),
    "a late host catches up":
        when(BETWEEN_TURNS, is_late=True, catch_up_release=True).then(moves.catch_up),
    "a late host that knows no release reads the cluster":
        when(BETWEEN_TURNS, is_late=True).given(works=True).then(Action.READ_CLUSTER),
    "a failed undrain step is not repeated at once":
        when(DRAINED, works=True, has_just_failed_undrain=True, is_wait_over=False)
        .then(Action.BACK_OFF),
    "a drained node whose program works gets work":
        when(DRAINED, works=True).then(moves.undrain),

    # --- changing course ---
    "a partial install that an operator accepts is started":
        when(STOPPED, may_return_as_is=True)
        .given(is_abandoned=True, has_untried_release=True, is_partly_installed=True)
        .then(moves.return_as_is),
    "a rollback that is known only by gossip does not begin":
        when(IN_TURN, must_roll_back=True, is_from_gossip=True).given(prepares_first=True)
        .then(Action.WAIT),
    "a node whose new release works prepares before it goes back":
        when(IN_TURN, must_roll_back=True, prepares_first=True).then(Action.PREPARE_ROLLBACK),
    "a rollback comes before any other repair":
        when(IN_TURN, must_roll_back=True)
        .given(is_abandoned=True, has_untried_release=True, is_partly_installed=True)
        .then(moves.roll_back),
    "an abandoned release that has not taken over is removed":
        when(IN_TURN & courses(UPGRADE, ROLLBACK), is_abandoned=True, has_untried_release=True)
        .given(is_partly_installed=True).then(moves.undo),
    "an abandoned partial install is replaced":
        when(IN_TURN - INSTALLING, is_abandoned=True, is_partly_installed=True, replaces_half=False)
        .given(own_turn=True, has_begun_here=True).then(moves.undo_stopped),
    "an operator cannot abandon that repair":
        when(IN_TURN - INSTALLING, is_abandoned=True, is_partly_installed=True, own_turn=True)
        .given(replaces_half=True, has_begun_here=True).then(moves.keep_undoing),
    "without an order, one process tries that repair only once":
        when(IN_TURN - INSTALLING, is_abandoned=True, is_partly_installed=True, has_begun_here=True)
        .given(replaces_half=True).then(Action.WAIT),
    "the next process tries that repair again":
        when(IN_TURN - INSTALLING, is_abandoned=True, is_partly_installed=True)
        .given(replaces_half=True).then(moves.start_over),
    "a host that has lost its old program gets the old release again":
        when(STOPPED & courses(UPGRADE), has_lost_program=True, is_from_gossip=False)
        .then(moves.undo_stopped),

    # --- a step that has failed, or waits for an operator ---
    "an abandoned node that has recovered gets work":
        when(STOPPED & steps(RETURN), is_abandoned=True, works=True).then(moves.next_step),
    "an abandoned node that has not recovered stays drained":
        when(STOPPED & steps(RETURN, UNDRAIN), is_abandoned=True).then(moves.end_drained),
    "an abandoned node starts the release that it reports":
        when((STOPPED | MANUAL) & steps(INSTALL), is_abandoned=True, has_release=True)
        .then(moves.restart),
    "an abandoned node returns if no step runs, and retries nothing":
        when((STOPPED - steps(RETURN, UNDRAIN)) | MANUAL | PREPARING, is_abandoned=True)
        .given(is_retried=True, is_done_by_hand=True, prepared=True).then(moves.return_early),
    "a failed step runs again on request":
        when(STOPPED, is_retried=True).then(moves.retry),
    "a turn goes on once the operator has done its step":
        when(MANUAL, is_done_by_hand=True).then(moves.next_step),

    # --- a failure while catching up ---
    "a late host that has failed follows a rollout":
        when(STOPPED & LATE, has_new_turn=True, is_from_gossip=False).then(moves.follow_order),
    "a late host that has the release, but does not work, ends its turn":
        when(STOPPED & LATE & steps(RETURN, UNDRAIN)).then(moves.end_drained),
    "a late host leaves the rest to an operator who has taken over":
        when(LATE_AND_STOPPED, may_go_on_catching_up=False).then(moves.abandon),
    "a late host pauses after a failure":
        when(LATE_AND_STOPPED, is_wait_over=False, has_newer_release_by_hand=False)
        .given(may_go_on_catching_up=True, catch_up_release=True).then(Action.BACK_OFF),
    "a late host tries again after the pause":
        when(LATE_AND_STOPPED, is_wait_over=True, catch_up_release=True)
        .given(may_go_on_catching_up=True).then(moves.catch_up),
    "a late host reads the cluster before it tries again":
        when(LATE_AND_STOPPED, is_wait_over=True, catch_up_release=False)
        .given(may_go_on_catching_up=True).then(Action.READ_CLUSTER),

    # --- getting the release ---
    "a late host installs nothing after a failed prepare step":
        when(PREPARING & LATE, has_failed_to_prepare=True).given(prepared=True)
        .then(moves.fail_unprepared),
    "a working program is not stopped for a release that is missing":
        when(PREPARING, lacks_release=True).given(prepared=True).then(moves.fail_unprepared),
    "a turn goes on after its prepare step":
        when(PREPARING, prepared=True).then(moves.end_preparing),

    # --- without a store ---
    "alone, a node prepares an unprepared release that has failed":
        when(STOPPED - LATE, is_cut_off=True, has_release_failed=True, may_miss_files=True)
        .given(would_be_rolled_back=True).then(moves.start_over),
    "alone, a node rolls back as the master would":
        when(STOPPED & courses(UPGRADE),
             is_cut_off=True, has_release_failed=True, would_be_rolled_back=True)
        .then(moves.roll_back),
    "alone, a node also rolls back a failed installation":
        when(STOPPED & courses(UPGRADE),
             is_cut_off=True, has_install_failed=True, would_be_rolled_back=True)
        .then(moves.roll_back),
    "a stranded node without a working release installs":
        when(LEAVING, is_stranded=True, has_no_working_release=True, is_abandoned=False)
        .then(moves.next_step),
    "a stranded node whose turn is abandoned returns":
        when(LEAVING, is_stranded=True, is_abandoned=True).then(moves.return_early),
    "a stranded node with a working release abandons its turn":
        when(LEAVING, is_stranded=True).then(moves.abandon),
    "alone, a node does not begin to drain":
        when(DRAINING, is_cut_off=True, running=False, is_abandoned=False).then(moves.abandon),
    "alone, a node serves without its admission":
        when(RETURNING | DRAINED, is_cut_off=True, awaits_admission=True).given(is_away=True)
        .then(Action.SERVE_UNCONFIRMED),

    # --- leaving and returning ---
    "a node tells the store that it leaves, even in an abandoned turn":
        when(LEAVING, has_left=False).given(is_abandoned=True).then(Action.LEAVE),
    "a node that has left returns if its turn is abandoned":
        when(LEAVING, has_left=True, is_abandoned=True).then(moves.return_early),
    "a node that has left goes on":
        when(LEAVING, has_left=True, is_abandoned=False).then(moves.next_step),
    "a node asks for its admission before anything else":
        when(RETURNING, is_away=True, is_cut_off=False).given(cannot_serve=True, passes_probes=True)
        .then(Action.ASK_TO_RETURN),
    "a release below the acting version fails, however healthy it is":
        when(RETURNING, cannot_serve=True).given(is_switching=True, passes_probes=True)
        .then(moves.fail_unfit),
    "a healthy program gets no work while it switches":
        when(RETURNING, is_switching=True).given(passes_probes=True).then(Action.WAIT),
    "a healthy program gets work, even late and after crashes":
        when(RETURNING, passes_probes=True).given(keeps_exiting=True, is_wait_over=True)
        .then(moves.next_step),
    "an abandoned turn does not wait for an unhealthy program":
        when(RETURNING, is_abandoned=True, is_unhealthy=True).given(keeps_exiting=True)
        .then(moves.end_unhealthy),
    "a program that keeps crashing fails":
        when(RETURNING, keeps_exiting=True).given(is_wait_over=True).then(moves.fail_crashing),
    "a program fails at its time limit":
        when(RETURNING, is_wait_over=True).then(moves.fail_unhealthy),
    "until then, an unhealthy program is waited for":
        when(RETURNING, is_wait_over=False).given(is_unhealthy=True).then(Action.AWAIT_HEALTH),

    # --- the steps that run a command ---
    "an abandoned step that only waits is ended":
        when(COMMANDS, running=True, is_abandoned=True, only_waits=True).given(is_interrupted=True)
        .then(Action.END_WAIT),
    "an operator can interrupt a running step":
        when(COMMANDS, running=True, is_interrupted=True).then(Action.INTERRUPT_STEP),
    "any other step runs to its end":
        when(COMMANDS, running=True).given(is_abandoned=True).then(Action.WAIT),
    "no step begins beside a prepare step":
        when(COMMANDS, is_preparing=True).then(Action.WAIT),
    "a release is not touched while the store takes the node for serving":
        when(INSTALLING | RESTARTING | VERIFYING, has_left=False, is_stranded=False)
        .given(is_abandoned=True, awaits_takeover=True).then(Action.WAIT),
    "an abandoned turn does not resume an interrupted drain or verify step":
        when(DRAINING | VERIFYING, is_abandoned=True, has_begun_here=False).given(has_left=True)
        .then(moves.return_early),
    "the release of an abandoned turn does not take over":
        when(RESTARTING, is_abandoned=True, awaits_takeover=True)
        .given(has_left=True, has_begun_here=True).then(moves.return_early),
    "a step runs if nothing speaks against it":
        when(COMMANDS, running=False).given(has_left=True).then(Action.RUN_STEP),
}

AFTER_SUCCESS = {
    "a verified turn fails if its release is not there":
        when(VERIFYING, has_release=False).given(is_abandoned=True).then(moves.fail_wrong_release),
    "an abandoned turn returns, unless it has just installed":
        when(DRAINING | RESTARTING | VERIFYING, is_abandoned=True).given(has_release=True)
        .then(moves.return_early),
    "a turn goes on":
        when(IN_TURN).given(has_release=True).then(moves.next_step),
}

AFTER_AN_INCOMPLETE_STEP = {
    "an abandoned release that has not taken over is removed":
        when(INSTALLING & courses(UPGRADE, ROLLBACK), is_abandoned=True, has_untried_release=True)
        .given(has_release=True).then(moves.undo),
    "an installation is repeated although its version is there":
        when(INSTALLING, has_release=True).given(is_abandoned=True).then(moves.repeat_install),
    "an abandoned installation that has changed nothing is not repeated":
        when(INSTALLING, is_abandoned=True, is_partly_installed=False).then(moves.return_early),
    "a partial install is completed, even in an abandoned turn":
        when(INSTALLING, is_partly_installed=True).given(is_abandoned=True).then(moves.repeat_step),
    "any other step is repeated":
        when(IN_TURN - INSTALLING).given(is_abandoned=True).then(Action.REPEAT_STEP),
}

AFTER_A_FAILURE = {
    "an unprepared installation starts over":
        when(INSTALLING, may_miss_files=True).given(may_have_left_files=True)
        .then(moves.install_again),
    "a failed installation is partial":
        when(INSTALLING, may_have_left_files=True).then(moves.fail_install),
    "any other failure is reported":
        when(IN_TURN).then(moves.fail),
}

AFTER_AN_UNKNOWN_RESULT = {
    "alone, a node abandons its turn, unless a task may be half done":
        when(IN_TURN, is_cut_off=True, is_in_task=False).then(moves.abandon_unknown),
    "with a store, an operator decides":
        when(IN_TURN, is_cut_off=False).then(moves.ask_operator),
}
# fmt: on

CASES = {
    FACTS_CHANGED: AFTER_ANY_INPUT,
    StepOutcome.DONE: AFTER_SUCCESS,
    StepOutcome.NOT_DONE: AFTER_AN_INCOMPLETE_STEP,
    StepOutcome.FAILED: AFTER_A_FAILURE,
    StepOutcome.UNKNOWN: AFTER_AN_UNKNOWN_RESULT,
}

# --- the checks -----------------------------------------------------------------------------------


@pytest.fixture(autouse=True)
def _is_needless_as_a_fact(monkeypatch):
    monkeypatch.setattr(moves, "is_needless", lambda facts: facts.is_needless)


def choose(event, place, facts):
    """Return the row that fires. Two facts of the cases are no attributes of `Facts`."""
    facts = dict(facts)
    work = at(**STORED[place], replaces_half=facts.pop("replaces_half", False))
    values = {
        "step": place.step,
        "is_returning": place.step is RETURN,
        "is_needless": facts.pop("is_needless", False),
    }
    return transition(event, plain(Facts, facts, last=work, progress=work, **values))


each_case = pytest.mark.parametrize(
    ("case", "chooses"),
    [
        pytest.param(case, partial(choose, event), id=name)
        for event, cases in CASES.items()
        for name, case in cases.items()
    ],
)


@each_case
def test_a_case_leads_to_its_move_in_its_states_only(case, chooses):
    row = row_of(case, chooses)
    assert row.then == case.expected
    assert places_of(row, case.facts, STORED, chooses) == case.where


@each_case
def test_a_case_needs_each_of_its_facts(case, chooses):
    assert needless_facts(case, chooses) == []


@pytest.mark.parametrize("event", [FACTS_CHANGED, *StepOutcome])
def test_every_row_fires_in_some_case(event):
    fired = {id(row_of(case, partial(choose, event))) for case in CASES[event].values()}
    assert [row.reason for row in TRANSITIONS[event] if id(row) not in fired] == []


def test_a_node_to_which_nothing_has_happened_stays_as_it_is():
    resting = BETWEEN_TURNS | PREPARING | MANUAL | (STOPPED - LATE)
    assert places_of(None, {}, STORED, partial(choose, FACTS_CHANGED)) == resting


def test_the_state_follows_from_the_stored_fields():
    for place, fields in STORED.items():
        assert state_of(at(**fields)) == (place.course, place.phase)
    assert state_of(at(state=TurnState.UNKNOWN)).phase is Phase.STOPPED
    assert state_of(None) == (UPGRADE, Phase.IDLE)

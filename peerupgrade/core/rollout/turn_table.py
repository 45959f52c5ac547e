"""What a node does in its turn, as one table.

Theory of operation: a turn is a state machine. Its state (`turn_states`) comes from the progress on
the node's disk, so it survives a crash. An undisturbed turn goes through these phases:

    idle -> draining -> leaving -> installing -> restarting -> verifying -> returning -> undraining

Leaving and returning concern the membership: the node goes out of service (R26), and is admitted
again. A task, such as a restart, takes the place of installing and restarting.

All other rows are for turns that do not go as planned. The master may abandon a turn, and the node
then returns to service with whichever release it has completely installed. The master may also
order a rollback. The node then changes course, and goes through the same phases with the last good
release.

The machine runs on two kinds of events: the end of a step, and `FACTS_CHANGED`. The latter stands
for every other input of the node, because any input may have changed a fact (`turn_facts`), such as
the master's order or the health of the program. For each event, the node applies the first row
whose state and condition match. If no row matches, it waits. A row either saves new progress
(`turn_moves`), or asks `NodeUpgrade` for one of the actions below, which leave the progress as it
is.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from enum import Enum, auto
from functools import cache
from typing import NamedTuple

from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from peerupgrade.core.rollout import turn_moves as moves
from peerupgrade.core.rollout.turn_facts import Facts
from peerupgrade.core.rollout.turn_states import Course, Phase, State, state_of


class Action(Enum):
    """What a node can do in its turn without changing its progress."""

    WAIT = auto()
    RUN_STEP = auto()  # or check it, if an earlier process has begun it
    REPEAT_STEP = auto()
    END_WAIT = auto()
    INTERRUPT_STEP = auto()
    LEAVE = auto()
    ASK_TO_RETURN = auto()
    SERVE_UNCONFIRMED = auto()
    AWAIT_HEALTH = auto()
    BACK_OFF = auto()
    READ_CLUSTER = auto()
    PREPARE_ROLLBACK = auto()


class Row(NamedTuple):
    """One transition: in these `phases` and `courses`, do `then` if `when` holds.

    `reason` explains the row to the reader. The node does not use it.
    """

    phases: Collection[Phase]
    when: Callable[[Facts], object]
    then: Action | Callable[[Facts], TurnProgress]
    reason: str
    courses: Collection[Course] = tuple(Course)


def _always(_facts: Facts) -> bool:
    return True


_OVER = {Phase.IDLE, Phase.DRAINED}
_IN_TURN = set(Phase) - _OVER
_HALTED = {Phase.STOPPED, Phase.MANUAL}
_OUT_OF_SERVICE = {Phase.INSTALLING, Phase.RESTARTING, Phase.VERIFYING}
_STEPS = {Phase.DRAINING, *_OUT_OF_SERVICE, Phase.UNDRAINING}
_NOT_INSTALLING = _IN_TURN - {Phase.INSTALLING}
_ORDERED = {Course.UPGRADE, Course.ROLLBACK}

FACTS_CHANGED = None  # the event of every input but the end of a step

# fmt: off
TRANSITIONS: Mapping[StepOutcome | None, Sequence[Row]] = {
    FACTS_CHANGED: (
        # --- between turns ---
        Row(_OVER, lambda f: f.has_new_turn and moves.is_needless(f), moves.end_at_once,
            "There is nothing to install, so the node need not stop serving."),
        Row(_OVER, lambda f: f.has_new_turn and (f.is_from_gossip or not f.may_begin), Action.WAIT,
            "A node that is cut off from the store would stop its program, and get no further"
            " (R57). And only a turn on its disk can be restored in a store that loses it (R17)."),
        Row(_OVER, lambda f: f.has_new_turn, moves.begin,
            "The master has given the node its turn."),
        Row(_OVER, lambda f: f.is_late and f.catch_up_release, moves.catch_up,
            "The node has missed a rollout or a rollback, and could never serve (R84, R100)."),
        Row(_OVER, lambda f: f.is_late, Action.READ_CLUSTER,
            "The release depends on all members, and a freeze is judged by the store's clock."),
        Row({Phase.DRAINED}, lambda f: f.works and f.has_just_failed_undrain and not f.is_wait_over,
            Action.BACK_OFF,
            "The load balancer may be down, so a failed undrain is repeated after growing pauses."),
        Row({Phase.DRAINED}, lambda f: f.works, moves.undrain,
            "The program has recovered, so it gets work again without an operator."),

        # --- changing course ---
        Row(_IN_TURN, lambda f: f.must_roll_back and f.is_from_gossip, Action.WAIT,
            "A node goes down only for an order that it has read from the store itself (R57)."),
        Row(_IN_TURN, lambda f: f.must_roll_back and f.prepares_first, Action.PREPARE_ROLLBACK,
            "Nothing would notice if the install step took the new code once more (R76)."),
        Row(_IN_TURN, lambda f: f.must_roll_back, moves.roll_back,
            "A rollback must leave every node with the last good release (R40)."),
        Row({Phase.STOPPED}, lambda f: f.may_return_as_is, moves.return_as_is,
            "No release can be installed, and an operator trusts what is on the disk (R66)."),
        Row(_IN_TURN, lambda f: f.is_abandoned and f.has_untried_release, moves.undo,
            "The next start would run the new release, which was not allowed to take over (R43).",
            _ORDERED),
        Row(_NOT_INSTALLING,
            lambda f: f.is_abandoned and f.is_partly_installed and not f.progress.replaces_half,
            moves.undo_stopped,
            "A partial install must not serve, so the last complete release replaces it (R66)."),
        Row(_NOT_INSTALLING, lambda f: f.is_abandoned and f.is_partly_installed and f.own_turn,
            moves.keep_undoing,
            "An operator cannot abandon the repair of a partial install, only retry it."),
        Row(_NOT_INSTALLING,
            lambda f: f.is_abandoned and f.is_partly_installed and f.has_begun_here, Action.WAIT,
            "This process has already tried to repair the partial install."),
        Row(_NOT_INSTALLING, lambda f: f.is_abandoned and f.is_partly_installed, moves.start_over,
            "Without an order, nobody can retry the repair, so the node does so at each start."),
        Row({Phase.STOPPED}, lambda f: f.has_lost_program and not f.is_from_gossip,
            moves.undo_stopped,
            "The old release has ended, and the new one has failed to start (R43).",
            {Course.UPGRADE}),

        # --- a step that has failed, or waits for an operator ---
        Row({Phase.STOPPED}, lambda f: f.is_abandoned and f.is_returning and f.works,
            moves.next_step,
            "The program has become healthy after its time limit."),
        Row({Phase.STOPPED},
            lambda f: f.is_abandoned and (f.is_returning or f.step is TurnStep.UNDRAIN),
            moves.end_drained,
            "The rollout must be able to end, although this node cannot take work."),
        Row(_HALTED,
            lambda f: f.is_abandoned and f.step is TurnStep.INSTALL and f.has_release,
            moves.restart,
            "The node would report the new release while the old one still runs."),
        Row({*_HALTED, Phase.PREPARING}, lambda f: f.is_abandoned, moves.return_early,
            "The turn was abandoned, and no step is running."),
        Row({Phase.STOPPED}, lambda f: f.is_retried, moves.retry,
            "A step never runs again unless the order asks for that (S19)."),
        Row({Phase.MANUAL}, lambda f: f.is_done_by_hand, moves.next_step,
            "The operator has carried out the step by hand."),

        # --- a failure while catching up, for which nobody orders a retry (R84) ---
        Row({Phase.STOPPED}, lambda f: f.has_new_turn and not f.is_from_gossip,
            moves.follow_order,
            "The release of the rollout may work where the last good one does not.",
            {Course.CATCH_UP}),
        Row({Phase.STOPPED}, lambda f: f.step in (TurnStep.RETURN, TurnStep.UNDRAIN),
            moves.end_drained,
            "The node has the release. It gets work by itself once its program is healthy.",
            {Course.CATCH_UP}),
        Row({Phase.STOPPED}, lambda f: not f.may_go_on_catching_up, moves.abandon,
            "An operator has taken over.",
            {Course.CATCH_UP}),
        Row({Phase.STOPPED}, lambda f: not (f.is_wait_over or f.has_newer_release_by_hand),
            Action.BACK_OFF,
            "Many late hosts must not overload a source that is failing already. A newer release"
            " has been installed by hand, and need not wait.",
            {Course.CATCH_UP}),
        Row({Phase.STOPPED}, lambda f: f.catch_up_release, moves.catch_up,
            "The wait is over. The last good release may have changed meanwhile.",
            {Course.CATCH_UP}),
        Row({Phase.STOPPED}, _always, Action.READ_CLUSTER,
            "The release depends on all members, and a freeze is judged by the store's clock.",
            {Course.CATCH_UP}),

        # --- getting the release (R76) ---
        Row({Phase.PREPARING}, lambda f: f.has_failed_to_prepare, moves.fail_unprepared,
            "The node has never had the release, so the install step would only do harm.",
            {Course.CATCH_UP}),
        Row({Phase.PREPARING}, lambda f: f.lacks_release, moves.fail_unprepared,
            "A working program is not stopped for a release that the node cannot get."),
        Row({Phase.PREPARING}, lambda f: f.prepared, moves.end_preparing,
            "The prepare step has ended. Even if it has failed, the release may be on the disk, and"
            " trying it costs nothing."),

        # --- without a store (R83) ---
        Row({Phase.STOPPED}, lambda f: f.is_cut_off and f.has_release_failed and f.may_miss_files,
            moves.start_over,
            "No master can order the second attempt, with the prepare step."),
        Row({Phase.STOPPED},
            lambda f: f.is_cut_off and (f.has_release_failed or f.has_install_failed)
            and f.would_be_rolled_back,
            moves.roll_back,
            "No master can order the rollback that the rollout's options ask for.",
            {Course.UPGRADE}),
        Row({Phase.LEAVING},
            lambda f: f.is_stranded and f.has_no_working_release and not f.is_abandoned,
            moves.next_step,
            "The node has no working release to return with, so it installs without telling the"
            " store. Its open turn keeps the acting version from rising meanwhile."),
        Row({Phase.LEAVING}, lambda f: f.is_stranded and f.is_abandoned, moves.return_early,
            "The node has no more reason to tell the store that it is away."),
        Row({Phase.LEAVING}, lambda f: f.is_stranded, moves.abandon,
            "Nothing may be installed before the store knows that the node is away (R26)."),
        Row({Phase.DRAINING}, lambda f: f.is_cut_off and not (f.running or f.is_abandoned),
            moves.abandon,
            "Without the store, the node would be unable to leave service after its drain step."),
        Row({Phase.RETURNING, Phase.DRAINED}, lambda f: f.is_cut_off and f.awaits_admission,
            Action.SERVE_UNCONFIRMED,
            "The version cannot have risen without this member, so it serves as after a restart."),

        # --- leaving and returning ---
        Row({Phase.LEAVING}, lambda f: not f.has_left, Action.LEAVE,
            "The version could rise past the release that the node is about to install (R26)."),
        Row({Phase.LEAVING}, lambda f: f.is_abandoned, moves.return_early,
            "The turn was abandoned before anything was installed."),
        Row({Phase.LEAVING}, _always, moves.next_step,
            "The store knows that the node is out of service."),
        Row({Phase.RETURNING}, lambda f: f.is_away and not f.is_cut_off, Action.ASK_TO_RETURN,
            "The store must check the release before the node serves with it (R20)."),
        Row({Phase.RETURNING}, lambda f: f.cannot_serve, moves.fail_unfit,
            "The node cannot serve with a release below the acting version, or a removed one."),
        Row({Phase.RETURNING}, lambda f: f.is_switching, Action.WAIT,
            "The program is being told the acting version."),
        Row({Phase.RETURNING}, lambda f: f.passes_probes, moves.next_step,
            "Only a healthy program gets work again."),
        Row({Phase.RETURNING}, lambda f: f.is_abandoned and f.is_unhealthy, moves.end_unhealthy,
            "The rollout must be able to end, although this node cannot take work."),
        Row({Phase.RETURNING}, lambda f: f.keeps_exiting, moves.fail_crashing,
            "A program that keeps crashing is not worth the whole time limit."),
        Row({Phase.RETURNING}, lambda f: f.is_wait_over, moves.fail_unhealthy,
            "The time limit has passed."),
        Row({Phase.RETURNING}, _always, Action.AWAIT_HEALTH,
            "The program may start slowly."),

        # --- the steps that run a command ---
        Row(_STEPS, lambda f: f.running and f.is_abandoned and f.only_waits, Action.END_WAIT,
            "A drain could wait for days, and an abandoned turn's release must not take over."),
        Row(_STEPS, lambda f: f.running and f.is_interrupted, Action.INTERRUPT_STEP,
            "An operator has added --now."),
        Row(_STEPS, lambda f: f.running or f.is_preparing, Action.WAIT,
            "A step runs to its end, and no other runs beside it (R34)."),
        Row(_OUT_OF_SERVICE, lambda f: not (f.has_left or f.is_stranded), Action.WAIT,
            "A restarted node was admitted again, so it must report again that it is away (R26)."),
        Row({Phase.DRAINING, Phase.VERIFYING}, lambda f: f.is_abandoned and not f.has_begun_here,
            moves.return_early,
            "The step was interrupted, and is no longer needed."),
        Row({Phase.RESTARTING}, lambda f: f.is_abandoned and f.awaits_takeover, moves.return_early,
            "The release of an abandoned turn must not take over (R43)."),
        Row(_STEPS, _always, Action.RUN_STEP,
            "The step is on disk, so the next process would know that it may have run."),
    ),
    StepOutcome.DONE: (
        Row({Phase.VERIFYING}, lambda f: not f.has_release, moves.fail_wrong_release,
            "Every step has succeeded, but the release is not there."),
        Row({Phase.DRAINING, Phase.RESTARTING, Phase.VERIFYING}, lambda f: f.is_abandoned,
            moves.return_early,
            "The turn was abandoned. It would go on only after an install step, whose release must"
            " still start."),
        Row(_IN_TURN, _always, moves.next_step,
            "The step has succeeded."),
    ),
    StepOutcome.NOT_DONE: (
        Row({Phase.INSTALLING}, lambda f: f.is_abandoned and f.has_untried_release, moves.undo,
            "The next start would run the new release, which was not allowed to take over (R43).",
            _ORDERED),
        Row({Phase.INSTALLING}, lambda f: f.has_release, moves.repeat_install,
            "The version alone proves nothing, as an installer may change it first (R66)."),
        Row({Phase.INSTALLING}, lambda f: f.is_abandoned and not f.is_partly_installed,
            moves.return_early,
            "The turn was abandoned, and the interrupted step has left the old release."),
        Row({Phase.INSTALLING}, _always, moves.repeat_step,
            "The node must not return with a partial install (R66)."),
        Row(_IN_TURN, _always, Action.REPEAT_STEP,
            "The check has shown that the interrupted step has had no effect."),
    ),
    StepOutcome.FAILED: (
        Row({Phase.INSTALLING}, lambda f: f.may_miss_files, moves.install_again,
            "The release has to be prepared after all (R76). If a later step fails, the master"
            " decides, because the bad release on another node may be the cause."),
        Row({Phase.INSTALLING}, lambda f: f.may_have_left_files, moves.fail_install,
            "The version proves nothing, because a step may change it last (R66)."),
        Row(_IN_TURN, _always, moves.fail,
            "The master decides what follows a failure."),
    ),
    StepOutcome.UNKNOWN: (
        Row(_IN_TURN, lambda f: f.is_cut_off and not f.is_in_task, moves.abandon_unknown,
            "No operator could decide without the store (R83). But a task that is half done may"
            " have left the host unfit to serve."),
        Row(_IN_TURN, _always, moves.ask_operator,
            "Running the step twice could do harm, and so could leaving it out."),
    ),
}
# fmt: on


def transition(event: StepOutcome | None, facts: Facts) -> Row | None:
    """Return the row that applies to a node after an event; None if it has nothing to do."""
    return next((row for row in _rows(event, state_of(facts.last)) if row.when(facts)), None)


@cache
def _rows(event: StepOutcome | None, state: State) -> Sequence[Row]:
    course, phase = state
    return [row for row in TRANSITIONS[event] if phase in row.phases and course in row.courses]

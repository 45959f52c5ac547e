"""Puts one node into any situation of its turn, and tells what it does next."""

from random import Random

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.health import Prober
from peerupgrade.core.membership.knowledge import Membership, NodeState
from peerupgrade.core.membership.persistence import Persistence
from peerupgrade.core.messages.effects import (
    Emit,
    Persist,
    PersistedState,
    RunTurnStep,
    StopTurnStep,
    TurnStepOrder,
)
from peerupgrade.core.messages.replies import View
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.versions import Behaviour
from peerupgrade.core.rollout.node_preparation import NodePreparation
from peerupgrade.core.rollout.node_upgrade import NodeUpgrade
from peerupgrade.core.rollout.turn_facts import Attempt, Facts, attempt_key
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import at, rollout, turn
from tests.support.values import replace

NOW_S = 100.0
TURN = turn()
OLD, NEW = V("1.0"), V("2.0")


def node(work=None, order=TURN, installed="1.0", *, within=None, acting="1.0", **traits):
    """Return a member whose process has begun the step of `work`, and that has read `order`.

    Args:
        work: The progress on its disk.
        order: Its turn; None if the rollout has none for it.
        installed: The release that it reports.
        within: Changes to the rollout; False if there is no rollout.
        acting: The acting version.
        traits: Settings of the node, or any of `state`, `health`, `is_running`, `was_restarted`,
            `is_cut_off` and `oldest`.
    """
    turns = () if order is None else (order,)
    changes = dict(within or {})
    orders = changes.pop("preparing", ())  # `rollout` would take it for the option of that name
    running = None if within is False else replace(rollout(*turns, **changes), preparing=orders)
    known = record(acting, rollout=running)
    is_out = work is not None and work.is_out_of_service
    state = traits.pop("state", MembershipState.AWAY if is_out else MembershipState.SERVING)
    flags = {name: traits.pop(name, None) for name in _FLAGS}
    disk = PersistedState("t", record=known, turn_progress=work, oldest_release=flags["oldest"])
    config = NodeConfig("a", V(installed), V("0"), **{"installs": True, "restarts": True, **traits})
    saved = Persistence(replace(disk, confirmed=V(installed)), Random(1), Timers())
    own = Membership(config, saved, Random(1), Timers(), view=View(known, "server"), now_s=NOW_S)
    own.registration.registered, own.registration.member_state = True, state
    own.registration.reported = replace(own.registration.reported, membership=state)
    own.calls.must_read, own.health = False, flags["health"]
    own.state, own.switch.last = _STATES[state], Behaviour(V(acting))
    own.switch.version = V(acting) if state is MembershipState.SERVING else None
    prober = Prober(Probing() if own.health else None, own, own.timers)
    made = NodeUpgrade(own, prober, NodePreparation(own))
    if work is not None and not flags["was_restarted"]:
        made._attempt = Attempt(attempt_key(work))
    if flags["is_running"]:
        made.running = TurnStepOrder(work)
    if flags["is_cut_off"]:
        own.store_failed_s = made._lacks_store_since_s = 0.0
    return made


_FLAGS = ("health", "is_running", "was_restarted", "is_cut_off", "oldest")
_STATES = {
    MembershipState.SERVING: NodeState.OPERATING,
    MembershipState.AWAY: NodeState.AWAY,
    MembershipState.STANDBY: NodeState.STANDBY,
}


def partial(step, state=TurnState.RUNNING, **changes):
    return at(step, state, partly_installed=True, **changes)


def back(step, state=TurnState.RUNNING, **changes):
    return at(
        step, state, **{"turn": "3.20", "version": OLD, "before": NEW, "restores": True, **changes}
    )


def task(step, state=TurnState.RUNNING, name="restart", **changes):
    return at(step, state, **{"version": OLD, "task": name, **changes})


def late(step, state=TurnState.RUNNING, **changes):
    return at(step, state, turn="0.7", **changes)


def prepared(made, state=TurnState.ENDED, turn="3.15", version=OLD, attempt=1):
    made.membership.preparation = at(
        TurnStep.PREPARE, state, turn=turn, version=version, attempt=attempt
    )
    return made


def unheard(work, order=TURN, **traits):
    """Return a node that has stopped serving, and whose report of that has not arrived."""
    made = node(work, order, **traits)
    registration = made.membership.registration
    registration.reported = replace(registration.reported, membership=MembershipState.SERVING)
    return made


def lagging(work=None, *, age_s=0.0, **traits):
    traits = {"state": MembershipState.STANDBY, "catches_up": True, **traits}
    made = node(work, None, within=False, acting="2.0", **traits)
    own = made.membership
    own.disk.saved = replace(own.disk.saved, record=None)
    own.rule = Rule.INSTALLED_BELOW_ACTING
    own.snapshot, own.snapshot_s = snapshot(own.view.record, member("b", "2.0")), NOW_S - age_s
    return made


def facts_of(made):
    made._read_turn()
    own, is_cut_off = made.membership, made._is_cut_off(NOW_S)
    step = own.disk.saved.turn_progress, made.running, made._attempt
    return Facts(own, made.prober, made.preparation, made._turn, *step, NOW_S, is_cut_off)


def saves(made, outcome=None, note=""):
    """Return the progress that the node saves next, after its step's `outcome` if one is given."""
    before = made.membership.disk.saved.turn_progress
    if outcome is None:
        effects = made.reconcile(NOW_S)
    else:
        made._read_turn()
        made.running = TurnStepOrder(before)
        effects = made.step_ended(NOW_S, made.running, outcome, note)
    states = [one.state.turn_progress for one in effects if isinstance(one, Persist)]
    return next((progress for progress in states if progress != before), None)


def does(made):
    """Return "run", "check" or "stop" if the node does that to its step, or else what it saves."""
    before = made.membership.disk.saved.turn_progress
    for effect in made.reconcile(NOW_S):
        if isinstance(effect, RunTurnStep):
            return "check" if effect.order.check_only else "run"
        if isinstance(effect, StopTurnStep):
            return "stop"
        if isinstance(effect, Persist) and (work := effect.state.turn_progress) != before:
            return f"{work.step} {work.state} {work.version}"
    return "nothing"


def says(made):
    return [one.sentence for one in made.reconcile(NOW_S) if isinstance(one, Emit)]

"""Members prepare a rollout while they serve, before the first one is taken down."""

from random import Random

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.health import Prober
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.membership.persistence import Persistence
from peerupgrade.core.messages.effects import CallStore, PersistedState, RunTurnStep, StopTurnStep
from peerupgrade.core.messages.inputs import StepOutcome
from peerupgrade.core.messages.replies import View
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ResumeRollout,
    RetryNode,
    SkipNode,
    StartRollout,
    apply_command,
)
from peerupgrade.core.rollout.node_preparation import NodePreparation
from peerupgrade.core.rollout.node_upgrade import NodeUpgrade
from peerupgrade.core.rollout.progress import outcome, rollout_view
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, next_member, record, snapshot
from tests.support.values import replace

NOW_MS = 1_000_000


def rollout(*preparing, nodes=10, **changes):
    began = Rollout("3.9", V("2.0"), "ann", "new", 1000, Strategy(preparing=nodes))
    return replace(began, preparing=preparing, **changes)


def order(name, **changes):
    return replace(Turn("3.10", name, V("2.0"), 2000), **changes)


def result(state=TurnState.ENDED, **changes):
    return replace(TurnProgress("3.10", V("2.0"), V("1.0"), TurnStep.PREPARE, state), **changes)


FAILED = result(TurnState.FAILED, note="no such release")


def able(name, preparation=None, **changes):
    return member(name, prepares=True, preparation=preparation, **changes)


def view(*members, **changes):
    return snapshot(record(rollout=changes.pop("rollout", rollout()), **changes), *members)


def ordered(decision):
    return [turn.node for turn in decision.record.rollout.preparing]


# --- the master -----------------------------------------------------------------------------------


def test_members_prepare_a_few_at_a_time_before_any_is_taken_down():
    members = [able(name) for name in "abc"]
    first = view(*members, rollout=rollout(nodes=2))
    assert next_member(first, NOW_MS) is None
    assert ordered(rollout_decision(first, NOW_MS, ())) == ["a", "b"]
    half = view(able("a", result()), *members[1:], rollout=rollout(order("a"), order("b"), nodes=2))
    assert next_member(half, NOW_MS) is None
    assert ordered(rollout_decision(half, NOW_MS, ())) == ["b", "c"]
    ready = [able(name, result()) for name in "abc"]
    last = rollout_decision(view(*ready, rollout=rollout(order("c"))), NOW_MS, ())
    assert ordered(last) == []
    assert next_member(view(*ready), NOW_MS).id == "a"


def test_members_without_a_prepare_step_are_not_waited_for():
    shown = view(member("a"), able("b", result()))
    assert next_member(shown, NOW_MS).id == "a"
    assert next_member(view(member("a"), able("b")), NOW_MS) is None


@pytest.mark.parametrize(
    "other",
    [
        result(turn="3.8"),  # of an earlier rollout
        result(version=V("1.9")),
        FAILED,
        result(TurnState.RUNNING),
    ],
)
def test_only_a_success_for_this_rollout_and_version_counts(other):
    assert next_member(view(able("a", other)), NOW_MS) is None


def test_members_that_are_down_are_not_waited_for():
    down = able("b", membership=MembershipState.AWAY)
    two_down = rollout(order("b"))
    two_down = replace(two_down, strategy=replace(two_down.strategy, budget=2))
    shown = view(able("a", result()), down, rollout=two_down)
    assert ordered(rollout_decision(shown, NOW_MS, ())) == []
    assert next_member(shown, NOW_MS).id == "a"
    lost = view(able("a", result()), able("b"), rollout=two_down)
    assert next_member(lost, NOW_MS, unreachable={"b"}).id == "a"


def test_a_failed_preparation_pauses_the_rollout_and_takes_nobody_down():
    shown = view(able("a", FAILED), able("b", result()), rollout=rollout(order("a"), order("b")))
    decision = rollout_decision(shown, NOW_MS, ())
    pause = decision.record.rollout.pause
    assert (pause.by, pause.reason) == ("a", "a: prepare failed: no such release")
    paused = replace(shown, record=decision.record)
    assert next_member(paused, NOW_MS) is None
    (failed,) = [one for one in find_blockers(paused, NOW_MS) if one.subject == "a"]
    assert failed.code == "step_failed"
    assert "upgrade retry a" in failed.remedy
    assert not [one for one in find_blockers(paused, NOW_MS) if one.code == "rollout_paused"]


def test_a_tolerated_failure_leaves_the_member_out():
    tolerant = rollout(order("a"))
    tolerant = replace(tolerant, strategy=replace(tolerant.strategy, failures=1))
    shown = view(able("a", FAILED), able("b", result()), rollout=tolerant)
    left = rollout_decision(shown, NOW_MS, ()).record
    assert (left.rollout.failed, left.rollout.skipped) == (("a",), ("a",))
    assert next_member(replace(shown, record=left), NOW_MS).id == "b"


def test_no_member_begins_to_prepare_while_the_rollout_is_paused():
    paused = rollout(order("a"), pause=Hold("ann", "lunch", 1))
    assert rollout_decision(view(able("a"), able("b"), rollout=paused), NOW_MS, ()) is None


def test_what_is_being_prepared_is_shown():
    shown = view(able("a"), able("b", result()), able("c"), rollout=rollout(order("a")))
    (reason,) = [one for one in find_blockers(shown, NOW_MS) if one.code == "preparing"]
    assert "prepared on a" in reason.evidence
    assert "nodes left: 2" in reason.evidence
    steps = [
        part.turn_progress and part.turn_progress.state for part in rollout_view(shown).members
    ]
    assert steps == [TurnState.RUNNING, TurnState.ENDED, None]


# --- operators ------------------------------------------------------------------------------------


def command(shown, asked):
    return apply_command(shown, asked).rollout


@pytest.mark.parametrize("asked", [RetryNode("a", "ann"), ResumeRollout("ann")])
def test_a_preparation_that_is_repeated_much_later_is_not_overdue(asked):
    stuck = rollout(order("a"), order("b"), pause=Hold("a", "a: prepare failed", 1))
    members = (able("a", FAILED), able("b", FAILED))
    again = command(replace(view(*members, rollout=stuck), now_ms=NOW_MS), asked)
    shown = view(*members, rollout=again)
    for later_ms, is_overdue in ((1000, False), (3_600_000, True)):
        found = find_blockers(shown, NOW_MS + later_ms)
        assert [one.is_overdue for one in found if one.code == "preparing"] == [is_overdue]


def test_operators_retry_one_preparation_or_all():
    stuck = rollout(order("a"), order("b"), pause=Hold("a", "a: prepare failed", 1))
    shown = view(able("a", FAILED), able("b", FAILED), rollout=stuck)
    one = command(shown, RetryNode("a", "ann"))
    assert [turn.attempt for turn in one.preparing] == [2, 1]
    assert one.pause is None
    both = command(shown, ResumeRollout("ann"))
    assert [turn.attempt for turn in both.preparing] == [2, 2]
    with pytest.raises(RefusedError, match="no step has failed on a"):
        command(view(able("a"), rollout=rollout(order("a"))), RetryNode("a", "ann"))


def test_operators_retry_a_node_that_the_rollout_has_left_out():
    left_out = rollout(skipped=("a",), failed=("a",))
    shown = view(able("a", FAILED), able("b", result()), rollout=left_out)
    (part,) = [one for one in rollout_view(shown).members if one.member.id == "a"]
    assert (part.state, part.turn_progress) == ("skipped", FAILED)
    again = command(shown, RetryNode("a", "ann"))
    assert (again.skipped, again.failed) == ((), ())
    assert ordered(rollout_decision(view(able("a", FAILED), rollout=again), NOW_MS, ())) == ["a"]
    with pytest.raises(RefusedError, match="no step has failed on a"):
        command(view(able("a"), rollout=rollout(skipped=("a",))), RetryNode("a", "ann"))


def test_skipping_a_member_ends_its_preparation():
    stuck = rollout(order("a"), pause=Hold("a", "a: prepare failed", 1))
    shown = view(able("a", FAILED), able("b", result()), rollout=stuck)
    left = replace(shown, record=record(rollout=command(shown, SkipNode("a", "ann"))))
    assert ordered(rollout_decision(left, NOW_MS, ())) == []
    assert next_member(left, NOW_MS).id == "b"


@pytest.mark.parametrize("rollback", [False, True])
def test_an_abort_ends_all_preparations(rollback):
    shown = view(able("a"), able("b"), rollout=rollout(order("a"), order("b")))
    ended = command(shown, AbortRollout("ann", rollback=rollback))
    assert ended.preparing == ()


def test_a_rollout_may_end_once_all_have_prepared():
    idle = snapshot(record(level=2), able("a"), able("b"))
    only = command(idle, StartRollout(V("2.0"), "ann", prepare_only=True))
    assert only.prepare_only
    only = replace(only, id="3.9", preparing=())
    half = view(able("a", result()), able("b"), rollout=only)
    assert ordered(rollout_decision(half, NOW_MS, ())) == ["b"]
    ready = view(able("a", result()), able("b", result()), rollout=only)
    assert next_member(ready, NOW_MS) is None
    end = rollout_decision(ready, NOW_MS, ()).record.rollout_end
    assert outcome(end) == "prepared"
    with pytest.raises(RefusedError, match=r"no node has to prepare 2\.0"):
        command(snapshot(record(), member("a")), StartRollout(V("2.0"), "ann", prepare_only=True))


# --- the node -------------------------------------------------------------------------------------


def node(turn):
    config = NodeConfig("a", V("1.0"), V("0"), prepares=True)
    state = PersistedState("t", record=record())
    membership = Membership(config, Persistence(state, Random(1), Timers()), Random(1), Timers())
    membership.registration.registered = True
    tell(membership, turn)
    return NodePreparation(membership)


def tell(membership, turn):
    preparing = () if turn is None else (turn,)
    membership.view = View(record(rollout=rollout(*preparing)), "server")


def test_a_node_prepares_once_and_reports_the_result():
    preparation = node(order("a"))
    (run,) = preparation.reconcile()
    assert isinstance(run, RunTurnStep)
    assert run.order.progress == result(TurnState.RUNNING)
    assert preparation.reconcile() == []
    effects = preparation.ended(0.0, run.order, StepOutcome.FAILED, "no such\nrelease")
    assert preparation.membership.preparation == FAILED
    assert any(isinstance(effect, CallStore) for effect in effects)
    assert preparation.reconcile() == []
    tell(preparation.membership, order("a", attempt=2))
    (again,) = preparation.reconcile()
    assert again.order.progress.attempt == 2


def test_a_preparation_that_is_no_longer_wanted_is_stopped_before_another_begins():
    preparation = node(order("a"))
    (run,) = preparation.reconcile()
    tell(preparation.membership, order("a", id="3.20"))
    assert preparation.reconcile() == [StopTurnStep()]
    assert preparation.reconcile() == []
    preparation.ended(0.0, run.order, StepOutcome.FAILED, "stopped")
    (other,) = preparation.reconcile()
    assert other.order.progress.turn == "3.20"


def test_no_step_of_an_upgrade_begins_while_a_preparation_runs():
    preparation = node(order("a"))
    membership = preparation.membership
    preparation.reconcile()
    drains = TurnProgress("3.12", V("2.0"), V("1.0"))
    membership.disk.saved = replace(membership.persisted_state, turn_progress=drains)
    turn = Turn("3.12", "a", V("2.0"), 2000)
    membership.view = View(record(rollout=rollout(turns=(turn,))), "server")
    upgrade = NodeUpgrade(membership, Prober(None, membership, membership.timers), preparation)
    assert upgrade.reconcile(0.0) == []
    preparation.running = None
    assert [type(effect) for effect in upgrade.reconcile(0.0)] == [RunTurnStep]


def test_nothing_is_prepared_without_an_order():
    assert node(None).reconcile() == []

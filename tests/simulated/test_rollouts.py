"""Scenarios that would break a rollout if one guard were missing, played with the real core.

The invariants judge every event, so a scenario can fail without an assertion of its own.
"""

import pytest

from peerupgrade.core.messages.inputs import Resign, SetAway, StepOutcome, Stop
from peerupgrade.core.messages.replies import Done, Fenced
from peerupgrade.core.messages.requests import (
    Admit,
    Exclude,
    ReleaseHold,
    Report,
    ReturnSlot,
    SetHold,
    SlotOutcome,
    TakeSlot,
)
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ChangeRollout,
    PauseRollout,
    ResumeRollout,
    RetryNode,
    SkipNode,
    StartRollout,
)
from peerupgrade.errors import RefusedError
from tests.sim.explorer.manual_cluster import Move
from tests.simulated.rollouts import Rollouts, started
from tests.simulated.scene import Scene, asks, commits

RUN = (TurnStep.DRAIN, TurnStep.INSTALL, TurnStep.RESTART, TurnStep.VERIFY, TurnStep.UNDRAIN)


# --- the whole way --------------------------------------------------------------------------------


def test_a_rollout_upgrades_every_member_and_ends():
    scene = Rollouts()
    assert scene.ended()
    assert [scene.operates(name) for name in "abc"] == ["2.0"] * 3
    assert (scene.record.rollout_end.version, scene.record.rollout_end.aborted) == (V("2.0"), 0)
    assert scene.record.upgrade is None


def test_the_master_hands_over_and_is_upgraded_last():
    scene = Rollouts()
    scene.ended()
    given = [e["inputs"][0] for e in scene.cluster.store.state.history if e["kind"] == "turn given"]
    assert given == ["b", "c", "a"]
    last = [e for e in scene.cluster.store.state.history if e["kind"] == "turn given"][-1]
    assert last["by"] != "a"


def test_a_cluster_of_one_upgrades_itself():
    scene = Rollouts("a")
    assert scene.ended("a")


def test_the_budget_limits_the_members_that_are_down():
    scene = Rollouts("abcde", Strategy(budget=2))
    scene.run(2.0, but=["stepped"])
    assert [turn.node for turn in scene.rollout.turns] == ["b", "c"]
    assert ("rollout", "") in scene.awaited()
    scene.run(10.0, but=[("stepped", "b")])
    assert [str(scene.members[name].installed) for name in "bcdea"] == ["1.0", *["2.0"] * 3, "1.0"]
    assert [turn.node for turn in scene.rollout.turns] == ["b"]  # the master waits for all turns
    assert scene.ended("abcde")


def test_a_version_installed_by_hand_counts():
    scene = Rollouts()
    scene.come_to("b", TurnStep.DRAIN)
    scene.in_place("c", "2.0")
    scene.run(but=[("stepped", "b")])
    scene.ended()
    history = scene.cluster.store.state.history
    assert [e["inputs"][0] for e in history if e["kind"] == "turn given"] == ["b", "a"]


def test_an_idle_cluster_sends_no_rollout_requests():
    for scene in (Scene(), Rollouts()):
        scene.run(40.0)
        scene.cluster.take_journal()
        scene.cluster.live(30.0)
        assert [served.request for served in scene.cluster.take_journal().served] == []


# --- slots ----------------------------------------------------------------------------------------


def test_a_turn_begins_only_once_its_slot_was_acknowledged():
    scene = Scene()
    scene.slow("reply")  # it is in the store, and the master does not know
    scene = started(scene, but=[("reply", "a")])
    scene.run(1.0, but=[("reply", "a")])
    assert list(scene.slots) == ["b"]
    assert scene.rollout.turns == ()


def test_a_master_that_was_replaced_takes_no_slot():
    scene = Scene()
    scene.slow("read")
    take = asks("a", TakeSlot)
    scene = started(scene, without=take)
    assert scene.waits(take)
    scene.cluster.pause("a")
    scene.run(5.0, without=take)
    assert any(scene.node(name).mastership.holding for name in "bc")
    assert isinstance(scene.let(take), Fenced)


def test_a_slot_is_returned_once_the_member_operates_again():
    scene = Rollouts()
    for step in RUN:
        scene.come_to("b", step)
        assert list(scene.slots) == ["b"]
        assert [turn.node for turn in scene.rollout.turns] == ["b"]


def test_a_script_and_a_rollout_share_the_budget():
    scene = Rollouts()
    scene.come_to("b", TurnStep.DRAIN)
    assert scene.operate(TakeSlot("c", "bob", 1)).rule == "budget_spent"
    scene.run(20.0, without=commits("turn ended"))
    assert isinstance(scene.operate(TakeSlot("a", "bob", 1)), Done)
    scene.run(3.0)
    assert scene.rollout.turns == ()
    assert ("budget_spent", "c") in scene.awaited()
    scene.operate(ReturnSlot("a", "bob", SlotOutcome.UNUSED))
    assert scene.ended()


# --- one step after the other ---------------------------------------------------------------------


def test_nothing_is_installed_before_the_store_has_the_node_drained():
    scene = Rollouts()
    scene.come_to("b", TurnStep.DRAIN)
    scene.happen(Move("stepped", "b"))
    late = asks("b", Report)
    scene.run(3.0, without=late)
    assert scene.operates("b") is None
    assert scene.cluster.hosts["b"].ordered is None
    scene.run(0.1, but=["stepped"])
    assert scene.cluster.hosts["b"].ordered.progress.step is TurnStep.INSTALL


@pytest.mark.parametrize("step", [TurnStep.INSTALL, TurnStep.VERIFY])
def test_an_interrupted_step_is_checked(step):
    """A check finds an installed version, and knows nothing about the other steps."""
    scene = Rollouts()
    scene.come_to("b", step)
    scene.cluster.kill("b")
    scene.start("b")
    scene.run(1.0, but=["stepped"])
    order = scene.cluster.hosts["b"].ordered
    assert (order.progress.step, order.check_only) == (step, True)
    assert scene.operates("b") is None
    assert scene.members["b"].membership is MembershipState.AWAY


@pytest.mark.parametrize("step", [TurnStep.DRAIN, TurnStep.RESTART, TurnStep.UNDRAIN])
def test_an_operator_decides_about_a_step_of_unknown_outcome(step):
    scene = Rollouts()
    scene.come_to("b", step)
    scene.cluster.kill("b")
    scene.start("b")
    scene.run(2.0)
    assert scene.turn_progress("b").state is TurnState.UNKNOWN
    assert ("step_unknown", "b") in scene.awaited()
    assert scene.rollout.pause.by == "b"
    scene.steer(RetryNode("b", "ann"))
    assert scene.ended()


def test_a_step_does_not_run_again_when_its_result_was_lost():
    scene = Rollouts()
    scene.come_to("b", TurnStep.INSTALL)
    scene.slow("saved")
    scene.happen(Move("stepped", "b"))
    scene.cluster.kill("b")
    scene.start("b")
    scene.run(2.0)
    assert scene.turn_progress("b").step is not TurnStep.INSTALL
    assert scene.ended()


def test_a_step_begins_only_after_it_was_persisted():
    scene = Rollouts()
    scene.come_to("b", TurnStep.DRAIN)
    scene.slow("saved")
    scene.happen(Move("stepped", "b"))
    for _ in range(30):
        scene.run(0.1, but=[("saved", "b")])
        assert scene.cluster.hosts["b"].ordered is None
    assert scene.cluster.hosts["b"].disk.turn_progress.step is TurnStep.DRAIN


def test_a_node_that_restarts_during_its_upgrade_does_not_serve():
    scene = Rollouts()
    scene.come_to("b", TurnStep.INSTALL)
    scene.cluster.kill("b")
    scene.start("b")
    scene.run(1.0, but=["stepped"])
    assert scene.operates("b") is None
    scene.feed("b", SetAway(False))  # nor by anybody's word
    scene.run(1.0, but=["stepped"])
    assert scene.operates("b") is None
    assert scene.members["b"].membership is MembershipState.AWAY
    assert scene.ended()


def test_nobody_has_a_node_admitted_while_its_software_is_installed():
    scene = Rollouts()
    scene.come_to("b", TurnStep.INSTALL)
    scene.feed("b", SetAway(False))
    assert not [
        one for one in scene.cluster.hosts["b"].asked if isinstance(one.call.request, Admit)
    ]
    assert scene.ended()


def test_a_node_that_stops_during_its_upgrade_stays_a_member():
    scene = Rollouts()
    scene.come_to("b", TurnStep.RESTART)
    scene.feed("b", Stop(leave=True))
    scene.run(1.0)
    assert scene.members["b"].membership is MembershipState.AWAY
    assert list(scene.slots) == ["b"]


@pytest.mark.parametrize("step", RUN)
def test_the_next_master_continues_the_rollout_of_a_dead_one(step):
    scene = Rollouts()
    scene.come_to("b", step)
    scene.cluster.kill("a")
    scene.run(5.0, but=[("stepped", "b")])
    assert scene.cluster.hosts["b"].ordered.progress.step is step
    scene.start("a")
    assert scene.ended()


@pytest.mark.parametrize("step", RUN)
def test_a_rollout_waits_for_an_unreachable_store(step):
    scene = Rollouts()
    scene.come_to("b", step)
    scene.cluster.restart_store()
    scene.judge()
    assert scene.ended()


def test_members_report_a_turn_that_the_store_has_lost():
    scene = Rollouts()
    scene.cluster.replicate()
    scene.come_to("b", TurnStep.INSTALL)
    scene.forget()
    assert scene.rollout.turns == ()
    scene.run(10.0, but=[("stepped", "b")])
    assert [turn.node for turn in scene.rollout.turns] == ["b"]
    assert scene.ended()


# --- operator commands ----------------------------------------------------------------------------


def failed(step=TurnStep.VERIFY, name="b"):
    scene = Rollouts()
    scene.come_to(name, step)
    scene.cluster._own(name).step_ends = StepOutcome.FAILED
    scene.happen(Move("stepped", name))
    scene.cluster._own(name).step_ends = StepOutcome.DONE
    scene.run(2.0)
    return scene


@pytest.mark.parametrize("step", RUN)
def test_a_failed_step_pauses_the_rollout_until_a_retry(step):
    scene = failed(step)
    assert (scene.rollout.pause.by, len(scene.rollout.turns)) == ("b", 1)
    assert ("step_failed", "b") in scene.awaited()
    assert ("rollout_paused", "") not in scene.awaited()
    with pytest.raises(RefusedError) as refused:
        scene.steer(ResumeRollout("ann"))
    assert refused.value.rule == "turn_stopped"
    scene.steer(RetryNode("b", "ann"))
    assert scene.ended()


@pytest.mark.parametrize("step", RUN)
def test_a_skipped_member_returns_with_its_present_version(step):
    scene = failed(step)
    installed = str(scene.cluster.hosts["b"].installed)
    scene.steer(SkipNode("b", "ann", "broken"))
    scene.run(30.0)
    assert scene.rollout is None
    assert scene.record.rollout_end.skipped == ("b",)
    assert str(scene.members["b"].installed) == installed
    assert scene.operates("b") is not None
    assert str(scene.members["c"].installed) == "2.0"


@pytest.mark.parametrize("step", RUN)
def test_an_aborted_rollout_ends_once_all_members_operate(step):
    scene = Rollouts()
    scene.come_to("b", step)
    scene.steer(AbortRollout("ann", "too slow"))
    scene.run(2.0, but=["stepped"])
    assert scene.rollout is not None
    scene.run(10.0)
    assert (scene.rollout, scene.record.rollout_end.aborted) == (None, 1)
    assert all(scene.operates(name) for name in "abc")
    assert str(scene.members["c"].installed) == "1.0"
    assert scene.slots == {}


def test_an_aborted_turn_ends_after_the_installed_version_runs():
    scene = Rollouts()
    turn = scene.come_to("b", TurnStep.INSTALL).progress.turn
    scene.steer(AbortRollout("ann"))
    scene.run(10.0)
    assert (turn, TurnStep.RESTART, 1) in scene.cluster.ended_steps
    assert (turn, TurnStep.VERIFY, 1) not in scene.cluster.ended_steps


def test_a_pause_stops_new_turns_but_not_running_ones():
    scene = Rollouts()
    scene.come_to("b", TurnStep.DRAIN)
    scene.steer(PauseRollout("ann", "lunch"))
    scene.run(10.0)
    assert (str(scene.members["b"].installed), scene.rollout.turns) == ("2.0", ())
    assert ("rollout_paused", "") in scene.awaited()
    scene.steer(ResumeRollout("ann"))
    assert scene.ended()


def test_a_rollback_returns_members_in_reverse_order():
    scene = Rollouts("abcd")
    scene.come_to("d", TurnStep.VERIFY)
    scene.steer(AbortRollout("ann", "too slow", rollback=True))
    scene.run(60.0)
    assert (scene.rollout, scene.record.rollout_end.rollback) == (None, 1)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}
    assert all(scene.operates(name) == "1.0" for name in "abcd")
    history = scene.cluster.store.state.history
    given = [e["inputs"] for e in history if e["kind"] == "turn given"]
    assert given == [*(f"{n} has 1.0" for n in "bcd"), *(f"{n} has 2.0" for n in "cb")]
    assert scene.slots == {}


def test_a_rollback_holds_the_acting_version():
    scene = Rollouts()
    scene.operate(SetHold("ann", "not yet"))
    scene.come_to("a", TurnStep.UNDRAIN)  # the last one: every member has it
    scene.steer(AbortRollout("ann", rollback=True))
    scene.operate(ReleaseHold("ann"))
    scene.run(60.0)
    assert (scene.acting, scene.rollout) == ("1.0", None)
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}


def test_a_rollback_withdraws_the_admission_floor():
    scene = Rollouts()
    scene.come_to("a", TurnStep.UNDRAIN)
    scene.run(1.0, without=commits("raised"))
    assert str(scene.record.floor) == "2.0"
    scene.steer(AbortRollout("ann", rollback=True))
    scene.run(60.0)
    assert (scene.acting, str(scene.record.floor)) == ("1.0", "1.0")
    assert {str(one.installed) for one in scene.members.values()} == {"1.0"}


def test_no_member_rolls_back_below_the_acting_version():
    scene = Rollouts()
    scene.come_to("a", TurnStep.UNDRAIN)
    scene.run(5.0)
    assert scene.acting == "2.0"
    with pytest.raises(RefusedError) as refused:
        scene.steer(AbortRollout("ann", rollback=True))
    assert refused.value.rule == "acting_risen"
    assert scene.ended()


def test_the_master_continues_when_the_soak_time_ends():
    scene = Rollouts(strategy=Strategy(soak_ms=5000))
    scene.run(4.0)
    assert ("soaking", "") in scene.awaited()
    assert str(scene.members["c"].installed) == "1.0"
    scene.run(2.0)
    assert str(scene.members["c"].installed) == "2.0"
    scene.steer(ChangeRollout({"soak_ms": 0}, "ann"))
    assert scene.ended()


def test_without_an_install_command_the_operator_installs():
    scene = Rollouts(installs=False)
    scene.run(3.0)
    assert ("step_manual", "b") in scene.awaited()
    assert scene.operates("b") is None
    scene.in_place("b", "2.0")
    scene.run(3.0)
    assert scene.operates("b") == "1.0"
    assert ("step_manual", "c") in scene.awaited()


def test_excluding_a_dead_member_lets_the_rollout_continue():
    scene = Scene()
    scene.cluster.kill("c")
    scene.run(1.0)
    scene = started(scene)
    scene.run(10.0)
    assert [turn.node for turn in scene.rollout.turns] == ["c"]
    assert ("turn_not_begun", "c") in scene.awaited()
    scene.operate(Exclude("c", "ann", "gone", True, scene.members["c"].incarnation))
    assert scene.ended("ab")


def test_a_member_that_is_away_is_named_as_a_blocker():
    scene = Scene()
    scene.feed("b", Stop(leave=False))
    scene.run(1.0)
    scene = started(scene)
    scene.run(5.0)
    assert scene.rollout.turns == ()
    assert ("member_down", "b") in scene.awaited()
    assert ("budget_spent", "c") in scene.awaited()
    scene.start("b", "2.0")
    assert scene.ended()


def test_a_rollout_continues_when_the_master_hands_over():
    scene = Rollouts()
    scene.come_to("b", TurnStep.VERIFY)
    scene.feed("a", Resign())
    assert scene.ended()


# --- a member with software older than the acting version -----------------------------------------


class Suspended(Rollouts):
    """A cluster at 2.0; 1.0 was installed by hand on "c", which is suspended."""

    def __init__(self, restart=False, **config):
        Scene.__init__(self, "abc", installed="2.0", **config)
        self.run(20.0)
        if restart:
            self.upgrade("c", "1.0")
        else:
            self.in_place("c", "1.0")
        self.run(1.0)
        assert (self.acting, self.operates("c")) == ("2.0", None)
        assert self.members["c"].membership is MembershipState.STANDBY


@pytest.mark.parametrize("restart", [False, True], ids=["told by SIGHUP", "restarted"])
def test_a_rollout_brings_a_suspended_member_back(restart):
    scene = Suspended(restart)
    scene.steer(StartRollout(V("2.0"), "ann"))
    scene.come_to("c", TurnStep.INSTALL)
    assert scene.members["c"].membership is MembershipState.AWAY
    assert scene.ended()
    assert scene.operates("c") == "2.0"


def test_a_suspended_member_counts_as_down():
    scene = Suspended()
    reply = scene.operate(TakeSlot("b", "script", 1))
    assert reply.rule == "budget_spent"


def test_a_suspended_member_goes_first_and_alone():
    scene = Suspended()
    scene.steer(StartRollout(V("3.0"), "ann"))
    scene.come_to("c", TurnStep.INSTALL)
    assert [turn.node for turn in scene.rollout.turns] == ["c"]
    assert scene.operates("a") == scene.operates("b") == "2.0"


def test_a_turn_continues_when_a_suspended_member_restarts():
    scene = Suspended()
    scene.steer(StartRollout(V("2.0"), "ann"))
    scene.come_to("c", TurnStep.INSTALL)
    scene.cluster.kill("c")
    scene.start("c")
    scene.run(5.0)
    assert scene.ended()


def test_an_abort_returns_the_slot_of_a_suspended_member():
    scene = Suspended()
    scene.steer(StartRollout(V("2.0"), "ann"))
    scene.come_to("c", TurnStep.DRAIN)
    scene.steer(AbortRollout("ann"))
    scene.run(20.0)
    assert (scene.rollout, scene.slots) == (None, {})
    assert ("suspended", "c") in scene.awaited()


def test_a_turn_fails_when_older_software_replaces_its_version():
    scene = Suspended()
    scene.steer(StartRollout(V("2.0"), "ann"))
    scene.come_to("c", TurnStep.VERIFY)
    scene.happen(Move("stepped", "c"))
    scene.in_place("c", "1.0")
    scene.run(5.0)
    assert scene.turn_progress("c").state is TurnState.FAILED
    assert ("step_failed", "c") in scene.awaited()
    scene.steer(RetryNode("c", "ann"))
    assert scene.ended()


# --- commands after other commands ----------------------------------------------------------------


def test_a_rollback_can_follow_an_abort():
    scene = Rollouts()
    scene.come_to("c", TurnStep.INSTALL)  # "b" has it
    scene.steer(AbortRollout("ann"))
    scene.run(0.2)
    scene.steer(AbortRollout("bob", rollback=True))
    assert scene.ended(version="1.0")
    assert scene.record.rollout_end.rollback


def test_a_rollback_can_follow_the_end_of_an_aborted_rollout():
    scene = Rollouts()
    scene.come_to("c", TurnStep.INSTALL)
    scene.steer(AbortRollout("ann"))
    scene.run(20.0)
    assert (scene.rollout, str(scene.members["b"].installed)) == (None, "2.0")
    scene.steer(AbortRollout("bob", rollback=True))
    assert scene.ended(version="1.0")


def test_a_canary_of_all_nodes_pauses_before_the_version_rises():
    scene = Rollouts(strategy=Strategy(canary=3))
    scene.run(40.0)
    assert {str(one.installed) for one in scene.members.values()} == {"2.0"}
    assert (scene.acting, scene.rollout.pause.by) == ("1.0", "canary")
    scene.steer(ResumeRollout("ann"))
    scene.run(10.0)
    assert (scene.acting, scene.rollout) == ("2.0", None)

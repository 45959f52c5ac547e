"""Which commands about a rollout are refused, and what the operator is told."""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.record import CompletedUpgrade
from peerupgrade.core.model.schemes import parse_scheme
from peerupgrade.core.model.ways import ROLL_BACK, Act
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.raising.repartition import ChangePartitions
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    PauseRollout,
    ResumeRollout,
    RetryNode,
    SkipNode,
    StartRollout,
    apply_command,
)
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import at, brought, ended, health, rollout, turn, view
from tests.support.values import replace

START = StartRollout(V("2.0"), "ann")
PAUSE = PauseRollout("ann", "errors")
ROLL_ALL_BACK = AbortRollout("ann", rollback=True)
OLD = member("a"), member("b")
LEFT_OUT = {"skipped": ("a",), "failed": ("a",)}
ABANDONED = turn("a", abandoned=True)


def refusal(shown, command):
    with pytest.raises(RefusedError) as refused:
        apply_command(shown, command)
    return refused.value


def idle(*members, **changes):
    return view(*members, rollout=None, level=HIGHEST_LEVEL, **changes)


def test_the_number_of_partitions_can_be_changed_without_a_rollout():
    assert apply_command(idle(*OLD), ChangePartitions(4, "ann")).repartition.to == 4


def test_a_mistaken_command_does_not_advise_undoing_a_completed_upgrade():
    completed = CompletedUpgrade("1.0", "2.0", 1, 2)
    error = refusal(idle(brought("a"), acting="2.0", completion=completed), PAUSE)
    assert [way.act for way in error.ways] == [Act.ROLL_OUT]


def test_a_second_rollout_is_to_be_repeated_after_an_abort_but_not_after_a_look():
    error = refusal(view(*OLD, rollout=rollout(pause=Hold("bob", "night", 1))), START)
    followed = {way.act: bool(way.then) for way in error.ways}
    assert followed == {Act.LOOK: False, Act.ABORT: True, Act.ROLLBACK: True}


@pytest.mark.parametrize(
    ("scheme", "acting", "asked"),
    [("pep440", "2.0.1", "2.0"), ("list\nalpha\nbeta", "beta", "alpha")],
)
def test_an_ordinary_newer_version_is_not_called_a_release_candidate(scheme, acting, asked):
    parse = parse_scheme(scheme).parse
    formed = replace(record(scheme=scheme), acting=parse(acting), floor=parse(acting))
    error = refusal(snapshot(formed), StartRollout(parse(asked), "ann"))
    assert str(error.ways[0]) == f"use {acting} or newer"


def test_a_rollback_cannot_be_only_prepared():
    shown = idle(brought("a", prepares=True), member("b"), rollout_end=ended(aborted=True))
    error = refusal(shown, StartRollout(V("1.0"), "ann", prepare_only=True))
    assert error.rule == "nothing_to_do"


@pytest.mark.parametrize(
    ("last", "command", "continues"),
    [
        (ended(aborted=True), START, "3.9"),
        (ended(aborted=True, continues="2.5"), START, "2.5"),
        (ended(aborted=True), StartRollout(V("2.1"), "ann"), ""),
        (ended(aborted=True), replace(START, prepare_only=True), ""),
        (None, START, ""),
    ],
    ids=["second try", "third try", "another release", "only preparing", "first rollout"],
)
def test_only_another_try_of_the_same_upgrade_continues_an_aborted_one(last, command, continues):
    shown = idle(member("a", prepares=True), rollout_end=last)
    assert apply_command(shown, command).rollout.continues == continues


def test_bringing_a_late_node_to_the_last_good_release_is_an_ordinary_upgrade():
    last = ended("3.0", aborted=True, last_good=V("2.0"))
    begun = apply_command(idle(member("a", "2.0"), member("b"), rollout_end=last), START).rollout
    assert (begun.version, begun.rollback) == (V("2.0"), False)


def test_a_release_is_not_refused_for_what_another_release_supports():
    shown = idle(member("a", "3.0", lowest="2.0"), member("b"))
    assert apply_command(shown, START).rollout.version == V("2.0")


@pytest.mark.parametrize(
    ("turns", "command", "end"),
    [
        ((ABANDONED,), PAUSE, "it ends when a is back"),
        ((ABANDONED,), SkipNode("b", "ann", now=True), "it ends when a is back"),
        ((), AbortRollout("ann", now=True), "it ends in a moment"),
        ((), RetryNode("a", "ann"), "it ends in a moment"),
    ],
)
def test_an_aborted_rollout_says_when_it_ends_and_offers_a_rollback(turns, command, end):
    error = refusal(view(*OLD, rollout=rollout(*turns, aborted=True, **LEFT_OUT)), command)
    assert error.message == f"the rollout to 2.0 is aborted already: {end}"
    assert error.ways[-1] == ROLL_BACK


def test_a_node_can_be_skipped_in_its_turn_after_it_has_left_the_cluster():
    skipped = apply_command(view(member("b"), rollout=rollout(turn("a"))), SkipNode("a", "ann"))
    assert skipped.rollout.turns == (ABANDONED,)


def test_a_repeated_skip_offers_to_interrupt_the_running_step():
    error = refusal(view(*OLD, rollout=rollout(ABANDONED, skipped=("a",))), SkipNode("a", "ann"))
    assert error.hint == "to interrupt the running step: peerupgrade upgrade skip a --now"


def test_there_is_nothing_to_roll_back_once_the_upgraded_nodes_were_replaced():
    shown = idle(member("c", "2.0"), acting="2.0", rollout_end=ended(last_good=V("1.0")))
    assert refusal(shown, ROLL_ALL_BACK).rule == "nothing_to_roll_back"


def test_a_late_rollback_names_what_a_node_had_if_no_good_release_was_noted():
    error = refusal(idle(brought("a"), acting="2.0", rollout_end=ended()), ROLL_ALL_BACK)
    assert error.message == "a had 1.0, but the cluster now acts at 2.0"


def test_a_late_rollback_of_a_running_rollout_begins_with_its_abort():
    shown = view(brought("a"), acting="2.0", rollout=rollout(last_good=V("1.0")))
    first = refusal(shown, ROLL_ALL_BACK).ways[0]
    assert [way.act for way in (first, *first.then)] == [Act.ABORT, Act.WAIT, Act.ROLLBACK]


def test_resuming_a_pause_ends_neither_the_wait_of_a_stage_nor_restarts_it():
    waiting = rollout(stages="1:1h", turn_ended_at_ms=5000)
    paused = replace(waiting, pause=Hold("bob", "night", 1))
    resumed = apply_command(view(brought("a"), member("b"), rollout=paused), ResumeRollout("ann"))
    assert resumed.rollout == waiting


@pytest.mark.parametrize(
    ("node", "under_way", "message"),
    [
        (member("a", turn_progress=at()), rollout(ABANDONED, **LEFT_OUT), "a returns without"),
        (member("a", turn_progress=at()), rollout(ABANDONED, skipped=("a",)), "a returns without"),
        (brought("a"), rollout(rolling_back=("a",), **LEFT_OUT), "a returns without"),
        (member("a", turn_progress=at()), rollout(turn("a")), "no step has failed"),
        (member("a"), rollout(turn("a")), "no step has failed"),
        (
            brought("a", health=health()),
            rollout(pause=Hold("a", "unhealthy", 1)),
            "no step has failed",
        ),
    ],
    ids=["failed", "skipped", "rolled back", "installing", "not begun", "unhealthy afterwards"],
)
def test_only_a_step_that_has_stopped_can_be_retried(node, under_way, message):
    error = refusal(view(node, member("b"), rollout=under_way), RetryNode("a", "ann"))
    assert error.message.startswith(message)


def test_the_acting_version_can_be_lowered_without_a_rollout():
    request = apply_command(
        idle(member("a", "2.0"), acting="2.0"), RequestDowngrade(V("1.0"), "ann")
    )
    assert request.downgrade.version == V("1.0")


@pytest.mark.parametrize(("last", "command"), [(None, ROLL_ALL_BACK), (ended(), PAUSE)])
def test_without_a_rollout_only_an_earlier_one_can_be_rolled_back(last, command):
    assert refusal(idle(*OLD, rollout_end=last), command).message == "no rollout is under way"


def test_a_rollout_that_has_changed_no_node_is_not_said_to_have_restored_any():
    error = refusal(idle(*OLD, rollout_end=ended(aborted=True)), ROLL_ALL_BACK)
    assert error.message == "no node has 2.0 from the last rollout"


def test_no_rollback_is_advised_for_an_aborted_restart():
    shown = view(*OLD, rollout=rollout(task="restart", aborted=True))
    assert [way.act for way in refusal(shown, SkipNode("a", "ann")).ways] == [Act.WAIT, Act.ABORT]


def test_a_skipped_node_without_a_turn_has_no_step_to_interrupt():
    shown = view(*OLD, rollout=rollout(skipped=("a",)))
    assert [way.act for way in refusal(shown, SkipNode("a", "ann")).ways] == [Act.LOOK]


def test_a_rollback_that_is_repeated_just_before_its_end_says_that_no_node_is_left():
    shown = view(*OLD, rollout=rollout(rollback=True))
    assert "nodes left: none" in str(refusal(shown, ROLL_ALL_BACK))

"""What the master does, and says, about a rollback without a successful prepare step (R76)."""

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.notes import PREPARE_NOTE
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.reasons.rollout_reasons import catching_up, step_failed
from peerupgrade.core.rollout.commands import RetryNode, apply_command
from peerupgrade.core.rollout.members import needs_second_turn, restored_unprepared
from peerupgrade.core.rollout.preparation import (
    may_lack_release,
    unprepared_names,
    waits_for_release,
)
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.errors import UnknownMemberError
from tests.core.builders import V, member
from tests.core.rollouts import NOW_MS, at, brought, health, refused, rollout, turn, view
from tests.core.turns import NEW, OLD, back, late
from tests.support.values import replace

PREPARE, DRAIN, LEAVE, INSTALL, RESTART, VERIFY, RETURN, UNDRAIN = TurnStep
RUNNING, WAITING, FAILED, IN_DOUBT, ENDED, DRAINED = TurnState
GO_BACK = turn(id="3.20", version=OLD, restores=True)
ROLLBACK = rollout(rollback=True, last_good=OLD)
PREPARES, IN_TURN = replace(ROLLBACK, preparing=(GO_BACK,)), replace(ROLLBACK, turns=(GO_BACK,))
NOT_FOUND = back(PREPARE, FAILED, note="404")
STUCK = brought("a", prepares=True, preparation=NOT_FOUND)
STUCK_IN_TURN = replace(STUCK, turn_progress=back(DRAIN, FAILED))
WAIVE = RetryNode("a", "ann", unprepared=True)


@pytest.mark.parametrize(
    ("running", "stuck", "waits"),
    [
        pytest.param(PREPARES, STUCK, True, id="before its turn"),
        pytest.param(IN_TURN, STUCK_IN_TURN, True, id="in its turn"),
        pytest.param(PREPARES, replace(STUCK, preparation=None), False, id="no result"),
        pytest.param(
            IN_TURN, replace(STUCK_IN_TURN, preparation=back(PREPARE, ENDED)), False, id="prepared"
        ),
        pytest.param(replace(PREPARES, rollback=False), STUCK, False, id="an upgrade"),
        pytest.param(ROLLBACK, STUCK, False, id="no order"),
        pytest.param(
            IN_TURN,
            replace(STUCK_IN_TURN, preparation=replace(NOT_FOUND, turn="3.15")),
            False,
            id="an earlier order",
        ),
        pytest.param(IN_TURN, replace(STUCK, turn_progress=back(VERIFY, FAILED)), False, id="gone"),
        pytest.param(IN_TURN, replace(STUCK, turn_progress=back(DRAIN)), False, id="draining"),
    ],
)
def test_only_a_node_that_waits_for_its_release_may_go_back_unprepared(running, stuck, waits):
    assert waits_for_release(running, stuck) is waits
    shown = view(stuck, rollout=running)
    if waits:
        assert apply_command(shown, WAIVE).rollout.prepare_waived == ("a",)
    else:
        assert refused(shown, WAIVE) == "nothing_to_retry"


def test_a_waiver_needs_a_member():
    with pytest.raises(UnknownMemberError):
        apply_command(view(member("b"), rollout=ROLLBACK), WAIVE)
    assert refused(view(member("b"), rollout=IN_TURN), WAIVE) == "nothing_to_retry"


def test_a_plain_retry_withdraws_the_waiver_of_its_node_only():
    shown = view(STUCK, rollout=replace(PREPARES, prepare_waived=("a", "b")))
    assert apply_command(shown, RetryNode("a", "ann")).rollout.prepare_waived == ("b",)


def test_a_waiver_counts_only_for_going_back():
    waived = view(STUCK, rollout=replace(ROLLBACK, prepare_waived=("a",)))
    assert (unprepared_names(waived), may_lack_release(waived.record, STUCK)) == (set(), False)
    downgrade = rollout(downgrade=True, version=OLD, prepare_waived=("a",))
    assert unprepared_names(view(STUCK, rollout=downgrade)) == set()
    upgrade = view(member("a", prepares=True), rollout=rollout(prepare_waived=("a",)))
    assert unprepared_names(upgrade) == {"a"}


@pytest.mark.parametrize(("tried", "waits"), [(OLD, False), (NEW, True)])
def test_a_broken_node_goes_back_only_after_it_has_tried_to_get_that_very_release(tried, waits):
    last = replace(NOT_FOUND, version=tried)
    broken = member("a", "2.0", prepares=True, health=health(), preparation=last)
    assert may_lack_release(view(broken, rollout=ROLLBACK).record, broken) is waits


def test_a_rollback_that_was_stuck_goes_on_once_another_node_can_go_back():
    paused = replace(PREPARES, pause=Hold("a", "a: prepare failed", 1))
    shown = view(STUCK, brought("b", "3.11"), rollout=paused)
    assert rollout_decision(shown, NOW_MS, ()).record.rollout.pause is None


@pytest.mark.parametrize(
    ("running", "work", "is_needed"),
    [
        (ROLLBACK, back(RETURN, DRAINED, is_unprepared=True), True),
        (rollout(), back(RETURN, DRAINED, is_unprepared=True), False),
        (rollout(), back(RETURN, DRAINED, skipped_prepare=True), True),
        (ROLLBACK, back(UNDRAIN, DRAINED, is_unprepared=True), False),
        (ROLLBACK, back(RETURN, FAILED, is_unprepared=True), False),
        (ROLLBACK, at(RETURN, DRAINED, is_unprepared=True), False),
    ],
)
def test_an_unprepared_release_that_has_not_come_up_gets_a_second_turn(running, work, is_needed):
    assert needs_second_turn(running, member("a", turn_progress=work)) is is_needed


# --- what operators are told ----------------------------------------------------------------------


def test_the_end_of_a_rollback_names_the_nodes_whose_files_nothing_has_checked():
    def done(name, installed="1.0", **work):
        work = back(UNDRAIN, ENDED, **work)
        return member(name, installed, turn_progress=work)

    members = [
        done("a", is_unprepared=True),
        done("b", skipped_prepare=True),
        done("prepared"),
        done("earlier", is_unprepared=True, turn="2.5"),
    ]
    running = replace(ROLLBACK, prepare_waived=("prepared",))
    ended = rollout_decision(view(*members, rollout=running), NOW_MS, ()).record.rollout_end
    assert ended.unprepared == ("a", "b")
    upgraded = member("b", "2.0", turn_progress=at(UNDRAIN, ENDED, is_unprepared=True))
    others = done("a", "2.0", is_unprepared=True), upgraded
    assert restored_unprepared(view(*others, rollout=running)) == ()


@pytest.mark.parametrize(
    ("running", "stuck", "is_offered"),
    [
        (PREPARES, STUCK, True),
        (PREPARES, replace(STUCK, turn_progress=None), False),
        (IN_TURN, replace(STUCK_IN_TURN, preparation=replace(NOT_FOUND, has_had=True)), True),
        (
            IN_TURN,
            replace(
                STUCK,
                turn_progress=back(VERIFY, FAILED),
                preparation=replace(NOT_FOUND, has_had=True),
            ),
            False,
        ),
    ],
)
def test_a_waiver_is_advised_only_for_a_release_that_the_node_has_had(running, stuck, is_offered):
    blockers = find_blockers(view(stuck, rollout=running), NOW_MS)
    (failed,) = (one for one in blockers if one.code == "step_failed")
    assert ("--unprepared" in failed.remedy) is is_offered


@pytest.mark.parametrize(
    ("is_unprepared", "preparation", "is_named"),
    [
        (True, NOT_FOUND, True),
        (False, NOT_FOUND, False),
        (True, None, False),
        (True, back(PREPARE, ENDED), False),
    ],
)
def test_a_failed_step_names_the_prepare_step_as_its_likely_cause(
    is_unprepared, preparation, is_named
):
    work = back(VERIFY, FAILED, is_unprepared=is_unprepared)
    evidence = step_failed(member("a", preparation=preparation), work).evidence
    cause = "; the files on the disk were installed, because 1.0 could not be prepared: 404"
    assert evidence == "verify failed on a" + cause * is_named


@pytest.mark.parametrize(("note", "step"), [(PREPARE_NOTE, "prepare"), ("", "drain")])
def test_a_late_host_that_prepares_is_not_said_to_drain(note, step):
    host = member("a", membership=MembershipState.STANDBY, turn_progress=late(DRAIN, note=note))
    evidence = catching_up(host, V("2.0"), None).evidence
    assert evidence == f"a catches up from 1.0 to 2.0: {step} running"

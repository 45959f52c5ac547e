"""Which members must get a release ready, above all before they go back (R76)."""

import pytest

from peerupgrade.core.liveness.verdicts import ALL_ALIVE
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.rollout.preparation import (
    is_rollback_stuck,
    may_lack_release,
    next_preparations,
    unprepared_names,
)
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, are_down, member
from tests.core.rollouts import NOW_MS, at, brought, health, rollout, turn, view
from tests.support.values import replace

PROBED = {"asks_version": True}  # a version probe would notice if the newer code went on serving
ROLLBACK = rollout(rollback=True)


def prepare_step(version, state=TurnState.FAILED, **changes):
    return at(TurnStep.PREPARE, state, turn="3.12", version=V(version), **changes)


@pytest.mark.parametrize(
    "how",
    [{"task": "restart"}, {"rolling_back": ("a",), "skipped": ("a",)}, {"aborted": True}],
    ids=str,
)
def test_no_member_prepares_for_a_task_for_its_own_rollback_or_after_an_abort(how):
    shown = view(member("a", "1.5", prepares=True), rollout=rollout(**how))
    assert next_preparations(shown, NOW_MS, ALL_ALIVE) == ()


def test_the_history_names_the_members_that_prepare():
    shown = view(member("a", prepares=True), member("b"))
    assert rollout_decision(shown, NOW_MS, ()).inputs == "a"


def test_an_upgrade_stays_paused_when_the_member_that_failed_to_prepare_goes_down():
    pause = Hold("a", "prepare failed on a", 5000)
    paused = replace(rollout(pause=pause), preparing=(turn("a", id="3.12"),))
    shown = view(member("a", prepares=True, preparation=prepare_step("2.0")), rollout=paused)
    after = rollout_decision(shown, NOW_MS, (), are_down("a")).record.rollout
    assert (after.preparing, after.pause) == ((), pause)


@pytest.mark.parametrize(
    ("last", "unprepared"),
    [
        pytest.param(prepare_step("1.0"), set(), id="has failed"),
        pytest.param(prepare_step("1.0", TurnState.RUNNING), {"a"}, id="still runs"),
        pytest.param(prepare_step("2.0"), {"a"}, id="has failed for the new release"),
    ],
)
def test_a_probed_member_that_has_had_the_good_release_tries_to_prepare_it_once(last, unprepared):
    shown = view(brought("a", prepares=True, preparation=last, **PROBED), rollout=ROLLBACK)
    assert unprepared_names(shown) == unprepared


@pytest.mark.parametrize(
    ("how", "may_lack"),
    [
        ({"turn_progress": at(TurnStep.UNDRAIN, TurnState.ENDED)}, True),
        ({"preparation": prepare_step("1.0", has_had=True)}, True),
        (PROBED | {"turn_progress": at(TurnStep.UNDRAIN, TurnState.ENDED)}, False),
        (PROBED | {"turn_progress": at(TurnStep.UNDRAIN, TurnState.ENDED, before=V("0.9"))}, True),
        (PROBED | {"preparation": prepare_step("1.0", has_had=True)}, False),
        (PROBED | {"preparation": prepare_step("2.0", TurnState.ENDED, has_had=True)}, True),
        ({"health": health(), "preparation": prepare_step("1.0")}, False),
        ({"health": health()}, True),
    ],
)
def test_a_member_goes_back_unprepared_only_if_it_had_the_release_or_has_nothing_to_lose(
    how, may_lack
):
    waiting = member("a", "2.0", prepares=True, **how)
    assert may_lack_release(view(rollout=ROLLBACK).record, waiting) is may_lack


def test_only_a_rollback_holds_a_member_back_for_lack_of_the_good_release():
    assert not may_lack_release(view().record, member("a", prepares=True))


FAILED, RUNNING = (turn(name, id="3.12", version=V("1.0")) for name in "ab")


@pytest.mark.parametrize(
    ("how", "is_stuck"),
    [
        ({"preparing": (FAILED,), "skipped": ("b",)}, True),
        ({"preparing": (FAILED, RUNNING)}, False),
        ({"preparing": (FAILED,), "turns": (turn("b", id="3.13", version=V("1.0")),)}, False),
    ],
)
def test_a_rollback_is_not_stuck_while_another_member_prepares_or_goes_back(how, is_stuck):
    failed = member("a", "2.0", prepares=True, preparation=prepare_step("1.0"))
    shown = view(failed, member("b", "2.0", prepares=True), rollout=replace(ROLLBACK, **how))
    assert is_rollback_stuck(shown, [FAILED]) is is_stuck


def test_the_history_says_when_the_last_member_has_prepared():
    ready = member("a", prepares=True, preparation=prepare_step("2.0", TurnState.ENDED))
    shown = view(ready, rollout=replace(rollout(), preparing=(turn("a", id="3.12"),)))
    assert rollout_decision(shown, NOW_MS, ()).inputs == "none is left"

"""An abort that names its version changes no other rollout, and can be repeated."""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.rollout import EndedRollout
from peerupgrade.core.rollout.changes import lift_pause_of
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    PauseRollout,
    StartRollout,
    apply_command,
)
from peerupgrade.core.rollout.decisions import BY_FAILURES
from peerupgrade.core.rollout.named_abort import latest_rollout, why_nothing_to_abort
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import brought, ended, refused, rollout, turn, view


def abort(version="2.0", **how):
    return AbortRollout("bob", version=V(version), **how)


def running(**how):
    return view(brought("a"), member("b"), rollout=rollout(turn("b", id="3.11"), **how))


def after(**how):
    return view(brought("a"), member("b"), rollout=None, rollout_end=ended(**how))


@pytest.mark.parametrize("rollback", [False, True])
@pytest.mark.parametrize(
    "shown",
    [
        pytest.param(running(version=V("2.1")), id="another version"),
        pytest.param(running(version=V("2.0+b7")), id="another build"),
        pytest.param(running(task="restart"), id="task"),
        pytest.param(running(downgrade=True), id="downgrade"),
        pytest.param(running(rollback=True, pause=Hold("eve", "stop", 1)), id="paused rollback"),
        pytest.param(after(version="2.1", aborted=True), id="another version has ended"),
        pytest.param(after(rollback=True, skipped=("a",)), id="rolled back without a node"),
        pytest.param(view(member("a"), rollout=None, rollout_end=ended()), id="no node has it"),
        pytest.param(view(member("a"), rollout=None), id="no rollout"),
        pytest.param(snapshot(record("")), id="forming"),
    ],
)
def test_it_changes_nothing_but_its_own_upgrade(shown, rollback):
    assert refused(shown, abort(rollback=rollback)) == "nothing_to_abort"


@pytest.mark.parametrize("now", [False, True])
@pytest.mark.parametrize("rollback", [False, True])
def test_it_acts_once_in_any_spelling(rollback, now):
    command = abort("2.0.0", rollback=rollback, now=now)
    changed = apply_command(running(), command).rollout
    assert (changed.rollback, changed.aborted) == (rollback, not rollback)
    assert refused(view(brought("a"), member("b"), rollout=changed), command) == "nothing_to_abort"


def test_an_abort_can_still_be_hurried_or_become_a_rollback():
    assert apply_command(running(aborted=True), abort(now=True)).rollout.turns[0].interrupts
    assert apply_command(running(aborted=True), abort(rollback=True)).rollout.rollback


def test_with_an_owner_it_spares_the_rollout_of_another_operator_even_after_its_end():
    last = EndedRollout.of(rollout(aborted=True), 2000, all_left_out=False)
    for shown in running(), view(brought("a"), member("b"), rollout=None, rollout_end=last):
        assert refused(shown, abort(rollback=True, owner="bob")) == "nothing_to_abort"
        assert apply_command(shown, abort(rollback=True, owner="ann")).rollout.rollback


def test_a_release_that_has_become_active_is_not_reported_as_undone():
    shown = snapshot(record("2.0", rollout_end=ended()), brought("a"))
    assert refused(shown, abort(rollback=True)) == "acting_risen"


@pytest.mark.parametrize("rollback", [False, True])
def test_a_refused_start_names_the_owner_of_the_rollout(rollback):
    with pytest.raises(RefusedError, match=r"is in progress.* ann"):
        apply_command(running(rollback=rollback), StartRollout(V("2.1"), "bob"))


@pytest.mark.parametrize(
    ("shown", "is_spared"),
    [
        (running(pause=Hold("eve", "the database is being restored", 1)), True),
        (running(aborted=True, aborted_by="eve"), True),
        (running(pause=Hold("a", "its install step has failed", 1)), False),
        (running(pause=Hold(BY_FAILURES, "too many nodes have failed", 1)), False),
        (running(aborted=True, aborted_by="ann"), False),
    ],
)
def test_with_an_owner_it_spares_a_rollout_that_another_operator_has_stopped(shown, is_spared):
    command = abort(rollback=True, owner="ann")
    if is_spared:
        assert refused(shown, command) == "nothing_to_abort"
    else:
        assert apply_command(shown, command).rollout.rollback


@pytest.mark.parametrize(
    ("shown", "owner", "why"),
    [
        (snapshot(None), "", "there has been no rollout"),
        (running(version=V("2.1")), "", "the rollout to 2.1 is in progress, started by ann"),
        (after(version="2.1"), "", "the rollout to 2.1 was the last"),
        (after(version="1.0", downgrade=True), "", "the downgrade to 1.0 was the last"),
        (running(rollback=True), "", "the rollout to 2.0 is being rolled back already"),
        (after(rollback=True), "", "the rollout to 2.0 was rolled back already"),
        (running(), "bob", "the rollout to 2.0 was started by ann, not by bob"),
        (after(), "bob", "the rollout to 2.0 was started by an unknown operator, not by bob"),
        (running(aborted=True, aborted_by="eve"), "", "the rollout to 2.0 was aborted already"),
    ],
)
def test_the_refusal_says_what_has_become_of_the_rollout(shown, owner, why):
    latest = latest_rollout(shown, V("2.0"))
    assert why_nothing_to_abort(latest, "2.0", owner, rollback=False, now=False).endswith(why)


@pytest.mark.parametrize(
    ("how", "by"), [({}, "bob"), ({"aborted": True, "aborted_by": "eve"}, "eve")]
)
def test_an_abort_belongs_to_the_first_operator_who_has_ordered_it(how, by):
    assert apply_command(running(**how), abort(now=True)).rollout.aborted_by == by


@pytest.mark.parametrize("by", ["b", BY_FAILURES])
def test_a_pause_stays_an_operators_even_under_the_name_of_a_node_or_an_option(by):
    paused = apply_command(running(), PauseRollout(by, "a closer look")).rollout
    assert lift_pause_of(paused, "b") == paused
    shown = view(brought("a"), member("b"), rollout=paused)
    assert latest_rollout(shown, V("2.0")).stopped_by == by

"""What operators are shown of a rollout: the time that remains, and the step of each member."""

import pytest

from peerupgrade.core.model.record import Bake
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.rollout.progress import rollout_states, rollout_view
from tests.core.builders import V, member
from tests.core.rollouts import NOW_MS, at, brought, rollout, turn, view
from tests.support.values import replace

ONE_MINUTE_EACH = {"turns_done": 1, "turns_duration_ms": 60_000, "turn_ended_at_ms": NOW_MS}
PREPARED = at(TurnStep.PREPARE, TurnState.ENDED)
NOT_PREPARED = at(TurnStep.PREPARE, TurnState.FAILED)
LEFT_OUT = rollout(skipped=("a",), failed=("a",))


def remaining_s(*members, **changes):
    return rollout_view(view(*members, **changes)).remaining_s


@pytest.mark.parametrize("turns", [(), (turn("a"),)], ids=["waiting", "in its turn"])
def test_there_is_no_estimate_before_the_first_node_is_done(turns):
    assert remaining_s(member("a"), rollout=rollout(*turns)) is None


def test_the_estimate_includes_the_wait_between_stages():
    staged = rollout(stages="1:10m", **ONE_MINUTE_EACH)
    assert remaining_s(brought("a"), member("b"), rollout=staged) == 600 + 60


@pytest.mark.parametrize("turns", [(), (turn("b", id="3.11", at_ms=NOW_MS),)])
def test_the_bake_time_starts_over_in_the_estimate_while_a_node_is_left(turns):
    outdated = Bake(V("1.5"), NOW_MS - 500_000, NOW_MS + 100_000)
    members = brought("a", bake_ms=600_000), member("b", "1.5")
    under_way = rollout(*turns, **ONE_MINUTE_EACH)
    assert remaining_s(*members, rollout=under_way, bake=outdated) == 60 + 600


@pytest.mark.parametrize("waits", [{"soak_ms": 600_000}, {"stages": "1:10m"}])
def test_the_estimate_has_no_wait_for_a_next_node_during_the_last_turn(waits):
    last = rollout(turn("b", id="3.11", at_ms=NOW_MS), **waits, **ONE_MINUTE_EACH)
    assert remaining_s(brought("a"), member("b"), rollout=last) == 60


def test_the_estimate_includes_the_soak_time_after_a_running_turn():
    running = rollout(turn("b", id="3.11", at_ms=NOW_MS), soak_ms=10_000, **ONE_MINUTE_EACH)
    assert remaining_s(brought("a"), member("b"), member("c"), rollout=running) == 60 + 10 + 60


def test_a_rollback_has_no_waiting_times_in_its_estimate():
    back = rollout(rollback=True, soak_ms=10_000, bake_ms=600_000, **ONE_MINUTE_EACH)
    assert remaining_s(brought("a"), brought("b", "3.11"), rollout=back) == 2 * 60


def test_a_restart_has_no_bake_time_in_its_estimate():
    restart = rollout(version=V("1.0"), task="restart", **ONE_MINUTE_EACH)
    assert remaining_s(member("a", bake_ms=600_000), rollout=restart) == 60


@pytest.mark.parametrize(("order", "is_shown"), [("3.10", True), ("2.5", False)])
def test_a_finished_node_shows_only_a_turn_of_this_rollout(order, is_shown):
    node = brought("a", order)
    (row,) = rollout_view(view(node)).members
    assert (row.state, row.turn_progress) == ("done", node.turn_progress if is_shown else None)


@pytest.mark.parametrize(
    ("under_way", "preparation", "shown"),
    [
        (LEFT_OUT, NOT_PREPARED, NOT_PREPARED),
        (LEFT_OUT, PREPARED, None),
        (LEFT_OUT, None, None),
        (rollout(skipped=("a",)), NOT_PREPARED, None),
    ],
    ids=["failed to prepare", "failed later", "restarted since", "skipped by an operator"],
)
def test_a_skipped_node_shows_its_preparation_only_if_that_is_the_cause(
    under_way, preparation, shown
):
    node = member("a", prepares=True, preparation=preparation)
    (row,) = rollout_view(view(node, rollout=under_way)).members
    assert (row.state, row.turn_progress) == ("skipped", shown)


@pytest.mark.parametrize(
    ("under_way", "preparation", "shown"),
    [
        (rollout(), PREPARED, PREPARED),
        (rollout(), replace(PREPARED, turn="2.5"), None),
        (replace(rollout(), preparing=(turn("a", attempt=2),)), NOT_PREPARED, at(TurnStep.PREPARE)),
    ],
    ids=["prepared", "for an earlier rollout", "retried"],
)
def test_a_waiting_node_shows_no_outdated_preparation(under_way, preparation, shown):
    node = member("a", prepares=True, preparation=preparation)
    (row,) = rollout_view(view(node, rollout=under_way)).members
    assert (row.state, row.turn_progress) == ("waiting", shown)


def test_a_node_that_no_longer_has_a_prepare_step_shows_no_preparation():
    # It was restarted without the step while the order of an earlier rollout was still open.
    node = member("a", preparation=replace(PREPARED, turn="2.5"))
    assert rollout_view(view(node)).members[0].turn_progress is None


def test_a_skipped_node_does_not_show_the_failed_preparation_of_an_earlier_rollout():
    node = member("a", prepares=True, preparation=replace(NOT_PREPARED, turn="2.5"))
    assert rollout_view(view(node, rollout=LEFT_OUT)).members[0].turn_progress is None


def test_the_estimate_has_no_bake_time_that_an_operator_has_ended():
    bake = Bake(V("2.0"), NOW_MS - 1000, NOW_MS + 100_000)
    members, done = [brought("a", bake_ms=600_000)], rollout(**ONE_MINUTE_EACH)
    assert remaining_s(*members, rollout=done, bake=bake) == 100
    assert remaining_s(*members, rollout=done, bake=replace(bake, is_over=True)) == 1


def test_nothing_is_shown_or_counted_without_a_rollout():
    shown = view(member("a"), rollout=None)
    assert (rollout_view(shown), rollout_states(shown)) == (None, None)

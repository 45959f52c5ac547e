"""The advice for a member that is down asks nothing of it that it cannot do."""

import pytest

from peerupgrade.core.explain.missing_members import with_missing_members
from peerupgrade.core.explain.why import explain, find_blockers
from peerupgrade.core.model import advised
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.ways import run, wait
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.rollout_reasons import step_runs, under_way
from tests.core.builders import are_down, member, with_dead
from tests.core.rollouts import NOW_MS, at, brought, rollout, turn, view
from tests.core.turns import OLD, back

HURRY = run(advised.Abort(now=True))


def ways_left(blocker, down):
    members = member("a", turn_progress=at()), member("b", turn_progress=at(turn="3.11"))
    shown = view(*members, rollout=rollout(turn(), turn("b", id="3.11")))
    return with_missing_members([blocker], shown, are_down(down), None, NOW_MS)[0].ways


@pytest.mark.parametrize(("down", "may_skip"), [("", True), ("b", True), ("a", False)])
def test_a_skip_is_not_advised_for_a_node_that_could_not_end_its_turn(down, may_skip):
    skip = run(advised.Skip(), "a")
    step = Blocker(step_runs.code, "a", 0, "a installs", (wait(), skip))
    assert (skip in ways_left(step, down)) is may_skip


@pytest.mark.parametrize(
    ("ways", "down", "left"),
    [
        ((wait(), HURRY), "a", (wait(), HURRY)),
        ((wait(), HURRY), "ab", (wait(),)),
        ((HURRY,), "ab", (HURRY,)),
    ],
)
def test_an_interruption_is_advised_only_if_some_node_would_notice_it(ways, down, left):
    assert ways_left(Blocker(under_way.code, "", 0, "it is aborted", ways), down) == left


def test_the_advice_tells_a_stopped_host_from_one_that_was_replaced():
    (blocker,) = explain(
        with_dead(view(member("a"), member("b"), rollout=None), "a"), NOW_MS, are_down("a")
    )
    assert blocker.remedy.startswith("start a again if its state directory is intact")
    assert [way.purpose for way in blocker.ways] == ["", "to let a new host use {their} name"]


@pytest.mark.parametrize(
    ("state", "down", "waiting", "options", "holds_up"),
    [
        pytest.param(TurnState.RUNNING, "a", "bc", {}, True, id="others wait"),
        pytest.param(TurnState.RUNNING, "", "bc", {}, False, id="it is alive"),
        pytest.param(TurnState.RUNNING, "a", "", {}, False, id="nobody waits"),
        pytest.param(TurnState.RUNNING, "a", "bc", {"budget": 2}, False, id="there is room"),
        pytest.param(TurnState.FAILED, "a", "bc", {}, False, id="its step has failed"),
    ],
)
def test_a_node_that_dies_in_its_turn_is_urgent_if_it_holds_up_a_rollback(
    state, down, waiting, options, holds_up
):
    order = turn(id="3.20", version=OLD, restores=True)
    members = member("a", turn_progress=back(TurnStep.INSTALL, state)), *map(brought, waiting)
    shown = view(*members, rollout=rollout(order, rollback=True, last_good=OLD, **options))
    told = [one.evidence for one in find_blockers(shown, NOW_MS, are_down(down))]
    start = "a is down in its turn, and other nodes wait for their rollback"
    assert any(text.startswith(start) for text in told) is holds_up

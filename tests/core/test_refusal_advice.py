"""What the refusals of rollout commands say in the rarer situations."""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.record import BackConversion
from peerupgrade.core.model.ways import Act
from peerupgrade.core.rollout.commands import AbortRollout, RetryNode, StartRollout, apply_command
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member
from tests.core.rollouts import rollout, turn, view

BACK, HOLD = BackConversion(V("2.0")), Hold("ann", "going back", 1)


def refusal(command, *members, rollout=None, **changes):
    with pytest.raises(RefusedError) as error:
        apply_command(view(*members, rollout=rollout, level=HIGHEST_LEVEL, **changes), command)
    return error.value


@pytest.mark.parametrize(("back", "hold"), [(BACK, HOLD), (BACK, None), (None, HOLD)])
def test_only_a_conversion_back_under_a_hold_is_aborted_by_releasing_that(back, hold):
    ways = refusal(AbortRollout("ann"), member("a"), back_conversion=back, hold=hold).ways
    assert ([way.act for way in ways] == [Act.RELEASE]) == bool(back and hold)


@pytest.mark.parametrize(
    ("members", "words"), [([], "has no members"), ([member("a", "2.0")], "every member has 2.0")]
)
def test_a_rollout_without_work_says_why(members, words):
    assert words in str(refusal(StartRollout(V("2.0"), "ann"), *members))


def test_a_node_that_has_not_begun_its_turn_cannot_be_retried():
    error = refusal(RetryNode("a", "ann"), member("a"), rollout=rollout(turn("a")))
    assert "no step has failed on a" in str(error)


@pytest.mark.parametrize("converts_back", [False, True])
def test_the_advice_for_containers_keeps_the_conversion_back(converts_back):
    command = StartDowngrade(V("1.0"), "ann", converts_back=converts_back)
    container = member("a", "2.0", ephemeral=True, reversible={})
    error = refusal(command, container, acting="2.0")
    assert ("--convert-back" in error.hint) == converts_back

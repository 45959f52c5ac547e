"""While all is well, nobody does the work that only a failure needs.

The master decides after every report, and some of that work takes time for each member.
"""

import pytest

from peerupgrade.core.explain import caution
from peerupgrade.core.liveness.verdicts import ALL_ALIVE
from peerupgrade.core.model import advised
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.ways import run
from peerupgrade.core.rollout import (
    bystanders,
    ending,
    members,
    node_upgrade,
    offers,
    preparation,
    troubles,
)
from tests.core.builders import member
from tests.core.rollouts import NOW_MS, at, rollout, upgraded, view
from tests.core.turns import NOW_S, node

SHORTCUTS = [
    (caution, "rollback_target", lambda shown: list(caution.with_caution([], shown, ALL_ALIVE))),
    (ending, "changed_names", lambda shown: ending.nodes_to_return(shown, NOW_MS)),
    (members, "pending_names", members.awaiting_repair),
    (members, "upgraded_names", members.failed_after_upgrade),
    (members, "join_names", members.nodes_left),
    (preparation, "pending_names", preparation.unprepared_names),
    (preparation, "_is_up", lambda shown: preparation.due_to_prepare(shown, ALL_ALIVE)),
    (
        preparation,
        "pending_members",
        lambda shown: preparation.next_preparations(shown, NOW_MS, ALL_ALIVE),
    ),
    (
        troubles,
        "turn_steps",
        lambda shown: list(troubles.failing_programs(shown, NOW_MS, ALL_ALIVE)),
    ),
    (
        node_upgrade,
        "transition",
        lambda _: node(at(TurnStep.UNDRAIN, TurnState.ENDED), None).reconcile(NOW_S),
    ),
]


@pytest.mark.parametrize(
    ("module", "work", "decide"),
    SHORTCUTS,
    ids=[f"{module.__name__.rpartition('.')[2]}.{work}" for module, work, _ in SHORTCUTS],
)
def test_a_quiet_rollout_does_without(module, work, decide, monkeypatch):
    calls, original = [], getattr(module, work)
    monkeypatch.setattr(module, work, lambda *given: calls.append(given) or original(*given))
    decide(view(upgraded("a", 0), member("b")))
    assert not calls


def test_a_command_is_not_checked_for_each_of_many_nodes(monkeypatch):
    names = [f"n{number}" for number in range(200)]
    asked, original = [], offers.commands.apply_command
    monkeypatch.setattr(
        offers.commands, "apply_command", lambda *given: asked.append(given) or original(*given)
    )
    skips = tuple(run(advised.Skip(), name) for name in names)
    assert offers.Offers(view(*map(member, names))).of(skips) == skips
    assert 0 < len(asked) < 100


def test_bystanders_are_not_looked_for_while_no_member_fails(monkeypatch):
    calls = []
    monkeypatch.setattr(bystanders, "_is_untouched", lambda *given: calls.append(given))
    bystanders.failed_bystanders(view(upgraded("a", 0), member("b"), rollout=rollout(excused=())))
    assert not calls

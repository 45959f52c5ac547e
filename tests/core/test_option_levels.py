"""An option of a rollout is refused while a master could take office that would ignore it."""

import pytest

from peerupgrade.base.reading.declarations import declarations
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.rollout import changes
from peerupgrade.core.rollout.commands import ChangeRollout, StartRollout, StartTask, apply_command
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.core.builders import V, member
from tests.core.rollouts import refused, rollout, view
from tests.support.values import replace

SOAK = Strategy(soak_ms=1000)


@pytest.fixture(autouse=True)
def _soak_time_is_new(monkeypatch):
    declared = dict(declarations(Strategy))
    declared["soak_ms"] = replace(declared["soak_ms"], level=4)
    monkeypatch.setattr(changes, "declarations", lambda _: declared)


@pytest.mark.parametrize(
    ("command", "running"),
    [
        (StartRollout(V("3.0"), "ann", strategy=SOAK), None),
        (StartTask("restart", "ann", strategy=SOAK), None),
        (StartDowngrade(V("1.0"), "ann", strategy=SOAK), None),
        (ChangeRollout({"soak_ms": 1000}, "ann"), rollout()),
    ],
)
def test_an_option_is_accepted_from_its_level_on(command, running):
    members = member("a"), member("b", "2.0")
    assert refused(view(*members, rollout=running, level=3), command) == Rule.LEVEL_TOO_LOW
    assert apply_command(view(*members, rollout=running, level=4), command)


def test_an_option_can_be_turned_off_at_any_level():
    assert apply_command(view(member("a"), level=3), ChangeRollout({"soak_ms": 0}, "ann"))

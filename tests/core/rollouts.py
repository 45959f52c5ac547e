"""Builders for the tests of rollouts."""

from dataclasses import asdict

import pytest

from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.member import Health, HealthState, Slot
from peerupgrade.core.model.rollout import (
    EndedRollout,
    Rollout,
    Turn,
    TurnProgress,
    TurnState,
    TurnStep,
)
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.rollout.commands import apply_command
from peerupgrade.errors import RefusedError
from tests.core.builders import NOW_MS, V, are_down, member, record, snapshot
from tests.support.values import replace

BY = "rollout 3.9"


def rollout(*turns, **changes):
    how = {name: changes.pop(name) for name in asdict(Strategy()) if name in changes}
    began = Rollout("3.9", V("2.0"), "ann", "new", 1000, Strategy(**how))
    return replace(began, turns=turns, **changes)


def turn(name="a", **changes):
    return replace(Turn("3.10", name, V("2.0"), 2000), **changes)


def view(*members, master="", slots=(), **changes):
    the_record = record(rollout=changes.pop("rollout", rollout()), master=master, **changes)
    given = {name: Slot(name, BY, 1, 1, was_away=True) for name in slots}
    return snapshot(the_record, *members, slots=given)


def at(step=TurnStep.INSTALL, state=TurnState.RUNNING, **changes):
    return replace(TurnProgress("3.10", V("2.0"), V("1.0"), step, state), **changes)


def health(state=HealthState.UNHEALTHY, note="503"):
    return Health(state, note if state is HealthState.UNHEALTHY else "")


HEALTHY, UNKNOWN = health(HealthState.HEALTHY), health(HealthState.UNKNOWN)


def names(members):
    return [one.id for one in members]


def upgraded(name, number, **changes):
    """A member that this rollout has upgraded."""
    done = at(TurnStep.UNDRAIN, TurnState.ENDED, turn=f"3.1{number}")
    return member(name, "2.0", turn_progress=done, joined_at_ms=NOW_MS, **changes)


def remedy_for(shown, name, unreachable=()):
    (remedy,) = [
        one.remedy
        for one in find_blockers(shown, NOW_MS, are_down(unreachable))
        if one.subject == name
    ]
    return remedy


def told(shown, unreachable):
    """What keeps the rollout: code, subject and evidence."""
    found = find_blockers(shown, NOW_MS, are_down(unreachable))
    return [(str(one.code), one.subject, one.evidence) for one in found if one.subject]


def brought(name, turn="3.10", **changes):
    """A member that got the version in this rollout."""
    work = at(TurnStep.UNDRAIN, TurnState.ENDED, turn=turn)
    return member(name, "2.0", turn_progress=work, **changes)


def refused(shown, asked):
    with pytest.raises(RefusedError) as error:
        apply_command(shown, asked)
    assert error.value.hint
    return error.value.rule


def codes(shown):
    return [(str(one.code), one.subject) for one in find_blockers(shown, NOW_MS)]


MONDAY_MS = 1_764_547_200_000  # 2025-12-01 00:00 UTC


def reason(shown, code, unreachable=()):
    (found,) = [
        one for one in find_blockers(shown, NOW_MS, are_down(unreachable)) if one.code == code
    ]
    return found


def ended(version="2.0", **changes):
    """A rollout that has ended. If it was aborted or rolled back, it has rejected its release."""
    made = EndedRollout("3.9", V(version), 1000, 2000, **changes)
    has_rejected = made.kind.can_be_rolled_back and not made.phase.goes_forward
    return replace(made, given_up=made.given_up or (made.version,) * has_rejected)

"""The assessment of a few hand-made facts."""

from peerupgrade.core.assessment.assess import assess_facts
from peerupgrade.core.assessment.facts import Facts, Progress, Standing
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from tests.core.builders import member


def standing(name="a", state="serving", since_ms=0, *, has_slot=False, **profile):
    """A member that is embedded unless it says otherwise, so that nothing is left unchecked."""
    return Standing(member(name, **{"has_own_program": True, **profile}), state, since_ms, has_slot)


def progress(done, total, phase=RolloutPhase.RUNNING):
    return Progress(phase, done, total)


WELL = (standing("z"),)


def assessed(blockers=(), rollout=None, members=WELL, now_ms=100_000, findings=(), **more):
    facts = Facts(blockers=blockers, rollout=rollout, members=members, now_ms=now_ms, **more)
    return assess_facts(facts, findings)


def verdict_on(*facts, **more):
    return assessed(*facts, **more).verdict

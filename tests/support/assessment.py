"""The assessment of a few hand-made responses."""

from peerupgrade.api.assessing import assess_answers
from peerupgrade.api.structs.upgrade import Upgrade
from tests.support.values import replace


def assessed(blockers=(), rollout=None, members=None, now_ms=None, **more):
    """Members that do not say otherwise are embedded, so that nothing is left unchecked."""
    upgrade = Upgrade(blockers=tuple(blockers), rollout=rollout, now_ms=now_ms, **more)
    if members is not None:
        members = [
            replace(one, release_evidence=one.release_evidence or "embedded") for one in members
        ]
    return assess_answers(upgrade, members, None)


def make_headline(*facts, **more):
    return assessed(*facts, **more).verdict

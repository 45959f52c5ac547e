"""Every screen says the same about a member, whatever the store and the witnesses know of it."""

from itertools import product

import pytest

from peerupgrade.api.responses import member_response, plan_response
from peerupgrade.core.assessment.assess import assess
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.gossip.view import GossipView, Sighting
from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.messages.requests import TakeSlot
from peerupgrade.core.model.member import Health, HealthState, MembershipState, ProcessReport
from peerupgrade.core.model.rollout import TurnProgress, TurnState, TurnStep
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.rollout.script_slots import with_budget_left
from tests.core.builders import V, member, record, snapshot

NOW_MS = 1_000_000
FACTS = {
    "health": (None, *map(Health, HealthState)),
    "turn_progress": (
        None,
        TurnProgress("1.1", V("2.0"), V("1.0"), TurnStep.DRAIN, TurnState.RUNNING),
        TurnProgress("1.1", V("2.0"), V("1.0"), TurnStep.VERIFY, TurnState.FAILED),
    ),
    "process": (ProcessReport(), ProcessReport(failed=9, answered=10)),
    "operating_revision": (4, 100),
    "lease_until_ms": (NOW_MS - 1, NOW_MS + 1),
}
CASES = [
    (membership, verdict)
    for membership, verdict in product(MembershipState, Verdict)
    if (membership, verdict) != (MembershipState.SERVING, Verdict.STOPPED)
]


@pytest.mark.parametrize(("membership", "verdict"), CASES)
def test_the_screens_agree(membership, verdict):
    liveness = Liveness({} if verdict is Verdict.ALIVE else {"a": verdict})
    for values in product(*FACTS.values()):
        facts = dict(zip(FACTS, values, strict=True))
        view = snapshot(
            record(), member("a", membership=membership, lease_ms=9, **facts), member("b")
        )
        report = ClusterReport((), True, NOW_MS, "", view, NOW_MS, liveness)
        listed = member_response("a", report, view.record, None)
        plan = plan_response(report, make_plan(view, PlanRequest(V("2.0"), liveness=liveness)), "")
        (planned,) = (node for node in plan.order if node.name == "a")
        is_capacity = plan.zones[0].serving == 2
        is_warned_of = any(" now: a " in one or "failed on a" in one for one in plan.warnings)
        counts_as_down = with_budget_left(view, TakeSlot("b", "ann", 2), liveness).budget < 2

        assert planned.state == listed.state, facts
        assert is_capacity != is_warned_of, facts
        assert listed.state == "serving" or not is_capacity, facts
        assert not (is_capacity and counts_as_down), facts
        assert planned.reachable or listed.state in ("failed", "suspected"), facts
        is_well = assess(report).verdict.state == "well"
        assert is_well == (listed.state in ("serving", "suspected")), facts
        if verdict in (Verdict.DOWN, Verdict.STOPPED):
            assert listed.state in ("failed", "away"), facts


@pytest.mark.parametrize("announced", MembershipState)
@pytest.mark.parametrize("stored", [(), (member("a"),)], ids=["left", "store down"])
def test_a_node_that_has_said_goodbye_is_away(announced, stored):
    last = Heartbeat("a", 1, 5, "1.0", "0", "", membership=announced, condition=Condition.LEFT)
    gossip = GossipView("b", "", {"a": Sighting(last, None, None)}, {})
    report = ClusterReport((), not stored, NOW_MS, "", snapshot(record(), *stored), NOW_MS)
    assert member_response("a", report, None, gossip).state == "away"

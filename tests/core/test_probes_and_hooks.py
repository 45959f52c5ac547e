"""Which faults of a program hold the `before` hooks, and which only the raise (R33, R46)."""

import pytest

from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.model.member import Health, HealthState
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.decision_filter import awaited_members
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import NOW_MS, rollout
from tests.core.test_health import EXITED, STARTED, prober
from tests.support.values import replace

FAILS = Health(HealthState.UNHEALTHY, "no such column", required=True)
WAITS = replace(FAILS, awaits_hooks=True)


def upgraded(*healths, **changes):
    hooks = {"before": (V("2.0"),)}
    members = (
        member(f"n{number}", "2.0", health=health, steps=hooks)
        for number, health in enumerate(healths)
    )
    seen = snapshot(record(**changes), *members)
    began = next_decision(seen, NOW_MS, MasterKnowledge())
    assert began.kind is DecisionKind.BEGAN
    return replace(seen, record=began.record)


def test_the_floor_rises_for_the_hook_but_the_version_does_not():
    seen = upgraded(WAITS, None)
    floor = next_decision(seen, NOW_MS, MasterKnowledge())
    assert floor.kind is DecisionKind.FLOOR
    seen = replace(seen, record=floor.record)
    assert awaited_members(seen) is None
    done = MasterKnowledge(hooks=True, hooks_done=floor.record.job)
    assert next_decision(seen, NOW_MS, done) is None


@pytest.mark.parametrize(
    ("other", "changes"), [(FAILS, {}), (WAITS, {"rollout": rollout()})], ids=["crash", "rollout"]
)
def test_the_floor_waits_for_any_other_fault_and_for_the_verdict_of_a_rollout(other, changes):
    assert next_decision(upgraded(WAITS, other, **changes), NOW_MS, MasterKnowledge()) is None


def run_by_agent(bake_ms=0, **probing):
    made = prober(**probing)
    made.supervision = Supervision(healthy_after_s=10.0)
    made.membership.config = replace(made.membership.config, bake_ms=bake_ms)
    made.reset()
    made.program_changed(0.0, STARTED, "")
    return made


def fails_probes(made, now_s):
    for _ in range(3):
        made.probe_answered(now_s, made._probe_number, "no such column")
    return made.membership.health


def test_a_program_that_an_agent_runs_awaits_the_hooks_only_while_it_stays_up():
    made = run_by_agent()
    assert not fails_probes(made, 5.0).awaits_hooks
    assert fails_probes(made, 11.0).awaits_hooks
    made.program_changed(12.0, EXITED, "exited with status 1")
    assert not made.membership.health.awaits_hooks
    made.program_changed(13.0, STARTED, "")
    assert not fails_probes(made, 100.0).awaits_hooks


@pytest.mark.parametrize("setting", [{"required": True}, {"bake_ms": 1000}])
def test_a_probe_of_the_version_and_a_bake_time_hold_the_hooks(setting):
    assert not fails_probes(run_by_agent(**setting), 11.0).awaits_hooks

"""An upgrade is refused if nothing could show that its release works."""

import pytest

from peerupgrade.core.model.member import Health, HealthState, ProbeAnswer
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.rollout.commands import StartRollout, StartTask, apply_command
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot

REDIRECT = ProbeAnswer("health_url", "status 301", proves_nothing=True)
UPGRADE = StartRollout(V("2.0"), "ann")


def probed(*answers):
    return Health(HealthState.HEALTHY, answers=answers)


def cluster(installed="1.0", **traits):
    host = member("b", installed, **{"relies_on_probes": True, "prepares": True, **traits})
    return snapshot(record(), member("a"), host)


@pytest.mark.parametrize(
    ("health", "setting"), [(None, "verify_command"), (probed(REDIRECT), "probe_headers")]
)
def test_the_refusal_and_the_plan_name_the_host_and_the_setting(health, setting):
    view = cluster(health=health)
    with pytest.raises(RefusedError, match=r"nothing could show that 2\.0 works on b,") as refusal:
        apply_command(view, UPGRADE)
    assert refusal.value.rule == "blind"
    assert setting in refusal.value.hint
    plan = make_plan(view, PlanRequest(V("2.0")))
    assert (plan.ok, [blocker.code for blocker in plan.blockers]) == (False, ["blind"])


@pytest.mark.parametrize(
    "traits",
    [
        {"relies_on_probes": False},
        {"relies_on_probes": False, "health": probed(REDIRECT)},
        {"health": probed()},  # the agent runs the program, and notices when it exits
        {"health": probed(REDIRECT, ProbeAnswer("health_command", "exit status 0"))},
    ],
)
def test_any_other_way_to_judge_the_release_is_enough(traits):
    assert apply_command(cluster(**traits), UPGRADE).rollout


@pytest.mark.parametrize(
    ("installed", "command"),
    [
        ("1.0", StartRollout(V("2.0"), "ann", skip=("b",))),
        ("1.0", StartRollout(V("2.0"), "ann", prepare_only=True)),
        ("1.0", StartTask("restart", "ann")),
        ("2.0", UPGRADE),
        ("2.0", StartDowngrade(V("1.0"), "ann")),
    ],
)
def test_only_the_upgrade_of_a_blind_host_is_refused(installed, command):
    assert apply_command(cluster(installed), command)

"""Ephemeral nodes belong to their platform: no rollout takes them down, and none is excluded."""

import pytest

from peerupgrade.core.explain.lease_evidence import with_lease_evidence
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.rollout.commands import StartRollout, StartTask
from peerupgrade.core.rollout.members import pending_names
from peerupgrade.core.rollout.order import next_members
from peerupgrade.core.rollout.progress import rollout_states, rollout_view
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.core.builders import V, member
from tests.core.rollouts import NOW_MS, brought, names, refused, rollout, view


def container(name, installed="1.0", lease_left_ms=30_000):
    lease = {"lease_ms": 30_000, "lease_until_ms": NOW_MS + lease_left_ms}
    return member(name, installed, ephemeral=True, **lease)


def plan(*members):
    return make_plan(view(*members, rollout=None), PlanRequest(V("2.0"), None, Strategy()))


@pytest.mark.parametrize(
    "command",
    [StartRollout(V("2.0"), "ann"), StartTask("restart", "ann"), StartDowngrade(V("1.0"), "ann")],
)
def test_a_rollout_of_only_containers_is_refused(command):
    # A pipeline would take "nothing_to_do" for a success.
    assert (
        refused(view(container("a", "1.5"), rollout=None, level=HIGHEST_LEVEL), command)
        == "ephemeral"
    )


@pytest.mark.parametrize("kind", [{}, {"task": "restart"}, {"downgrade": True, "version": V("1")}])
def test_a_rollout_has_only_the_other_members(kind):
    mixed = view(container("a", "1.5"), member("b", "1.5"), rollout=rollout(**kind))
    assert pending_names(mixed) == {"b"}
    assert [row.member.id for row in rollout_view(mixed).members] == ["b"]
    assert rollout_states(mixed) == {"waiting": 1}


@pytest.mark.parametrize("share", [{"budget_percent": 50}, {"budget": 9, "stages": "50%"}])
def test_containers_do_not_enlarge_a_percentage(share):
    mixed = view(*map(member, "ab"), *map(container, "cdef"), rollout=rollout(**share))
    assert names(next_members(mixed, NOW_MS)) == ["a"]


def test_a_container_that_has_had_a_turn_is_rolled_back():
    back = view(brought("a", ephemeral=True), container("b"), rollout=rollout(rollback=True))
    assert pending_names(back) == {"a"}
    assert rollout_states(back) == {"waiting": 1}


def test_a_plan_leaves_containers_to_their_platform():
    mixed = plan(container("a"), member("b"))
    assert mixed.ok
    assert [node.member.id for node in mixed.order] == ["b"]
    assert any("ephemeral" in warning for warning in mixed.warnings)
    (blocker,) = plan(container("a")).blockers
    assert "platform" in blocker.remedy


@pytest.mark.parametrize("lease_left_ms", [30_000, 5000, -5000])
def test_a_deploy_does_not_suggest_an_exclusion(lease_left_ms):
    deploy = view(container("a", "1.0", lease_left_ms), container("b", "2.0"), rollout=None)
    (blocker,) = with_lease_evidence(find_blockers(deploy, NOW_MS), deploy, NOW_MS)
    assert "exclude" not in blocker.remedy
    assert "install" not in blocker.remedy
    assert not blocker.is_urgent


def test_a_plan_knows_the_bake_time_of_the_settings():
    baking = plan(member("a", bake_ms=600_000))
    assert not any("no bake time" in warning for warning in baking.warnings)
    assert baking.lasts_s == 600


def test_an_older_snapshot_does_not_make_a_container_look_gone():
    deploy = view(container("a", "1.0", 20_000), container("b", "2.0"), rollout=None)
    (blocker,) = with_lease_evidence(find_blockers(deploy, NOW_MS), deploy, NOW_MS + 6000)
    assert "stopped renewing" not in blocker.evidence

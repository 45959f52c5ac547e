"""What the cluster chooses for a new rollout, and what an operator must confirm to go back."""

import pytest

from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ChangeRollout,
    SkipNode,
    StartRollout,
    apply_command,
)
from peerupgrade.core.rollout.defaults import bake_for_migration, unchosen_options
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.core.builders import V, member
from tests.core.rollouts import HEALTHY, at, ended, refused, rollout, turn, upgraded, view
from tests.support.values import replace

OLD, NEW = V("1.0"), V("2.0")
MIGRATES = {"steps": {"migration": (OLD,), HookPhase.MIGRATION.command: (OLD,)}}


def host(name, **changes):
    return member(name, **{"health": HEALTHY, "has_own_program": False, **changes})


def started(*members, skip=(), **options):
    start = StartRollout(NEW, "ann", "", Strategy(**options), skip)
    start = replace(start, unchosen=unchosen_options(options))
    return apply_command(view(*members, rollout=None), start).rollout


@pytest.mark.parametrize(
    ("other", "given", "expected"),
    [
        (member("b"), {}, OnUnhealthy.ALL),
        (member("b"), {"on_unhealthy": OnUnhealthy.PAUSE}, OnUnhealthy.PAUSE),
        (member("b", installs_by_hand=True), {}, OnUnhealthy.PAUSE),
        (member("b", replaces_pod=True), {}, OnUnhealthy.PAUSE),
        (member("b", replaces_pod=True), {"on_unhealthy": OnUnhealthy.ALL}, OnUnhealthy.ALL),
        (member("b", installs_by_hand=True), {"skip": ("b",)}, OnUnhealthy.ALL),
        (member("b", installs_by_hand=True, ephemeral=True), {}, OnUnhealthy.ALL),
    ],
)
def test_a_bad_release_is_rolled_back_if_every_host_can_go_back(other, given, expected):
    assert started(member("a"), other, **given).strategy.on_unhealthy is expected


@pytest.mark.parametrize(
    ("host", "given", "bake_ms"),
    [
        (member("a"), {}, 0),
        (member("a", **MIGRATES), {}, 60_000),
        (member("a", **MIGRATES), {"bake_ms": 0}, 0),
        (member("a", **MIGRATES), {"bake_ms": 5000}, 5000),
        (member("a", **MIGRATES, has_bake_setting=True), {}, 0),
        (member("a", **MIGRATES, bake_ms=5000), {}, 0),
        (member("a", steps={"before": (OLD,), HookPhase.BEFORE.command: (OLD,)}), {}, 0),
    ],
)
def test_a_migration_brings_a_bake_time_unless_one_is_chosen(host, given, bake_ms):
    assert started(host, **given).strategy.bake_ms == bake_ms


@pytest.mark.parametrize(
    ("members", "given", "bake_ms"),
    [
        ([host("a")], {}, 10_000),
        ([host("a"), host("b")], {}, 0),
        ([host("a"), host("b")], {"budget": 2}, 10_000),
        ([host("a")], {"bake_ms": 0}, 0),
        ([host("a", has_bake_setting=True)], {}, 0),
        ([host("a", **MIGRATES)], {}, 60_000),
        ([host("a", has_own_program=True)], {}, 0),
        ([member("a")], {}, 0),
    ],
)
def test_hosts_that_are_upgraded_at_once_bake_for_the_soak_time(members, given, bake_ms):
    assert started(*members, soak_ms=10_000, **given).strategy.bake_ms == bake_ms


def with_hook(name, version):
    return upgraded("a", 0, steps={"migration": (V(version),), f"migration:{name}": (V(version),)})


@pytest.mark.parametrize(
    ("name", "version", "bakes"),
    [("fill", "2.0", True), ("fill", "1.0", False), ("drain-jobs", "2.0", False)],
)
def test_the_bake_time_follows_when_a_program_announces_its_migration(name, version, bakes):
    shown = view(with_hook(name, version), rollout=rollout(may_get_bake=True))
    decision = bake_for_migration(shown)
    assert (decision.record.rollout.strategy.bake_ms if decision else 0) == 60_000 * bakes


def test_a_bake_time_that_was_dropped_does_not_return():
    shown = view(with_hook("fill", "2.0"), rollout=rollout(may_get_bake=True))
    changed = apply_command(shown, ChangeRollout({"bake_ms": 0}, "ann")).rollout
    assert bake_for_migration(view(with_hook("fill", "2.0"), rollout=changed)) is None


AUTOMATIC = rollout(rollback=True, last_good=OLD, cause="a fails")


@pytest.mark.parametrize(
    ("running", "command", "is_unattended"),
    [
        (rollout(), AbortRollout("ann", rollback=True), False),
        (rollout(), StartDowngrade(OLD, "ann"), False),
        (rollout(), AbortRollout("ann", rollback=True, version=NEW, owner="ann"), True),
        (AUTOMATIC, StartDowngrade(OLD, "ann"), False),
        (AUTOMATIC, AbortRollout("ann", rollback=True), False),
    ],
)
def test_only_the_rollback_of_a_pipeline_counts_as_automatic(running, command, is_unattended):
    back = apply_command(view(upgraded("a", 0), rollout=running), command).rollout
    assert (back.rollback, back.rolls_back_unattended) == (True, is_unattended)


@pytest.mark.parametrize(
    ("other", "skip", "is_refused"),
    [
        ({}, (), True),
        ({"prepares": True, "prepare_only_checks": True}, (), True),
        ({"prepares": True}, (), False),
        ({"ephemeral": True}, (), False),
        ({}, ("b",), False),
    ],
)
def test_an_unknown_release_must_be_prepared_by_every_host(other, skip, is_refused):
    hosts = member("a", "2.0", prepares=True), member("b", "2.0", **other)
    shown, command = view(*hosts, rollout=None), StartDowngrade(OLD, "ann", skip=skip)
    assert apply_command(shown, command).rollout.version == OLD
    unknown = replace(command, is_unknown=True)
    if is_refused:
        assert refused(shown, unknown) == Rule.UNKNOWN_RELEASE
    else:
        assert apply_command(shown, unknown).rollout.version == OLD


@pytest.mark.parametrize("aborted", [False, True])
def test_only_a_failed_install_step_can_be_accepted_as_it_is(aborted):
    running, skip = rollout(turn(), aborted=aborted), SkipNode("a", "ann", as_is=True)
    failed = at(TurnStep.INSTALL, TurnState.FAILED, install_failed=True)
    left = apply_command(view(member("a", turn_progress=failed), rollout=running), skip).rollout
    assert (left.skipped, left.turns[0].as_is, left.turns[0].abandoned) == (("a",), True, True)
    for work in (at(TurnStep.INSTALL), at(TurnStep.VERIFY, TurnState.FAILED), None):
        shown = view(member("a", turn_progress=work), rollout=running)
        assert refused(shown, skip) == Rule.NOTHING_TO_DO


def test_a_release_that_never_became_active_is_no_target_of_a_rollback():
    last = ended("3.0", removed=(NEW,))
    shown = view(member("a", "3.0", prepares=True), rollout=None, rollout_end=last, acting="3.0")
    assert refused(shown, StartDowngrade(NEW, "ann", is_unknown=True)) == Rule.UNKNOWN_RELEASE
    assert apply_command(shown, StartDowngrade(NEW, "ann")).rollout.version == NEW

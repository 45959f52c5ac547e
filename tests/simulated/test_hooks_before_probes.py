"""A release whose probes may pass only after its `before` hook has run (R46)."""

from random import Random

import pytest

from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.rollout.commands import StartRollout
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.checks.checker import Checker
from tests.sim.machines.kernel import WorldConfig
from tests.sim.world import World
from tests.simulated.test_outages import NEW, NEXT, OLD, Cluster
from tests.support.values import replace


class Probed(Cluster):
    """Each newer release passes its probes after its hook, unless it is the bad release."""

    def __init__(self, before=("1.1", "2.0"), *, required=False):
        probing = Probing(interval_s=1.0, wait_s=20.0, required=required)
        config = WorldConfig(writes=False, before=before, migrations=(), probing=probing)
        World.__init__(self, config, Random(1), Checker().observe)
        self.steps.unknown = 0.0
        self.deploy(OLD)

    def configured(self, config):
        return replace(config, installs=True, restarts=True)

    def lowest_supported(self, version):
        return self.versions[OLD]

    def why_unhealthy(self, machine):
        is_ready = machine.version == OLD or str(self.versions[machine.version]) in self.hooks_run
        return super().why_unhealthy(machine) if is_ready else "a column is missing"

    @property
    def hooks_run(self):
        return {str(hook.version) for hook in self.store.state.steps.values() if hook.finished}

    def deploy(self, release, names="abc"):
        for name in names:
            self.boot(name, release)
            self.machines[name].installs = True
            self.run(5.0)
        self.run(15.0)


def failing_after_its_hook():
    cluster = Probed()
    cluster.bad_release = cluster.versions[NEW]
    cluster.deploy(NEW)
    assert cluster.hooks_run == {"1.1"}
    assert cluster.serving == dict.fromkeys("abc", "1.0")
    return cluster


def test_the_hook_runs_and_the_version_rises_once_the_probes_pass():
    cluster = Probed()
    cluster.deploy(NEW)
    assert cluster.serving == dict.fromkeys("abc", "1.1")


def test_without_a_hook_the_floor_stays_where_it_is():
    cluster = Probed(before=())
    cluster.deploy(NEW)
    assert not cluster.seen.record.is_raising


def test_a_probe_of_the_running_version_still_holds_the_hook():
    cluster = Probed(required=True)
    cluster.deploy(NEW)
    assert not cluster.hooks_run


@pytest.mark.parametrize("cause", ["hold", "dead host"])
def test_whatever_else_holds_the_raise_holds_the_hook(cause):
    cluster = Probed()
    cluster.deploy(NEW, "ab")
    if cause == "hold":
        cluster.execute(SetHold("ann", "not yet"), "ann")
    else:
        cluster.crash("a")
    cluster.deploy(NEW, "c")
    assert not cluster.hooks_run


@pytest.mark.parametrize("fault", ["", "dead host", "restarted store"])
def test_the_old_release_can_be_put_back_by_hand_after_the_hook(fault):
    cluster = failing_after_its_hook()
    if fault == "dead host":
        cluster.crash("c")
    elif fault:
        cluster.restart_store()
    cluster.deploy(OLD, ("a", "b", "d"))
    assert cluster.serving.items() >= dict.fromkeys(("a", "b", "d"), "1.0").items()


def test_a_rollback_is_possible_after_the_hook():
    cluster = failing_after_its_hook()
    assert cluster.command(StartDowngrade(cluster.versions[OLD], "ann"))
    cluster.run(120.0)
    assert {machine.version for machine in cluster.machines.values()} == {OLD}
    assert cluster.serving == dict.fromkeys("abc", "1.0")


def test_a_fixed_release_gets_its_own_hook_and_the_bad_one_never_becomes_active():
    cluster = failing_after_its_hook()
    cluster.deploy(NEXT)
    assert cluster.serving == dict.fromkeys("abc", "2.0")
    assert "1.1" not in {entry["after"] for entry in cluster.store.state.history}


def test_a_rollout_runs_no_hook_for_a_release_that_fails_on_its_first_node():
    cluster = Probed()
    assert cluster.command(StartRollout(cluster.versions[NEW], "ann"))
    cluster.run(120.0)
    assert cluster.rollout.pause is not None
    assert not cluster.hooks_run

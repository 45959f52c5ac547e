"""Nothing rises beside an outdated peerupgrade, whatever happens to master and store (R36)."""

import pytest

from peerupgrade.core.messages.effects import CallLock
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from tests.simulated.test_outages import NEW, OLD, Cluster
from tests.support.values import replace


class Mixed(Cluster):
    """The node "old" announces an outdated release, and never asks for the master's lock."""

    release = "0.5.9"

    def configured(self, config):
        config = super().configured(config)
        return replace(config, release=self.release) if config.id == "old" else config

    def perform(self, machine, effect):
        if not (machine.name == "old" and isinstance(effect, CallLock)):
            super().perform(machine, effect)

    @property
    def record(self):
        return self.store.state.record

    def replace_master(self):
        self.crash([name := self.record.master])
        self.run(15.0)
        self.boot(name)


FAULTS = {
    "none": lambda cluster: None,
    "the master dies": Mixed.replace_master,
    "the store restarts": Mixed.restart_store,
    "the store is wiped": lambda cluster: cluster.restart_store(loses=True),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_the_version_rises_only_once_that_node_has_a_supported_release(fault):
    cluster = Mixed()
    cluster.boot("old", NEW)
    cluster.run(3.0)
    for name in "abc":
        cluster.boot(name, NEW)
        cluster.run(5.0)
    FAULTS[fault](cluster)
    cluster.run(60.0)
    assert cluster.serving == dict.fromkeys([*"abc", "old"], str(cluster.versions[OLD]))
    assert cluster.record.floor == cluster.versions[OLD]
    cluster.release = "0.6.0"
    cluster.boot("old")
    cluster.run(15.0)
    assert cluster.record.acting == cluster.versions[NEW]


def test_a_rollout_stops_when_that_node_joins_and_can_still_be_rolled_back():
    cluster = Mixed()
    for name in "abc":
        machine = cluster.machines[name]
        machine.installs, machine.is_embedded = True, False
        cluster.boot(name)
        cluster.run(5.0)

    def upgraded():
        return [name for name in "abc" if cluster.machines[name].version == NEW]

    strategy = Strategy(soak_ms=20_000)
    assert cluster.command(StartRollout(cluster.versions[NEW], "ann", strategy=strategy))
    cluster.run(15.0)
    (first,) = upgraded()
    cluster.boot("old", OLD)
    cluster.run(120.0)
    assert upgraded() == [first]
    assert cluster.command(AbortRollout("ann", rollback=True))
    cluster.run(60.0)
    assert (upgraded(), cluster.record.rollout) == ([], None)

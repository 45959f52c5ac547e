"""Advice with a wait in it is judged only while the cluster is the one that it was given for."""

import pytest

from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model import advised
from peerupgrade.core.model.ways import run, wait
from tests.core.builders import V
from tests.sim.advice.operator import Operator
from tests.sim.checks.judging import ViolationError
from tests.simulated.test_outages import NEW, Cluster
from tests.support.values import replace

LATER_BACK = wait("wait until the rollout has ended").before(run(advised.RollBack(V("1.0"))))


class Irreversible(Cluster):
    """Release 1.1 has a migration, so no rollback follows its raise."""

    def configured(self, config):
        self.config = replace(self.config, migrations=("1.1",))
        return config


def test_a_raise_past_a_member_that_has_died_during_the_wait_is_not_the_fault_of_the_advice():
    cluster = Irreversible(lease_s=10.0)
    for name in "ab":
        cluster.boot(name, NEW)
    cluster.run(5.0)
    cluster.crash("c")
    Operator(cluster).follow("older_version", LATER_BACK)
    assert cluster.serving == dict.fromkeys("ab", "1.1")


def test_a_raise_of_the_same_members_during_the_wait_is():
    cluster = Irreversible()
    cluster.execute(SetHold("ann", "not yet"), "ann")
    for name in "abc":
        cluster.boot(name, NEW)
    cluster.run(5.0)
    cluster.execute(ReleaseHold("ann"), "ann")
    with pytest.raises(ViolationError, match="S64"):
        Operator(cluster).follow("hold", LATER_BACK)

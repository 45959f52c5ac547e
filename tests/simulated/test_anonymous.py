"""A store that fails over behind a proxy, and cannot tell (R62, R63)."""

from random import Random

import pytest

from peerupgrade.adapters.memory_store.ledger import Ledger
from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.messages.requests import Exclude
from peerupgrade.core.model.receipts import Receipt, Receipts
from tests.sim.checks.checker import Checker
from tests.sim.checks.judging import ViolationError
from tests.sim.faults.injection import Injection
from tests.sim.faults.server_faults import fail_over_unseen
from tests.sim.machines.kernel import WorldConfig
from tests.sim.world import World


class Hosted:
    """A cluster at 1.0 with the master `a`, all of which the store's copy has."""

    def __init__(self, **config):
        config = WorldConfig(bootstrap_expect=1, writes=False, before=(), anonymous=True, **config)
        self.world = World(config, Random(1), Checker().observe)
        self.store = self.world.store
        self.a = self.start("a", 0, 12.0)
        self.store.replicate()

    def run(self, seconds):
        end_s = self.world.agenda.now_s + seconds
        while self.world.agenda.run_next(end_s):
            pass

    def start(self, name, release, seconds=0.2):
        machine = self.world.add(name, release)
        self.world.start(machine)
        self.run(seconds)
        return machine

    def fail_over(self):
        fail_over_unseen(Injection(self.world, Random(1)))

    def forget_b(self):
        """Let the store lose a member that no other process has heard of."""
        self.a.link.bus_cut = True
        b = self.start("b", 0)
        self.fail_over()
        self.a.link.bus_cut = False
        return b

    def upgrade(self, machine):
        machine.version = 1
        self.world.reload(machine)

    @property
    def acting(self):
        return str(self.store.verified_record.acting)


def test_a_raise_does_not_pass_a_member_that_only_knows_itself_that_it_was_lost():
    cluster = Hosted()
    b = cluster.forget_b()
    cluster.upgrade(cluster.a)
    cluster.run(25.0)
    assert (cluster.acting, sorted(cluster.store.state.members)) == ("1.0", ["a", "b"])
    cluster.upgrade(b)
    cluster.run(8.0)
    assert cluster.acting == "1.1"


def test_a_raise_waits_for_the_lease_of_a_lost_member_that_is_cut_off():
    cluster = Hosted(lease_s=10.0)
    b = cluster.forget_b()
    b.link.requests_cut = b.link.answers_cut = True
    cluster.upgrade(cluster.a)
    cluster.run(20.0)
    assert (cluster.acting, b.node.membership.operating) == ("1.1", None)


def exclude_b_after_its_renewals_were_lost(*, confirm_stopped=False):
    cluster = Hosted(lease_s=6.0)
    b = cluster.start("b", 0, 2.0)
    cluster.store.replicate()
    cluster.run(12.0)
    cluster.fail_over()
    b.link.requests_cut = b.link.answers_cut = b.link.bus_cut = True
    incarnation = b.node.membership.incarnation
    cluster.world.execute(Exclude("b", "ann", "gone", confirm_stopped, incarnation), "operator")
    assert "b" not in cluster.store.state.members
    return cluster, b


def test_a_member_whose_renewal_was_lost_can_be_excluded_and_serves_until_its_lease_ends():
    """The guarantees list this limit under "Anonymous stores"."""
    cluster, b = exclude_b_after_its_renewals_were_lost()
    assert b.node.membership.operating is not None
    cluster.run(10.0)
    assert b.node.membership.operating is None


def test_the_checker_notices_such_a_member_if_it_serves_beyond_its_lease():
    cluster, b = exclude_b_after_its_renewals_were_lost()
    cluster.world.set_clock(b, drift=0.1, jump_s=0.0)
    with pytest.raises(ViolationError, match="S8"):
        cluster.run(10.0)


def test_a_lost_renewal_does_not_excuse_a_false_claim_that_a_member_has_stopped():
    with pytest.raises(ViolationError, match="S8"):
        exclude_b_after_its_renewals_were_lost(confirm_stopped=True)


def test_the_master_is_a_witness_of_what_was_broadcast():
    cluster = Hosted()
    cluster.world.kill(cluster.start("b", 0))
    before = cluster.store.identity
    cluster.fail_over()
    cluster.run(6.0)
    assert cluster.store.identity != before


def test_a_failover_that_loses_nothing_disturbs_nobody():
    cluster = Hosted()
    before = cluster.store.verified_record
    cluster.fail_over()
    cluster.run(20.0)
    assert cluster.store.verified_record == before


def test_no_epoch_is_used_twice_although_every_witness_has_died():
    cluster = Hosted()
    cluster.world.feed(cluster.a, Stop(leave=True))
    cluster.run(1.0)
    cluster.store.replicate()
    cluster.world.kill(cluster.start("b", 0, 5.0))
    lost = cluster.store.verified_record.epoch
    cluster.fail_over()
    cluster.start("c", 0, 5.0)
    assert cluster.store.verified_record.epoch > lost


def test_the_checker_notices_a_store_that_ignores_receipts(monkeypatch):
    monkeypatch.setattr(Ledger, "check", lambda *_: None)
    cluster = Hosted()
    cluster.forget_b().link.cut_until_s = 100.0
    with pytest.raises(ViolationError, match="S47"):
        cluster.run(6.0)


def test_the_writes_of_others_do_not_hide_a_loss():
    primary, replica, receipts = Ledger(), Ledger(), Receipts()
    primary.issue(10)
    receipts.receive(primary.latest)
    for now_ms in range(20, 120):
        replica.issue(now_ms)
        receipts.receive(replica.latest)
    replica.check(receipts.kept, 200)
    assert replica.renamed_ms == 200
    assert len(receipts.kept) < 100


def test_a_loss_counts_once_unless_the_new_identity_is_lost_too():
    primary, replica = Ledger(), Ledger()
    for now_ms in (20, 30):
        primary.check([Receipt(0, 1, 10)], now_ms)
    replica.check([primary.latest], 15)  # its clock is behind
    assert (primary.renamed_ms, replica.renamed_ms) == (20, 21)

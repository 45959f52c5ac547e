"""A stopped member holds up an upgrade, but no rollback (R70)."""

import pytest

from peerupgrade.core.explain.notifications import new_blockers
from peerupgrade.core.liveness.verdicts import judge
from peerupgrade.core.messages.inputs import SetAway, Stop
from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.rollout_kinds import RolloutOutcome
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.planning.downgrade_plan import plan_downgrade
from peerupgrade.core.rollout.commands import ResumeRollout, StartRollout
from peerupgrade.core.rollout.members import pending_names
from peerupgrade.core.rollout.progress import outcome
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.advice.operator import Operator
from tests.simulated.test_dead_hosts import Agents
from tests.simulated.test_outages import NEW, OLD


class Hosts(Agents):
    def __init__(self, *, prepares=False):
        super().__init__(prepares=frozenset("abc" * prepares))
        self.steps.unknown = 0.0

    def shut_down(self, name):
        self.feed(self.machines[name], SetAway(True))
        self.run(0.1)
        self.feed(self.machines[name], Stop(leave=False))
        self.run(1.0)

    def upgrade(self, **options):
        assert self.command(StartRollout(self.versions[NEW], "ann", "", Strategy(**options)))
        self.run(120.0)

    def roll_back(self):
        assert self.command(StartDowngrade(self.versions[OLD], "ann"))
        self.run(120.0)

    def having(self, release):
        return sorted(name for name, one in self.machines.items() if one.version == release)

    def notifications(self):
        self.run(600.0)
        report = Operator(self).why()
        found = new_blockers(report.blockers, {}, 600.0, report.now_ms)
        return [notification.text for notification, _ in found]


def names_both_remedies(text):
    return "peerupgrade exclude c" in text and 'on_stop = "leave"' in text


@pytest.mark.parametrize("release", [OLD, NEW])
def test_a_rollout_waits_for_a_stopped_member_and_notifies(release):
    hosts = Hosts()
    hosts.boot("c", release)
    hosts.run(5.0)
    hosts.shut_down("c")
    hosts.upgrade()
    assert hosts.serving == {"a": "1.0", "b": "1.0"}
    assert {"a", "b"} <= set(hosts.having(OLD))
    assert any(map(names_both_remedies, hosts.notifications()))


def test_a_raise_waits_for_a_stopped_member_and_notifies():
    hosts = Hosts()
    hosts.shut_down("c")
    for name in "ab":
        hosts.boot(name, NEW)
    assert any(map(names_both_remedies, hosts.notifications()))
    assert hosts.serving == {"a": "1.0", "b": "1.0"}


@pytest.mark.parametrize("prepares", [False, True])
@pytest.mark.parametrize("stopped", [OLD, NEW])
def test_a_running_upgrade_is_rolled_back_beside_a_stopped_member(stopped, prepares):
    hosts = Hosts(prepares=prepares)
    hosts.upgrade(canary=2)
    name = hosts.having(stopped)[0]
    hosts.shut_down(name)
    hosts.roll_back()
    assert hosts.rollout is None
    assert outcome(hosts.seen.record.rollout_end) is RolloutOutcome.ROLLED_BACK
    assert hosts.having(NEW) == list(hosts.seen.record.rollout_end.skipped) == [name] * stopped


@pytest.mark.parametrize("prepares", [False, True])
def test_a_completed_upgrade_is_rolled_back_beside_a_stopped_member(prepares):
    hosts = Hosts(prepares=prepares)
    hosts.upgrade()
    hosts.shut_down("c")
    hosts.run(20.0)
    plan = plan_downgrade(hosts.seen, StartDowngrade(hosts.versions[OLD], "ann"), judge(hosts.seen))
    assert plan.waits_for == ()
    assert "goes on without c" in plan.warnings[0]
    hosts.roll_back()
    assert hosts.rollout is None
    assert [(one.code, one.subject) for one in Operator(hosts).why().blockers] == [("away", "c")]
    assert hosts.serving == {"a": "1.0", "b": "1.0"}
    assert hosts.having(NEW) == ["c"]
    assert "c" in hosts.seen.members


def test_a_host_that_is_stopped_after_its_failure_holds_up_no_rollback():
    hosts = Hosts()
    hosts.upgrade(canary=1)
    for name in hosts.having(OLD):
        hosts.machines[name].step_fails = 1
    assert hosts.command(ResumeRollout("ann"))
    hosts.run(60.0)
    (failed,) = [turn.node for turn in hosts.rollout.turns]
    for machine in hosts.machines.values():
        machine.step_fails = 0
    hosts.feed(hosts.machines[failed], Stop(leave=False))
    hosts.run(1.0)
    hosts.roll_back()
    assert hosts.rollout is None
    assert set(hosts.having(NEW)) <= {failed}
    hosts.boot(failed)
    hosts.run(60.0)
    assert hosts.serving == dict.fromkeys("abc", "1.0")
    assert (hosts.having(NEW), hosts.seen.slots) == ([], {})


def test_a_host_that_boots_without_the_store_goes_back_once_that_returns():
    hosts = Hosts()
    hosts.upgrade()
    hosts.shut_down("c")
    hosts.roll_back()
    hosts.store.up = False
    hosts.boot("c")
    hosts.run(30.0)
    hosts.store.restart()
    hosts.network.resubscribe(*hosts.machines.values())
    hosts.run(120.0)
    assert hosts.having(NEW) == []
    assert hosts.serving == dict.fromkeys("abc", "1.0")


def test_a_release_that_only_a_stopped_member_has_is_rejected_by_the_rollback():
    hosts = Hosts()
    hosts.boot("c", NEW)
    hosts.run(5.0)
    hosts.shut_down("c")
    hosts.roll_back()
    assert is_rejected_release(hosts.seen.record, hosts.versions[NEW])


def test_a_member_that_returns_during_the_rollback_gets_its_turn():
    hosts = Hosts()
    hosts.upgrade()
    hosts.shut_down("c")
    hosts.run(30.0)
    slowly = Strategy(soak_ms=60_000)
    assert hosts.command(StartDowngrade(hosts.versions[OLD], "ann", strategy=slowly))
    hosts.run(30.0)
    assert hosts.rollout is not None
    hosts.boot("c")
    hosts.run(300.0)
    assert hosts.having(OLD) == ["a", "b", "c"]
    assert hosts.seen.record.rollout_end.skipped == ()


def test_the_acting_version_does_not_fall_before_some_member_has_prepared_the_release():
    hosts = Hosts(prepares=True)
    hosts.upgrade()
    for name in "abc":
        hosts.shut_down(name)
    hosts.run(30.0)
    assert hosts.command(StartDowngrade(hosts.versions[OLD], "ann"))
    assert pending_names(hosts.seen) == {"a", "b", "c"}

"""A switch that has not succeeded is still owed (R44)."""

from peerupgrade.core.membership.following import Follower
from peerupgrade.core.messages.effects import Switch
from peerupgrade.core.messages.inputs import BroadcastReceived, SwitchFailed
from tests.core.bench import Bench
from tests.core.builders import V
from tests.core.members import commit, formed, operating

LASTING = {"has_own_program": False, "has_lasting_switches": True}


def switch_of(bench):
    (switch,) = bench.waiting(Switch)
    return str(switch.previous or ""), str(switch.version)


def fail(bench):
    bench.feed(SwitchFailed(bench.take(Switch).attempt, "a table needs 2.0"))


def until_switch(bench):
    """Let everything but the callbacks happen."""
    bench.switch = lambda: held.append(bench.take(Switch))
    held = []
    bench.settle()
    del bench.switch
    bench.effects += held
    return bench


def refusing(**config):
    """Return a node that operates at 2.0, and whose program refuses to switch to 1.0."""
    bench = operating(store=formed("2.0", data=V("1.0")), **config)
    bench.feed(BroadcastReceived(commit(bench.store, "1.0", downgrades=1)))
    assert switch_of(until_switch(bench)) == ("2.0", "1.0")
    fail(bench)
    return until_switch(bench)


def restarted(bench, **config):
    memory = bench.membership.persisted_state
    return until_switch(Bench(bench.store, installed="2.0", memory=memory, **config).start())


def has_confirmed(bench):
    return bench.store.members["a"].operating_revision >= bench.store.record.raised_revision


def test_a_restarted_agent_lets_its_program_run_and_then_repeats_the_switch():
    bench = restarted(refusing(**LASTING), **LASTING)
    assert switch_of(bench) == ("", "1.0")
    assert switch_of(until_switch(bench.switch())) == ("2.0", "1.0")
    fail(bench)
    assert until_switch(bench).operated == ["1.0"]
    assert not has_confirmed(bench)
    assert bench.store.members["a"].failure == "a table needs 2.0"
    assert has_confirmed(bench.settle())


def test_a_switch_that_has_succeeded_is_not_repeated():
    bench = restarted(refusing(**LASTING).settle(), **LASTING)
    assert not until_switch(bench.switch()).waiting(Switch)
    assert has_confirmed(bench)


def test_a_program_that_embeds_its_node_starts_afresh():
    bench = restarted(refusing())
    assert not until_switch(bench.switch()).waiting(Switch)
    assert has_confirmed(bench)


def test_the_program_is_told_when_the_cluster_returns_to_its_version():
    bench = refusing()
    bench.feed(BroadcastReceived(commit(bench.store, "2.0")))
    fail(until_switch(bench))
    bench.effects += Follower(bench.membership).retry_switch(bench.now_s)
    assert switch_of(until_switch(bench)) == ("1.0", "2.0")
    assert not has_confirmed(bench)
    assert has_confirmed(bench.settle())
    assert bench.store.members["a"].failure == ""

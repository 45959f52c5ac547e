"""Each blocker of a rollout is caused and then removed by its own remedy."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from peerupgrade.core.membership.health import Probing
from peerupgrade.core.model.member import HealthState
from peerupgrade.core.rollout.node_upgrade import NodeUpgrade
from peerupgrade.errors import ExitCode
from peerupgrade.runtime.node import internals_of
from tests.acceptance.agents import PAUSES
from tests.acceptance.walk import walks

pytestmark = pytest.mark.asyncio


STEPS = ("drain", "install", "restart", "verify", "undrain")


class Turns:
    """A program that installs what it is told; its step `at` fails or hangs, if so told."""

    def __init__(self, at="", error=None, steps=STEPS):
        self.at, self.error, self.steps = at, error, steps
        self.reached, self.fixed = asyncio.Event(), asyncio.Event()

    def register(self, node):
        for step in self.steps:
            node.on_turn(step)(lambda context, node=node: self._run(node, context))

    async def _run(self, node, context):
        if context.step == self.at and not self.fixed.is_set():
            self.reached.set()
            if self.error is not None:
                raise self.error
            await self.fixed.wait()
        if context.step == "install":
            node.installed_changed(context.version)


async def rolls(walk, *words, b=None, names=("a", "b"), **settings):
    """A rollout that pauses at a failure has begun, with "a" last. "b" has its own program."""
    others = Turns()
    for name in names:
        program = b if b is not None and name == "b" else others
        settings |= {"bootstrap_expect": len(names), "gossip": ""}
        settings |= {"labels": {"upgrade": "last"} if name == "a" else {}}
        await walk.start(name, "1.0", program.register, **settings)
        await walk.until(walk.has_master)
    for name in names:
        await walk.nodes[name].wait_operating()

    async def a_is_master():
        """On a busy machine it may be another one, which would be upgraded after its neighbours."""
        master = (await walk.record()).master
        if master in walk.nodes and master != "a":
            await walk.nodes[master].operations.resign()
        return master == "a"

    await walk.until(a_is_master)
    await walk.command("upgrade", "start", "2.0", *PAUSES, *words)
    return others


@walks("rollout", "step_runs")
async def test_a_running_rollout(walk):
    program = Turns("drain")
    await rolls(walk, b=program)
    await walk.blocked("step_runs", "b", "no action needed")
    await walk.blocked("rollout", "", "peerupgrade upgrade abort")
    program.fixed.set()
    await walk.freed("step_runs", "b")
    await walk.freed("rollout")
    await walk.data_is("2.0")


@walks("step_runs")
@pytest.mark.parametrize("gone", [False, True])
async def test_a_lease_that_ends_during_a_turn(walk, gone):
    program = Turns("install")
    await rolls(walk, b=program, lease_s=3.0)
    await walk.blocked("step_runs", "b", "no action needed")
    await program.reached.wait()  # before it is drained, it would be excluded
    await walk.crash("b")
    program.fixed.set()
    told = await walk.blocked("step_runs", "b", "start b again", "exclude b --confirm-stopped")
    assert "its lease ended" in told.evidence
    if gone:
        await walk.obey("step_runs", "b", command="exclude b --confirm-stopped --reason gone")
    else:
        await walk.start("b", "1.0", program.register, gossip="", lease_s=3.0)
        await walk.freed("step_runs", "b")
    await walk.freed("rollout")
    await walk.data_is("2.0")


@walks("rollout")
async def test_an_aborted_rollout(walk):
    await rolls(walk, b=Turns("drain", OSError("no balancer")))
    await walk.blocked("step_failed", "b")
    await walk.obey("rollout", command="upgrade abort")


@walks("verify_failed")
@pytest.mark.parametrize("command", ["upgrade abort", "upgrade skip b"])
async def test_a_node_that_has_failed_its_verify_step_stays_named(walk, command):
    program = Turns("verify", OSError("no orders"))
    await rolls(walk, "--soak", "0s", b=program)
    await walk.blocked("step_failed", "b")
    await walk.command(*command.split())
    await walk.freed("rollout")
    assert "no orders" in (await walk.blocked("verify_failed", "b")).evidence
    program.fixed.set()
    await walk.command("restart", "--soak", "0s")
    await walk.freed("rollout")
    assert ("verify_failed", "b") not in await walk.why()


@walks("unhealthy_after")
async def test_a_release_that_answers_only_errors_stops_at_its_first_node(walk, monkeypatch):
    monkeypatch.setattr("peerupgrade.core.rollout.timing._RECOVERY_MS", 0)
    await rolls(walk, "--soak", "1h")
    await walk.blocked("soaking", "")
    for _ in range(10):
        internals_of(walk.nodes["b"]).answers.count(500)
    told = await walk.blocked("unhealthy_after", "b", "upgrade resume")
    assert told.evidence == "b was upgraded to 2.0, and has failed 10 of 10 requests"
    await walk.obey("unhealthy_after", "b", command="rollback 1.0")
    await walk.freed("rollout")
    assert walk.nodes["b"].status().installed.text == "1.0"


@walks("rollback")
@pytest.mark.parametrize("skipped", [False, True])
async def test_rollback(walk, skipped):
    program = Turns("install")
    program.fixed.set()
    await rolls(walk, "--bake", "1h", b=program)
    await walk.blocked("baking", "")
    program.fixed.clear()  # the earlier version takes a while
    await walk.command("upgrade", "abort", "--rollback")
    await walk.blocked("rollback", "", "wait until every node has the last good release")
    await walk.blocked("step_runs", "b", "upgrade skip b")
    if skipped:
        await walk.command("upgrade", "skip", "b")
    program.fixed.set()
    await walk.freed("rollback")


@walks("rollout_paused")
async def test_rollout_paused(walk):
    await rolls(walk, "--canary", "1")
    await walk.obey("rollout_paused", command="upgrade resume")
    await walk.data_is("2.0")


@walks("turn_not_begun")
@pytest.mark.parametrize("gone", [False, True])
async def test_turn_not_begun(walk, gone, monkeypatch):
    programs = await rolls(walk, "--skip", "b")
    await walk.freed("rollout")
    with monkeypatch.context() as patch:  # b answers the roll call, and dies before it begins
        patch.setattr(NodeUpgrade, "reconcile", lambda *_: [])
        await walk.command("upgrade", "start", "2.0")
        await walk.blocked("turn_not_begun", "b")
        await walk.crash("b")
    await walk.blocked("turn_not_begun", "b", "start b again", "exclude it if it is gone")
    if gone:
        await walk.exclude("b")
    else:
        await walk.start("b", "1.0", programs.register, gossip="")
    await walk.freed("turn_not_begun", "b")
    await walk.data_is("2.0")


@walks("step_manual")
async def test_step_manual(walk):
    await rolls(walk, b=Turns(steps=("drain",)))
    await walk.blocked("step_manual", "b", "install 2.0 on b", "peerupgrade upgrade skip b")
    walk.nodes["b"].installed_changed("2.0")
    await walk.freed("step_manual", "b")
    await walk.data_is("2.0")


@walks("step_failed")
@pytest.mark.parametrize("command", ["upgrade retry b", "upgrade skip b"])
async def test_step_failed(walk, command):
    program = Turns("verify", RuntimeError("no answer"))
    await rolls(walk, b=program)
    assert "no answer" in (await walk.blocked("step_failed", "b")).evidence
    found = await walk.why("b")  # it does not operate, and the rollout says why
    assert ("step_failed", "b") in found
    assert ("suspended", "b") not in found
    if "retry" in command:
        program.fixed.set()
    await walk.obey("step_failed", "b", command=command)
    await walk.freed("rollout")


@walks("step_failed")
async def test_one_command_repeats_a_preparation_that_failed_everywhere(walk):
    """A script that all nodes share has a mistake, for example."""
    program = Turns("prepare", RuntimeError("no such release"), ("prepare", *STEPS))
    for name in ("a", "b"):
        await walk.start(name, "1.0", program.register, bootstrap_expect=2, gossip="")
    for name in ("a", "b"):
        await walk.nodes[name].wait_operating()
    await walk.command("upgrade", "start", "2.0")
    for name in ("a", "b"):
        await walk.blocked("step_failed", name)
    program.fixed.set()
    await walk.obey("step_failed", "b", command="upgrade resume")
    await walk.freed("step_failed", "a")
    await walk.freed("rollout")


@walks("step_unknown")
@pytest.mark.parametrize("command", ["upgrade retry b", "upgrade skip b"])
async def test_step_unknown(walk, command):
    program = Turns("drain")
    await rolls(walk, b=program)
    await walk.blocked("step_runs", "b")
    await walk.crash("b")
    program.fixed.set()
    await walk.start("b", "1.0", program.register, gossip="")
    await walk.blocked("step_unknown", "b", "check b")
    await walk.obey("step_unknown", "b", command=command)
    await walk.freed("rollout")


@walks("drained")
@pytest.mark.parametrize("how", ["fix", "start"])
async def test_drained_because_its_undrain_failed(walk, how):
    program = Turns("undrain", RuntimeError("no answer"))
    await rolls(walk, "--failures", "1", b=program)
    remedy = ("fix what it reports, then start the agent of b again",)
    assert "no answer" in (await walk.blocked("drained", "b", *remedy)).evidence
    if how == "start":
        await walk.crash("b")
    program.fixed.set()
    if how == "start":
        await walk.start("b", "2.0", program.register, gossip="")
    await walk.freed("drained", "b")
    await walk.freed("rollout")


@walks("member_down")
@pytest.mark.parametrize("how", ["start", "skip", "exclude"])
async def test_member_down(walk, how):
    program = Turns("drain")
    programs = await rolls(walk, b=program, names=("a", "b", "c"))
    await walk.blocked("step_runs", "b")
    await walk.stop("c")
    program.fixed.set()
    await walk.blocked(
        "member_down",
        "c",
        "start c again",
        "peerupgrade upgrade skip c",
        "exclude it if it is gone",
    )
    match how:
        case "start":
            await walk.start("c", "1.0", programs.register, gossip="")
        case "skip":
            await walk.command("upgrade", "skip", "c")
        case "exclude":
            await walk.exclude("c")
    await walk.freed("member_down", "c")


@walks("soaking")
async def test_soaking(walk):
    await rolls(walk, "--soak", "1h")
    await walk.obey("soaking", command="upgrade change --soak 0s")
    await walk.data_is("2.0")


@walks("stage")
async def test_stage(walk):
    await rolls(walk, "--stages", "1:1h")
    await walk.obey("stage", command="upgrade resume")
    await walk.data_is("2.0")


@walks("preparing")
async def test_preparing(walk):
    program = Turns("prepare", steps=("prepare", *STEPS))
    await rolls(walk, b=program)
    await program.reached.wait()
    assert walk.nodes["a"].operating == walk.nodes["b"].operating == "1.0"
    await walk.obey("preparing", command="upgrade skip b")
    await walk.freed("rollout")


@walks("window_closed")
async def test_window_closed(walk):
    in_two_days = datetime.now(UTC) + timedelta(days=2)
    await rolls(walk, "--window", f"{in_two_days:%a} 10:00-11:00")
    await walk.obey("window_closed", command="upgrade change --window 00:00-24:00")
    await walk.data_is("2.0")


@walks("baking")
async def test_baking(walk):
    await rolls(walk, "--bake", "1h")
    await walk.obey("baking", command="bake end")
    await walk.data_is("2.0")


@walks("probation")
async def test_probation(walk):
    await rolls(walk, "--probation", "1h")
    await walk.blocked("probation", "", "wait 35")
    await walk.obey("probation", command="upgrade pause --reason errors")
    await walk.obey("rollout_paused", command="upgrade resume")
    await walk.blocked("probation", "", "wait 35")
    await walk.command("upgrade", "change", "--probation", "0s")
    await walk.data_is("2.0")


@walks("not_withdrawn")
async def test_not_withdrawn(walk):
    await rolls(walk, "--probation", "1h")
    await walk.blocked("probation", "", "wait 35")
    async with walk.nodes["b"].guard():
        await walk.command("upgrade", "pause", "--reason", "errors")
        await walk.blocked("not_withdrawn", "b", "start b again")
    await walk.freed("not_withdrawn", "b")


class Probed(Turns):
    """A program that is probed; `ill`: it is not well."""

    ill = False

    def register(self, node):
        super().register(node)
        node.on_health(lambda: not self.ill, Probing(interval_s=0.05, failures=2))


@walks("unhealthy_before")
@pytest.mark.parametrize("how", ["wait", "skip"])
async def test_unhealthy_before(walk, how):
    program = Probed()
    await rolls(walk, "--skip", "b", b=program)
    await walk.freed("rollout")
    program.ill = True

    async def ill():
        members = (await walk.nodes["a"].operations.report()).snapshot.members
        return members["b"].health.state is HealthState.UNHEALTHY

    await walk.until(ill)
    await walk.command("upgrade", "start", "2.0")
    await walk.blocked(
        "unhealthy_before", "b", "it is upgraded before", "peerupgrade upgrade skip b"
    )
    if how == "wait":
        program.ill = False
    else:
        await walk.command("upgrade", "skip", "b")
    await walk.freed("unhealthy_before", "b")
    await walk.freed("rollout")


@walks("unhealthy_beside")
@pytest.mark.parametrize("how", ["rollback 1.0", "upgrade resume", "upgrade skip b"])
async def test_unhealthy_beside(walk, how, monkeypatch):
    monkeypatch.setattr("peerupgrade.core.rollout.timing._RECOVERY_MS", 100)
    program = Probed("drain")
    await rolls(walk, "--soak", "1h", b=program, names=("a", "b", "aa"))
    await walk.blocked("soaking", "")
    program.ill = True
    await walk.blocked("unhealthy_beside", "b", "upgrade resume", how)
    await walk.command("upgrade", "change", "--soak", "0s")
    await walk.obey("unhealthy_beside", "b", command=how)
    if how == "upgrade resume":
        await program.reached.wait()
        program.ill = False
        program.fixed.set()
    await walk.freed("rollout")


@walks("drained")
@pytest.mark.parametrize("gone", [False, True])
async def test_drained_because_it_was_skipped_while_unhealthy(walk, gone):
    program = Probed("verify")
    await rolls(walk, b=program)
    await walk.blocked("step_runs", "b")
    program.ill = True
    program.fixed.set()
    await walk.command("upgrade", "skip", "b")
    await walk.blocked("drained", "b", "fix its program")
    await walk.freed("rollout")
    if gone:
        await walk.crash("b")
        await walk.blocked("drained", "b", "exclude it if it is gone")
        await walk.exclude("b")
    else:
        program.ill = False
    await walk.freed("drained", "b")


@walks("unhealthy_after")
@pytest.mark.parametrize("how", ["fix", "skip", "return"])
async def test_unhealthy_after(walk, how):
    program = Probed()
    await rolls(walk, "--soak", "1h", b=program, names=("a", "b", "c"))  # "a" is not the last host
    await walk.blocked("soaking", "")
    program.ill = True
    command = {"skip": "upgrade skip b", "return": "rollback 1.0"}.get(how)
    if command is not None:
        await walk.obey("unhealthy_after", "b", command=command)
    else:
        await walk.blocked(
            "unhealthy_after", "b", "fix the program of b, then: peerupgrade upgrade resume"
        )
        program.ill = False
        await walk.freed("unhealthy_after", "b")
        await walk.obey("rollout_paused", command="upgrade resume")
    program.ill = False
    if how != "return":
        await walk.command("upgrade", "change", "--soak", "0s")
    await walk.freed("rollout")


@walks("budget_spent")
@pytest.mark.parametrize("command", ["slot return c --unused", "upgrade change --budget 2"])
async def test_budget_spent(walk, command):
    await rolls(walk, "--skip", "b", names=("a", "b", "c"), b=Turns())
    await walk.freed("rollout")
    await walk.command("slot", "take", "c", "--by", "a script")
    await walk.command("upgrade", "start", "2.0")
    await walk.obey("budget_spent", "b", command=command)
    await walk.data_is("2.0")


@walks("nothing_to_do")
async def test_nothing_to_do(walk):
    await walk.start("a", "1.0", bootstrap_expect=1)
    await walk.nodes["a"].wait_operating()
    code, plan, _ = await walk.agents.ask("a", "upgrade", "plan", "1.0")
    assert code == ExitCode.NOT_SETTLED
    assert "nothing_to_do" in {one["code"] for one in plan["blockers"]}
    code, _, said = await walk.agents.ask("a", "upgrade", "start", "1.0")
    assert (code, "every member has 1.0" in said) == (ExitCode.REFUSED, True)


@walks("program_unhealthy")
async def test_program_unhealthy(walk):
    """One whose health the acting version waits for."""
    ill = True
    probing = Probing(interval_s=0.05, failures=2, ratio=0.0, required=True)
    await walk.start("a", register=lambda node: node.on_health(lambda: not ill, probing))
    await walk.blocked("program_unhealthy", "a", "fix the program or its release on a")
    ill = False
    await walk.freed("program_unhealthy", "a")

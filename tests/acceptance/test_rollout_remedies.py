"""Each blocker of a rollout is caused and then removed by its own remedy."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from peerupgrade.core.membership.health import Probing
from peerupgrade.core.model.member import HealthState
from peerupgrade.core.reasons.member_reasons import MemberCode
from peerupgrade.core.reasons.rollout_reasons import RolloutCode
from peerupgrade.errors import ExitCode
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
    """A rollout has begun, with "a" last whoever is master; "b" has a program of its own."""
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
    await walk.command("upgrade", "start", "2.0", *words)
    return others


@walks(RolloutCode.ROLLOUT, RolloutCode.STEP_RUNS)
async def test_a_running_rollout(walk):
    program = Turns("drain")
    await rolls(walk, b=program)
    await walk.blocked(RolloutCode.STEP_RUNS, "b", "wait", "start it again")
    await walk.blocked(RolloutCode.ROLLOUT, "", "peerupgrade upgrade abort")
    program.fixed.set()
    await walk.freed(RolloutCode.STEP_RUNS, "b")
    await walk.freed(RolloutCode.ROLLOUT)
    await walk.data_is("2.0")


@walks(RolloutCode.STEP_RUNS)
@pytest.mark.parametrize("gone", [False, True])
async def test_a_lease_that_ends_during_a_turn(walk, gone):
    program = Turns("install")
    await rolls(walk, b=program, lease_s=3.0)
    await walk.blocked(RolloutCode.STEP_RUNS, "b", "wait", "start it again")
    await program.reached.wait()  # before it is drained, it would be excluded
    await walk.crash("b")
    program.fixed.set()
    told = await walk.blocked(
        RolloutCode.STEP_RUNS, "b", "start b again", "exclude b --confirm-stopped"
    )
    assert "its lease ended" in told.evidence
    if gone:
        await walk.obey(
            RolloutCode.STEP_RUNS, "b", command="exclude b --confirm-stopped --reason gone"
        )
    else:
        await walk.start("b", "1.0", program.register, gossip="", lease_s=3.0)
        await walk.freed(RolloutCode.STEP_RUNS, "b")
    await walk.freed(RolloutCode.ROLLOUT)
    await walk.data_is("2.0")


@walks(RolloutCode.ROLLOUT)
async def test_an_aborted_rollout(walk):
    await rolls(walk, b=Turns("install", OSError("no disk")))
    await walk.blocked(RolloutCode.STEP_FAILED, "b")
    await walk.obey(RolloutCode.ROLLOUT, command="upgrade abort")


@walks(RolloutCode.ROLLBACK)
@pytest.mark.parametrize("skipped", [False, True])
async def test_rollback(walk, skipped):
    program = Turns("install")
    program.fixed.set()
    await rolls(walk, "--bake", "1h", b=program)
    await walk.blocked(RolloutCode.BAKING, "")
    program.fixed.clear()  # the earlier version takes a while
    await walk.command("upgrade", "abort", "--rollback")
    await walk.blocked(
        RolloutCode.ROLLBACK, "", "wait until every node has its previous version", "upgrade skip b"
    )
    if skipped:
        await walk.command("upgrade", "skip", "b")
    program.fixed.set()
    await walk.freed(RolloutCode.ROLLBACK)


@walks(RolloutCode.ROLLOUT_PAUSED)
async def test_rollout_paused(walk):
    await rolls(walk, "--canary", "1")
    await walk.obey(RolloutCode.ROLLOUT_PAUSED, command="upgrade resume")
    await walk.data_is("2.0")


@walks(RolloutCode.TURN_NOT_BEGUN)
@pytest.mark.parametrize("gone", [False, True])
async def test_turn_not_begun(walk, gone):
    programs = await rolls(walk, "--skip", "b")
    await walk.freed(RolloutCode.ROLLOUT)
    await walk.crash("b")
    await walk.command("upgrade", "start", "2.0")
    await walk.blocked(RolloutCode.TURN_NOT_BEGUN, "b", "start b again", "exclude it if it is gone")
    if gone:
        await walk.exclude("b")
    else:
        await walk.start("b", "1.0", programs.register, gossip="")
    await walk.freed(RolloutCode.TURN_NOT_BEGUN, "b")
    await walk.data_is("2.0")


@walks(RolloutCode.STEP_MANUAL)
async def test_step_manual(walk):
    await rolls(walk, b=Turns(steps=("drain",)))
    await walk.blocked(
        RolloutCode.STEP_MANUAL, "b", "install 2.0 on b", "peerupgrade upgrade skip b"
    )
    walk.nodes["b"].installed_changed("2.0")
    await walk.freed(RolloutCode.STEP_MANUAL, "b")
    await walk.data_is("2.0")


@walks(RolloutCode.STEP_FAILED)
@pytest.mark.parametrize("command", ["upgrade retry b", "upgrade skip b"])
async def test_step_failed(walk, command):
    program = Turns("verify", RuntimeError("no answer"))
    await rolls(walk, b=program)
    assert "no answer" in (await walk.blocked(RolloutCode.STEP_FAILED, "b")).evidence
    found = await walk.why("b")  # it does not operate, and the rollout says why
    assert (RolloutCode.STEP_FAILED, "b") in found
    assert (MemberCode.SUSPENDED, "b") not in found
    if "retry" in command:
        program.fixed.set()
    await walk.obey(RolloutCode.STEP_FAILED, "b", command=command)
    await walk.freed(RolloutCode.ROLLOUT)


@walks(RolloutCode.STEP_FAILED)
async def test_one_command_repeats_a_preparation_that_failed_everywhere(walk):
    """A script that all nodes share has a mistake, for example."""
    program = Turns("prepare", RuntimeError("no such release"), ("prepare", *STEPS))
    for name in ("a", "b"):
        await walk.start(name, "1.0", program.register, bootstrap_expect=2, gossip="")
    for name in ("a", "b"):
        await walk.nodes[name].wait_operating()
    await walk.command("upgrade", "start", "2.0")
    for name in ("a", "b"):
        await walk.blocked(RolloutCode.STEP_FAILED, name)
    program.fixed.set()
    await walk.obey(RolloutCode.STEP_FAILED, "b", command="upgrade resume")
    await walk.freed(RolloutCode.STEP_FAILED, "a")
    await walk.freed(RolloutCode.ROLLOUT)


@walks(RolloutCode.STEP_UNKNOWN)
@pytest.mark.parametrize("command", ["upgrade retry b", "upgrade skip b"])
async def test_step_unknown(walk, command):
    program = Turns("drain")
    await rolls(walk, b=program)
    await walk.blocked(RolloutCode.STEP_RUNS, "b")
    await walk.crash("b")
    program.fixed.set()
    await walk.start("b", "1.0", program.register, gossip="")
    await walk.blocked(RolloutCode.STEP_UNKNOWN, "b", "check b")
    await walk.obey(RolloutCode.STEP_UNKNOWN, "b", command=command)
    await walk.freed(RolloutCode.ROLLOUT)


@walks(RolloutCode.DRAINED)
@pytest.mark.parametrize("how", ["fix", "start"])
async def test_drained_because_its_undrain_failed(walk, how):
    program = Turns("undrain", RuntimeError("no answer"))
    await rolls(walk, "--failures", "1", b=program)
    remedy = ("fix what it reports: undrain is repeated by itself", "agent of b is started again")
    assert "no answer" in (await walk.blocked(RolloutCode.DRAINED, "b", *remedy)).evidence
    if how == "start":
        await walk.crash("b")
    program.fixed.set()
    if how == "start":
        await walk.start("b", "2.0", program.register, gossip="")
    await walk.freed(RolloutCode.DRAINED, "b")
    await walk.freed(RolloutCode.ROLLOUT)


@walks(RolloutCode.MEMBER_DOWN)
@pytest.mark.parametrize("how", ["start", "skip", "exclude"])
async def test_member_down(walk, how):
    program = Turns("drain")
    programs = await rolls(walk, b=program, names=("a", "b", "c"))
    await walk.blocked(RolloutCode.STEP_RUNS, "b")
    await walk.stop("c")
    program.fixed.set()
    await walk.blocked(
        RolloutCode.MEMBER_DOWN,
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
    await walk.freed(RolloutCode.MEMBER_DOWN, "c")


@walks(RolloutCode.SOAKING)
async def test_soaking(walk):
    await rolls(walk, "--soak", "1h")
    await walk.obey(RolloutCode.SOAKING, command="upgrade change --soak 0s")
    await walk.data_is("2.0")


@walks(RolloutCode.STAGE)
async def test_stage(walk):
    await rolls(walk, "--stages", "1:1h")
    await walk.obey(RolloutCode.STAGE, command="upgrade resume")
    await walk.data_is("2.0")


@walks(RolloutCode.PREPARING)
async def test_preparing(walk):
    program = Turns("prepare", steps=("prepare", *STEPS))
    await rolls(walk, b=program)
    await program.reached.wait()
    assert walk.nodes["a"].operating == walk.nodes["b"].operating == "1.0"
    await walk.obey(RolloutCode.PREPARING, command="upgrade skip b")
    await walk.freed(RolloutCode.ROLLOUT)


@walks(RolloutCode.WINDOW_CLOSED)
async def test_window_closed(walk):
    in_two_days = datetime.now(UTC) + timedelta(days=2)
    await rolls(walk, "--window", f"{in_two_days:%a} 10:00-11:00")
    await walk.obey(RolloutCode.WINDOW_CLOSED, command="upgrade change --window 00:00-24:00")
    await walk.data_is("2.0")


@walks(RolloutCode.BAKING)
async def test_baking(walk):
    await rolls(walk, "--bake", "1h")
    await walk.obey(RolloutCode.BAKING, command="upgrade change --bake 0s")
    await walk.data_is("2.0")


@walks(RolloutCode.PROBATION)
async def test_probation(walk):
    await rolls(walk, "--probation", "1h")
    await walk.blocked(RolloutCode.PROBATION, "", "wait 35")
    await walk.obey(RolloutCode.PROBATION, command="upgrade pause --reason errors")
    await walk.obey(RolloutCode.ROLLOUT_PAUSED, command="upgrade resume")
    await walk.blocked(RolloutCode.PROBATION, "", "wait 35")
    await walk.command("upgrade", "change", "--probation", "0s")
    await walk.data_is("2.0")


@walks(MemberCode.NOT_WITHDRAWN)
async def test_not_withdrawn(walk):
    await rolls(walk, "--probation", "1h")
    await walk.blocked(RolloutCode.PROBATION, "", "wait 35")
    async with walk.nodes["b"].guard():
        await walk.command("upgrade", "pause", "--reason", "errors")
        await walk.blocked(MemberCode.NOT_WITHDRAWN, "b", "start b again")
    await walk.freed(MemberCode.NOT_WITHDRAWN, "b")


class Probed(Turns):
    """A program that is probed; `ill`: it is not well."""

    ill = False

    def register(self, node):
        super().register(node)
        node.on_health(lambda: not self.ill, Probing(interval_s=0.05, failures=2))


@walks(RolloutCode.UNHEALTHY_BEFORE)
@pytest.mark.parametrize("how", ["wait", "skip"])
async def test_unhealthy_before(walk, how):
    program = Probed()
    await rolls(walk, "--skip", "b", b=program)
    await walk.freed(RolloutCode.ROLLOUT)
    program.ill = True

    async def ill():
        members = (await walk.nodes["a"].operations.report()).snapshot.members
        return members["b"].health.state is HealthState.UNHEALTHY

    await walk.until(ill)
    await walk.command("upgrade", "start", "2.0")
    await walk.blocked(
        RolloutCode.UNHEALTHY_BEFORE, "b", "it is upgraded before", "peerupgrade upgrade skip b"
    )
    if how == "wait":
        program.ill = False
    else:
        await walk.command("upgrade", "skip", "b")
    await walk.freed(RolloutCode.UNHEALTHY_BEFORE, "b")
    await walk.freed(RolloutCode.ROLLOUT)


@walks(RolloutCode.DRAINED)
@pytest.mark.parametrize("gone", [False, True])
async def test_drained_because_it_was_skipped_while_unhealthy(walk, gone):
    program = Probed("verify")
    await rolls(walk, b=program)
    await walk.blocked(RolloutCode.STEP_RUNS, "b")
    program.ill = True
    program.fixed.set()
    await walk.command("upgrade", "skip", "b")
    await walk.blocked(RolloutCode.DRAINED, "b", "fix its program", "exclude it if it is gone")
    await walk.freed(RolloutCode.ROLLOUT)
    if gone:
        await walk.crash("b")
        await walk.exclude("b")
    else:
        program.ill = False
    await walk.freed(RolloutCode.DRAINED, "b")


@walks(RolloutCode.UNHEALTHY_AFTER)
@pytest.mark.parametrize("how", ["fix", "skip", "return"])
async def test_unhealthy_after(walk, how):
    program = Probed()
    await rolls(walk, "--soak", "1h", b=program)
    await walk.blocked(RolloutCode.SOAKING, "")
    program.ill = True
    command = {"skip": "upgrade skip b", "return": "upgrade abort --rollback"}.get(how)
    if command is not None:
        await walk.obey(RolloutCode.UNHEALTHY_AFTER, "b", command=command)
    else:
        await walk.blocked(
            RolloutCode.UNHEALTHY_AFTER, "b", "fix it, then: peerupgrade upgrade resume"
        )
        program.ill = False
        await walk.freed(RolloutCode.UNHEALTHY_AFTER, "b")
        await walk.obey(RolloutCode.ROLLOUT_PAUSED, command="upgrade resume")
    program.ill = False
    if how != "return":
        await walk.command("upgrade", "change", "--soak", "0s")
    await walk.freed(RolloutCode.ROLLOUT)


@walks(RolloutCode.BUDGET_SPENT)
@pytest.mark.parametrize("command", ["slot return c --unused", "upgrade change --budget 2"])
async def test_budget_spent(walk, command):
    await rolls(walk, "--skip", "b", names=("a", "b", "c"), b=Turns())
    await walk.freed(RolloutCode.ROLLOUT)
    await walk.command("slot", "take", "c", "--by", "a script")
    await walk.command("upgrade", "start", "2.0")
    await walk.obey(RolloutCode.BUDGET_SPENT, "b", command=command)
    await walk.data_is("2.0")


@walks(RolloutCode.NOTHING_TO_DO)
async def test_nothing_to_do(walk):
    await walk.start("a", "1.0", bootstrap_expect=1)
    await walk.nodes["a"].wait_operating()
    code, plan, _ = await walk.agents.ask("a", "upgrade", "plan", "1.0")
    assert code == ExitCode.NOT_SETTLED
    assert "nothing_to_do" in {one["code"] for one in plan["blockers"]}
    code, _, said = await walk.agents.ask("a", "upgrade", "start", "1.0")
    assert (code, "every member has 1.0" in said) == (ExitCode.REFUSED, True)


@walks(MemberCode.PROGRAM_UNHEALTHY)
async def test_program_unhealthy(walk):
    """One whose health the acting version waits for."""
    ill = True
    probing = Probing(interval_s=0.05, failures=2, ratio=0.0, required=True)
    await walk.start("a", register=lambda node: node.on_health(lambda: not ill, probing))
    await walk.blocked(MemberCode.PROGRAM_UNHEALTHY, "a", "fix the program or its release on a")
    ill = False
    await walk.freed(MemberCode.PROGRAM_UNHEALTHY, "a")

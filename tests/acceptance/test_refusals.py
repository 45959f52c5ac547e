"""Real nodes refuse a command, and then accept the first command that the refusal has printed."""

import re
import shlex

import pytest

from peerupgrade.errors import ExitCode
from tests.acceptance.test_rollout_remedies import Probed, Turns, rolls

pytestmark = pytest.mark.asyncio


async def step_has_failed(walk):
    program = Turns("verify", OSError("no orders"))
    await rolls(walk, b=program)
    await walk.blocked("step_failed", "b")
    program.fixed.set()


async def node_is_unhealthy(walk):
    program = Probed()
    await rolls(walk, "--soak", "1h", b=program)
    await walk.blocked("soaking", "")
    program.ill = True
    await walk.blocked("unhealthy_after", "b", "upgrade resume")


async def step_hangs(walk):
    program = Turns("drain")
    await rolls(walk, b=program)
    await program.reached.wait()


async def was_aborted(walk):
    await step_hangs(walk)
    await walk.command("upgrade", "abort")


async def was_skipped(walk):
    await step_hangs(walk)
    await walk.command("upgrade", "skip", "b")


async def was_deployed_by_hand(walk):
    await walk.form("a", "b", register=Turns().register)
    await walk.again("b", "2.0", Turns().register)
    await walk.blocked("older_version", "a")


@pytest.mark.parametrize(
    ("situation", "command", "refusal", "advice"),
    [
        (step_has_failed, "upgrade resume", "is not complete", "upgrade retry b"),
        (step_has_failed, "upgrade start 2.1", "is in progress", "why"),
        (node_is_unhealthy, "upgrade resume", "is unhealthy", "rollback 1.0"),
        (step_hangs, "upgrade resume", "is not paused", "why"),
        (step_hangs, "upgrade retry b", "no step has failed", "upgrade status"),
        (step_hangs, "rollback 0.9 --yes", "the last good release is 1.0", "rollback 1.0"),
        (was_aborted, "upgrade pause --reason x", "is aborted already", "upgrade abort --now"),
        (was_skipped, "upgrade skip b", "is skipped already", "upgrade skip b --now"),
        (was_deployed_by_hand, "upgrade abort --rollback", "no rollout", "rollback 1.0"),
        (was_deployed_by_hand, "freeze remove 2031-01-01..2031-01-02", "no freeze", "freeze list"),
        (was_deployed_by_hand, "release", "no hold", "status"),
        (was_deployed_by_hand, "slot return a", "has no slot", "members"),
    ],
)
async def test_the_printed_command_is_accepted(walk, situation, command, refusal, advice):
    await situation(walk)
    code, _, said = await walk.agents.ask("a", *shlex.split(command))
    assert (code, refusal in said) == (ExitCode.REFUSED, True), said
    first = re.search(r"peerupgrade (?!refus)(\w.*)", said.partition(refusal)[2])[1]
    assert first.replace(" --node a", "").startswith(advice), said
    confirmation = ("--yes",) if advice.startswith("rollback") else ()
    code, _, said = await walk.agents.ask("a", *advice.split(), *confirmation)
    assert code in (ExitCode.OK, ExitCode.NOT_SETTLED if advice == "why" else ExitCode.OK), said

"""What is done on a node in its turn, and what can be seen of it afterwards."""

import asyncio
import pickle

import pytest

from peerupgrade.core.messages.effects import TurnStepOrder
from peerupgrade.core.messages.inputs import InstalledChanged, StepOutcome
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.turn_callbacks import TurnCallbacks, TurnContext, with_timeout
from peerupgrade.testing.virtual_time import VirtualTimeLoop

pytestmark = pytest.mark.asyncio


def order(step, *, look=False):
    return TurnStepOrder(TurnProgress("1.2", V("2.0"), V("1.0"), TurnStep(step)), look)


def turns(installed="1.0"):
    return TurnCallbacks(parse_version(installed))


async def test_a_callback_gets_its_step_and_its_output_is_kept():
    steps, told = turns(), []

    async def install(context):
        told.append((context.step, context.version, context.before, context.attempt))
        return "fetched 3 files"

    steps.register("install", install, None)
    assert await steps.run(order("install")) == (StepOutcome.DONE, "fetched 3 files")
    assert told == [("install", "2.0", "1.0", 1)]
    assert steps.installs


async def test_a_step_without_a_callback_has_nothing_to_do():
    assert not turns().installs
    for look in (False, True):
        assert await turns().run(order("drain", look=look)) == (StepOutcome.DONE, "")


@pytest.mark.parametrize(
    ("step", "installed", "seen"),
    [
        ("drain", "1.0", StepOutcome.UNKNOWN),
        ("install", "1.0", StepOutcome.NOT_DONE),
        ("install", "2.0", StepOutcome.NOT_DONE),  # the version can change long before the end
        ("restart", "1.0", StepOutcome.DONE),  # this very process has started since
        ("verify", "2.0", StepOutcome.NOT_DONE),
        ("undrain", "2.0", StepOutcome.UNKNOWN),
    ],
)
async def test_steps_that_can_be_checked_without_a_callback(step, installed, seen):
    steps, ran = turns(installed), []
    steps.register(step, ran.append, None)
    assert await steps.run(order(step, look=True)) == (seen, "")
    assert ran == []


@pytest.mark.parametrize(
    ("installed", "seen"), [("2.0", StepOutcome.NOT_DONE), ("1.0", StepOutcome.DONE)]
)
async def test_a_rollback_is_installed_only_with_the_older_version(installed, seen):
    steps = turns(installed)
    steps.register("install", lambda _: None, None)
    back = TurnProgress("1.2", V("1.0"), V("2.0"), TurnStep.INSTALL, repeated_attempt=1)
    assert await steps.run(TurnStepOrder(back, check_only=True)) == (seen, "")


@pytest.mark.parametrize(
    ("answer", "seen"),
    [(True, StepOutcome.DONE), (False, StepOutcome.NOT_DONE), (None, StepOutcome.UNKNOWN)],
)
async def test_a_registered_step_may_have_a_check(answer, seen):
    steps = turns()
    steps.register("drain", lambda _: None, lambda _: answer)
    assert (await steps.run(order("drain", look=True)))[0] is seen


async def test_the_time_limit_does_not_count_while_a_step_waits():
    waits = []

    async def install(context):
        for _ in range(10):
            context.report_wait("a budget is spent")
            await asyncio.sleep(0.1)
        context.report_wait("")
        await asyncio.sleep(60)

    def run():
        context = TurnContext("install", "2.0", "1.0", 1, waits.append)
        with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
            runner.run(with_timeout(install, "install", 0.5)(context))

    with pytest.raises(ConfigError, match=r"install did not finish within 0\.5 s"):
        await asyncio.to_thread(run)
    assert waits == ["a budget is spent"] * 10 + [""]


async def test_beside_a_program_a_restart_cannot_be_checked():
    steps = turns("1.0")

    async def read():
        return InstalledChanged(V("2.0"), V("1.0"))

    steps.read_with(read)
    for step in ("install", "restart"):
        steps.register(step, lambda _: None, None)
    assert await steps.read() == await read()
    assert (await steps.run(order("install", look=True)))[0] is StepOutcome.NOT_DONE
    twice = TurnProgress("1.2", V("2.0"), V("1.0"), TurnStep.INSTALL, repeated_attempt=1)
    assert (await steps.run(TurnStepOrder(twice, check_only=True)))[0] is StepOutcome.UNKNOWN
    assert (await steps.run(order("restart", look=True)))[0] is StepOutcome.UNKNOWN


@pytest.mark.parametrize("step", ["leave", "reboot"])
async def test_only_steps_of_a_turn_can_be_registered_and_each_once(step):
    steps = turns()
    with pytest.raises(ConfigError, match="has no step"):
        steps.register(step, lambda _: None, None)
    steps.register("drain", lambda _: None, None)
    with pytest.raises(ConfigError, match="already"):
        steps.register("drain", lambda _: None, None)


async def test_a_step_can_send_its_context_to_another_process():
    """Process pools and job queues pickle their arguments."""
    context = TurnContext("restart", "2.0", "1.0", 1, task="reboot")

    def send(given):
        received = pickle.loads(pickle.dumps(given))
        received.report_wait("nobody receives this")
        assert received == context

    await with_timeout(send, "restart", 120)(context)

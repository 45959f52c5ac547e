"""When the application's code runs."""

import asyncio
from types import SimpleNamespace

import pytest

from peerupgrade.core.messages.effects import RunHooks, StopHooks
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.versions import Version
from peerupgrade.runtime.program.application import ApplicationRunner
from peerupgrade.runtime.program.tasks import Tasks

pytestmark = pytest.mark.asyncio


class SlowToStop:
    """Steps that undo their work when they are cancelled."""

    running = most = begun = 0

    async def run(self, _effect, _store, _thread):
        self.begun += 1
        self.running += 1
        self.most = max(self.most, self.running)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.05)
            self.running -= 1


async def test_a_hook_never_runs_twice_at_once_however_often_it_is_stopped_and_started():
    hooks, tasks = SlowToStop(), Tasks(pytest.fail)
    application = SimpleNamespace(hooks=hooks)
    runner = ApplicationRunner(application, None, lambda _input: None, tasks, None)
    run = RunHooks(Job(HookPhase.BEFORE, Version("1", "1.0"), Version("2", "2.0")), 1, "token")
    for _ in range(3):
        runner.perform(run)
        await asyncio.sleep(0)
        runner.perform(StopHooks())
        await asyncio.sleep(0)
    runner.perform(run)
    while hooks.begun < 2:
        await asyncio.sleep(0.01)
    assert hooks.most == 1
    runner.perform(StopHooks())
    await tasks.close()

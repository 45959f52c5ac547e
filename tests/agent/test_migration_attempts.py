"""A migration command allows a rollback only if every attempt has said so in its last line."""

import asyncio
from contextlib import suppress

import pytest

from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.agent.upgrading.hook_commands import ROLLBACK_IS_SAFE, HookCommand
from peerupgrade.core.messages.effects import RunHooks
from peerupgrade.core.messages.replies import Failed
from peerupgrade.core.messages.requests import SaveHook
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.errors import ProgramError, UnavailableError
from peerupgrade.runtime.program.hook_callbacks import Hooks
from tests.core.builders import V, record
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio

SAFE = f"echo {ROLLBACK_IS_SAFE}"


class Store:
    """A store in which the migration of 2.0 is due."""

    def __init__(self, **changes):
        due = record("2.0", data=V("1.0"), announced_steps=(("migration", V("2.0")),), **changes)
        self.state, self.saves = StoreState(record=due, master_token="token"), True

    async def call(self, request):
        if isinstance(request, SaveHook) and not self.saves:
            return Failed("no answer")
        return execute(self.state, request, 1_000_000, "server")[0]

    async def attempt(self, script):
        """Run the script as a master that knows only what the store has."""
        hooks, phase, known = Hooks(), HookPhase.MIGRATION, self.state.record
        hooks.register_command(phase, HookCommand(phase, f"sh -c '{script}'"))
        with suppress(ProgramError):
            await hooks.run(RunHooks(known.job, known.epoch, "token"), self, None)

    @property
    def allows_rollback(self):
        (hook,) = self.state.steps.values()
        assert hook.finished
        return not hook.forbids_downgrade


@pytest.mark.parametrize(
    ("scripts", "allowed"),
    [
        ([f"echo nothing to do; {SAFE}; echo"], True),
        ([f"{SAFE}; exit 1", SAFE], True),
        ([f"{SAFE}; echo converted"], False),
        ([f"{SAFE}; exit 1", "true"], False),
        (["exit 1", f"{SAFE}; exit 1", SAFE], False),
        ([f"{SAFE}; kill -9 $$", SAFE], False),
    ],
)
async def test_every_attempt_must_end_with_the_line(scripts, allowed):
    store = Store()
    for script in scripts:
        await store.attempt(script)
    assert store.allows_rollback is allowed


async def test_an_attempt_that_loses_its_master_forbids_the_rollback(tmp_path):
    store = Store()
    await store.attempt(f"{SAFE}; exit 1")
    running = asyncio.create_task(store.attempt(f"touch {tmp_path}/converted; exec sleep 600"))
    await until((tmp_path / "converted").exists)
    running.cancel()
    await asyncio.wait([running])
    await store.attempt(SAFE)
    assert not store.allows_rollback


async def test_a_store_that_has_lost_writes_may_have_forgotten_an_attempt():
    store = Store(raised_at_ms=5, verification=6)
    await store.attempt(SAFE)
    assert not store.allows_rollback


async def test_no_attempt_runs_before_the_store_has_recorded_it(tmp_path):
    store = Store()
    await store.attempt(f"{SAFE}; exit 1")
    store.saves = False
    with pytest.raises(UnavailableError):
        await store.attempt(f"touch {tmp_path}/converted")
    assert not (tmp_path / "converted").exists()

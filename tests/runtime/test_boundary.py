"""Nothing that a function of the program does ends its node."""

import asyncio
import signal
import sys
import threading

import pytest

from peerupgrade import Probing
from peerupgrade.adapters.redis.link import Access
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.adapters.threads import running_loop
from peerupgrade.base.boundary import boundary
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.hook_thread import HookThread
from tests.support.waiting import WAIT_S

ERRORS = [asyncio.CancelledError, SystemExit, StopIteration, BaseException, OSError]


def failing_once(error, result=None):
    def callback(*_args):
        callback.calls += 1
        if callback.calls == 1:
            raise error
        return result

    callback.calls = 0
    return callback


async def raised(cluster, release):
    node = await cluster.start("a", "1.0", release)
    node.installed_changed("2.0")
    await node.wait_migrated("2.0", timeout_s=600)
    return node


@pytest.mark.parametrize("error", ERRORS)
async def test_every_callback_is_called_again_after_it_has_failed(cluster, error):
    health, before, migration, notify = (failing_once(error) for _ in range(4))
    switch = failing_once(OSError if error is SystemExit else error)

    def release(node):
        node.on_health(health, Probing(interval_s=1))
        node.before("2.0")(before)
        node.migration("2.0")(migration)
        node.on_notification(notify)
        node.on_acting(switch)

    await raised(cluster, release)
    await cluster.advance(seconds=30)
    assert all(one.calls > 1 for one in (health, before, migration, notify, switch))


@pytest.mark.parametrize("error", ERRORS)
def test_the_password_is_asked_for_again(error, caplog):
    access = Access(parse_store_url("redis://:old@a"), failing_once(error, "redis://:new@a"))
    assert [access.renew(), access.renew()] == [False, True]
    assert error.__name__ in caplog.text


async def test_a_converter_that_exits_only_parks_its_record(cluster):
    def release(node):
        node.collection("notes").format("1.0")
        node.collection("notes").format("2.0", upgrade=sys.exit, downgrade=str)

    node = await cluster.start("a", "1.0", release)
    await node.collection("notes").put("a", "milk", format="1.0")
    node.installed_changed("2.0")
    await cluster.advance(seconds=30)
    assert "SystemExit" in str((await node.operations.report()).blockers)


def test_a_signal_and_a_restart_step_still_end_the_process():
    earlier = signal.signal(signal.SIGUSR2, lambda *_: sys.exit(3))
    try:
        with pytest.raises(SystemExit), boundary():
            signal.raise_signal(signal.SIGUSR2)
    finally:
        signal.signal(signal.SIGUSR2, earlier)
    with pytest.raises(SystemExit):
        asyncio.run(call_step(sys.exit))


async def test_a_plain_hook_runs_in_a_thread_and_saves_from_there(cluster):
    seen = []

    def release(node):
        @node.migration("2.0")
        def convert(context):
            seen.append((running_loop() is not None, context.checkpoint))
            if context.checkpoint is None:
                node.run_sync(context.save(1))
                asyncio.run(context.save(2))
                raise OSError

    await raised(cluster, release)
    assert seen == [(False, None), (False, 2)]


@pytest.mark.asyncio
async def test_a_hook_does_not_run_beside_its_cancelled_attempt():
    thread, may_end, calls = HookThread(), threading.Event(), []

    def hook(attempt):
        calls.append((attempt, may_end.is_set()))
        may_end.wait(WAIT_S)

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(thread.call(hook, 1), 0.05)
    asyncio.get_running_loop().call_later(0.2, may_end.set)
    await thread.call(lambda attempt: hook(attempt) and None, 2)
    assert (2, True) in calls


@pytest.mark.parametrize("cancels_all", [False, True])
async def test_a_stop_lets_a_hook_in_a_thread_finish(cluster, cancels_all):
    begun, may_end, before = threading.Event(), threading.Event(), asyncio.all_tasks()

    def hook(_context):
        assert not begun.is_set()
        begun.set()
        may_end.wait(WAIT_S)

    node = await cluster.start("a", "1.0", lambda node: node.migration("2.0")(hook))
    node.installed_changed("2.0")
    loop, running = asyncio.get_running_loop(), asyncio.Event()
    threading.Thread(target=lambda: begun.wait() and loop.call_soon_threadsafe(running.set)).start()
    await running.wait()
    for task in asyncio.all_tasks() - before if cancels_all else ():
        task.cancel()
    await asyncio.sleep(0)
    threading.Timer(0.2, may_end.set).start()
    await node.stop()
    assert [hook.finished for hook in cluster.store.state.steps.values()] == [True]


@pytest.mark.asyncio
async def test_nothing_runs_beside_a_short_plain_hook(monkeypatch):
    monkeypatch.setattr("peerupgrade.runtime.program.hook_thread._HOLD_S", WAIT_S)
    loop, handled = asyncio.get_running_loop(), threading.Event()

    def hook(_context):
        loop.call_soon_threadsafe(handled.set)
        assert not handled.wait(0.2)

    await HookThread().call(hook, None)


async def test_a_plain_hook_has_the_thread_of_its_test_and_can_use_the_node(cluster):
    threads = []

    def release(node):
        @node.migration("2.0")
        def convert(context):
            node.run_sync(context.save(1))
            threads.append(threading.current_thread())

    await raised(cluster, release)
    assert threads == [threading.current_thread()]


@pytest.mark.asyncio
async def test_the_error_of_a_plain_hook_says_that_it_has_run_in_a_thread():
    with pytest.raises(RuntimeError) as failure:
        await HookThread().call(lambda _: asyncio.get_running_loop(), None)
    assert "declare it with `async def`" in failure.value.__notes__[0]

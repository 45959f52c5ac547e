"""How a lifetime begins, fails and ends."""

import asyncio
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from subprocess import PIPE

import pytest

from peerupgrade import ConfigError, Node, Probing, Settings, SuspendedError, UnavailableError
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.program.guards import Guards
from tests.support.waiting import WAIT_S


def with_notes(node):
    node.collection("notes").format("1.0")


@pytest.mark.parametrize("ephemeral", [False, True])
async def test_a_node_whose_driver_has_died_admits_no_work(cluster, ephemeral):
    async def bug():
        raise KeyError("a bug")

    node = await cluster.start("a", "1.0", ephemeral=ephemeral)
    node._internals.connected.driver.spawn(bug())
    await node.wait_ended()
    with pytest.raises(SuspendedError, match=r"it has failed .*a bug"), node.guard_sync():
        pass
    await node.stop()
    async with node, node.guard() as version:
        assert version == "1.0"


@pytest.mark.parametrize("by_program", [False, True])
def test_a_cancelled_task_can_still_write(cluster, by_program):
    saved = []

    async def work(node):
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.2)
            saved.append(await node.collection("notes").put("position", 42))

    async def main():
        node = await cluster.start("a", "1.0", with_notes, on_stop="leave")
        working = asyncio.create_task(work(node))
        await asyncio.sleep(0)
        if by_program:
            for task in asyncio.all_tasks():
                task.cancel()
            await asyncio.gather(asyncio.shield(working), return_exceptions=True)

    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        main_task = loop.create_task(main())
        main_task.add_done_callback(lambda _: loop.call_later(by_program, loop.stop))
        loop.run_forever()
    assert (len(saved), cluster.store.state.members) == (1, {})


@pytest.mark.parametrize("is_busy", [False, True])
async def test_a_cancelled_stop_leaves_unless_an_operation_goes_on(cluster, is_busy):
    witness, node = await cluster.start("a", "1.0"), await cluster.start("b", "1.0")

    async def operate():
        async with node.guard():
            await asyncio.sleep(60 if is_busy else 0.7)

    operation = asyncio.create_task(operate())
    await asyncio.sleep(0.1)
    stop = asyncio.create_task(node.stop(leave=True))
    await asyncio.sleep(0.1)
    stop.cancel()
    await asyncio.wait([stop], timeout=3)  # on the virtual clock
    assert stop.cancelled()
    assert ("b" in (await witness.operations.report()).snapshot.members) == is_busy
    await operation


async def test_a_node_goes_on_after_its_program_has_cancelled_all_other_tasks(cluster):
    checks, before = [], asyncio.all_tasks()

    async def check():
        await asyncio.sleep(1)
        checks.append(True)

    node = Node(Settings(name="a", installed="1.0", quarantine_s=0), connect=cluster.connect)
    node.on_health(check, Probing(interval_s=0.001))
    async with node:
        others = asyncio.all_tasks() - before
        for task in others:
            task.cancel()
        await asyncio.wait_for(asyncio.gather(*others, return_exceptions=True), 1)
        await asyncio.sleep(10)
        assert len(checks) > 5
        node.installed_changed("2.0")
        await node.wait_migrated("2.0", timeout_s=60)


@pytest.mark.parametrize("by_signal", [False, True])
async def test_a_program_may_wait_for_all_tasks_before_its_last_write(cluster, by_signal):
    before = asyncio.all_tasks()

    def cancel_all():
        for task in asyncio.all_tasks() - before - {asyncio.current_task()}:
            task.cancel()

    async def main():
        starting = cluster.start("a", "1.0", with_notes)
        node = await (starting if by_signal else asyncio.create_task(starting))
        await asyncio.sleep(0)
        if by_signal:
            asyncio.get_running_loop().call_soon(cancel_all)
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        else:
            cancel_all()
        await asyncio.sleep(0)
        others = asyncio.all_tasks() - before - {asyncio.current_task()}
        await asyncio.wait_for(asyncio.gather(*others, return_exceptions=True), 1)
        await node.collection("notes").put("position", 42)

    await asyncio.create_task(main())


@pytest.mark.parametrize("cleanup_s", [None, 0, 0.05])
def test_a_node_leaves_by_itself_after_a_signal_has_cancelled_all_tasks(cluster, cleanup_s):
    async def main(name):
        await cluster.start(name, "1.0", on_stop="leave")
        asyncio.get_running_loop().call_soon(lambda: [one.cancel() for one in asyncio.all_tasks()])
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        if cleanup_s is not None:
            await asyncio.sleep(cleanup_s)

    for name in "abcde":  # the tasks are cancelled in no fixed order
        asyncio.run(main(name))
        assert cluster.store.state.members == {}


def test_stop_thread_ends_a_start_that_still_waits_and_calls_of_run_sync(cluster):
    settings = Settings(name="a", installed="1.0", listen="", bootstrap_expect=2, quarantine_s=0)
    node, connected = Node(settings, connect=cluster.connect), threading.Event()
    node._internals.after_input.append(connected.set)
    with ThreadPoolExecutor() as threads:
        threads.submit(node.start_in_thread)
        assert connected.wait(WAIT_S)
        waiting = threads.submit(node.run_sync, asyncio.sleep(WAIT_S))
        node.run_sync(asyncio.sleep(0.1))
        node.stop_thread()
    assert isinstance(waiting.exception(), UnavailableError)
    assert not node.is_running


async def test_no_thread_can_begin_an_old_operation_once_the_drain_has_looked(cluster, monkeypatch):
    node, offered, look = await cluster.start("a", "1.0"), [], Guards._other_than

    def look_beside_a_request(guards, keep):
        with node.guard_sync() as version:
            offered.append(version)
        return look(guards, keep)

    with monkeypatch.context() as patched:
        patched.setattr(Guards, "_other_than", look_beside_a_request)
        node.installed_changed("2.0")
        await node.wait_settled("2.0")
    assert set(offered) == {"2.0"}


async def test_a_guard_is_refused_if_the_lease_ends_while_it_begins(cluster, monkeypatch):
    node = await cluster.start("a", "1.0", lease_s=10)
    guards = node._process.lifetime.guards
    begin, late_s = guards.begin, guards.now_s() + 60

    def begin_after_a_freeze(*args):
        monkeypatch.setattr(guards, "now_s", lambda: late_s)
        return begin(*args)

    guards.steady, guards.begin = None, begin_after_a_freeze
    with pytest.raises(SuspendedError, match="its lease has expired"), node.guard_sync():
        pass
    assert guards.count == 0


@pytest.mark.parametrize("obstacle", ["", "hold", "bake time", "hook"])
async def test_a_lone_node_has_raised_when_its_start_returns(cluster, obstacle):
    old = await cluster.start("old", "1.0")
    if obstacle == "hold":
        await old.operations.submit(SetHold("ann", "not today"))
    await cluster.stop("old", leave=True)
    settings = Settings(name="a", installed="2.0", bake_s=60 * (obstacle == "bake time"))
    node = Node(settings, connect=cluster.connect)
    if obstacle == "hook":
        node.before("2.0", name="slow")(lambda _: asyncio.sleep(60))
    async with asyncio.timeout(2), node:
        assert node.is_active("2.0") == (not obstacle)


async def test_run_sync_does_not_wait_for_its_own_event_loop(cluster):
    node = await cluster.start("a", "1.0", with_notes)
    with pytest.raises(ConfigError, match="use await"):
        node.run_sync(node.collection("notes").get("a"))


def container(store):
    return Node(Settings(store=store, ephemeral=True, changes=["titles"], quarantine_s=0))


@pytest.mark.asyncio
async def test_a_wrong_password_ends_a_program_but_not_a_worker(tmp_path, monkeypatch, caplog):
    async with EmbeddedServer(tmp_path, tcp=True) as server:
        node = container(server.url.replace("@", "x@"))
        monkeypatch.setattr(servers, "is_worker", lambda: False)
        with pytest.raises(ConfigError):
            await node.__aenter__()
        monkeypatch.setattr(servers, "is_worker", lambda: True)
        async with node, node.guard() as version:
            assert version == ""
    (error,) = [record for record in caplog.records if record.levelname == "ERROR"]
    assert "password" in error.message


@pytest.mark.asyncio
async def test_gates_are_answered_from_a_full_store(tmp_path):
    from redis import Redis

    async with EmbeddedServer(tmp_path, tcp=True) as server:
        async with container(server.url):
            pass
        with Redis.from_url(server.url) as client:
            client.config_set("maxmemory", 1)
        async with container(server.url) as node, node.guard() as version:
            assert (version, node.is_active("titles")) == ("titles", True)


async def python(code, home, **variables):
    variables |= {"XDG_STATE_HOME": str(home / "state"), "XDG_RUNTIME_DIR": str(home)}
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", code, stdout=PIPE, stderr=PIPE, env=os.environ | variables
    )
    output, errors = await asyncio.wait_for(process.communicate(), WAIT_S)
    assert b"Traceback" not in errors, errors.decode()
    return output.decode(), errors.decode()


RECONNECTS_AT_EXIT = """
import atexit, os, peerupgrade, redis
node = peerupgrade.Node(peerupgrade.Settings.from_env(name="a", installed="1.0", quarantine_s=0))
node.start_in_thread()
atexit.register(redis.from_url(node.settings.store).client_kill_filter, user="default")
"""


@pytest.mark.asyncio
async def test_a_node_can_look_up_its_store_and_leave_in_an_exit_handler(tmp_path):
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        named = server.url.replace("127.0.0.1", "localhost")
        await python(RECONNECTS_AT_EXIT, tmp_path, PEERUPGRADE_STORE=named)
        async with Node(Settings(store=named, installed="1.0", observer=True)) as node:
            assert "a" not in (await node.operations.report()).snapshot.members


LEAVES_A_CHILD = """
import sys, time, peerupgrade
from multiprocessing import get_context, util
sys.executable = "/usr/bin/uwsgi"  # as in a server that embeds Python
node = peerupgrade.Node(peerupgrade.Settings(name="a", installed="1.0"))
node.start_in_thread()

def work():
    time.sleep(0.5)
    with node.guard_sync() as version:
        print(version)

get_context("fork").Process(target=work).start()
"""


@pytest.mark.asyncio
async def test_the_node_outlasts_the_children_for_which_python_waits_at_exit(tmp_path):
    output, log = await python(LEAVES_A_CHILD, tmp_path, PEERUPGRADE_CLUSTER="shop")
    assert output == "1.0\n"
    assert "ignores PEERUPGRADE_CLUSTER" in log

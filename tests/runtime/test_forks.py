"""Forked processes follow the node of their parent, and leave nothing behind."""

import asyncio
import os
import signal
import sys
import threading
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack
from multiprocessing import get_context
from types import SimpleNamespace

import pytest
import pytest_asyncio
from msgspec.structs import replace

from peerupgrade import ConfigError, Node, Settings, SuspendedError, UnavailableError
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Behaviour
from peerupgrade.runtime.forks.family import Children, Parent
from peerupgrade.runtime.forks.shared_file import SharedFile
from peerupgrade.runtime.life import process
from peerupgrade.runtime.program.gate_state import GateState
from tests.support.waiting import WAIT_S, eventually

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning"),
]

SHARED = SimpleNamespace(node=None, guards=ExitStack())  # what a child inherits


@pytest_asyncio.fixture
async def make(tmp_path):
    made = []

    def make_node(installed="2.0", *, ephemeral=False):
        name = f"n{len(made)}"
        kind = {"lease_s": 900} if ephemeral else {"state_dir": str(tmp_path / name)}
        quick = {"store": server.url, "quarantine_s": 0, "bake_s": 0, "listen": ""}
        settings = Settings(name=name, installed=installed, ephemeral=ephemeral, **kind, **quick)
        SHARED.node = node = Node(settings)
        node.collection("notes").format("1.0")
        made.append(node)
        return node

    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        yield make_node
        for node in made:
            await asyncio.to_thread(node.stop_thread)


@pytest.fixture
def child():
    """Calls a function in one long-lived child, which is forked for the first call."""

    async def call(function, *args):
        return await asyncio.wait_for(asyncio.wrap_future(pool.submit(function, *args)), WAIT_S)

    with ProcessPoolExecutor(1, get_context("fork")) as pool:
        yield call
        for forked in list(pool._processes.values()):  # one that hangs would hang the test
            forked.kill()


def gate():
    return SHARED.node.is_active("2.0")


def guarded_gate():
    with SHARED.node.guard_sync():
        return gate()


def begin():
    return SHARED.guards.enter_context(SHARED.node.guard_sync())


def end():
    SHARED.guards.close()


def write():
    SHARED.node.run_sync(SHARED.node.collection("notes").put("a", 1))


def register_hook():
    SHARED.node.migration("2.0", name="late")(asyncio.sleep)


async def snapshot(node):
    started = node._internals.connected
    return (await started.inside(node.operations.report())).snapshot


@pytest.mark.parametrize("ephemeral", [False, True])
async def test_a_child_that_was_forked_inside_a_guard_follows_a_raise(make, child, ephemeral):
    async with make("1.0") as old, make(ephemeral=ephemeral) as node:
        async with node.guard():
            assert not await child(guarded_gate)
        await old.stop(leave=True)
        await node.wait_settled("2.0", WAIT_S)
        assert (await child(gate), await child(guarded_gate)) == (True, True)
        assert len((await snapshot(node)).members) == 1
        with pytest.raises(UnavailableError, match="only gates and guards work here"):
            await child(write)


@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_guard_in_a_child_holds_back_the_confirmation(make, child, is_killed):
    async with make("1.0") as old, make() as node:
        assert await child(begin) == "1.0"
        await old.stop(leave=True)
        await node._internals.wait_until(gate)
        with pytest.raises(TimeoutError):
            await node.wait_settled("2.0", 0.5)
        assert not await child(guarded_gate)
        if is_killed:
            os.kill(await child(os.getpid), signal.SIGKILL)
        else:
            await child(end)
        await node.wait_settled("2.0", WAIT_S)


async def test_a_child_cannot_register_a_hook_that_would_never_run(make, child):
    async with make():
        with pytest.raises(ConfigError, match="registered in a forked process"):
            await child(register_hook)


@pytest.mark.parametrize("is_early", [False, True])
async def test_a_child_follows_maintenance_and_restarts(make, child, is_early):
    node = make()
    if is_early:
        with pytest.raises(UnavailableError, match="does not run in this process"):
            await child(gate)
    for _ in range(2):
        async with node:
            assert await child(guarded_gate)
            await node.operations.set_away(True)
            with pytest.raises(SuspendedError, match="out of service"):
                await child(guarded_gate)
        with pytest.raises(SuspendedError, match="it has stopped"):
            await child(guarded_gate)


async def test_a_child_joins_for_a_collection_and_is_removed_after_its_end(make, child):
    node = make(ephemeral=True)
    node.start_in_thread()
    await child(begin)
    await child(write)
    await child(end)
    assert len((await snapshot(node)).members) == 2
    assert not node._process._children.left_behind()
    os.kill(await child(os.getpid), signal.SIGKILL)

    async def is_alone():
        return list((await snapshot(node)).members) == [node.settings.name]

    await eventually(is_alone)


async def test_a_child_takes_over_when_the_thread_of_its_parent_has_stopped(make, child):
    async with make("1.0"):
        node = make(ephemeral=True)
        node.start_in_thread()
        assert not await child(guarded_gate)
        node.stop_thread()
    await eventually(lambda: child(guarded_gate))


async def test_a_child_joins_if_its_parent_hangs_beyond_its_lease(make, child):
    node = make(ephemeral=True)
    node.start_in_thread()
    children = node._process._children
    tell, children.tell = children.tell, lambda _gate_state: None
    await snapshot(node)  # so that no earlier call of `tell` is under way
    tell(replace(children.told, lease_until_s=0.0))
    assert await child(gate)
    assert len((await snapshot(node)).members) == 2


def many_first_requests():
    made, thread_class = [], process.NodeThread

    def slowly():
        made.append(thread_class())
        time.sleep(0.2)  # so that the other requests arrive meanwhile
        return made[-1]

    process.NodeThread = slowly
    with ThreadPoolExecutor(4) as threads:
        requests = [threads.submit(guarded_gate) for _ in range(4)]
    return len(made), [request.result() for request in requests], SHARED.told


async def test_threads_of_a_child_start_one_node_whose_callbacks_may_ask_it(make, child):
    node = make(ephemeral=True)

    @node.on_acting
    async def reload(version, previous):
        acting = await asyncio.get_running_loop().run_in_executor(None, lambda: node.acting)
        SHARED.told = os.getpid(), acting

    node.start_in_thread()
    assert await child(many_first_requests) == (1, [True] * 4, (await child(os.getpid), "2.0"))


def start_and_stop():
    SHARED.node.start_in_thread()
    is_active = guarded_gate()
    SHARED.node.stop_thread()
    return is_active


async def test_a_child_starts_a_node_with_a_disk_after_its_parent_has_run_one(make, child):
    make()
    assert start_and_stop()
    assert await child(start_and_stop)


async def test_a_second_start_in_a_thread_does_nothing(make, child):
    node = make()
    node.start_in_thread()
    lifetime = node._process.lifetime
    node.start_in_thread()
    assert await child(start_and_stop)
    assert (node._process.lifetime, guarded_gate()) == (lifetime, True)


def become_parent():
    SHARED.children.file.try_lock(0)
    behaviour = Behaviour(parse_version("1.0"))
    SHARED.children.tell(GateState(is_running=True, serving=behaviour, last=behaviour))
    return os.getpid()


async def test_nothing_is_admitted_after_the_death_of_the_parent(child):
    """The roles are swapped here, so that the parent can be killed."""
    SHARED.children = children = Children()
    children.file.unlock(0)
    pid, parent = await child(become_parent), Parent(children.file, children.told)
    last = parent.gate_state().serving
    assert last is not None
    os.kill(pid, signal.SIGKILL)
    await eventually(lambda: asyncio.to_thread(lambda: parent.gate_state().serving is None))
    assert parent.gate_state().last == last


async def test_a_torn_entry_is_not_used():
    file = SharedFile()
    file.write(0, b"acts at 1.0")
    assert (file.read(0), file.read(100)) == (b"acts at 1.0", b"")
    os.pwrite(file._fd, b"2", file.size - 3)
    assert file.read(0) is None


async def test_the_file_of_a_daemon_that_reuses_the_number_is_left_alone(tmp_path):
    file, own = SharedFile(), tmp_path / "own"
    with own.open("wb") as opened:
        os.dup2(opened.fileno(), file._fd)
    file.write(0, b"acts at 1.0")
    os.close(file._fd)
    assert own.read_bytes() == b""


@pytest.fixture
def uwsgi(monkeypatch):
    """The module of uWSGI's master. `tests/integrations/test_servers.py` has the real server."""
    module = SimpleNamespace(worker_id=lambda: 0, masterpid=os.getpid, numproc=2, has_threads=True)
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    return module


async def test_no_thread_runs_before_uwsgi_has_forked(make, uwsgi):
    before = set(threading.enumerate())
    make(ephemeral=True).start_in_thread()
    with pytest.raises(ConfigError, match="--lazy-apps"):
        gate()
    assert set(threading.enumerate()) <= before
    uwsgi.worker_id = lambda: 1  # and the application has replaced the hook
    assert guarded_gate()


async def test_unsafe_modes_of_uwsgi_are_refused_with_their_option(make, uwsgi):
    with pytest.raises(ConfigError, match="--lazy-apps"):
        make().start_in_thread()
    uwsgi.has_threads = False
    with pytest.raises(ConfigError, match="--enable-threads"):
        make(ephemeral=True).start_in_thread()


async def sweep(_epoch):
    await asyncio.Event().wait()


def offered_jobs():
    return SHARED.node.status().jobs


def add_job():
    SHARED.node.while_master(sweep, name="own")


async def test_a_child_leaves_master_jobs_to_its_parent_while_that_runs(make, child):
    node = make(ephemeral=True)
    node.while_master(sweep)
    await asyncio.to_thread(node.start_in_thread)

    async def offers(*jobs):
        return await child(offered_jobs) == jobs

    assert await offers()
    await child(add_job)  # the parent does not have this one
    await eventually(lambda: offers("own"))
    await asyncio.to_thread(node.stop_thread)
    await eventually(lambda: offers("own", "sweep"))

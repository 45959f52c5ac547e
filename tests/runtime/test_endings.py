"""How a real process ends, and what its cluster makes of that."""

import asyncio
import signal
import sys
from subprocess import PIPE

import pytest
import pytest_asyncio

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.core.messages.requests import ReadSnapshot
from peerupgrade.runtime.node import internals_of
from peerupgrade.testing import Cluster, VirtualTimeLoop
from tests.support.waiting import WAIT_S

PROGRAM = """
import asyncio, concurrent.futures, ctypes, logging, multiprocessing, os, signal, sys, time
import peerupgrade
settings = peerupgrade.Settings(store=sys.argv[1], changes=[], **eval(sys.argv[3]))
node = peerupgrade.Node(settings)

def start():
    node.start_in_thread()

def stop_me():
    print(flush=True)

async def in_block(error):
    async with node:
        raise error

async def left_running(error):
    await node.start()
    await node.wait_operating()
    raise error

async def with_wrapped_tasks():  # as under Sentry
    async def wrapped(work):
        return await work
    factory = lambda loop, work, **options: asyncio.Task(wrapped(work), loop=loop, **options)
    asyncio.get_running_loop().set_task_factory(factory)
    await left_running(SystemExit(0))

async def waiting(then=stop_me):
    async with node:
        then()
        await node.wait_ended()

def signal_between_tasks():
    asyncio.get_running_loop().call_soon(signal.raise_signal, 15)

def in_a_task_of_the_node(function):
    from peerupgrade.runtime.node import internals_of
    async def call():
        function()
    internals_of(node).connected.driver.spawn(call())

def signal_in_a_task_of_the_node():
    in_a_task_of_the_node(lambda: signal.raise_signal(15))

def signal_in_a_master_job():
    @node.while_master
    async def sweep(epoch):
        signal.raise_signal(15)
    logging.basicConfig(filename="errors.log", level=logging.ERROR)

async def until_the_loop_gets_a_signal():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with node:
        stop_me()
        await stop.wait()

def ended_by(handler, send):
    signal.signal(15, handler)
    asyncio.run(waiting(send))

def exits(*_):
    sys.exit()

async def in_anyio_group():
    import anyio
    async with anyio.create_task_group() as group:
        group.start_soon(waiting, group.cancel_scope.cancel)

async def cancelled(times):
    is_up = asyncio.Event()
    task = asyncio.create_task(waiting(is_up.set))
    await is_up.wait()
    for _ in range(times):
        task.cancel()
        await asyncio.sleep(0)
    return task

async def cancelled_and_awaited(times):
    (task,), _ = await asyncio.wait([await cancelled(times)])
    assert task.cancelled()

async def in_uvicorn(number):
    import uvicorn
    signal.signal(signal.SIGINT, signal.default_int_handler)
    async def tick():
        signal.raise_signal(number)
    config = uvicorn.Config(len, port=0, lifespan="off", callback_notify=tick, log_level=50)
    async with node:
        await uvicorn.Server(config).serve()

def never_returns():  # unlike `time.sleep`, this call lets no Python handler run
    mutex, lock = ctypes.create_string_buffer(128), ctypes.CDLL(None).pthread_mutex_lock
    lock(mutex), stop_me(), lock(mutex)

def exit_and_go_on():
    try:
        sys.exit(2)
    except SystemExit:
        pass

def terminate_child():
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(60,))
    child.start(), child.terminate(), child.join()
    assert child.exitcode == -15

def report_after_goodbye():
    from peerupgrade.tricks.termination import before_termination
    never = concurrent.futures.Future()
    before_termination(lambda: time.sleep(0.5) or node.expect_startup() or never)

def pools(method):
    context = multiprocessing.get_context(method)
    with context.Pool(1) as pool, concurrent.futures.ProcessPoolExecutor(1, context) as executor:
        pool.apply(start), executor.submit(start).result()

if __name__ == "__main__":
    exec(sys.argv[2])
"""


@pytest_asyncio.fixture
async def witness(tmp_path):
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        settings = Settings(store=server.url, ephemeral=True, changes=[], quarantine_s=0)
        async with Node(settings) as node:
            yield node


EPHEMERAL = {"ephemeral": True, "lease_s": 900}
NAMED = {"name": "a", "state_dir": "state"}


async def after_end(witness, directory, code, status, settings):
    """Run the program, send SIGTERM if it asks for that, and return the cluster's state."""
    (directory / "program.py").write_text(PROGRAM)
    words = (sys.executable, "program.py", witness.settings.store, code, repr(settings))
    process = await asyncio.create_subprocess_exec(*words, stdout=PIPE, cwd=directory)
    try:
        async with asyncio.timeout(WAIT_S):
            if await process.stdout.readline():
                process.send_signal(signal.SIGTERM)
            assert await process.wait() == status
    finally:
        if process.returncode is None:
            process.kill()
    return (await internals_of(witness).connected.ports.store.call(ReadSnapshot())).snapshot


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("code", "status", "settings", "leaves"),
    [
        ("ended_by(exits, signal_between_tasks)", 0, {}, True),
        ("ended_by(exits, signal_in_a_task_of_the_node)", 0, {}, True),
        ("ended_by(signal.default_int_handler, signal_in_a_task_of_the_node)", -2, {}, True),
        ("asyncio.run(waiting(lambda: in_a_task_of_the_node(sys.exit)))", 0, {}, False),
        ("asyncio.run(until_the_loop_gets_a_signal())", 0, {}, True),
        ("start()", 0, {}, True),
        ("asyncio.run(in_block(OSError()))", 1, {}, True),
        ("asyncio.run(in_anyio_group())", 0, {}, True),
        ("asyncio.run(cancelled(1))", 0, {}, True),
        ("asyncio.run(cancelled(3))", 0, {}, True),
        ("asyncio.run(cancelled_and_awaited(5))", 0, {}, True),
        ("asyncio.run(in_uvicorn(signal.SIGINT))", -2, {}, True),
        ("signal.signal(15, lambda *_: None); asyncio.run(in_uvicorn(15))", 0, {}, True),
        ("asyncio.run(in_anyio_group())", 0, {"on_stop": "stay"}, False),
        # The limits that the guide names:
        ("asyncio.run(in_uvicorn(15))", -15, {}, False),
        ("asyncio.run(waiting())", -15, {}, False),
    ],
)
async def test_the_ends_of_a_named_node(witness, tmp_path, code, status, settings, leaves):
    snapshot = await after_end(witness, tmp_path, code, status, NAMED | settings)
    assert ("a" not in snapshot.members) == leaves
    assert [node.id for node in snapshot.stopped] == ["a"] * leaves


@pytest.mark.asyncio
async def test_a_signal_that_ends_the_program_in_a_master_job_is_no_failure(witness, tmp_path):
    code = "ended_by(exits, signal_in_a_master_job)"
    snapshot = await after_end(witness, tmp_path, code, 0, NAMED)
    assert "a" not in snapshot.members
    assert (tmp_path / "errors.log").read_text() == ""


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("code", "status", "crashes"),
    [
        ("start(); sys.exit(1)", 1, 1),
        ("start(); sys.exit('no database')", 1, 1),
        ("start(); sys.exit(143)", 143, 0),
        ("start(); exit_and_go_on()", 0, 0),
        ("asyncio.run(in_block(SystemExit(3)))", 3, 1),
        ("asyncio.run(left_running(SystemExit(3)))", 3, 1),
        ("asyncio.run(left_running(SystemExit(0)))", 0, 0),
        ("asyncio.run(with_wrapped_tasks())", 0, 0),
        ("start(); assert signal.getsignal(15) == signal.SIG_DFL; never_returns()", -15, 0),
        ("start(); terminate_child(); never_returns()", -15, 0),
        ("start(); node.stop_thread(); start(); never_returns()", -15, 0),
        ("start(); node.stop_thread(); start(); sys.exit(1)", 1, 1),
        ("node.expect_startup(); start(); never_returns()", -15, 1),
        ("start(); signal.signal(15, lambda *_: sys.exit()); stop_me(); time.sleep(60)", 0, 0),
        ("start(); report_after_goodbye(); never_returns()", -15, 0),
        ("pools('spawn')", 0, 0),
        ("pools('forkserver')", 0, 0),
    ],
)
async def test_an_end_is_judged_and_leaves_no_member(witness, tmp_path, code, status, crashes):
    snapshot = await after_end(witness, tmp_path, code, status, EPHEMERAL)
    assert (list(snapshot.members), len(snapshot.crashes)) == ([witness.settings.name], crashes)


@pytest.mark.parametrize(
    ("has_started", "status", "is_excused"),
    [(True, 200, True), (False, 200, False), (True, 500, False)],
)
def test_a_request_to_end_excuses_only_a_program_that_works(has_started, status, is_excused):
    async def after_the_request():
        node = Node(Settings(ephemeral=True, changes=[]), connect=Cluster().connect)
        node.expect_startup()
        async with node:
            if has_started:
                node.startup_done()
                for _ in range(60):  # a minute of requests, on the virtual clock
                    internals_of(node).answers.count(status)
                    await asyncio.sleep(1)
            await internals_of(node).process.announce_end()
            return await internals_of(node).connected.ports.store.call(ReadSnapshot())

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        (member,) = runner.run(after_the_request()).snapshot.members.values()
    assert member.process.may_vanish == is_excused

"""The integration for Celery, with real workers. This process sends the tasks.

The page of the guide has a trial of its own, in `tests/guide/test_start_celery.py`.
"""

import asyncio
import json
import signal
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from subprocess import PIPE
from urllib.parse import urlsplit

import kombu.pools
import pytest
import pytest_asyncio
from celery import Celery, chain, chord, signals
from celery.exceptions import SoftTimeLimitExceeded
from kombu.exceptions import EncodeError

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.integrations.backlog import KEY, VERSION, Backlog
from peerupgrade.integrations.celery import add_node, records
from peerupgrade.testing.child import Child
from tests.support.proxy import Proxy
from tests.support.rabbitmq import rabbitmq
from tests.support.waiting import eventually, until

pytestmark = [
    pytest.mark.asyncio,
    # Celery's client leaves its connections to the collector.
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
]
trial = pytest.mark.trial

EXAMPLE = Path(__file__).parents[1] / "examples" / "celery"
COMMON = {"cluster": "shop", "quarantine_s": 0, "ephemeral": True, "bake_s": 0}
NAMED = {"ephemeral": False, "name": "worker", "listen": "", "gossip": ""}


class Shop:
    """A store behind a link that can break, a broker, and the processes of the application."""

    def __init__(self, home, stack, direct, link):
        self.home, self.stack, self.direct, self.link = home, stack, direct, link
        self.store = direct.replace(f":{urlsplit(direct).port}", f":{link.port}")
        self.broker, self.children = direct, []
        (home / "seen").touch()

    def node(self, installed, **more):
        return Node(Settings(**{**COMMON, "store": self.store, "installed": installed, **more}))

    async def member(self, installed, **more):
        return await self.stack.enter_async_context(self.node(installed, **more))

    async def watcher(self):
        """Return a member that reads the backlog, whatever happens to the link."""
        node = await self.member("2", store=self.direct)
        node.collection("jobs").format("0")
        return node

    def app(self):
        app = Celery(broker=self.broker, backend=self.direct, set_as_current=False)
        app.conf.result_backend_thread_safe = True  # one client, which can be closed
        self.stack.callback(app.backend.client.connection_pool.disconnect)
        self.stack.callback(kombu.pools.reset)
        return app

    async def sender(self, installed, **more):
        """Return an application of this process, whose node runs in a thread."""
        app, node = self.app(), self.node(installed, **more)
        backlog = Backlog(node)
        if installed != "1":
            backlog.drain_before("2")
        add_node(app, node, backlog)
        self.stack.push_async_callback(asyncio.to_thread, node.stop_thread)
        await asyncio.to_thread(node.start_in_thread)
        app.node = node
        return app

    async def celery(self, words, **more):
        return await self.python("-m", "celery", "-A", "shop", *words.split(), **more)

    async def python(self, *words, installed="2", variables=(), **more):
        settings = {**COMMON, "store": self.store, "installed": installed, **more}
        given = {f"PEERUPGRADE_{name.upper()}": str(value) for name, value in settings.items()}
        given |= {"BROKER": self.broker, "RESULTS": self.direct, "PYTHONPATH": str(EXAMPLE)}
        given |= {"XDG_STATE_HOME": str(self.home), **dict(variables)}
        child = Child("celery", self.home / f"{len(self.children)}.log")
        self.children.append(child)
        self.stack.push_async_callback(child.end_all, grace_s=0)
        await child.launch([sys.executable, *words], given, self.home)
        return child

    async def worker(self, options="", **more):
        words = f"worker -c 2 -l info -n w{len(self.children)} --without-mingle --without-gossip"
        child = await self.celery(f"{words} {options}", **more)
        await until(lambda: " ready." in child.text() or not child.is_running)
        return child

    def lines(self, key):
        lines = map(json.loads, (self.home / "seen").read_text().splitlines())
        return [line for line in lines if line["key"] == key]

    async def seen(self, key, *names):
        await until(lambda: self.lines(key))
        return tuple(self.lines(key)[0][name] for name in names)

    async def ask(self, *words):
        command = (sys.executable, "-m", "peerupgrade", *words, "--cluster", "shop")
        process = await asyncio.create_subprocess_exec(
            *command, "--store", self.direct, stdout=PIPE
        )
        return " ".join((await process.communicate())[0].decode().split())


async def send(app, name, *args, **options):
    await asyncio.to_thread(app.send_task, name, args, ignore_result=True, **options)


async def recorded(node):
    return sorted([job.value async for job in node.collection("jobs").scan()])


async def until_recorded(node, expected):
    async def is_so():
        return await recorded(node) == expected

    await eventually(is_so)


@asynccontextmanager
async def shop_in(home):
    async with (
        EmbeddedServer(home / "store", tcp=True) as server,
        Proxy(("127.0.0.1", urlsplit(server.url).port)) as link,
        AsyncExitStack() as stack,
    ):
        shop = Shop(home, stack, server.url, link)
        try:
            yield shop
        finally:
            link.heal()
            for child in shop.children:
                print(child.text()[-6000:])


@pytest_asyncio.fixture
async def shop(tmp_path):
    async with shop_in(tmp_path) as running:
        yield running


@pytest.mark.parametrize(
    ("pool", "settings"),
    [
        ("prefork", NAMED),
        pytest.param("prefork", {}, marks=trial),
        pytest.param("threads", {}, marks=trial),
        pytest.param("gevent", {}, marks=trial),
    ],
)
async def test_old_tasks_keep_their_version_and_hold_the_upgrade_back(shop, pool, settings):
    if pool == "gevent":
        pytest.importorskip("gevent")
    old = await shop.sender("1")
    worker = await shop.worker(f"-P {pool}", **settings)
    await send(old, "repeat", "retried")
    await send(old, "look", "delayed", countdown=3600)
    steps = [old.signature("hold", ["first"]), old.signature("look", ["second"], immutable=True)]
    await asyncio.to_thread(chain(*steps, app=old).apply_async, ignore_result=True)
    await shop.seen("first began")
    await shop.seen("retried 2")
    await asyncio.to_thread(old.node.stop_thread)

    new = await shop.sender("2")
    await until(lambda: new.node.is_active("2"))
    await send(new, "forward", "new")
    assert await shop.seen("new", "sent", "gate") == ("2", True)
    assert not new.node.status().record.is_settled  # the first task still behaves as version 1
    (shop.home / "first").touch()
    assert await shop.seen("first", "gate") == (False,)
    assert await shop.seen("second", "sent", "gate") == ("1", True)
    await until_recorded(new.node, ["1", "1"])
    (shop.home / "retried").touch()
    assert await shop.seen("retried", "sent", "gate") == ("1", True)
    await until_recorded(new.node, ["1"])
    assert str(new.node.status().record.data) == "1"

    members = json.loads(await shop.ask("members", "--json"))["members"]
    assert len(members) == 2  # no child of the pool has joined
    worker.signal(signal.SIGTERM)
    assert await worker.process.wait() == 0


@trial
async def test_chains_and_chords_a_revoked_task_and_a_task_without_a_version(shop):
    await send(shop.app(), "repeat", "plain")
    old = await shop.sender("1")
    body = old.signature("look", ["body"], immutable=True)
    await asyncio.to_thread(chord([old.signature("hold", ["head"])], body, app=old).apply_async)
    steps = [old.signature("look", [key], immutable=True) for key in ("first", "second")]
    await asyncio.to_thread(chain(*steps, app=old).apply_async, ignore_result=True)
    await send(old, "look", "expired", expires=0.01)
    await asyncio.to_thread(old.node.stop_thread)
    new = await shop.sender("2")
    await until(lambda: new.node.is_active("2"))
    await shop.worker()
    await shop.seen("plain 1")
    await until_recorded(new.node, ["1"])
    for name in ("plain", "head"):
        (shop.home / name).touch()
    assert await shop.seen("plain", "sent") == (None,)
    assert await shop.seen("second", "sent") == await shop.seen("body", "sent") == ("1",)
    await new.node.wait_migrated("2")
    assert (await recorded(new.node), shop.lines("expired")) == ([], [])


@pytest.mark.parametrize("words", ["worker -c 1", pytest.param("beat", marks=trial)])
async def test_a_refused_release_ends(shop, words):
    await shop.member("2")
    await send(shop.app(), "look", "waiting")
    child = await shop.celery(words, installed="1")
    await until(lambda: not child.is_running)
    assert child.status == 1
    assert "cannot join its cluster" in child.text()
    assert shop.lines("waiting") == []


@pytest.mark.parametrize(
    "words", ["worker -c 1 -l info", pytest.param("beat -l info", marks=trial)]
)
async def test_it_also_ends_if_it_is_refused_when_the_store_returns(shop, words):
    await shop.member("2", store=shop.direct)
    shop.link.refuse()
    child = await shop.celery(words, installed="1")
    await until(lambda: " ready." in child.text() or "Sending due task" in child.text())
    shop.link.heal()
    await until(lambda: not child.is_running)
    assert "ends, because it may not serve" in child.text()
    assert child.status == 1 or "beat" in words  # beat catches SystemExit


@trial
async def test_other_commands_start_no_node_and_screens_name_the_programs(shop):
    await shop.worker(installed="1")
    await shop.celery("beat", installed="1")
    assert await shop.seen("tick", "sent") == ("1",)
    await shop.member("2")
    # A node of this release would be refused.
    for words in ("inspect ping -t 10 -d celery@w0", 'call look --args ["called"]'):
        command = await shop.celery(words, installed="0.1")
        assert await command.process.wait() == 0
    assert await shop.seen("called", "sent") == (None,)
    members = json.loads(await shop.ask("members", "--json"))["members"]
    names = {member["program"]: member["name"] for member in members}
    why, table = await shop.ask("why"), await shop.ask("members")
    for program in ("celery worker", "celery beat"):
        assert f"{program} runs as {names[program]}" in why
        assert f"embedded {program}" in table


@trial
async def test_an_ephemeral_worker_outlasts_its_exclusion(shop):
    app, worker = await shop.sender("2"), await shop.worker()
    members = json.loads(await shop.ask("members", "--json"))["members"]
    (name,) = (member["name"] for member in members if member["program"] == "celery worker")
    await shop.ask("exclude", name, "--confirm-stopped", "--reason", "a mistake")
    await until(lambda: worker.text().count("has joined") > 1 or not worker.is_running)
    await send(app, "look", "afterwards")
    await shop.seen("afterwards")


@trial
async def test_a_worker_can_run_beat_itself(shop):
    await shop.worker("--beat")
    assert await shop.seen("tick", "sent") == ("2",)


@trial
@pytest.mark.parametrize("broker", ["Redis", "RabbitMQ"])
@pytest.mark.parametrize("pool", ["prefork", "threads"])
@pytest.mark.parametrize("acks_late", ["", "late"])
async def test_a_worker_whose_lease_has_ended_leaves_its_tasks_to_others(
    shop, broker, pool, acks_late
):
    if broker == "RabbitMQ":
        shop.broker = await shop.stack.enter_async_context(rabbitmq(shop.home / "rabbitmq"))
    app, variables = await shop.sender("2", store=shop.direct), {"ACKS_LATE": acks_late}
    worker = await shop.worker(f"-P {pool}", variables=variables, lease_s=3, **NAMED)
    for key in ("one", "two"):
        await send(app, "hold", key)
        await shop.seen(f"{key} began")
    for number in range(20):  # it fetches some of these in advance
        await send(app, "look", number)
    shop.link.refuse()
    await until(lambda: "takes no tasks" in worker.text())
    for key in ("one", "two"):
        (shop.home / key).touch()
    other = await shop.worker(f"-P {pool}", variables=variables, store=shop.direct)
    await until(lambda: all(map(shop.lines, range(20))))
    assert 0 < worker.text().count("is put back") < 20
    other.signal(signal.SIGTERM)
    await other.process.wait()

    await send(app, "look", "later")
    shop.link.heal()
    await shop.seen("later")
    await until_recorded(app.node, [])
    assert {len(shop.lines(number)) for number in range(20)} == {1}


@pytest.mark.parametrize("pool", ["prefork", pytest.param("threads", marks=trial)])
async def test_an_old_worker_that_starts_without_the_store_leaves_newer_tasks_to_others(shop, pool):
    app = await shop.sender("2", store=shop.direct)
    shop.link.refuse()
    old = await shop.worker(f"-P {pool}", installed="1")
    await send(app, "look", "newer")
    await until(lambda: "is put back: it was sent under 2" in old.text() or shop.lines("newer"))
    assert shop.lines("newer") == []
    await shop.worker(f"-P {pool}", store=shop.direct)
    await shop.seen("newer")
    assert len(shop.lines("newer")) == 1


async def test_a_worker_begins_no_task_while_a_gate_with_a_migration_has_no_answer(shop):
    app = await shop.sender("2", store=shop.direct)
    await send(app, "look", "early")
    shop.link.refuse()
    worker = await shop.worker(variables={"MIGRATES": "1"})
    await until(lambda: "takes no tasks while its node may not serve: without" in worker.text())
    shop.link.heal()
    assert await shop.seen("early", "gate") == (True,)
    assert "raised unexpected" not in worker.text()


@trial
async def test_a_task_that_has_begun_fails_at_a_gate_without_an_answer(shop):
    app = await shop.sender("2", store=shop.direct)
    shop.link.refuse()
    worker = await shop.worker()
    (shop.home / "once").touch()
    await send(app, "hold", "once")
    await until(lambda: "raised unexpected: UnansweredGateError" in worker.text())
    assert (len(shop.lines("once began")), "is put back" in worker.text()) == (1, False)


@trial
@pytest.mark.parametrize("outage", ["refuse", "hold"])
async def test_tasks_are_sent_and_done_without_the_store(shop, outage, caplog):
    app = await shop.sender("2")
    await shop.worker()
    await send(app, "hold", "before")
    await shop.seen("before began")
    getattr(shop.link, outage)()
    (shop.home / "before").touch()
    for number in range(3):
        await send(app, "forward", number)
        assert await shop.seen(number, "sent") == ("2",)
    await send(app, "look", "later", countdown=3600)
    assert caplog.text.count("cannot be updated now") == 1
    shop.link.heal()
    await until_recorded(await shop.watcher(), ["2"])


@pytest.mark.parametrize("protocol", [pytest.param(1, marks=trial), 2])
async def test_a_task_keeps_the_version_under_which_its_arguments_were_written(shop, protocol):
    old = await shop.sender("1")
    old.conf.task_protocol = protocol
    await send(old, "repeat", "retried")
    for how in ("same", "changed"):
        await send(old, "resend", how)
    for how in ("task", "group") if protocol == 2 else ():
        steps = [old.signature("hand_over", [how]), old.signature("look", [how], immutable=True)]
        await asyncio.to_thread(chain(*steps, app=old).apply_async, ignore_result=True)
    await asyncio.to_thread(old.node.stop_thread)
    new = await shop.sender("2")
    await until(lambda: new.node.is_active("2"))
    await shop.worker(variables={"PROTOCOL": str(protocol)})
    await shop.seen("retried 2")
    (shop.home / "retried").touch()
    for key in ("retried", "same", "task", "group")[: 2 * protocol]:
        assert (key, await shop.seen(key, "sent")) == (key, ("1",))
    assert await shop.seen("changed again", "sent") == ("2",)
    await until_recorded(new.node, [])


@trial
async def test_the_tasks_that_a_newer_task_sends_after_a_rollback_are_newer(shop):
    app = await shop.sender("2", lowest_supported="1")
    for queue in ("new", "old"):
        await send(app, "forward", queue, queue=queue)
    await shop.ask("downgrade", "start", "1")
    await until(lambda: not app.node.is_active("2"))
    await shop.worker("-Q new,celery", lowest_supported="1")
    assert await shop.seen("new", "sent", "gate") == ("2", False)
    await shop.worker("-Q old", installed="1")
    assert await shop.seen("old", "sent") == ("1",)


def published(app, *args, **options):
    """Send a task, and return the headers with which it has left."""
    seen = {}

    def note(headers, **_):
        seen.update(headers)

    signals.after_task_publish.connect(note)
    try:
        app.send_task("look", args, ignore_result=True, **options)
    finally:
        signals.after_task_publish.disconnect(note)
    return seen


async def test_headers_that_were_copied_from_another_task_are_not_sent(shop):
    app = shop.app()
    add_node(app, shop.node("2"))  # a node that has not started has no version to send
    headers = published(app, headers={"theirs": "kept", VERSION: "1", KEY: "of another task"})
    assert (headers["theirs"], VERSION in headers, KEY in headers) == ("kept", False, False)


async def test_the_tasks_of_another_application_are_left_alone(shop):
    app = await shop.sender("2")
    assert VERSION not in await asyncio.to_thread(published, shop.app())
    assert (await asyncio.to_thread(published, app))[VERSION] == "2"
    assert await recorded(app.node) == ["2"]


async def test_a_soft_time_limit_that_strikes_while_a_task_is_recorded_reaches_the_sender(
    shop, monkeypatch
):
    def strike(*_):
        raise SoftTimeLimitExceeded

    app = await shop.sender("2")
    monkeypatch.setattr(records.Mailbox, "take", strike)
    with pytest.raises(SoftTimeLimitExceeded):
        await send(app, "look", "interrupted")
    monkeypatch.undo()
    await send(app, "look", "sent")
    assert await recorded(app.node) == ["2"]


@trial
async def test_a_worker_records_a_task_whose_sender_has_ended_during_an_outage(shop):
    app = await shop.sender("2")
    await shop.worker(store=shop.direct)
    shop.link.refuse()
    await send(app, "look", "later", countdown=3600)
    await asyncio.to_thread(app.node.stop_thread)
    await until_recorded(await shop.watcher(), ["2"])


async def test_a_send_that_fails_leaves_no_record(shop):
    app = await shop.sender("2")

    def fail_and_go_on():
        with pytest.raises(EncodeError):
            app.send_task("look", [object()], ignore_result=True)
        app.send_task("look", ["sent"], ignore_result=True)

    await asyncio.to_thread(fail_and_go_on)
    assert await recorded(app.node) == ["2"]
    script = await shop.python("-c", "from shop import *; node.start_in_thread(); look.delay(node)")
    assert await script.process.wait() == 1
    assert "EncodeError" in script.text()
    assert await recorded(app.node) == ["2"]


async def test_a_sender_that_blocks_the_loop_of_its_node_records_its_task_afterwards(shop):
    app, node = shop.app(), shop.node("2")
    add_node(app, node, Backlog(node))
    async with node:
        app.send_task("look", ["in the loop"], ignore_result=True)
    assert await recorded(await shop.watcher()) == ["2"]


@trial
@pytest.mark.parametrize(
    ("how", "counts"),
    [
        *((how, True) for how in ("error", "death", "time limit", "unknown", "retries and error")),
        *((how, True) for how in ("retry for error", "rejection", "ignore for error")),
        *((how, False) for how in ("ignore", "expected", "retries")),
    ],
)
async def test_failed_tasks_restart_the_bake_time(shop, how, counts):
    old = await shop.sender("1")
    await shop.worker(bake_s=60 if counts else 2)  # failures expire after that time
    if "retries" in how:
        await send(old, "repeat", "retried")
        await shop.seen("retried 12")
    if how != "retries":
        name = "no such task" if how == "unknown" else "end"
        options = {"time_limit": 0.5} if how == "time limit" else {}
        for number in range(6):
            await send(old, name, number, how.removeprefix("retries and "), **options)
        await until_recorded(
            old.node, ["1"] * (6 if how == "retry for error" else "retries" in how)
        )
    await asyncio.to_thread(old.node.stop_thread)
    new = await shop.member("2")

    async def is_decided():
        return new.is_active("2") or "6 of" in await shop.ask("why")

    await eventually(is_decided)
    assert new.is_active("2") != counts


@trial
async def test_chunks_count_under_the_task_that_they_call(shop):
    old = await shop.sender("1")
    await shop.worker(bake_s=60)
    for name, calls in (("forward", [["fine"]] * 12), ("end", [["broken", "error"]] * 6)):
        for call in calls:
            await asyncio.to_thread(
                old.send_task,
                "celery.starmap",
                (),
                {"task": old.signature(name), "it": [call]},
                ignore_result=True,
            )
    await until_recorded(old.node, [])
    await asyncio.to_thread(old.node.stop_thread)

    async def is_held():
        return "task end has failed 6 of 6" in await shop.ask("why")

    await eventually(is_held)


@trial
async def test_the_master_job_stays_in_the_main_process_and_ends_in_order(shop):
    app = await shop.sender("2")
    workers = [await shop.worker(f"-Q {queue}") for queue in "ab"]
    for queue in "abab":  # each of these lets a child start a node of its own
        await send(app, "store", queue, queue=queue)
    await until(lambda: len(shop.lines("a") + shop.lines("b")) == 4)
    members = json.loads(await shop.ask("members", "--json"))["members"]
    assert len(members) > 3
    for number in range(2):
        await until(lambda number=number: len(shop.lines("job began")) > number)
        pid = shop.lines("job began")[number]["pid"]
        (worker,) = (one for one in workers if one.process.pid == pid)
        worker.signal(signal.SIGTERM)
        await worker.process.wait()
        assert shop.lines("job ended")[number]["pid"] == pid

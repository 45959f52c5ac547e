"""Nodes whose store is far away, or whose name service is slow."""

import asyncio
import re
import socket
import threading
from contextlib import AsyncExitStack, aclosing

import pytest
import pytest_asyncio

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.binary import find_server
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis import host_names
from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.lock import RedisLockServer
from peerupgrade.adapters.redis.store import RedisStore
from peerupgrade.core.messages.locks import AcquireLock, ReleaseLock
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.life import sign_off
from peerupgrade.runtime.visitor import Visitor
from tests.adapters import topologies
from tests.support.distance import distant_port, distant_url
from tests.support.server import answering, greet
from tests.support.store_link import link_to
from tests.support.waiting import WAIT_S, eventually, until

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def url(tmp_path):
    async with EmbeddedServer(tmp_path / "server", tcp=True) as server:
        yield server.url


class NameService:
    """Answers every lookup with `answer` after `delay_s`."""

    def __init__(self):
        self.answer, self.delay_s, self.ended = "127.0.0.1", 0.0, threading.Event()
        self._usual = socket.getaddrinfo

    def __call__(self, host, *args, **options):
        if host != "store.test":
            return self._usual(host, *args, **options)
        self.ended.wait(self.delay_s)
        if isinstance(self.answer, int):
            raise socket.gaierror(self.answer, "failed")
        return self._usual(self.answer, *args, **options)


@pytest.fixture
def names(monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", service := NameService())
    yield service
    service.ended.set()


def named(url):
    return url.replace("127.0.0.1", "store.test")


def container(url, **settings):
    usual = {"installed": "1.0", "ephemeral": True, "quarantine_s": 0.0, "bake_s": 0.01}
    return Node(Settings(store=url, **usual | settings))


async def test_only_the_first_connection_waits_for_a_slow_name(url, names, monkeypatch):
    monkeypatch.setattr(host_names, "_SLOW_S", 0.1)
    link = link_to(named(url), "c", timeout_s=0.5)
    async with aclosing(link.access.names):
        for names.delay_s in (0.6, None):  # the second lookup never ends
            async with aclosing(await link.connect()) as line:
                assert await line.ask("PING")


async def test_a_name_is_followed_and_outlasts_its_service(names):
    async with aclosing(host_names.HostNames()) as known:
        assert await known.addresses_of("store.test") == ("127.0.0.1",)
        for names.answer in ("127.0.0.2", socket.EAI_AGAIN):
            assert await known.addresses_of("store.test") == ("127.0.0.2",)
        names.answer = socket.EAI_NONAME
        with pytest.raises(socket.gaierror):
            await known.addresses_of("store.test")


async def test_closing_does_not_wait_for_a_name(url, names):
    names.delay_s, link = None, link_to(named(url), "c")
    async with aclosing(link.access.names), aclosing(StoreClient(link, timeout_s=1.0)) as client:
        asking = asyncio.create_task(client.begin("read"))
        await asyncio.sleep(0.01)
    with pytest.raises(UnavailableError, match="the connection was closed"):
        await asking


async def test_a_reply_may_take_long_while_it_arrives():
    async def answer(reader, writer):
        await greet(reader, writer)
        await reader.readuntil(b"GET")
        for byte in b"$9\r\n123456789\r\n":
            writer.write(bytes([byte]))
            await asyncio.sleep(0.04)

    async with answering(answer) as port:
        link = link_to(f"redis://127.0.0.1:{port}", "c", timeout_s=0.3)
        async with aclosing(await link.connect()) as line:
            assert await line.ask("GET", "k") == "123456789"


@pytest.mark.parametrize("round_trip_s", [0.045, 0.07])
async def test_a_lock_is_granted_although_connecting_uses_up_a_call(url, round_trip_s):
    with distant_url(url, round_trip_s) as far:
        lock = RedisLockServer(link_to(far, "c"), "c", ttl_s=1.0, is_store=True)

        async def is_granted():
            return (await lock.call(AcquireLock("m1", 1000))).granted

        async with aclosing(lock):
            await eventually(is_granted, interval_s=0)


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize("ephemeral", [False, True])
async def test_a_master_that_stops_has_released_its_lock(
    url, tmp_path, monkeypatch, ephemeral, is_cancelled
):
    """The release can outlast the rest of a stop, for example behind an extension of the lock."""
    call = RedisLockServer.call

    async def slow(server, request):
        await asyncio.sleep(0.1)
        return await call(server, request)

    monkeypatch.setattr(RedisLockServer, "call", slow)
    own = {} if ephemeral else {"ephemeral": False, "name": "a", "state_dir": str(tmp_path / "a")}
    async with container(url, lock_ttl_s=60.0, **own) as master:
        await until(lambda: master.status().epoch)
        if is_cancelled:
            monkeypatch.setattr(sign_off, "_QUICK_S", WAIT_S)  # for a busy machine
            async with master.guard():  # the stop waits for it
                stop = asyncio.create_task(master.stop())
                await asyncio.sleep(0)
                stop.cancel()
            await asyncio.wait([stop])
            assert stop.cancelled()
    async with aclosing(await link_to(url, "default").connect()) as line:
        assert not await line.ask("EXISTS", Keys("default").lock)


async def test_a_silent_lock_server_does_not_hold_up_a_stop(url, monkeypatch):
    requests = []

    async def silent(server, request):
        requests.append(type(request))
        await asyncio.Event().wait()

    master = container(url, lock_ttl_s=3600.0, stop_timeout_s=3600.0)
    async with asyncio.timeout(30), master:
        await until(lambda: master.status().epoch)
        monkeypatch.setattr(RedisLockServer, "call", silent)
    assert ReleaseLock in requests


async def test_a_container_needs_two_requests_to_its_first_gate(url, monkeypatch):
    requests, call = [], RedisStore.call

    async def noted(store, request):
        requests.append((store, type(request).__name__))
        return await call(store, request)

    monkeypatch.setattr(RedisStore, "call", noted)
    async with container(url), container(url, installed="2.0") as node:
        assert not node.is_active("2.0")
        kinds = [kind for store, kind in requests if store is not requests[0][0]]
    assert [kind for kind in kinds if kind != "Report"] == ["ReadRecord", "Admit"]


@pytest.mark.parametrize("ephemeral", [False, True])
async def test_a_start_ends_if_no_master_can_be_elected(url, tmp_path, ephemeral, caplog):
    locks = tuple(f"unix://{tmp_path}/{name}" for name in "ab")
    own = {} if ephemeral else {"ephemeral": False, "name": "a", "state_dir": str(tmp_path / "a")}
    node = container(url, lock_servers=locks, lock_ttl_s=0.6, start_timeout_s=1.0, **own)
    text = "no master can be elected: .*cannot connect"  # a busy machine adds a reason of its own
    async with asyncio.timeout(WAIT_S):
        if ephemeral:
            async with node:
                assert re.search(text, caplog.text)
        else:
            with pytest.raises(UnavailableError, match=text):
                await node.__aenter__()


@pytest.mark.trial
async def test_a_start_still_waits_for_other_nodes(url):
    settings = {"bootstrap_expect": 2, "lock_ttl_s": 1.0, "start_timeout_s": 1.0}
    first = container(url, **settings)
    starting = asyncio.create_task(first.__aenter__())
    assert not (await asyncio.wait([starting], timeout=5.0))[0]
    async with container(url, **settings):
        await starting
        await first.stop()


async def doctor(url):
    async with Visitor(url, "default") as visitor:
        report = await visitor.operations.report()
        findings = await visitor.operations.doctor()
    assert report.live
    assert not report.blockers
    return [finding for finding in findings if finding.level != "ok"]


@pytest.mark.trial
@pytest.mark.parametrize(("round_trip_s", "ttl_s"), [(0.1, 3.0), (0.3, 3.0), (1.15, 10.0)])
async def test_a_distant_cluster_upgrades(url, names, round_trip_s, ttl_s):
    names.delay_s = 5.0
    with distant_url(url, round_trip_s) as far:
        node = container(named(far), lock_ttl_s=ttl_s, start_timeout_s=0)
        notes = node.collection("notes")
        notes.format("1.0")
        async with asyncio.timeout(300), node:
            await notes.put("k", 1)
            node.installed_changed("2.0")
            await until(lambda: str(node.status().record.data) == "2.0", 300)
            assert not await doctor(named(far))
            assert node.status().epoch == 1


@pytest.mark.trial
@pytest.mark.parametrize("kind", ["sentinel", "cluster"])
async def test_sentinels_and_clusters_may_be_distant(tmp_path, names, kind):
    names.delay_s, binary = 5.0, find_server()
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        if kind == "cluster":
            (server,) = await enter(topologies.cluster(tmp_path, binary, [(0, 16383)]))
        else:
            server = await enter(topologies.started(tmp_path / "server", binary))
        port, path = stack.enter_context(distant_port(topologies.port_of(server), 0.3)), ""
        if kind == "sentinel":
            near = await enter(topologies.sentinel(tmp_path / "sentinel", binary, port))
            port, path = stack.enter_context(distant_port(near, 0.3)), "/main"
        far = f"redis+{kind}://:{topologies.PASSWORD}@store.test:{port}{path}"
        node = container(far, partitions=4)
        node.collection("notes").format("1.0")
        async with node:
            await node.collection("notes").put("k", 1)
            node.installed_changed("2.0")
            await until(lambda: str(node.status().record.data) == "2.0", 120)
            async with Visitor(far, "default") as visitor:
                assert (await visitor.operations.report()).live


@pytest.mark.trial
async def test_doctor_says_that_the_store_is_too_far(url):
    async with container(url):
        with distant_url(url, 0.45) as far:
            (finding,) = await doctor(far)
    assert "too far for a master to keep a lock of 3 s" in finding.text
    assert "set lock_ttl_s = 5" in finding.hint


@pytest.mark.trial
async def test_a_command_finds_a_master_with_a_long_lock(url):
    async with container(url, lock_ttl_s=45.0):
        await asyncio.sleep(1.0)  # its first heartbeat has passed
        assert not await doctor(url)

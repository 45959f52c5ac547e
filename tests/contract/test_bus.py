"""Pub/sub: what is lost is noticed, and nothing that is said ends the listening."""

import asyncio
import contextlib
import os
import signal
import time

import pytest

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.memory import MemoryCluster
from peerupgrade.adapters.memory_store import StoreState
from peerupgrade.adapters.redis.bus import RedisBus
from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.core.messages.broadcasts import LockReleased, MasterHeartbeat, Subscribed
from peerupgrade.core.messages.requests import Init
from peerupgrade.errors import UnavailableError
from tests.support.operator_client import operator_client
from tests.support.server import HELLO, answering
from tests.support.store_link import link_to

PING_S = 0.2
FREED = '{"kind":"lock_released"}'


@contextlib.asynccontextmanager
async def listening(bus, *, members=False):
    heard = []
    task = asyncio.create_task(bus.listen(heard.append, members=members))
    try:
        yield heard
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def connecting(url, name):
    return contextlib.aclosing(StoreClient(link_to(url, name), timeout_s=1.0))


@contextlib.asynccontextmanager
async def clients_of(server, name):
    """Run a server; yield an ordinary client, and one of a node."""
    async with (
        server,
        operator_client(server.url) as raw,
        connecting(server.url, name) as client,
    ):
        yield raw, client


@contextlib.asynccontextmanager
async def subscribed(url, name, *, members=False, **options):
    async with (
        connecting(url, name) as client,
        listening(RedisBus(client, name, **options), members=members) as heard,
    ):
        yield heard


async def until(heard, *wanted, within_s=10.0):
    """Until exactly this was heard."""
    deadline_s = time.monotonic() + within_s
    while len(heard) < len(wanted):
        assert time.monotonic() < deadline_s, heard
        await asyncio.sleep(0.002)
    assert heard == list(wanted)


@pytest.fixture
def server(tmp_path, binary):
    return EmbeddedServer(tmp_path, binary=binary)


@pytest.mark.asyncio
async def test_hears_one_channel_in_order(server, name):
    keys = Keys(name)
    async with (
        server,
        contextlib.aclosing(await link_to(server.url, name).connect()) as line,
        subscribed(server.url, name) as record,
        subscribed(server.url, name, members=True) as members,
    ):
        await until(record, Subscribed())
        await until(members, Subscribed())
        beats = [MasterHeartbeat(number, 0, 0, 0, 0) for number in range(200)]
        rest = '"record_epoch":"0","revision":"0","members_revision":"0"'
        texts = [
            f'{{"kind":"master_heartbeat","epoch":"{beat.epoch}",{rest},"ttl_ms":"0"}}'
            for beat in beats
        ]
        # All at once, so that they come in few pieces.
        await asyncio.gather(*(line.ask("PUBLISH", keys.record_channel, one) for one in texts))
        await line.ask("PUBLISH", keys.members_channel, FREED)
        await until(record, Subscribed(), *beats)
        await until(members, Subscribed(), LockReleased())


@pytest.mark.asyncio
async def test_continues_after_an_invalid_message(server, name):
    async with (
        server,
        operator_client(server.url) as raw,
        subscribed(server.url, name) as heard,
    ):
        await until(heard, Subscribed())
        for nonsense in ("", "x", b"\xff\x00", "[" * 200_000, "{}", '{"kind":"party"}'):
            await raw.publish(Keys(name).record_channel, nonsense)
        await raw.publish(Keys(name).record_channel, FREED)
        await until(heard, Subscribed(), LockReleased())


@pytest.mark.asyncio
async def test_subscribes_again_after_its_connection_was_killed(server, name, caplog):
    async with (
        server,
        operator_client(server.url) as raw,
        subscribed(server.url, name) as heard,
    ):
        for number in range(1, 4):
            await until(heard, *[Subscribed()] * number)
            assert await raw.client_kill_filter(_type="pubsub") == 1
        await until(heard, *[Subscribed()] * 4, within_s=2.0)
        await raw.publish(Keys(name).record_channel, FREED)
        await until(heard, *[Subscribed()] * 4, LockReleased())
    assert len(caplog.messages) == 1  # a series of failures is one piece of news


@pytest.mark.asyncio
async def test_notices_a_server_that_hangs(server, name, caplog):
    async with (
        server,
        subscribed(server.url, name, ping_s=PING_S) as heard,
    ):
        await until(heard, Subscribed())
        os.kill(server.pid, signal.SIGSTOP)
        begin_s = time.monotonic()
        while not caplog.messages:
            assert time.monotonic() - begin_s < 10
            await asyncio.sleep(0.01)
        assert time.monotonic() - begin_s > PING_S
        assert "cannot stay subscribed" in caplog.text
        assert "did not answer in time" in caplog.text
        os.kill(server.pid, signal.SIGCONT)
        await until(heard, Subscribed(), Subscribed())
    assert len(caplog.messages) == 1


@pytest.mark.asyncio
async def test_silence_alone_is_no_reason_to_connect_again(server, name):
    async with (
        server,
        operator_client(server.url) as raw,
        subscribed(server.url, name, ping_s=0.05) as heard,
    ):
        await until(heard, Subscribed())
        await asyncio.sleep(0.5)
        await raw.publish(Keys(name).record_channel, FREED)
        await until(heard, Subscribed(), LockReleased())


@pytest.mark.asyncio
async def test_asks_for_no_sign_of_life_while_there_are_messages(server, name):
    async with (
        server,
        operator_client(server.url) as raw,
        subscribed(server.url, name, ping_s=2.0) as heard,
    ):
        await until(heard, Subscribed())
        pings = await _pings(raw)
        for _ in range(25):  # often enough on a busy machine, too
            await raw.publish(Keys(name).record_channel, FREED)
            await asyncio.sleep(0.1)
        assert await _pings(raw) == pings
        silent_since_s = time.monotonic()
        await asyncio.sleep(2.5)
        async with asyncio.timeout(120):
            while (asked := await _pings(raw) - pings) == 0:
                await asyncio.sleep(0.1)
        assert asked <= 1 + (time.monotonic() - silent_since_s) / 2.0


async def _pings(raw):
    return (await raw.info("commandstats"))["cmdstat_ping"]["calls"]


@pytest.mark.asyncio
async def test_reports_a_missing_permission(server, name, caplog):
    async with server, operator_client(server.url) as raw:
        await raw.execute_command("ACL", "SETUSER", "default", "resetchannels")
        async with subscribed(server.url, name) as heard:
            async with asyncio.timeout(120):
                while not caplog.messages:
                    await asyncio.sleep(0.01)
            assert "the necessary permissions" in caplog.text
            await raw.execute_command("ACL", "SETUSER", "default", "allchannels")
            await until(heard, Subscribed())


@pytest.mark.asyncio
async def test_waits_for_a_server_that_is_not_there(server, name, caplog):
    async with server:
        await server.kill()
        async with subscribed(server.url, name) as heard:
            await asyncio.sleep(0.3)
            assert heard == []
            await server.start()
            await until(heard, Subscribed())
    assert len(caplog.messages) == 1


@pytest.mark.asyncio
async def test_ends_at_once_whatever_it_does(server, name):
    async with server:
        for delay_s in (0, 0, 0.001, 0.003, 0.01, 0.1):
            begin_s = time.monotonic()
            async with subscribed(server.url, name):
                await asyncio.sleep(delay_s)
            assert time.monotonic() - begin_s < delay_s + 5


@pytest.mark.asyncio
async def test_in_memory():
    cluster = MemoryCluster()
    async with listening(cluster.bus()) as heard:
        await until(heard, Subscribed())
        await cluster.store().call(Init("g", 1, 0))
        assert len(heard) == 1  # never within the request
        await asyncio.sleep(0)
        assert heard[1].record.generation == "g"
        saved = cluster.state.copy()
        cluster.down = True
        await cluster.store().call(Init("h", 1, 0))
        cluster.fail_over(saved)
        await asyncio.sleep(0)
        assert heard[2:] == [Subscribed()]
        assert cluster.state == saved
        cluster.wipe()
        assert cluster.state == StoreState()


@pytest.mark.asyncio
async def test_commands_and_both_channels_share_a_connection(server, name):
    async with clients_of(server, name) as (raw, client):
        bus = RedisBus(client, name, "a")
        async with listening(bus) as record:
            async with listening(bus, members=True) as members:
                await until(record, Subscribed())
                await until(members, Subscribed())
                async with client.use("ask") as line:
                    assert await line.ask("ECHO", "x") == "x"
                assert len(await raw.client_list()) == 2
                assert await raw.publish(Keys(name).members_channel, FREED) == 1
                await until(members, Subscribed(), LockReleased())
                async with listening(bus, members=True) as more:  # someone watches the master
                    await until(more, Subscribed())
                    await raw.publish(Keys(name).members_channel, FREED)
                    await until(more, Subscribed(), LockReleased())
                await raw.publish(Keys(name).members_channel, FREED)
                await until(members, Subscribed(), *[LockReleased()] * 3)
                assert len(more) == 2
            await _until_nobody_hears(raw, Keys(name).members_channel)
            assert await raw.publish(Keys(name).node_channel("a"), FREED) == 1
            await until(record, Subscribed(), LockReleased())
        await _until_nobody_hears(raw, Keys(name).record_channel)


async def _until_nobody_hears(raw, channel):
    async with asyncio.timeout(120):
        while await raw.publish(channel, FREED):
            await asyncio.sleep(0.01)


@pytest.mark.asyncio
async def test_a_refused_command_does_not_end_the_subscription(server, name):
    async with (
        clients_of(server, name) as (raw, client),
        listening(RedisBus(client, name)) as heard,
    ):
        await until(heard, Subscribed())
        await raw.config_set("maxmemory", 1)
        with pytest.raises(UnavailableError, match="out of memory"):
            async with client.use("write") as line:
                await line.ask("SET", Keys(name).probe, "x")
        await raw.config_set("maxmemory", 0)
        await raw.publish(Keys(name).record_channel, FREED)
        await until(heard, Subscribed(), LockReleased())


@pytest.mark.asyncio
async def test_a_server_that_is_no_longer_the_primary_is_left(server, name):
    async with (
        clients_of(server, name) as (raw, client),
        listening(RedisBus(client, name)) as heard,
    ):
        await until(heard, Subscribed())
        await raw.replicaof("127.0.0.1", "1")
        with pytest.raises(UnavailableError, match="read-only replica"):
            async with client.use("write") as line:
                await line.ask("SET", Keys(name).probe, "x")
        await raw.replicaof("NO", "ONE")
        await until(heard, Subscribed(), Subscribed())


@pytest.mark.asyncio
async def test_a_store_that_refuses_writes_is_not_flooded(server, name, caplog, monkeypatch):
    monkeypatch.setattr("peerupgrade.adapters.redis.client._LOOK_UP_S", 0.0)
    async with clients_of(server, name) as (raw, client):
        await raw.config_set("min-replicas-to-write", 1)

        async def write():
            with pytest.raises(UnavailableError, match="fewer working replicas"):
                async with client.use("write") as line:
                    await line.ask("SET", Keys(name).probe, "x")

        def receive(_message):  # a node reports whenever it has subscribed
            writing.append(asyncio.create_task(write()))

        writing = []
        task = asyncio.create_task(RedisBus(client, name).listen(receive, members=False))
        async with asyncio.timeout(120):
            while len(writing) < 2:
                await asyncio.sleep(0.01)
        await asyncio.sleep(1.5)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await asyncio.gather(*writing)
        assert len(writing) < 10  # after pauses that grow
        assert [text for text in caplog.messages if "fewer working replicas" in text] == (
            caplog.messages
        )
        assert len(caplog.messages) == 1


@pytest.mark.asyncio
async def test_a_refused_ping_is_a_sign_of_life(name):
    async def talk(reader, writer):
        pings = 0
        while command := (await reader.readline()).strip().upper():
            if command == b"HELLO":
                writer.write(HELLO)
            if command == b"SUBSCRIBE":
                writer.write(b">3\r\n$9\r\nsubscribe\r\n$1\r\nx\r\n:1\r\n")
            if command == b"PING":
                pings += 1
                writer.write(b"+PONG\r\n" if pings == 1 else b"-MISCONF the disk is full\r\n")
            if pings == 4:
                channel = Keys(name).record_channel.encode()
                message = (b"message", channel, FREED.encode())
                parts = b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in message)
                writer.write(b">3\r\n" + parts)

    async with (
        answering(talk) as port,
        subscribed(f"redis://127.0.0.1:{port}", name, ping_s=0.05) as heard,
    ):
        await until(heard, Subscribed(), LockReleased())


@pytest.mark.asyncio
async def test_a_cluster_of_the_same_name_in_another_database_is_not_heard(server, name):
    async with (
        clients_of(server, name) as (raw, _),
        subscribed(server.url, name) as record,
        subscribed(server.url, name, members=True) as members,
        subscribed(other := server.url.replace("db=0", "db=1"), name) as its_own,
    ):
        for heard in (record, members, its_own):
            await until(heard, Subscribed())
        given = {"cluster": name, "installed": "1", "quarantine_s": 0, "bake_s": 0}
        async with Node(Settings(store=other, ephemeral=True, **given)) as node:
            node.installed_changed("2")
            await node.wait_migrated("2")
        for channel in (Keys(name).record_channel, Keys(name).members_channel):
            await raw.publish(channel, FREED)  # as an older release sends it
        await until(record, Subscribed(), LockReleased())
        await until(members, Subscribed(), LockReleased())
        assert len(its_own) > 2

"""Commands on one connection: each caller gets its answer, and a broken connection fails all."""

import asyncio
import os
import signal
from contextlib import aclosing, asynccontextmanager

import pytest
import pytest_asyncio

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.redis.client import StoreClient
from peerupgrade.adapters.redis.errors import ProtocolError, ReplyError
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.adapters.time_limits import STEPS
from peerupgrade.errors import UnavailableError
from tests.support.server import answering, greet

pytestmark = pytest.mark.asyncio


def link_to(url):
    return RedisLink(parse_store_url(url), timeout_s=2.0, slot_key="k")


@pytest_asyncio.fixture
async def server(tmp_path):
    async with EmbeddedServer(tmp_path) as server:
        yield server


@asynccontextmanager
async def connection_to(url, timeout_s=5.0, **options):
    async with aclosing(await link_to(url).connect(timeout_s=timeout_s, **options)) as connection:
        yield connection


async def test_each_gets_its_own_answer(server):
    async with connection_to(server.url) as connection:
        asked = [connection.ask("ECHO", str(number)) for number in range(500)]
        assert await asyncio.gather(*asked) == [str(number) for number in range(500)]


async def test_an_answer_that_comes_in_pieces(server):
    async with connection_to(server.url) as connection:
        large = bytes(range(256)) * 20_000
        assert await asyncio.gather(
            connection.binary.ask("ECHO", large), connection.ask("PING")
        ) == [
            large,
            "PONG",
        ]


async def test_an_error_reaches_only_its_caller(server):
    async with connection_to(server.url) as connection:
        answers = await asyncio.gather(
            connection.ask("ECHO", "1"), connection.ask("NONSENSE"), connection.ask("ECHO", "2"),
            return_exceptions=True,
        )  # fmt: skip
        assert (answers[0], answers[2]) == ("1", "2")
        assert isinstance(answers[1], ReplyError)


async def test_the_answer_to_a_cancelled_request_is_dropped(server):
    async with connection_to(server.url) as connection:
        gone = asyncio.create_task(connection.ask("ECHO", "gone"))
        await asyncio.sleep(0)
        gone.cancel()
        assert await connection.ask("ECHO", "here") == "here"
        assert gone.cancelled()


async def test_the_answer_to_a_posted_command_reaches_nobody(server):
    async with connection_to(server.url) as connection:
        connection.post("SET", "k", "posted")
        connection.post("NONSENSE")
        assert await connection.ask("GET", "k") == "posted"
        connection.post("PING")  # and it is still pending when the connection is closed


async def test_invalid_utf8_is_no_error(server):
    async with connection_to(server.url) as connection:
        assert await connection.ask("ECHO", b"\xff!") == "\ufffd!"
        assert await connection.ask("PING") == "PONG"


async def test_a_time_out_fails_all_pending_requests(server):
    async with connection_to(server.url, timeout_s=1.0) as connection:
        await connection.ask("PING")
        os.kill(server.pid, signal.SIGSTOP)
        try:
            answers = await asyncio.gather(
                connection.ask("ECHO", "1"), connection.ask("ECHO", "2"), return_exceptions=True
            )
        finally:
            os.kill(server.pid, signal.SIGCONT)
        assert [type(one) for one in answers] == [TimeoutError] * 2
        with pytest.raises(TimeoutError):
            await connection.ask("PING")


async def test_regular_answers_keep_the_connection(server):
    async with connection_to(server.url, timeout_s=1.0) as connection:
        for _ in range(8):
            await asyncio.sleep(0.15)
            assert await connection.ask("PING") == "PONG"
        await asyncio.sleep(1.2)  # nothing is under way: nothing is due
        assert await connection.ask("PING") == "PONG"


@pytest.mark.parametrize("said", [b"+nobody asked\r\n", b"?\r\n"])
async def test_an_invalid_answer_closes_the_connection(said):
    async def talk(reader, writer):
        await greet(reader, writer)
        while command := await reader.readline():
            if command.strip().upper() == b"ECHO":
                writer.write(b"+1\r\n" + said if said.startswith(b"+") else said)

    async with answering(talk) as port, connection_to(f"redis://127.0.0.1:{port}") as connection:
        if said.startswith(b"+"):
            assert await connection.ask("ECHO", "1") == "1"
        with pytest.raises(ProtocolError):
            await connection.ask("ECHO", "2")


async def test_a_connection_that_broke_while_idle_fails_no_request(server):
    store = StoreClient(link_to(server.url), timeout_s=2.0)
    async with connection_to(server.url) as other:
        async with store.use("ask") as connection:
            number = await connection.ask("CLIENT", "ID")
        await other.ask("CLIENT", "KILL", "ID", number)
        await asyncio.wait_for(connection.lost, 120)
        async with store.use("ask") as connection:
            assert await connection.ask("PING") == "PONG"
    await store.aclose()


async def test_nothing_can_be_sent_on_a_lost_connection(server):
    async with connection_to(server.url) as connection:
        connection.lose(ConnectionResetError("it broke"))
        with pytest.raises(ConnectionResetError, match="it broke"):
            await connection.ask("PING")


async def test_a_connection_that_breaks_fails_its_request(server):
    store = StoreClient(link_to(server.url), timeout_s=2.0)

    async def killed(other):
        async with store.use("ask") as connection:
            number = await connection.ask("CLIENT", "ID")
            waits = asyncio.create_task(connection.ask("BLPOP", "nothing", "0"))
            await other.ask("CLIENT", "KILL", "ID", number)
            await waits

    async with connection_to(server.url) as other:
        with pytest.raises(UnavailableError, match="closed the connection"):
            await killed(other)
    await store.aclose()


async def test_all_who_wait_for_a_connection_learn_why_there_is_none():
    class Hanging:
        url, attempts = parse_store_url("redis://127.0.0.1:1"), 0

        async def connect(self, **_):
            self.attempts += 1
            await asyncio.sleep(0.05)
            raise UnavailableError(f"attempt {self.attempts}")

    async def ask():
        async with store.use("ask"):
            pass

    link = Hanging()
    store = StoreClient(link, timeout_s=1.0)
    errors = await asyncio.gather(*(ask() for _ in range(5)), return_exceptions=True)
    assert {str(error) for error in errors} == {"attempt 1"}
    with pytest.raises(UnavailableError, match="attempt 2"):
        await ask()


async def test_a_request_that_is_cancelled_does_not_end_the_attempt_to_connect(server):
    link = link_to(server.url)

    class Waiting:
        url, server, attempts, may_connect = link.url, None, 0, asyncio.Event()

        async def connect(self, **options):
            self.attempts += 1
            await self.may_connect.wait()
            return await link.connect(**options)

    async def ask():
        async with store.use("ask") as connection:
            return await connection.ask("PING")

    waiting = Waiting()
    store = StoreClient(waiting, timeout_s=2.0)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(ask(), 0.05)
    waiting.may_connect.set()
    assert await ask() == "PONG"
    assert waiting.attempts == 1
    await store.aclose()


@pytest.mark.parametrize(
    ("reply", "elsewhere"),
    [
        ("READONLY You can't write against a read only replica.", True),
        ("ERR Error running script: -NOREPLICAS Not enough good replicas", True),
        ("ERR WAIT cannot be used with replica instances.", True),
        ("MOVED 1 10.0.0.1:6379", True),
        ("OOM command not allowed when used memory > 'maxmemory'.", False),
        ("TRYAGAIN Multiple keys request during rehashing of slot", False),
        ("MISCONF the disk is full", False),
    ],
)
async def test_a_connection_is_only_dropped_if_another_server_may_be_the_right_one(
    reply, elsewhere
):
    assert ReplyError(reply).may_be_elsewhere is elsewhere


async def test_a_primary_that_lacks_replicas_is_looked_up_from_time_to_time(server, monkeypatch):
    async def write():
        async with store.use("write") as connection:
            connections.append(connection)
            await connection.ask("SET", "k", "1")

    store, connections = StoreClient(link_to(server.url), timeout_s=2.0), []
    async with connection_to(server.url) as other:
        await other.ask("CONFIG", "SET", "min-replicas-to-write", "1")
        for look_up_s in (3600.0, 3600.0, 0.0, 0.0):
            monkeypatch.setattr("peerupgrade.adapters.redis.client._LOOK_UP_S", look_up_s)
            with pytest.raises(UnavailableError, match="fewer working replicas"):
                await write()
    assert connections[0] is connections[1] is connections[2] is not connections[3]
    await store.aclose()


@pytest_asyncio.fixture
async def silent_url():
    """A server that answers only the login. A test hands any further bytes to the connection."""
    async with answering(greet) as port:
        yield f"redis://127.0.0.1:{port}"


@pytest_asyncio.fixture
async def impatient(silent_url):
    """A connection that has had time for its login, but waits only a moment for each reply."""
    async with connection_to(silent_url, timeout_s=2.0) as connection:
        await asyncio.sleep(connection.timeout_s / STEPS)  # the login's last step ends first
        connection.timeout_s = 0.01
        yield connection


async def trickle(connection, pieces):
    """Deliver one piece in each step of the time limit. A busy machine slows both alike."""
    for piece in pieces:
        connection.data_received(piece)
        await asyncio.sleep(connection.timeout_s / STEPS)


async def test_messages_do_not_postpone_the_deadline_of_a_reply(impatient):
    reply = impatient.begin("PING")
    await trickle(impatient, [b">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\n1\r\n"] * 4 * STEPS)
    assert reply.done()
    assert isinstance(reply.exception(), TimeoutError)


async def test_no_deadline_passes_while_replies_or_their_parts_arrive(impatient):
    many = 4 * STEPS
    replies = asyncio.gather(*(impatient.begin("GET", "k") for _ in range(many + 1)))
    await trickle(impatient, [*[b":1\r\n"] * many, b"+", *[b"a"] * many, b"\r\n"])
    assert await replies == [*[1] * many, "a" * many]


async def test_a_closed_client_does_not_connect_again(silent_url):
    async with aclosing(StoreClient(link_to(silent_url), timeout_s=5.0)) as store:
        await store.aclose()
        with pytest.raises(UnavailableError, match="cannot ask: the connection was closed"):
            await store.begin("ask")

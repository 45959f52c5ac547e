"""The connections to one address share what each of them learns about its server."""

import asyncio
import weakref

import pytest

from peerupgrade.adapters.redis.errors import ReplyError
from peerupgrade.adapters.redis.neighbours import Neighbours

pytestmark = pytest.mark.asyncio


class Connection:
    """Stands for a connection whose server gives this reply to INFO."""

    def __init__(self, info="run_id:first", address="store"):
        self.info, self.address, self.asked = info, address, 0
        self.lost = asyncio.Future()
        self.lose = self.lost.set_result

    def begin(self, *_command):
        self.asked += 1
        reply = asyncio.Future()
        (reply.set_result if isinstance(self.info, str) else reply.set_exception)(self.info)
        return reply


async def opened(*connections):
    neighbours = Neighbours()
    for connection in connections:
        neighbours.add(connection)
        await asyncio.sleep(0)
    return neighbours


@pytest.mark.parametrize(
    ("info", "address", "closes"),
    [
        ("# Server\r\nrun_id:second\r\n", "store", True),
        ("run_id:first", "store", False),
        ("run_id:second", "elsewhere", False),
        ("# Server", "store", False),
        (ReplyError("NOPERM"), "store", False),
    ],
)
async def test_a_connection_is_closed_if_its_address_leads_to_another_server(info, address, closes):
    old, new = Connection(), Connection(info, address)
    await opened(old, new)
    assert old.lost.done() == closes
    assert not new.lost.done()


async def test_a_demotion_closes_the_other_connections_to_that_address():
    connections = writer, _, _ = Connection(), Connection(), Connection(address="elsewhere")
    await opened(*connections)
    writer.on_demotion(writer, ReplyError("READONLY"))
    assert [one.lost.done() for one in connections] == [False, True, False]


async def test_a_connection_asks_for_its_server_once_and_only_if_it_has_a_neighbour():
    connections = Connection(), Connection(), Connection(), Connection(address="elsewhere")
    await opened(*connections)
    assert [one.asked for one in connections] == [1, 1, 1, 0]


async def test_connections_that_were_given_up_do_not_pile_up():
    neighbours, connection = Neighbours(), Connection()
    neighbours.add(connection)
    reference = weakref.ref(connection)
    del connection
    assert reference() is None

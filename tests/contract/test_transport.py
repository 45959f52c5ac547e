"""Gossip between nodes, on sockets."""

import asyncio
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from peerupgrade.adapters.gossip import GossipLink
from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.ports import SendFault
from tests.adapters.wire.packets import ACK, KEYRING, PACKETS, TABLE, many
from tests.support.values import replace

pytestmark = pytest.mark.asyncio


class Ear:
    def __init__(self, transport):
        self.transport = transport
        self.heard = []

    async def start(self):
        await self.transport.start(lambda packet, source: self.heard.append((packet, source)))

    async def hears(self, count):
        async with asyncio.timeout(120):
            while len(self.heard) < count:
                await asyncio.sleep(0.002)
        return [packet for packet, _ in self.heard]


@pytest_asyncio.fixture
async def ears(tmp_path):
    KeyringFile(tmp_path / "keys").save(KEYRING)
    async with AsyncExitStack() as stack:
        ears = []
        for _ in range(3):
            transport = await GossipLink.bind("127.0.0.1:0", "blue", keyring=str(tmp_path / "keys"))
            stack.push_async_callback(transport.aclose)
            ear = Ear(transport)
            await ear.start()
            ears.append(ear)
        yield ears


async def test_each_has_an_address_of_its_own(ears):
    assert len({ear.transport.address for ear in ears}) == 3


async def test_packets_arrive_where_they_are_sent_with_their_source(ears):
    one, two, three = ears
    for packet in PACKETS:
        one.transport.send(two.transport.address, packet)
    assert await two.hears(len(PACKETS)) == PACKETS
    assert {source for _, source in two.heard} == {one.transport.address}
    assert three.heard == []
    assert one.transport.traffic.sent == two.transport.traffic.received == len(PACKETS)


async def test_large_tables_arrive(ears):
    one, two, _ = ears
    large = replace(TABLE, heartbeats=many(3000))
    one.transport.send(two.transport.address, large)
    assert await two.hears(1) == [large]


async def test_a_sender_does_not_receive_during_its_call(ears):
    one, two, _ = ears
    one.transport.send(two.transport.address, ACK)
    assert two.heard == []
    await two.hears(1)


async def test_one_may_answer_while_it_hears(ears):
    one, two, _ = ears
    await two.transport.start(lambda packet, source: two.transport.send(source, packet))
    one.transport.send(two.transport.address, ACK)
    assert await one.hears(1) == [ACK]


async def test_invalid_addresses_are_counted(ears):
    one, *_ = ears
    one.transport.send("nowhere", ACK)
    assert one.transport.traffic.unsent == {SendFault.NO_ADDRESS: 1}
    assert one.transport.traffic.sent == 0


async def test_a_closed_peer_receives_nothing(ears):
    one, two, three = ears
    await two.transport.aclose()
    await two.transport.aclose()
    one.transport.send(two.transport.address, ACK)
    two.transport.send(one.transport.address, ACK)
    one.transport.send(three.transport.address, ACK)
    assert await three.hears(1) == [ACK]
    assert (one.heard, two.heard) == ([], [])

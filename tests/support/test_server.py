"""Servers in the process of the tests leave no connection open, whenever it arrives."""

import asyncio
import contextlib
import gc
import socket
import warnings

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.support.proxy import Proxy
from tests.support.server import answering


@contextlib.asynccontextmanager
async def port_of(server):
    async with server:
        yield server.port


SERVERS = {
    "answering": lambda: answering(lambda reader, _: reader.read()),
    "proxy": lambda: port_of(Proxy(None)),
    "aiohttp": lambda: port_of(TestServer(web.Application())),
}


@pytest.mark.parametrize("server", SERVERS)
def test_a_connection_that_arrives_while_its_server_ends_is_closed(server):
    async def end_after(iterations):
        async with SERVERS[server]() as port:
            socket.create_connection(("127.0.0.1", port)).close()
            for _ in range(iterations):
                await asyncio.sleep(0)

    gc.collect()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", ResourceWarning)
        for iterations in range(8):
            asyncio.run(end_after(iterations))
        gc.collect()
    assert [str(one.message) for one in caught] == []

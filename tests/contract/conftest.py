"""The servers that the contract is tested on."""

import asyncio
import itertools

import pytest
import pytest_asyncio

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.contract.stage import staged
from tests.support.servers import SERVERS, server_id
from tests.support.shims import IS_ANONYMOUS, refusing, shim_scripts

_names = (f"contract-{number}" for number in itertools.count())


@pytest.fixture(autouse=True, scope="module")
def _restricted_servers():
    with pytest.MonkeyPatch.context() as patch:
        if IS_ANONYMOUS:
            shim_scripts(patch, refusing("INFO"))
        yield


def _started(binary, tmp_path_factory):
    if binary is None:
        yield None
        return
    server = EmbeddedServer(tmp_path_factory.mktemp("server"), binary=binary)
    asyncio.run(server.start())
    yield server
    asyncio.run(server.stop())


@pytest.fixture(scope="session", params=[None, *SERVERS], ids=server_id)
def place(request, tmp_path_factory):
    """A running server, or None: in memory."""
    yield from _started(request.param, tmp_path_factory)


@pytest.fixture(params=SERVERS, ids=server_id)
def binary(request):
    """A server program, for tests that do things to a server of their own."""
    return request.param


@pytest.fixture
def name():
    """A cluster that nobody has used."""
    return next(_names)


@pytest_asyncio.fixture
async def stage(place, name):
    """An empty store whose answers are compared with those of `adapters.memory_store`."""
    async with staged(place, name) as stage:
        yield stage

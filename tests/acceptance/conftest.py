from pathlib import Path

import pytest
import pytest_asyncio

from peerupgrade.adapters.embedded.binary import available_servers
from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.acceptance.agents import Agents
from tests.acceptance.cluster import Cluster
from tests.acceptance.walk import Walk
from tests.support.releases import last_wheel, running, unpack

SERVERS = available_servers()


@pytest.fixture(params=SERVERS, ids=lambda binary: f"{binary.name}-{binary.version[0]}")
def binary(request):
    """Each server program, for tests that restart servers or fail over."""
    return request.param


@pytest_asyncio.fixture
async def cluster(store, tmp_path):
    async with Cluster(store.url, tmp_path) as made:
        yield made


@pytest_asyncio.fixture
async def store(tmp_path):
    """A running server of the default program; `tests/contract` covers the others."""
    async with EmbeddedServer(tmp_path / "store") as running:
        yield running


@pytest.fixture(scope="session")
def this_release(tmp_path_factory):
    """The release that is tested."""
    with running(Path.cwd(), tmp_path_factory.mktemp("forks") / "home") as release:
        yield release


@pytest.fixture(scope="session")
def forks(this_release):
    """Address of a server that starts agents quickly."""
    return this_release.forks


@pytest.fixture(scope="session")
def last_release(tmp_path_factory):
    """The last release, which agents of this one must work with."""
    home = tmp_path_factory.mktemp("last")
    with running(unpack(last_wheel(), home / "packages"), home / "home") as release:
        yield release


@pytest.fixture
def agents(store, tmp_path, monkeypatch, capsys, forks):
    made = Agents(store.url, tmp_path, monkeypatch, capsys, forks)
    yield made
    made.end()


@pytest_asyncio.fixture
async def walk(store, tmp_path, agents):
    walk = Walk(store, tmp_path, agents)
    yield walk
    await walk.aclose()

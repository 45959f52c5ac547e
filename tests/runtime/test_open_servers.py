"""`doctor` warns of servers that need no password. Loopback stands in for the network here."""

import asyncio
import ssl

import pytest

from peerupgrade.adapters.embedded.binary import find_server
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.runtime.operators.open_servers import check_password
from peerupgrade.runtime.visitor import Visitor
from tests.adapters.test_redis_py import agree
from tests.adapters.topologies import PASSWORD, link_to, port_of, sentinel, started
from tests.runtime.test_failovers import run
from tests.support.authority import own_authority
from tests.support.server import answering

pytestmark = pytest.mark.asyncio


@pytest.fixture
def _remote(monkeypatch):
    monkeypatch.setattr("peerupgrade.adapters.redis.url.is_loopback", lambda _: False)


async def warned(store, **access):
    """Return the subjects of the warnings about passwords."""
    visitor = Visitor(store, "default", needs_cluster=False, **access)
    await asyncio.to_thread(visitor.start_in_thread)
    try:
        findings = (await visitor.client().doctor()).findings
    finally:
        await asyncio.to_thread(visitor.stop_thread)
    assert not [one for one in findings if one.level == "error"]
    return [one.subject for one in findings if "password" in one.text]


async def test_loopback_needs_no_password(tmp_path):
    async with started(tmp_path, find_server()) as server:
        await run(server.url, "CONFIG", "SET", "requirepass", "")
        assert await warned(f"redis://127.0.0.1:{port_of(server)}") == []


@pytest.mark.usefixtures("_remote")
async def test_a_unix_socket_needs_no_password(tmp_path):
    async with EmbeddedServer(tmp_path) as server:
        assert await warned(server.url) == []


@pytest.mark.usefixtures("_remote")
async def test_the_server_is_asked_whatever_the_url_says(tmp_path):
    async with started(tmp_path, find_server()) as server:
        assert await warned(server.url) == []
        await run(server.url, "ACL", "SETUSER", "node", "on", ">own", "~*", "&*", "+@all")
        own = f"redis://node:own@127.0.0.1:{port_of(server)}"
        await run(own, "ACL", "SETUSER", "default", "nopass")
        assert await warned(own) == await warned(own.replace("node:own@", "")) == ["store"]
        await run(own, "ACL", "SETUSER", "default", "-@all")
        assert await warned(own) == []


@pytest.mark.usefixtures("_remote")
async def test_sentinels_and_lock_servers_are_named(tmp_path):
    binary = find_server()
    async with (
        started(tmp_path / "store", binary) as store,
        started(tmp_path / "lock", binary) as lock,
        started(tmp_path / "closed lock", binary) as closed_lock,
        sentinel(tmp_path / "open", binary, port_of(store)) as open_port,
        sentinel(tmp_path / "closed", binary, port_of(store), PASSWORD) as closed_port,
    ):
        await run(lock.url, "CONFIG", "SET", "requirepass", "")
        through = f"redis+sentinel://:{PASSWORD}@127.0.0.1:{{}}/main".format
        assert await warned(through(closed_port)) == []
        assert await warned(through(open_port)) == ["Sentinel"]
        locks = (f"redis://127.0.0.1:{port_of(lock)}", closed_lock.url)
        assert await warned(store.url, lock_servers=locks) == ["lock server 1"]


@pytest.mark.usefixtures("_remote")
@pytest.mark.parametrize("demand", [ssl.CERT_REQUIRED, ssl.CERT_OPTIONAL])
async def test_a_required_client_certificate_replaces_the_password(tmp_path, demand):
    tls, certificate = own_authority(tmp_path)
    tls.verify_mode = demand
    tls.load_verify_locations(certificate)
    files = f"ssl_ca_certs={certificate}&ssl_certfile={certificate}&ssl_keyfile={tmp_path}/key"
    async with answering(agree, ssl=tls) as port:
        link = link_to(f"rediss://localhost:{port}?{files}")
        found = await check_password("store", link, ("localhost", port))
        await asyncio.sleep(0.1)  # the server closes its end, too
    assert bool(found) == (demand == ssl.CERT_OPTIONAL)

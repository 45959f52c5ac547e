"""Only a clear answer of the store shows that no member uses a database."""

import asyncio
from functools import partial

import pytest
import pytest_asyncio

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.integrations.occupancy import generation_of, why_in_use

pytestmark = pytest.mark.asyncio

ask = partial(asyncio.to_thread, why_in_use)


@pytest_asyncio.fixture
async def store(tmp_path, monkeypatch):
    async with EmbeddedServer(tmp_path / "store", tcp=True) as server:
        monkeypatch.setenv("PEERUPGRADE_STORE", server.url)
        yield server


def member(store):
    return Node(
        Settings(
            name="n1", store=store.url, cluster="shop", ephemeral=True, changes=[], quarantine_s=0
        )
    )


async def test_a_database_is_in_use_until_the_last_member_has_left(store, monkeypatch):
    async with member(store) as node:
        used = {"shop": generation_of(node)}
        running = f"the cluster 'shop' is running on {node.settings.name}"
        assert await ask(used) == running
        assert await ask(used, node) == ""  # the command's own node
        assert await ask({}) == await ask({}, may_be_unrecorded=True) == ""
        monkeypatch.setenv("PEERUPGRADE_CLUSTER", "shop")
        assert await ask({}, may_be_unrecorded=True) == running
        monkeypatch.setenv("PEERUPGRADE_STANDALONE", "1")
        assert await ask(used) == running
        assert await ask({}, may_be_unrecorded=True) == ""
        monkeypatch.delenv("PEERUPGRADE_STANDALONE")
    assert await ask(used) == await ask({"shop": ""}) == ""


async def test_a_store_that_cannot_know_the_members_confirms_nothing(store, monkeypatch):
    assert "does not know it" in await ask({"shop": ""})
    async with member(store) as node:
        used = {"shop": generation_of(node)}
    assert "another cluster of that name" in await ask({"shop": "of another store"})
    await store.stop()
    assert "does not answer" in await ask(used)
    await store.start()
    assert "has restarted" in await ask(used)
    monkeypatch.delenv("PEERUPGRADE_STORE")
    assert "PEERUPGRADE_STORE is not set" in await ask(used)
    monkeypatch.setenv("PEERUPGRADE_STANDALONE", "1")
    assert await ask(used) == ""

"""What a node opens when it starts, and to which cluster it belongs."""

import asyncio
import os
import signal
from pathlib import Path

import pytest
from msgspec.structs import replace
from redis.asyncio import Redis

from peerupgrade import Node, Settings
from peerupgrade.adapters.disk import FileDisk
from peerupgrade.adapters.embedded import server
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.requests import ReadRecord
from peerupgrade.errors import ConfigError, RefusedError, UnavailableError
from peerupgrade.runtime.resources.connections import open_ports


async def is_new(**settings):
    async with open_ports(Settings(installed="1.0", gossip="", **settings)) as (ports, _):
        return ports.is_new_cluster


@pytest.mark.asyncio
async def test_a_cluster_is_new_until_a_node_has_saved_its_state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    assert await is_new(name="a")
    async with open_ports(Settings(name="b", installed="1.0", gossip="")) as (ports, _):
        ports.disk.save(PersistedState("token"))
    assert not await is_new(name="a")
    assert await is_new(name="a", cluster="other")


@pytest.mark.asyncio
async def test_a_foreign_store_may_belong_to_an_older_cluster(tmp_path):
    settings = {"name": "a", "state_dir": str(tmp_path)}
    assert await is_new(**settings)
    assert not await is_new(store="redis://127.0.0.1:1", **settings)


@pytest.fixture
def operate(tmp_path, monkeypatch):
    """Start a node with a persisted state, and return the acting version of its cluster."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    async def started(url="", **settings):
        given = {"installed": "1.0", "gossip": "", "quarantine_s": 0.1, "name": "a"} | settings
        async with Node(Settings(store=url, **given)) as node:
            return node.acting

    return started


@pytest.mark.asyncio
async def test_a_node_that_has_lost_its_store_does_not_begin_a_cluster(tmp_path, operate):
    async with EmbeddedServer(tmp_path / "a", tcp=True) as one:
        place = f"redis://{one.url.rpartition('@')[2]}"
        assert await operate(one.url) == "1.0"
        with pytest.raises(RefusedError, match=f"is in the store at {place}, but no store is") as e:
            await operate(installed="2.0")
        assert f"--moved-from {place}" in str(e.value)
        with pytest.raises(RefusedError, match="but no store is given"):
            await operate(installed="2.0", state_dir=str(tmp_path / "state/peerupgrade/default/a"))
        async with EmbeddedServer(tmp_path / "b", tcp=True) as other:
            with pytest.raises(RefusedError, match=f"at {place}, but the store at .* not have it"):
                await operate(other.url, installed="2.0")
            assert await operate(other.url, name="b") == "1.0"  # another cluster of this name
            with pytest.raises(RefusedError, match=f"at {place}, but the store at .* not have it"):
                await operate(other.url, installed="2.0")
        assert await operate(one.url) == "1.0"


@pytest.mark.asyncio
async def test_a_cluster_moves_on_purpose_without_its_data(tmp_path, operate):
    async with (
        EmbeddedServer(tmp_path / "a", tcp=True) as old,
        EmbeddedServer(tmp_path / "b", tcp=True) as new,
    ):
        for name in ("a", "b"):
            assert await operate(old.url, name=name, on_stop="stay") == "1.0"
        assert await operate(new.url, moved_from=old.url, installed="2.0", bake_s=600) == "1.0"
        assert await operate(new.url, name="b") == "1.0"  # the cluster is there now
        assert await operate(new.url) == "1.0"
        assert await operate(moved_from=new.url) == "1.0"  # to the shared server


@pytest.mark.asyncio
async def test_the_data_may_move_and_be_lost(tmp_path, operate):
    server = EmbeddedServer(tmp_path / "a", tcp=True)
    async with server:
        assert await operate(server.url) == "1.0"
        before = server.url
    async with EmbeddedServer(tmp_path / "a", tcp=True) as server:  # as from a backup
        assert server.url != before
        assert await operate(server.url) == "1.0"
        async with Redis.from_url(server.url) as client:
            await client.flushall()
        assert await operate(server.url, installed="2.0", bake_s=600) == "1.0"  # restored


@pytest.mark.asyncio
async def test_state_of_a_release_that_did_not_note_the_store_is_used(tmp_path, operate):
    async with EmbeddedServer(tmp_path / "a", tcp=True) as one:
        assert await operate(one.url) == "1.0"
    disk = FileDisk(tmp_path / "state/peerupgrade/default/a")
    disk.save(replace(disk.load(), store=""))
    disk.close()
    async with EmbeddedServer(tmp_path / "b", tcp=True) as other:
        assert await operate(other.url) == "1.0"


@pytest.mark.asyncio
async def test_the_server_of_a_node_starts_again_after_its_disk_was_full(tmp_path, monkeypatch):
    monkeypatch.setattr(server, "_CHECK_S", 0.01)
    settings = Settings(name="a", installed="1.0", gossip="", state_dir=tmp_path)
    async with open_ports(settings) as (ports, _):
        pid = int((tmp_path / "store" / "lock").read_text().split()[1])
        os.kill(pid, signal.SIGKILL)  # it also ends when it cannot write
        async with asyncio.timeout(20):
            while True:
                try:
                    await ports.store.call(ReadRecord())
                    break
                except UnavailableError:
                    await asyncio.sleep(0.01)


@pytest.mark.asyncio
async def test_a_user_without_a_home_directory_is_asked_for_another(monkeypatch):
    """Containers often run as a number that no user has."""
    monkeypatch.delenv("XDG_STATE_HOME", raising=False)
    monkeypatch.setattr(Path, "home", no_home)
    with pytest.raises(ConfigError, match=r"has no home directory .*: give a state_dir$"):
        await is_new(name="a")


def no_home():
    raise RuntimeError("Could not determine home directory.")

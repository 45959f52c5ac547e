"""What a node says when it has probably met the wrong cluster, or the wrong store."""

import asyncio
import re
import sys

import pytest

from peerupgrade import Node, RefusedError, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer


@pytest.mark.parametrize("changes", [[], ["invoices"]])
async def test_another_application_is_not_told_to_downgrade_the_cluster(cluster, changes):
    await cluster.start("shop", changes=["titles"], ephemeral=True)
    with pytest.raises(RefusedError, match="a name of its own") as refusal:
        await cluster.start("billing", changes=changes, ephemeral=True)
    assert not re.search("downgrade|rollback", str(refusal.value))


async def test_the_release_before_the_first_change_is_told_its_way_back(cluster):
    await cluster.start("old", changes=[], ephemeral=True)
    await cluster.start("new", changes=["titles"], ephemeral=True)
    await cluster.stop("old", leave=True)
    await cluster.advance(minutes=16)
    with pytest.raises(RefusedError, match=r"rollback 0 --yes.*a name of its own"):
        await cluster.start("old", changes=[], ephemeral=True)


@pytest.mark.asyncio
async def test_a_node_warns_if_it_forms_a_cluster_with_changes(tmp_path, caplog):
    async with EmbeddedServer(tmp_path / "elsewhere") as server:
        given = {"store": server.url, "ephemeral": True, "quarantine_s": 0}
        for name, changes in (("fresh", []), ("shop", ["cents"]), ("shop", ["cents"])):
            async with Node(Settings(cluster=name, changes=changes, **given)) as node:
                store = node.operations.core.config.store
    (warning,) = [text for text in caplog.messages if "forms the new cluster" in text]
    assert f"'shop' in the store at {store}" in warning


@pytest.mark.asyncio
async def test_a_refusal_in_a_local_cluster_names_start_over(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    async with Node(Settings(name="a", cluster="shop", installed="2.0", quarantine_s=0)):
        with pytest.raises(RefusedError, match="peerupgrade start-over --cluster shop"):
            async with Node(Settings(name="b", cluster="shop", installed="1.0")):
                pass


@pytest.mark.asyncio
async def test_the_way_back_in_a_local_cluster_can_be_pasted():
    old = Settings(name="b", cluster="shop", installed="1.0")
    async with Node(Settings(name="a", cluster="shop", installed="2.0", quarantine_s=0)) as new:
        await new.serve()
        with pytest.raises(RefusedError) as refusal:
            async with Node(old):
                pass
        words = re.search(r"peerupgrade downgrade [^;`]*", refusal.value.hint)[0].split()
        assert "--store" not in words
        command = await asyncio.create_subprocess_exec(sys.executable, "-m", *words)
        assert await command.wait() == 0
        async with Node(old) as node:
            assert not node.is_active("2.0")

"""What the guide promises about the rights of a Redis user, and about `on_acting_command`."""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys

import pytest

import peerupgrade
from peerupgrade.adapters.embedded.binary import find_server
from tests.adapters.topologies import cluster, port_of, sentinel, started
from tests.guide.blocks import blocks
from tests.support.operator_client import operator_client
from tests.support.servers import on_every_server
from tests.support.waiting import until_in_thread

COMMAND = (sys.executable, "-m", "peerupgrade")


@pytest.fixture
def environment(tmp_path):
    plain = {k: v for k, v in os.environ.items() if not k.startswith("PEERUPGRADE_")}
    (tmp_path / "run").mkdir(mode=0o700)
    return {
        **plain,
        "XDG_STATE_HOME": str(tmp_path / "state"),
        "XDG_RUNTIME_DIR": str(tmp_path / "run"),
    }


def test_the_acting_command_runs_before_the_node_operates(environment, tmp_path):
    told = tmp_path / "told"
    script = tmp_path / "told.sh"
    script.write_text(
        f'#!/bin/sh\ntest -e {told} || {{ touch {told}; echo "not yet" >&2; exit 3; }}\n'
        f'echo "$PEERUPGRADE_ACTING after ${{PEERUPGRADE_PREVIOUS:-nothing}}" >> {told}\n'
    )
    script.chmod(0o700)
    node = subprocess.Popen(
        [*COMMAND, "node", "--name", "a", "--installed", "1.0", "--on-acting-command", str(script)],
        env={**environment, "PEERUPGRADE_QUARANTINE_S": "0"},
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        assert asyncio.run(_reads(told, "1.0 after nothing\n"))
    finally:
        node.send_signal(signal.SIGTERM)
        _, errors = node.communicate(timeout=120)
    assert 'failed with status 3 and printed "not yet' in errors
    assert node.returncode == 0


async def _reads(path, text):
    await until_in_thread(lambda: path.exists() and path.read_text() == text)
    return True


def documented_rule():
    """The user of few rights, as the guide has it."""
    (rule,) = (one.text for one in blocks("store") if one.text.startswith("ACL SETUSER"))
    return rule


def node_for(store, directory):
    return peerupgrade.Node(
        peerupgrade.Settings(
            name="a",
            installed="1.0",
            store=store,
            state_dir=str(directory / "a"),
            quarantine_s=0,
        )
    )


@contextlib.asynccontextmanager
async def a_server(directory, binary):
    async with started(directory / "server", binary) as server:
        yield server, f"redis://{{}}@127.0.0.1:{port_of(server)}/1"


@contextlib.asynccontextmanager
async def a_server_with_a_sentinel(directory, binary):
    async with (
        started(directory / "server", binary) as server,
        sentinel(directory / "sentinel", binary, port_of(server), "") as port,
    ):
        yield server, f"redis+sentinel://{{}}@127.0.0.1:{port}/main/1"


@contextlib.asynccontextmanager
async def a_redis_cluster(directory, binary):
    async with cluster(directory, binary, [(0, 16383)]) as (server,):
        yield server, f"redis+cluster://{{}}@127.0.0.1:{port_of(server)}"


@on_every_server
@pytest.mark.parametrize("place", [a_server, a_server_with_a_sentinel, a_redis_cluster])
@pytest.mark.asyncio
async def test_the_documented_redis_user_has_enough_rights(tmp_path, binary, place):
    async with (
        asyncio.timeout(120),
        place(tmp_path, binary) as (server, url),
        operator_client(server.url) as admin,
    ):
        await admin.execute_command(*documented_rule().split())
        async with node_for(url.format("peerupgrade:password"), tmp_path) as node:
            notes = node.collection("notes")
            notes.format("1.0")
            await notes.put("monday", "buy milk", ttl_s=60)
            assert [record.value async for record in notes.scan()] == ["buy milk"]
            await notes.delete("monday")
            node.installed_changed("2.0")
            await node.wait_migrated("2.0")
            assert "error" not in {one.level for one in await node.operations.doctor()}
        denied = {one["object"] for one in await admin.acl_log()}
        assert denied <= {"client"}  # redis-py introduces itself, which Redis 6.2 has no right for


@pytest.mark.asyncio
@pytest.mark.parametrize("missing", ["+@write", "+@scripting", "~pu:*", "+time"])
async def test_a_missing_right_ends_the_start_with_a_remedy(tmp_path, missing):
    async with (
        asyncio.timeout(120),
        a_server(tmp_path, find_server()) as (server, url),
        operator_client(server.url) as admin,
    ):
        await admin.execute_command(*documented_rule().replace(missing, "").split())
        with pytest.raises(peerupgrade.ConfigError, match="peerupgrade guide store"):
            await node_for(url.format("peerupgrade:password"), tmp_path).__aenter__()

"""Kvrocks, a real server that is anonymous, can be the store."""

import socket
import subprocess
from types import SimpleNamespace

import pytest

from tests.runtime.collections.conftest import Cluster, register_1, register_2
from tests.support.programs import program
from tests.support.waiting import wait_until


@pytest.fixture
def kvrocks(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(address) == 0

    options = ("--bind", address[0], "--port", str(address[1]), "--dir", tmp_path / "store")
    with subprocess.Popen([program("kvrocks"), *options]) as server:
        try:
            wait_until(listens)
            yield SimpleNamespace(url="redis://{}:{}".format(*address))
        finally:
            server.kill()


@pytest.mark.trial
@pytest.mark.asyncio
async def test_an_upgrade_converts_all_shared_data(kvrocks, tmp_path):
    cluster = Cluster(kvrocks, tmp_path)
    try:
        for name in "ab":
            node = await cluster.start(name, "1.0", register_1)
        for number in range(1000):
            await node.collection("notes").put(str(number), "text")
        for name in "ab":
            await cluster.stop(name)
            node = await cluster.start(name, "2.0", register_2)
        await cluster.data_is("2.0")
        assert [note.format async for note in node.collection("notes").scan()] == ["2.0"] * 1000
        (flaw,) = [one for one in await node.operations.doctor() if one.level != "ok"]
        assert "it is anonymous" in flaw.text
    finally:
        await cluster.aclose()

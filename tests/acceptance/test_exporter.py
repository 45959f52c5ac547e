"""`exporter` reports on a cluster through every outage, and lets nobody change it."""

import os
import signal

import aiohttp
import psutil
import pytest
import redis

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.api.discovery import find
from peerupgrade.api.endpoints import ENDPOINTS
from peerupgrade.cli import main
from peerupgrade.errors import ExitCode
from tests.support.exporter import Exporter, container, samples_in
from tests.support.ports import free_port
from tests.support.waiting import eventually

PASSWORD, TOKEN = "the-password-of-the-store", "the-token-of-prometheus"


def store_in(folder, **options):
    return EmbeddedServer(
        folder / "store", tcp=True, port=free_port(), password=PASSWORD, **options
    )


@pytest.mark.asyncio
async def test_it_outlasts_its_store_and_its_cluster(tmp_path):
    async with store_in(tmp_path, persistent=False) as store:
        url = store.url
        await store.stop()
        async with Exporter(tmp_path).running(url) as exporter:
            await exporter.wait_for("store_answers", value=0)
            for change in "titles", "cents":  # the second cluster is new to the wiped store
                await store.start()
                empty = await exporter.wait_for("store_answers")
                assert not {"cluster_info", "master_present"} & {key[0] for key in empty}
                assert empty["verdict", "well"] == 0
                async with container(url, change):
                    found = await exporter.wait_for("verdict", "well")
                    assert found["cluster_info", change, change] == found["master_present",] == 1
                    assert found["members", "serving"] == 1  # the exporter has not joined
                    assert not [key for key in found if key[0].startswith("node_")]
                    store_pid = store.pid
                    os.kill(store_pid, signal.SIGSTOP)
                    try:
                        await exporter.wait_for("store_answers", value=0)
                    finally:
                        os.kill(store_pid, signal.SIGCONT)
                    await exporter.wait_for("verdict", "well")
                scaled_to_zero = await exporter.wait_for("members", "serving", value=0)
                assert ("master_present",) not in scaled_to_zero
                await store.kill()
                assert (await exporter.wait_for("store_answers", value=0))["verdict", "well"] == 0
            assert PASSWORD not in (await exporter.request("/metrics"))[1]
            exporter.signal(signal.SIGTERM)
            assert await exporter.process.wait() == 0
    assert PASSWORD not in exporter.text()
    assert "Traceback" not in exporter.text()


@pytest.mark.asyncio
async def test_it_offers_only_metrics_and_writes_nothing(tmp_path):
    (tmp_path / "token").write_text(TOKEN)
    async with store_in(tmp_path) as store:
        async with container(store.url, "titles"):
            pass
        with redis.Redis.from_url(store.url) as client:
            changes = client.info()["rdb_changes_since_last_save"]
            async with Exporter(tmp_path).running(store.url, "--token-file", "token") as exporter:
                assert (await exporter.request("/metrics"))[0] == 401
                exporter.headers = {"Authorization": f"Bearer {TOKEN}"}
                await exporter.wait_for("cluster_info", "titles", "titles")
                for endpoint in ENDPOINTS:
                    status, _ = await exporter.request(endpoint.path, endpoint.method)
                    is_served = endpoint.path in ("/metrics", "/livez", "/readyz")
                    assert status == (200 if is_served else 404), endpoint.path
                listening = psutil.Process(exporter.process.pid).net_connections()
                assert len([one for one in listening if not one.raddr]) == 1
                assert not find()
            assert client.info()["rdb_changes_since_last_save"] == changes
    assert TOKEN not in exporter.text()


@pytest.mark.asyncio
@pytest.mark.parametrize(("options", "status"), [((), 403), (("--public",), 200)])
async def test_public_metrics_are_served_under_any_host_name(tmp_path, options, status):
    async with store_in(tmp_path) as store, Exporter(tmp_path).running(store.url, *options) as one:
        one.headers = {"Host": "myapp-metrics:8008"}
        assert (await one.request("/metrics"))[0] == status


@pytest.mark.asyncio
async def test_a_wrong_password_is_reported_but_not_shown(tmp_path):
    async with store_in(tmp_path) as store:
        wrong = store.url.replace(PASSWORD, "a-mistyped-password")
        exporter = Exporter(tmp_path)
        with pytest.raises(AssertionError, match="password"):
            async with exporter.running(wrong):
                pass
    assert exporter.status == ExitCode.USAGE
    assert "a-mistyped-password" not in exporter.text()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ([], "no store is given"),
        (["--listen", "0.0.0.0:8009"], "add --token-file FILE, or --public"),
        (["--listen", "8009"], "give HOST:PORT"),
        (["--public", "--token-file", "token"], "are alternatives"),
        (["--token-file", "missing"], "missing"),
    ],
)
def test_wrong_options_are_refused(options, message, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main(["exporter", *options]) == ExitCode.USAGE
    assert message in capsys.readouterr().err


@pytest.mark.asyncio
async def test_an_observer_exports_the_blockers(tmp_path):
    listen = f"127.0.0.1:{free_port()}"
    async with (
        store_in(tmp_path) as store,
        container(store.url, "titles"),
        container(store.url, "titles", "cents"),
        container(store.url, "titles", "cents", observer=True, listen=listen) as observer,
    ):
        url = await observer.serve()

        async def waiting():
            async with aiohttp.request("GET", f"{url}/metrics") as response:
                found = samples_in(await response.text())
            return found if found["verdict", "waiting"] else None

        found = await eventually(waiting)
    assert ("blocker_age_seconds", "older_version") in found
    assert (found["node_master",], found["master_present",]) == (0, 1)
    assert ("members", "serving") not in found

"""A real Prometheus with the shipped alerts scrapes an exporter beside ephemeral nodes."""

import os
import re
import shutil
from contextlib import AsyncExitStack, asynccontextmanager

import aiohttp
import pytest
import yaml

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.probing import Probing
from peerupgrade.testing.child import Child
from tests.guide.blocks import blocks
from tests.guide.templates.test_monitoring import ALERTS
from tests.support.exporter import Exporter, container
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.trial(ci=True),
    pytest.mark.skipif(not shutil.which("prometheus"), reason="apt install prometheus"),
]

PATIENCE_S = 4  # replaces every duration for which an alert waits


def impatient(rules):
    rules = re.sub(r"for: \d+[mh]", f"for: {PATIENCE_S}s", rules)
    return re.sub(r"> \d{4,}", f"> {PATIENCE_S}", rules)  # ages of an hour and more


class Prometheus:
    def __init__(self):
        self.address, self._expected = f"127.0.0.1:{free_port()}", set()

    @asynccontextmanager
    async def running(self, folder, target):
        """Run with the configuration that the guide shows."""
        (shown,) = (one.text for one in blocks("errors") if "scrape_configs" in one.text)
        config = yaml.safe_load(shown.replace("127.0.0.1:8009", target))
        config["global"] = {"scrape_interval": "500ms", "evaluation_interval": "500ms"}
        (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
        (folder / "alerts.yaml").write_text(impatient(ALERTS.read_text()))
        child = Child("prometheus", folder / "prometheus.log")
        options = ("--config.file=prometheus.yml", "--storage.tsdb.path=series")
        argv = ("prometheus", *options, f"--web.listen-address={self.address}")
        await child.launch(argv, os.environ, folder)
        try:
            yield self
        finally:
            await child.kill()

    async def query(self, expression):
        url = f"http://{self.address}/api/v1/query"
        try:
            async with aiohttp.request("GET", url, params={"query": expression}) as response:
                return [one["metric"] for one in (await response.json())["data"]["result"]]
        except aiohttp.ClientError:  # it is still starting
            return []

    async def expect(self, condition, *alerts):
        """Wait until a condition has outlasted every alert's patience, and these alerts fire.

        No others may have fired since the first scrape, except those that were expected earlier.
        """
        lasted = f"min_over_time(({condition} or vector(0))[{PATIENCE_S + 2}s:500ms]) == 1"

        async def is_reached():
            firing = await self.query('ALERTS{alertstate="firing"}')
            return await self.query(lasted) and {one["alertname"] for one in firing} == {*alerts}

        await eventually(is_reached)
        self._expected.update(alerts)
        # Before its first scrape, Prometheus rightly finds that nothing answers.
        ever = await self.query('last_over_time(ALERTS{alertstate="firing",job="shop"}[1h])')
        assert {one["alertname"] for one in ever} == self._expected


def verdict(state):
    return f'max(peerupgrade_verdict{{state=~"{state}"}})'


async def test_the_right_alert_fires_and_no_other(tmp_path):
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        store = await enter(EmbeddedServer(tmp_path / "store", tcp=True))
        old = await enter(container(store.url, "titles"))
        exporter = await enter(Exporter(tmp_path).running(store.url))
        prometheus = await enter(Prometheus().running(tmp_path, exporter.address))
        await prometheus.expect(verdict("well"))

        # The platform deploys a release, but forgets one process.
        faults = []
        new = container(store.url, "titles", "cents")

        new.on_health(lambda: not faults, Probing(interval_s=0.2))
        await enter(new)
        await prometheus.expect(verdict("waiting"), "UpgradeWaits")

        await old.stop()  # the bake time begins
        await prometheus.expect(verdict("in_progress"))

        await new.operations.submit(SetHold("ann", "month end"))
        await prometheus.expect("count(peerupgrade_age_seconds{what='hold'})", "HoldForgotten")
        await new.operations.submit(ReleaseHold("ann"))

        faults.append("no database")
        await prometheus.expect(verdict("degraded|action_needed"), "ActionNeeded")

        await store.kill()
        await prometheus.expect("1 - max(peerupgrade_store_answers)", "StoreDoesNotAnswer")

        await exporter.kill()
        await prometheus.expect("1 - max(up)", "ExporterDown")
        await new.kill()

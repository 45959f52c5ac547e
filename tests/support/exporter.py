"""The real command `exporter`, and ephemeral nodes for it to look at."""

import os
import sys
from contextlib import asynccontextmanager

import aiohttp
from prometheus_client.parser import text_string_to_metric_families

import peerupgrade
from peerupgrade.testing.child import Child
from tests.support.ports import free_port
from tests.support.waiting import eventually


class Exporter(Child):
    """One exporter process. It is given its store as a container would be."""

    def __init__(self, folder):
        super().__init__("exporter", folder / "exporter.log")
        self.address, self.headers = f"127.0.0.1:{free_port()}", {}

    @asynccontextmanager
    async def running(self, store, *options):
        argv = (sys.executable, "-m", "peerupgrade", "exporter", "--listen", self.address, *options)
        variables = {**os.environ, "PEERUPGRADE_STORE": store, "PEERUPGRADE_CLUSTER": "shop"}
        await self.launch(argv, variables, self.log.parent)
        try:
            await eventually(self._is_ready)
            yield self
        finally:
            await self.kill()

    async def _is_ready(self):
        assert self.is_running, self.text()
        try:
            return (await self.request("/readyz"))[0] == 200
        except aiohttp.ClientError:
            return False

    async def request(self, path, method="GET"):
        """Return the status and the text of a response."""
        url = f"http://{self.address}{path}"
        async with aiohttp.request(method, url, headers=self.headers) as response:
            return response.status, await response.text()

    async def scrape(self):
        status, text = await self.request("/metrics")
        assert status == 200, text
        return samples_in(text)

    async def wait_for(self, *key, value=1):
        """Wait until a sample has a value, and return all samples of that scrape."""

        async def has_value():
            found = await self.scrape()
            return found if found.get(key) == value else None

        return await eventually(has_value)


def samples_in(text):
    """Return the values by their metric's name without the prefix, followed by its labels."""
    return {
        (sample.name.removeprefix("peerupgrade_"), *sample.labels.values()): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def container(store, *changes, **settings):
    """Return a node such as a container or a Celery worker has."""
    common = {"cluster": "shop", "ephemeral": True, "quarantine_s": 0.0}
    return peerupgrade.Node(
        peerupgrade.Settings(store=store, changes=changes, **common, **settings)
    )

"""A Celery worker of the last release shares its backlog and a bake time with this release."""

import asyncio
import signal

import pytest

from peerupgrade.core.data.open_jobs import backlog_count
from peerupgrade.core.messages.requests import CountJobs
from tests.contract.stage import RedisSide
from tests.integrations.test_celery import EXAMPLE, send, shop_in
from tests.support.releases import last_wheel, unpack
from tests.support.waiting import eventually, until

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.trial,
    # Celery's client leaves its connections to the collector.
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
]


@pytest.mark.parametrize("master", ["last release", "this release"])
async def test_both_releases_finish_and_await_the_same_jobs(tmp_path, master):
    path = {"PYTHONPATH": f"{unpack(last_wheel(), tmp_path / 'package')}:{EXAMPLE}"}

    async def worker(installed):
        words = ("-m", "celery", "-A", "orders", "worker", "-c", "1", "-l", "info")
        child = await shop.python(*words, installed=installed, variables=path, bake_s=3)
        await until(lambda: " ready." in child.text() or not child.is_running)
        assert last_wheel().parent.name in await shop.ask("members", "--json")
        return child

    async def until_counted(jobs):
        async def is_so():
            count = backlog_count(await store.call(CountJobs("jobs")))
            return count.is_exact and sum(group.open for group in count.groups) == jobs

        await eventually(is_so)

    async with shop_in(tmp_path) as shop:
        store = RedisSide(shop.direct, "shop").store
        shop.stack.push_async_callback(store.aclose)
        old, app = await worker("1"), await shop.sender("1", bake_s=3)
        for job, awaited in ("quick", ""), ("slow", "go on"):
            await send(app, "charge", job, 1, True, awaited)
        await until(lambda: len(shop.lines("slow")) > 1)
        await until_counted(1)

        await asyncio.to_thread(app.node.stop_thread)
        if master == "this release":
            app = await shop.sender("2", bake_s=3)
        old.signal(signal.SIGTERM)
        assert await old.process.wait() == 0
        await worker("2")
        if master == "last release":
            app = await shop.sender("2", bake_s=3)
        await until(lambda: app.node.is_active("2"))
        await until(lambda: app.node.status().record.is_settled)
        assert (app.node.status().record.master == app.node.settings.name) == (
            master == "this release"
        )
        await asyncio.sleep(2)
        assert str(app.node.status().record.data) == "1"
        (tmp_path / "go on").touch()
        await until_counted(0)
        await until(lambda: str(app.node.status().record.data) == "2")

"""Generated histories of real Celery workers, in which no job is lost or miscounted.

A *job* here is a task, a chain or a task that keeps retrying. Jobs are sent through deploys,
rollbacks, stalls and outages of the store, and killed workers. Three things must hold:

- Every job is done in the end.
- The backlog counts each open job at every moment. A job that was sent while the store was away
  must be counted once the store is back.
- No record is left in the end, unless a killed worker has had its task.

`HISTORY_SEEDS=7,8` runs other histories.
"""

import asyncio
import json
import os
import signal
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from random import Random

import pytest
from celery import chain, signals
from redis import Redis

from peerupgrade.core.data.open_jobs import backlog_count
from peerupgrade.core.messages.requests import CountJobs, Scan
from peerupgrade.integrations.job_records import LATE, VERSION
from tests.contract.stage import RedisSide
from tests.integrations.test_celery import shop_in
from tests.support.rabbitmq import rabbitmq
from tests.support.waiting import eventually, until

pytestmark = [
    pytest.mark.asyncio,
    # Celery's client leaves its connections to the collector.
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
]

SEEDS = [int(seed) for seed in os.environ.get("HISTORY_SEEDS", "1,2").split(",")]
IN_CI = pytest.mark.trial(ci=True)
FAULTS = ("stall", "outage", "kill")


@dataclass
class Job:
    version: str
    is_recorded: bool  # whether the count must have it by now


class History:
    def __init__(self, shop, store, seed):
        self.shop, self.store, self.rng = shop, store, Random(seed)
        self.jobs, self.workers, self.killed = {}, {}, set()
        self.app, self.release, self.era, self.counts = None, "", 0, 0

    def attempts(self):
        *lines, _unfinished = (self.shop.home / "seen").read_text().split("\n")
        return [json.loads(line) for line in lines]

    def open_jobs(self):
        return self.jobs.keys() - {one["key"] for one in self.attempts() if one["is_done"]}

    async def uncounted(self, names):
        """Return how many of these jobs the count lacks, although they outlast it, by version."""
        count = backlog_count(await self.store.call(CountJobs("jobs")))
        assert count.is_exact
        lacking = Counter(self.jobs[name].version for name in names & self.open_jobs())
        for group in count.groups:
            lacking[group.version] -= group.open
        return +lacking

    async def keep_counting(self):
        while True:
            recorded = {name for name, job in self.jobs.items() if job.is_recorded}
            assert not await self.uncounted(recorded)
            self.counts += 1
            await asyncio.sleep(0.05)

    # --- sending ----------------------------------------------------------------------------------

    def _send_one(self, name):
        headers, app = {}, self.app
        with app.node.guard_sync():
            forms = [("charge", {"euros": 1})]
            if app.node.is_active("2", fallback=False):
                forms = [("charge", {"cents": 100})]
            if app.node.settings.installed == "2":  # it has forgotten the gate for this task
                forms.append(("export", {}))
            task, arguments = self.rng.choice(forms)
            # Some jobs keep retrying until the next event is over, and some until a later one.
            awaited = self.rng.choice(["", "", f"era {self.era + 1}", f"era {self.era + 3}"])
            steps = [{"is_last": False}] * self.rng.choice([0, 0, 2, 8]) + [{"until": awaited}]
            tasks = [app.signature(task, [name], arguments | one, immutable=True) for one in steps]
            tasks[0].set(countdown=self.rng.choice([None, None, 2]))

            def note(**sent):
                headers.update(sent["headers"])

            signals.after_task_publish.connect(note)
            chain(*tasks, app=app).apply_async(ignore_result=True)
            signals.after_task_publish.disconnect(note)
        return Job(headers[VERSION], LATE not in headers)

    async def send(self):
        for _ in range(self.rng.randint(3, 8)):
            name = f"job {len(self.jobs)}"
            self.jobs[name] = await asyncio.to_thread(self._send_one, name)

    def begin_era(self):
        self.era += 1
        (self.shop.home / f"era {self.era}").touch()

    # --- events -----------------------------------------------------------------------------------

    async def start_worker(self):
        name = f"w{len(self.shop.children)}@test"
        words = f"-m celery -A orders worker -c 2 -l info -n {name} --without-mingle"
        child = await self.shop.python(*words.split(), "--without-gossip", installed=self.release)
        await until(lambda: " ready." in child.text() or not child.is_running)
        assert child.is_running
        self.workers[name] = child

    async def install(self, release):
        """Replace the sender and the worker, with jobs before and after each step."""
        self.release, earlier = release, list(self.workers)
        if self.app is not None:
            await self.send()
            await asyncio.to_thread(self.app.node.stop_thread)
        self.app = await self.shop.sender(release)
        await self.send()
        await self.start_worker()
        await self.send()
        for name in earlier:
            child = self.workers.pop(name)
            child.signal(signal.SIGTERM)
            assert await child.process.wait() == 0

    async def deploy(self):
        await self.install("2")
        await self.shop.ask("release")
        await until(lambda: self.app.node.is_active("2"))

    async def rollback(self):
        """Go back without waiting, so that the old worker meets jobs that it cannot run."""
        await self.shop.ask("rollback", "1", "--yes")
        await until(lambda: not self.app.node.is_active("2"))
        await self.install("1")

    async def stall(self):
        await self._without_store(self.shop.link.hold)

    async def outage(self):
        await self._without_store(self.shop.link.refuse)

    async def _without_store(self, break_link):
        break_link()
        await self.send()
        self.begin_era()  # jobs end, too
        await asyncio.sleep(self.rng.uniform(1, 4))
        self.shop.link.heal()

        async def are_all_counted():
            return not await self.uncounted(set(self.jobs))

        await eventually(are_all_counted)
        await until(lambda: self.app.node.status().record.is_settled)

    async def kill(self):
        name, child = self.workers.popitem()
        self.killed.add(name)
        # On Redis, Celery loses a task if its worker dies between fetching and noting it.
        for _ in range(50):
            os.killpg(child.process.pid, signal.SIGSTOP)
            await asyncio.sleep(0.1)
            if await asyncio.to_thread(self._has_broker_all_jobs):
                break
            os.killpg(child.process.pid, signal.SIGCONT)
            await asyncio.sleep(0.1)
        await child.end_all(grace_s=0)
        await self.send()
        await self.start_worker()

    def _has_broker_all_jobs(self):
        if not self.shop.broker.startswith("redis"):
            return True
        with Redis.from_url(self.shop.broker, decode_responses=True) as broker:
            messages = " ".join([*broker.lrange("celery", 0, -1), *broker.hvals("unacked")])
        return all(repr(name) in messages for name in self.open_jobs())

    def _restore_unacknowledged(self):
        """Do what a worker on Redis does only every 100 seconds."""
        with self.app.connection(transport_options={"visibility_timeout": 5}) as connection:
            connection.default_channel.qos.restore_visible(num=1000, interval=1)

    # --- the whole --------------------------------------------------------------------------------

    async def run(self):
        await self.install("1")
        changes = ["deploy", "rollback", "deploy"]
        events = [*FAULTS, self.rng.choice(FAULTS), *changes]
        self.rng.shuffle(events)
        in_order = iter(changes)
        for event in [one if one in FAULTS else next(in_order) for one in events]:
            print("event:", event)
            await self.send()
            await getattr(self, event)()
            self.begin_era()
        for _ in range(3):
            self.begin_era()
        await self.finish_jobs()

    async def finish_jobs(self):
        async def are_done():
            if self.shop.broker.startswith("redis"):
                await asyncio.to_thread(self._restore_unacknowledged)
            return not self.open_jobs()

        with suppress(TimeoutError):
            await eventually(are_done, interval_s=1)
        assert self.open_jobs() == set()

    async def has_no_orphans(self):
        page = await self.store.call(Scan("jobs", "0", 10_000))
        attempts = self.attempts()
        finished = {one["record"] for one in attempts}
        excused = {one["record"] for one in attempts if one["worker"] in self.killed}
        # A killed worker may also have recorded the next task of a chain, without sending it.
        unsent = [key for key, _ in page.documents if key not in finished]
        orphans = {key for key, _ in page.documents} & (finished - excused)
        return not orphans and len(unsent) <= 2 * len(self.killed)


@pytest.mark.parametrize(
    ("broker", "seed"),
    [
        pytest.param(
            broker, seed, marks=IN_CI if (broker, seed) == ("Redis", 1) else pytest.mark.trial
        )
        for broker in ("Redis", "RabbitMQ")
        for seed in SEEDS
    ],
)
async def test_no_job_is_lost_or_miscounted(tmp_path, broker, seed):
    async with shop_in(tmp_path) as shop:
        if broker == "RabbitMQ":
            shop.broker = await shop.stack.enter_async_context(rabbitmq(tmp_path / "rabbitmq"))
        side = RedisSide(shop.direct, "shop")
        shop.stack.push_async_callback(side.store.aclose)
        history = History(shop, side.store, seed)
        async with asyncio.TaskGroup() as tasks:
            counting = tasks.create_task(history.keep_counting())
            await history.run()
            counting.cancel()
        await eventually(history.has_no_orphans)
        assert history.counts > len(history.jobs) > 0

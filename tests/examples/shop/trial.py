"""Five nodes of the shop are upgraded under load, while their masters are killed.

python -m tests.examples.shop.trial --kills 100

Each client owns a customer. It reads after every write, from any node, and expects exactly what it
has written. Like a load balancer, it asks the next node if one does not answer.
"""

import argparse
import asyncio
import multiprocessing
import os
import random
import tempfile
import uuid
from collections import Counter
from pathlib import Path

import aiohttp
from sqlalchemy import NullPool, create_engine, inspect, text

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.ports import free_port
from tests.support.postgres import postgres

NODES = ("n1", "n2", "n3", "n4", "n5")
CLIENTS = 4
THINK_S = 0.05
CUSTOMERS = 1500
ANSWER_S = 120.0
TABLES = f"""
CREATE TABLE customers (id int PRIMARY KEY, balance text NOT NULL, address text NOT NULL);
CREATE TABLE payments (key text PRIMARY KEY, customer int, cents int);
INSERT INTO customers SELECT n, '1.00', 'street ' || n FROM generate_series(1, {CUSTOMERS}) n;
"""
# Processes are forked from one that has imported everything, so they start in a moment.
_processes = multiprocessing.get_context("forkserver")
_processes.set_forkserver_preload(["tests.examples.shop.preloaded"])


def serve(environment, port):
    """Run one node; its module reads the environment."""
    os.environ.update(environment)
    import uvicorn

    from tests.examples.shop import shop

    uvicorn.run(shop.app, port=port, log_level="error", timeout_graceful_shutdown=5)


class Shop:
    """The nodes, and what a load balancer in front of them does."""

    def __init__(self, database, store, directory):
        self.directory = directory
        self.slow = directory / "slow"
        self.slow.touch()
        self.environment = {
            "SHOP_DATABASE": database,
            "SHOP_STORE": store,
            "SHOP_SLOW": str(self.slow),
        }
        self.ports = {name: free_port() for name in NODES}
        self.processes, self.installed = {}, {}
        self.requests = Counter()

    def start(self, name, installed):
        environment = {
            **self.environment,
            "SHOP_NAME": name,
            "SHOP_INSTALLED": installed,
            "SHOP_STATE": str(self.directory / name),
        }
        self.installed[name] = installed
        self.processes[name] = _processes.Process(
            target=serve, args=(environment, self.ports[name]), daemon=True
        )
        self.processes[name].start()

    async def install(self, name, version):
        """Stop a node as an operator does, and start it with another release."""
        self.processes[name].terminate()
        await asyncio.to_thread(self.processes[name].join)
        self.start(name, version)
        await self.until(lambda states: name in states)

    async def kill(self, name):
        """Kill a node, and start it again."""
        self.processes[name].kill()
        await asyncio.to_thread(self.processes[name].join)
        self.start(name, self.installed[name])

    async def states(self):
        """Return the state of each node that answers."""

        async def ask(name):
            url = f"http://127.0.0.1:{self.ports[name]}/node"
            try:
                async with self.session.get(url) as answer:
                    return name, await answer.json()
            except aiohttp.ClientError:
                return name, None

        return {name: one for name, one in await asyncio.gather(*map(ask, NODES)) if one}

    async def until(self, reached, timeout_s=120):
        """Wait for a condition on the states of the nodes, and return them."""
        async with asyncio.timeout(timeout_s):
            while not reached(states := await self.states()):
                await asyncio.sleep(0.1)
            return states

    async def request(self, method, path, **parameters):
        """Send a request to any node, or to the next one if that does not serve."""
        ports = random.sample(list(self.ports.values()), len(self.ports))
        async with asyncio.timeout(ANSWER_S):
            while True:
                ports = ports[1:] + ports[:1]
                url = f"http://127.0.0.1:{ports[0]}{path}"
                try:
                    async with self.session.request(method, url, params=parameters) as answer:
                        if answer.status != 503:
                            self.requests[answer.status] += 1
                            assert answer.status == 200, (path, await answer.text())
                            return await answer.json()
                except aiohttp.ClientError:
                    pass
                await asyncio.sleep(0.01)

    async def shop_as(self, customer, ended):
        """Pay, move and read as one customer."""
        cents, address = 100, f"street {customer}"
        while not ended.is_set():
            await asyncio.sleep(THINK_S)
            amount = random.randint(1, 500)
            key = str(uuid.uuid4())
            await self.request("PUT", f"/payments/{key}", customer=customer, cents=amount)
            cents += amount
            if random.random() < 0.5:
                address = f"road {random.random()}"
                await self.request("PUT", f"/customers/{customer}/address", address=address)
            found = await self.request("GET", f"/customers/{customer}")
            assert found == [cents, address], f"customer {customer}: {found}, not {cents, address}"


async def upgrade(shop, kills):
    """Upgrade all nodes, take one back in between, and kill the masters."""
    for name in NODES:
        await shop.install(name, "2.0")
    await shop.install("n1", "1.0")  # the expansion has begun, and does not disturb it
    states = await shop.until(lambda states: len(states) == len(NODES))
    assert {state["acting"] for state in states.values()} == {"1.0"}
    await shop.install("n1", "2.0")
    phases = Counter()
    for number in range(kills):
        if number == kills * 2 // 3:  # the others die during the raise, the contraction and later
            shop.slow.unlink()
        states = await shop.until(lambda now: any(one["master"] for one in now.values()))
        master = next(name for name, one in states.items() if one["master"])
        phases[f"acting {states[master]['acting']}, data {states[master]['data']}"] += 1
        await shop.kill(master)
        await shop.until(lambda states: len(states) == len(NODES))
        await asyncio.sleep(random.random())
    await shop.until(
        lambda now: len(now) == len(NODES) and all(one["data"] == "2.0" for one in now.values())
    )
    return phases


async def run(kills):
    """Run the trial, and return the requests by status and the kills by phase."""
    with postgres() as database, tempfile.TemporaryDirectory() as directory:
        engine = create_engine(database, poolclass=NullPool)
        with engine.begin() as connection:
            connection.execute(text(TABLES))
        async with (
            EmbeddedServer(Path(directory) / "store") as store,
            aiohttp.ClientSession() as session,
        ):
            shop = Shop(database, store.url, Path(directory))
            shop.session = session
            ended = asyncio.Event()
            try:
                for name in NODES:
                    shop.start(name, "1.0")
                await shop.until(lambda states: len(states) == len(NODES))
                async with asyncio.TaskGroup() as group:
                    for customer in range(1, CLIENTS + 1):
                        group.create_task(shop.shop_as(customer * 17, ended))
                    phases = await upgrade(shop, kills)
                    ended.set()
            finally:
                for process in shop.processes.values():
                    process.kill()
                    process.join()
        check(engine)
        return shop.requests, phases


def check(engine):
    """Check that the old columns are gone, and that every balance equals its payments."""
    assert [one["name"] for one in inspect(engine).get_columns("customers")] == ["id", "cents"]
    wrong = """
        SELECT count(*) FROM customers LEFT JOIN addresses ON customer = id
        WHERE text IS NULL OR cents IS DISTINCT FROM
            100 + (SELECT coalesce(sum(cents), 0) FROM payments WHERE payments.customer = id)
    """
    with engine.connect() as connection:
        assert connection.scalar(text(wrong)) == 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=10)
    requests, phases = asyncio.run(run(parser.parse_args().kills))
    print(f"requests by status: {dict(requests)}")
    print(f"masters killed: {dict(phases)}")

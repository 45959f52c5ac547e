"""A Celery worker that starts its node in `worker_init`, as an earlier guide advised."""

import sys

import pytest

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.testing.child import Child
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio

RECIPE = """
from celery.signals import worker_init


@worker_init.connect
def start_node(**_: object) -> None:
    try:
        from cluster import node

        node.start_in_thread()
    except Exception as error:
        raise SystemExit(f"This worker cannot join the cluster: {error}") from error
"""
CHOSEN = {"PEERUPGRADE_CLUSTER": "shop"}  # an agent of an earlier test may have set that variable
CLUSTER = """
from peerupgrade import Node, Settings

node = Node(Settings.from_env(cluster="shop", ephemeral=True))
"""
TASKS = """
import celery_member
from celery import Celery
from celery.signals import worker_ready
from cluster import node

app = Celery(broker="memory://")


@app.task
@node.guard_sync()
def greet():
    print(f"has worked at {node.acting}")


@worker_ready.connect
def send(**_):
    greet.delay()
"""


@pytest.mark.parametrize(("installed", "works"), [("2.0", True), ("1.0", False)])
async def test_a_worker_takes_tasks_only_if_it_is_admitted(tmp_path, installed, works):
    for name, text in {
        "celery_member.py": RECIPE,
        "cluster.py": CLUSTER,
        "tasks.py": TASKS,
    }.items():
        (tmp_path / name).write_text(text)
    worker = Child("worker", tmp_path / "log")
    async with EmbeddedServer(tmp_path / "store") as store:
        common = {"cluster": "shop", "ephemeral": True, "quarantine_s": 0.0}
        async with Node(Settings(store=store.url, installed="2.0", **common)):
            await worker.launch(
                [sys.executable, "-m", "celery", "-A", "tasks", "worker", "--concurrency=1"],
                {"PEERUPGRADE_STORE": store.url, "PEERUPGRADE_INSTALLED": installed, **CHOSEN},
                tmp_path,
            )
            try:
                await until(lambda: not worker.is_running or "has worked" in worker.text())
                status = worker.status
            finally:
                await worker.end_all(grace_s=0)
    expected = (None, "has worked at 2.0") if works else (1, "cannot join the cluster")
    assert (status, expected[1] in worker.text()) == (expected[0], True), worker.text()

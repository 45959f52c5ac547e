"""A Celery application in two releases, whose jobs note each step in the file `seen`.

Release 2 adds the argument `cents`, and the task `export`. Tasks are acknowledged late, since
Celery itself would otherwise lose those of a killed worker.
"""

import json
import os
import time
from pathlib import Path

from celery import Celery

import peerupgrade
from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.celery import add_node

node = peerupgrade.Node(peerupgrade.Settings.from_env())
app = Celery(broker=os.environ["BROKER"])
app.conf.task_acks_late = True
backlog = Backlog(node)
add_node(app, node, backlog)


def work(task, job, *, is_last, until=""):
    """Note one attempt. The task is retried for as long as the file `until` is missing."""
    is_ready = not until or Path(until).exists()
    line = {
        "key": job,
        "record": task.request.get("peerupgrade-key"),
        "worker": task.request.hostname,
        "is_done": is_last and is_ready,
    }
    time.sleep(0.01)
    with Path("seen").open("a") as file:
        file.write(json.dumps(line) + "\n")
    if not is_ready:
        raise task.retry(countdown=1, max_retries=10_000)


if node.settings.installed == "1":

    @app.task(name="charge", bind=True)
    def charge(self, job, euros, is_last=True, until=""):
        work(self, job, is_last=is_last, until=until)

else:
    backlog.drain_before("2")

    @app.task(name="charge", bind=True)
    def charge(self, job, euros=None, is_last=True, until="", cents=None):
        work(self, job, is_last=is_last, until=until)

    @app.task(name="export", bind=True)
    def export(self, job, is_last=True, until=""):
        work(self, job, is_last=is_last, until=until)

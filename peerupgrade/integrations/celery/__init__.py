"""Runs a node inside the workers and the beat of a Celery application.

    add_node(app, node, Backlog(node))

`processes.py` starts the node, `sending.py` labels each task, `tasks.py` guards it, and
`records.py` keeps the backlog. `put_back.py` returns the tasks that a worker must not run.
"""

from __future__ import annotations

from celery import Celery

from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.celery.processes import Processes
from peerupgrade.integrations.celery.queues import announce_queues
from peerupgrade.integrations.celery.records import Records
from peerupgrade.integrations.celery.sending import Sending
from peerupgrade.integrations.celery.tasks import Tasks
from peerupgrade.runtime.node import Node


def add_node(app: Celery, node: Node, backlog: Backlog | None = None) -> None:
    """Run a node in each worker and beat of an application, and keep each task at one version.

    No other process starts the node because of this call, so a web server that sends tasks starts
    it itself. A worker or beat that the cluster refuses exits with status 1. While a worker may not
    serve, it takes no tasks, and puts back those that it has fetched. It also puts back a task
    that only another release can run.

    Every task that this application sends carries the version of its sender, in the header
    `peerupgrade-version`. Its retries, and the later tasks of its chain or chord, keep that
    version. Failed tasks count in the bake time as failed requests do.

    Args:
        app: The Celery application.
        node: A node that has not started.
        backlog: Records the unfinished tasks, so that an upgrade can wait for the old ones. While
            the store is down, tasks are still sent, and are recorded when it returns.
    """
    announce_queues(app, node, backlog)
    records = Records(node, backlog)
    Sending(node, records).connect(app)
    Processes(app, node, Tasks(app, node, records), records).connect()

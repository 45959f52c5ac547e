"""Announces which queues a Celery worker consumes. Every other process only sends tasks."""

from __future__ import annotations

from typing import Any

from celery import Celery, signals

from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.workers import announce_sender, announce_worker
from peerupgrade.runtime.node import Node


def announce_queues(app: Celery, node: Node, backlog: Backlog | None) -> None:
    """Announce this process as a sender, and as a worker once it turns out to be one."""

    def become_worker(sender: Any, **_: Any) -> None:
        if sender.app is app:
            # They are read again and again, because `celery control` can add and cancel consumers.
            announce_worker(node, backlog, lambda: tuple(app.amqp.queues.consume_from))

    announce_sender(node, backlog)
    signals.worker_init.connect(become_worker, weak=False)

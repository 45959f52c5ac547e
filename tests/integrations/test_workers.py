"""The integration of each job queue announces whether its process is a worker, or only sends."""

from unittest.mock import Mock

import pytest
from celery import Celery, signals
from faststream.redis import RedisBroker, TestRedisBroker
from taskiq import InMemoryBroker

import peerupgrade
from peerupgrade.integrations.arq import NodeJobs
from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.celery.queues import announce_queues
from peerupgrade.integrations.faststream import node_middleware
from peerupgrade.integrations.taskiq import NodeMiddleware
from peerupgrade.runtime.node import internals_of


@pytest.fixture
def node():
    return peerupgrade.Node(peerupgrade.Settings(name="a", installed="1.0", standalone=True))


def queues(node):
    return sorted(internals_of(node).application.intakes["jobs"]())


def test_a_celery_worker_announces_the_queues_that_it_consumes_at_the_time(node):
    app = Celery(set_as_current=False)
    announce_queues(app, node, Backlog(node))
    signals.worker_init.send(Mock(app=Celery(set_as_current=False)))
    assert queues(node) == []
    app.amqp.queues.select(["mail"])
    signals.worker_init.send(Mock(app=app))
    app.amqp.queues.select_add("reports")
    assert queues(node) == ["mail", "reports"]


@pytest.mark.asyncio
@pytest.mark.parametrize(("role", "taken"), [("worker", [""]), ("scheduler", [])])
async def test_the_scheduler_of_taskiq_is_no_worker(node, role, taken):
    middleware = NodeMiddleware(node, Backlog(node))
    setattr(InMemoryBroker().with_middlewares(middleware), f"is_{role}_process", True)
    await middleware.startup()
    await middleware.shutdown()
    assert queues(node) == taken


@pytest.mark.asyncio
async def test_an_arq_worker_without_a_settings_class_announces_itself_with_its_first_job(node):
    async def send_mail(_context):
        pass

    (job,) = NodeJobs(node, Backlog(node)).guarded([send_mail])
    assert queues(node) == []
    async with node:
        await job.coroutine({})
    assert queues(node) == [""]


@pytest.mark.asyncio
async def test_a_faststream_consumer_announces_itself_with_its_first_message(node):
    broker = RedisBroker(middlewares=[node_middleware(node, Backlog(node))])

    @broker.subscriber("mail")
    async def send_mail(to: str) -> None:
        pass

    async with node, TestRedisBroker(broker, connect_only=False):
        assert queues(node) == []
        await broker.publish("ann", "mail")
    assert queues(node) == [""]

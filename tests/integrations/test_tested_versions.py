"""A framework that has changed what we rely on is refused at set-up, with the tested versions."""

import tomllib
from pathlib import Path

import arq.constants
import pytest
import taskiq_redis
from faststream.redis import RedisBroker
from faststream.redis.subscriber.config import RedisSubscriberConfig
from faststream.response import BatchPublishCommand, PublishType
from packaging.requirements import Requirement
from packaging.version import Version
from taskiq import InMemoryBroker
from taskiq.kicker import AsyncKicker

from peerupgrade import ConfigError, Node, Settings
from peerupgrade.integrations import faststream
from peerupgrade.integrations.arq import NodeJobs
from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.taskiq import NodeMiddleware
from peerupgrade.integrations.tested_versions import TESTED
from tests.support.packages import offered


@pytest.fixture
def node():
    return Node(Settings(name="worker", installed="1.0"))


def refusal(package, part):
    versions = rf"tested version of {package} \({' to '.join(TESTED[package])}\)"
    return pytest.raises(ConfigError, match=rf"{package} \d\S+ lacks .*{part}.*{versions}")


def test_taskiq(node, monkeypatch):
    monkeypatch.setattr(AsyncKicker, "schedule_by_time", lambda self, source, at: None)
    with refusal("taskiq", "schedule_by_time"):
        InMemoryBroker().add_middlewares(NodeMiddleware(node))


def test_taskiq_redis(node):
    broker = offered(taskiq_redis, "RedisStreamBroker")("redis://127.0.0.1")
    del broker.consumer_group_name  # its stream would be read as a list
    with refusal("taskiq-redis", "consumer_group_name"):
        broker.add_middlewares(NodeMiddleware(node, Backlog(node)))


def test_arq(node, monkeypatch):
    monkeypatch.delattr(arq.constants, "job_key_prefix")
    with refusal("arq", "job_key_prefix"):
        NodeJobs(node)


def test_faststream(node, monkeypatch):
    monkeypatch.setattr(faststream, "getsource", lambda _: "self.ack_policy = 'subscriber_'")
    faststream.node_middleware(node)  # only a backlog needs it
    backlog = Backlog(node)
    with refusal("faststream", "handler_"):
        faststream.node_middleware(node, backlog)
    monkeypatch.delattr(RedisSubscriberConfig, "message_format")
    with refusal("faststream", "message_format"):
        faststream.watch_queues(RedisBroker(), backlog)


def test_each_message_of_a_split_batch_keeps_its_key():
    class Keyed(BatchPublishCommand):  # like that of Kafka, whose client is not installed
        def key_for(self, index):
            return [b"a", b"b"][index]

    parts = faststream._split(Keyed(1, 2, _publish_type=PublishType.PUBLISH))
    assert [(one.batch_bodies, one.key_for(0)) for one in parts] == [((1,), b"a"), ((2,), b"b")]


@pytest.mark.parametrize("extra", ["alembic", "arq", "faststream", "taskiq"])
def test_the_oldest_tested_version_is_the_floor_of_the_extra(extra):
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    wanted = Requirement(project["optional-dependencies"][extra][0])
    (floor,) = (one.version for one in wanted.specifier if one.operator == ">=")
    assert Version(TESTED[extra][0]) == Version(floor)

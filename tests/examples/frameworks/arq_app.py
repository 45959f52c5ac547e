"""arq. Start the workers with `arq arq_app.WorkerSettings`."""

from typing import Any

from arq import ArqRedis

import peerupgrade
from peerupgrade.integrations.arq import NodeJobs
from peerupgrade.integrations.backlog import Backlog

node = peerupgrade.Node(peerupgrade.Settings(name="worker-1", cluster="shop", installed="2.0"))
backlog = Backlog(node)
backlog.drain_before("2.0")
jobs = NodeJobs(node, backlog)
sent: list[str] = []


async def send_mail(_context: dict[Any, Any], to: str, copies: list[str] | None = None) -> None:
    sent.append(", ".join([to, *(copies or [])]))


@jobs.worker
class WorkerSettings:
    functions = [send_mail]  # noqa: RUF012 - as arq expects it


async def invite(redis: ArqRedis, to: str) -> None:
    new = {"copies": ["archive"]} if node.is_active("2.0") else {}
    await jobs.enqueue(redis, "send_mail", to, **new)

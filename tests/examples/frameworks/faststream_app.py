"""FastStream: `receive` accepts both formats; `sell` uses the new one only when it is active."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from faststream import FastStream
from faststream.redis import RedisBroker

import peerupgrade
from peerupgrade.integrations.backlog import Backlog
from peerupgrade.integrations.faststream import node_middleware

node = peerupgrade.Node(peerupgrade.Settings(name="consumer-1", cluster="shop", installed="2.0"))
backlog = Backlog(node, "orders-in-flight")
backlog.drain_before("2.0")
broker = RedisBroker(middlewares=[node_middleware(node, backlog)])
totals: list[int] = []


@asynccontextmanager
async def lifespan() -> AsyncIterator[None]:
    async with node:
        yield


app = FastStream(broker, lifespan=lifespan)


@broker.subscriber("orders")
async def receive(order: dict[str, int]) -> None:
    totals.append(order["cents"] if "cents" in order else order["euros"] * 100)


async def sell(euros: int) -> None:
    unit, price = ("cents", euros * 100) if node.is_active("2.0") else ("euros", euros)
    await broker.publish({unit: price}, "orders")

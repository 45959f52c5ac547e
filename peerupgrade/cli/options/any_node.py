"""A client for whichever of several equivalent nodes answers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Any, TypeVar

from peerupgrade.api.certificates import own_certificate
from peerupgrade.api.client import Client
from peerupgrade.api.declare import Endpoint
from peerupgrade.api.discovery import Running
from peerupgrade.errors import PeerUpgradeError, UnavailableError

Q = TypeVar("Q")
R = TypeVar("R")

_ANSWER_S = 2.0


class AnyNodeClient(Client):
    """Asks the first of some local nodes that answers; if none does, the first of all.

    The node is chosen before the first request. Repeating a request elsewhere after a timeout would
    be simpler, but a frozen node could still carry out that command when it wakes.
    """

    def __init__(self, nodes: Sequence[Running], token: str = "") -> None:
        self._candidates = [client_of(node, token) for node in nodes]
        self._adopt(self._candidates[0])

    async def call(self, endpoint: Endpoint[Any, Q, R], request: Q) -> R:
        """Like `Client.call`."""
        await self._choose()
        return await super().call(endpoint, request)

    async def stream(self, endpoint: Endpoint[Any, Q, R], request: Q) -> AsyncGenerator[R]:
        """Like `Client.stream`."""
        await self._choose()
        async with aclosing(super().stream(endpoint, request)) as events:
            async for event in events:
                yield event

    async def _choose(self) -> None:
        for client in self._candidates:
            if await _answers(client):
                self._adopt(client)
                break
        self._candidates = []

    def _adopt(self, client: Client) -> None:
        vars(self).update(vars(client))


def client_of(node: Running, token: str = "") -> Client:
    """Return a client for a local node, with that node's own token unless another is given."""
    return Client(
        node.url,
        token or node.token,
        certificate=node.certificate,
        client_certificate=own_certificate(),
    )


async def _answers(client: Client) -> bool:
    try:
        async with asyncio.timeout(_ANSWER_S):
            await client.live()
    except (TimeoutError, UnavailableError):
        return False
    except PeerUpgradeError:
        return True  # the command itself will report that, as for a wrong token
    return True

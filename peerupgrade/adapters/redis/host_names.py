"""Looks up the host names of a store, so that a slow name service delays only the first connection.

Theory of operation: every new connection looks its host up again, because providers move a name to
another server in a failover. But a resolver waits five seconds for a silent name server, which is
longer than the master's lock lasts. So if a lookup is slow, the connection uses the addresses of
the previous one. The lookup goes on, and its result serves the next connection.
"""

from __future__ import annotations

import asyncio
import socket
from dataclasses import dataclass
from math import inf

from peerupgrade.adapters.addresses import is_ip_address, look_up

_FIRST_S = 12.0  # enough for two silent name servers
_SLOW_S = 1.0


@dataclass(slots=True)
class _Host:
    """What is known about one name. `took_s` is the duration of its last lookup."""

    addresses: tuple[str, ...] = ()
    failure: str = "no answer in time"
    lookup: asyncio.Task[None] | None = None
    took_s: float = 0.0
    awaited_until_s: float = -inf


class HostNames:
    """The latest IP addresses of the hosts of one store."""

    def __init__(self) -> None:
        self._hosts: dict[str, _Host] = {}

    async def addresses_of(self, name: str) -> tuple[str, ...]:
        """Return the IP addresses for a new connection, or raise `socket.gaierror`."""
        if is_ip_address(name):
            return (name,)
        host, now_s = self._hosts.setdefault(name, _Host()), asyncio.get_running_loop().time()
        if host.lookup is None or host.lookup.done():
            host.awaited_until_s = now_s + _patience_s(host)
            host.lookup = asyncio.create_task(_refresh(name, host))
        await asyncio.wait([host.lookup], timeout=max(0.0, host.awaited_until_s - now_s))
        if not host.addresses:
            raise socket.gaierror(host.failure)
        return host.addresses

    async def aclose(self) -> None:
        """Stop waiting for the lookups that are under way."""
        lookups = [host.lookup for host in self._hosts.values() if host.lookup is not None]
        for lookup in lookups:
            lookup.cancel()
        await asyncio.gather(*lookups, return_exceptions=True)


def _patience_s(host: _Host) -> float:
    if host.lookup is None:
        return _FIRST_S
    return 0.0 if host.addresses and host.took_s > _SLOW_S else _SLOW_S


async def _refresh(name: str, host: _Host) -> None:
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    try:
        found = await look_up(name, 0, socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:  # UnicodeError: not a valid name
        host.failure = str(error)
        # A name service that is down says nothing about the name. A name that is gone may have
        # left its address to another server.
        if getattr(error, "errno", None) != socket.EAI_AGAIN:
            host.addresses = ()
    else:
        host.addresses = tuple(address[0] for *_, address in found)
    host.took_s = loop.time() - began_s

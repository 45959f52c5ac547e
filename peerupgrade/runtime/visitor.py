"""A temporary node for commands that are given the URL of a store instead of a running node.

It follows the cluster and serves the HTTP API on loopback, so every command works as it does with
any other node. It is not a member, so looking at a cluster changes nothing in it.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import aclosing, suppress
from functools import partial
from typing import Any, NoReturn

from peerupgrade.adapters.redis.errors import CONNECTION_ERRORS
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.link import REPLY_MAX_S
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.api.client import Client
from peerupgrade.api.responses import rehearsal_response
from peerupgrade.api.structs.conversion import Rehearsal
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.schemes import LIST, parse_scheme
from peerupgrade.errors import NotFoundError, UnavailableError
from peerupgrade.runtime.collections.remote_rehearsal import rehearse_on_members
from peerupgrade.runtime.driving.waiters import finishes_within
from peerupgrade.runtime.node import Node
from peerupgrade.runtime.operators.store_offers import check_offers
from peerupgrade.runtime.resources.connections import open_ports, store_links
from peerupgrade.settings import Settings

_HEARTBEAT_S = 1.5  # a master sends one each second, unless its lock_ttl_s is longer
_HEARTBEAT_MAX_S = 30.0
_SEARCH_S = 1.0  # the server may hold millions of other keys


class Visitor(Node):
    """A temporary node through which a command looks at a cluster, without joining it.

    Start it with `start_in_thread`, or with `start` to leave its API off. `access` has further
    settings of the store, such as `lock_servers`. If `needs_cluster` is off, it also starts on a
    store without that cluster.
    """

    def __init__(
        self, store: str, cluster: str, *, needs_cluster: bool = True, **access: Any
    ) -> None:
        self._access, self._needs_cluster = access, needs_cluster
        token = secrets.token_hex(32)
        settings = Settings(
            name="command",
            cluster=cluster,
            installed="0",
            store=store,
            observer=True,
            token=token,
            **access,
        )
        # An operator may be much farther from the store than the nodes are.
        super().__init__(settings, connect=partial(open_ports, timeout_s=REPLY_MAX_S))
        self._internals.role.joins = False

    async def wait_operating(self, *, patient: bool = False) -> None:
        """Wait until this temporary node has read the cluster's state from the store.

        Then wait briefly for a sign of life from the master, if the cluster has one. `patient` has
        no effect, because this node never asks to be admitted.

        Raises:
            UnavailableError: The store does not answer.
            NotFoundError: The store does not have this cluster.
        """
        core, driver = self._internals.connected.core, self._internals.connected.driver
        membership = core.membership
        await self._internals.wait_until(
            lambda: bool(membership.view or membership.store_failure or driver.failure)
        )
        if membership.view is None:
            raise driver.failure or UnavailableError(membership.store_failure)
        if membership.view.record is None:
            if not self._needs_cluster:
                return
            raise NotFoundError(
                f"the store has no cluster {self.settings.cluster!r}{await self._flaws()}",
                hint=f"give its name with --cluster, and check the URL{await self._others()}",
            )
        self._internals.versions.scheme = parse_scheme(membership.view.record.scheme)
        heard = partial(
            self._internals.wait_until, lambda: core.mastership.master_seen_s is not None
        )
        if not await finishes_within(heard(), _HEARTBEAT_S):
            # A master sends its next heartbeat within a third of what is left of its lock.
            await finishes_within(heard(), min(await self._lock_left_s() / 2, _HEARTBEAT_MAX_S))

    async def wait_failed(self) -> NoReturn:
        """Wait for as long as this node follows the cluster, then raise the error that ended it."""
        driver = self._internals.connected.driver
        await driver.stopped.wait()
        raise driver.failure or UnavailableError("the connection to the cluster has ended")

    async def _lock_left_s(self) -> float:
        """Return for how long the master's lock still lasts; 0 if there is none, or no answer."""
        with suppress(UnavailableError, *CONNECTION_ERRORS):
            async with aclosing(await self.operations.links[0].connect()) as line:
                return max(0, int(await line.ask("PTTL", Keys(self.settings.cluster).lock))) / 1000
        return 0.0

    async def _others(self) -> str:
        """Name the clusters that a short search of the store finds; "" if there are none."""
        names, cursor = set[str](), None
        before, _, after = Keys("*").record.partition("*")
        with suppress(UnavailableError, TimeoutError, *CONNECTION_ERRORS):
            async with (
                asyncio.timeout(_SEARCH_S),
                aclosing(await self.operations.links[0].connect()) as line,
            ):
                while cursor != 0:
                    search = ("MATCH", Keys("*").record, "COUNT", 1000)
                    position, keys = await line.ask("SCAN", cursor or 0, *search)
                    names.update(key.removeprefix(before).removesuffix(after) for key in keys)
                    cursor = int(position)
        return f"; it has {names_in_prose(sorted(names))}" if names else ""

    async def _flaws(self) -> str:
        """Say what the store lacks, which may be the reason why no cluster has formed there."""
        link, *_ = store_links(self.settings, parse_store_url(self.settings.store))
        findings = await check_offers(link, Keys(self.settings.cluster))
        return "".join(f"; {finding.text}" for finding in findings if finding.level != "ok")

    def client(self) -> Client:
        """Return a client for this node's API."""
        served = self._internals.served
        assert served is not None
        return Client(served.url, self.settings.token)

    async def rehearse(self, version: str, sample: int) -> Rehearsal:
        """Have members rehearse a conversion; this node lacks the functions of their program."""

        async def ask_members() -> Rehearsal:
            snapshot, liveness = await self.operations.call_roll()
            store, wanted = self.operations.ports.store, self.scheme.parse(version)
            found = await rehearse_on_members(store, snapshot, liveness, wanted, sample)
            return rehearsal_response(found)

        return await self._internals.connected.inside(ask_members())

    def temporary_master(self) -> Node | None:
        """Return a temporary node that acts as the master while a command carries out a downgrade.

        The master makes the cluster's decisions, so a cluster whose nodes are all stopped needs
        this stand-in. Return None if the cluster has a master, or has no acting version yet.
        """
        status, scheme = self.status(), self.scheme
        if status.since_heartbeat_s is not None or status.acting is None:
            return None
        versions: dict[str, Any] = (
            {"changes": scheme.releases} if scheme.name == LIST else {"version_scheme": scheme.name}
        )
        settings = Settings(
            name="command",
            cluster=self.settings.cluster,
            installed=str(status.acting),
            store=self.settings.store,
            observer=True,
            **versions,
            **self._access,
        )
        return Node(settings)

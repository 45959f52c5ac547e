"""Finds the primary of a store through its Sentinels, and follows their failovers.

Theory of operation: a failover first selects a replica, then promotes it, and demotes the old
primary seconds later. What is written there after the promotion is lost. So connections to a
primary are closed as soon as a Sentinel has selected another, and it gets no new ones.

A Sentinel announces the selection to its subscribers. One that refuses the subscription is asked
after every write instead, and the write counts only if no replica had been selected by then. It is
also asked once a second, for the connections that only read.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import replace
from typing import NamedTuple
from weakref import WeakKeyDictionary

from peerupgrade.adapters.redis.connection import Receive, StoreConnection
from peerupgrade.adapters.redis.dial import dial
from peerupgrade.adapters.redis.errors import CONNECTION_ERRORS, ReplyError, explained
from peerupgrade.adapters.redis.host_names import HostNames
from peerupgrade.adapters.redis.url import Address, StoreUrl, host_port
from peerupgrade.errors import ConfigError, PeerUpgradeError, UnavailableError

_log = logging.getLogger("peerupgrade")

_NEWS = ("+selected-slave", "+promoted-slave", "+switch-master")
_LEAVING = ("send_slaveof_noone", "wait_promotion")  # a replica was selected, and is promoted next
_LATE_S = 0.2  # after a majority has answered, which may not know of a failover yet
_RETRY_S = 2.0
_POLL_S = 1.0
_UNKNOWN_SERVICE = "No such master"
_NAME_HINT = "use the name from their 'sentinel monitor SERVICE ...'"
_WRONG_PASSWORD = ("NOAUTH", "WRONGPASS")


class _Primary(NamedTuple):
    """The primary Redis server as one Sentinel knows it.

    Attributes:
        epoch: Sentinel's configuration epoch, which grows with each failover.
        is_leaving: Whether another server is about to take its place.
    """

    epoch: int
    address: Address
    is_leaving: bool = False


class Sentinels:
    """Finds a store's primary server through Redis Sentinel, and follows its failovers.

    `url_of` returns the current URL of the store.
    """

    def __init__(self, url_of: Callable[[], StoreUrl], names: HostNames) -> None:
        self._url_of, self._names = url_of, names
        self._connections = WeakKeyDictionary[StoreConnection, _Primary]()
        self._unsubscribed = set[StoreConnection]()  # to the Sentinels that must be asked
        self._asking = asyncio.Lock()
        self._asked = self._answered = 0  # the numbers of the last rounds of such questions
        self._has_named_permission = False

    async def connect(self, timeout_s: float) -> StoreConnection:
        """Open a connection to the primary that the Sentinels name.

        Raises:
            UnavailableError: There is no usable primary now.
            ConfigError: The Sentinels do not know the service.
            ReplyError: The primary refuses the connection.
            OSError, ProtocolError: No connection could be made.
        """
        url, primary = self._url_of(), await self._find(timeout_s)
        address = primary.address
        if primary.is_leaving:
            raise UnavailableError(
                f"cannot connect: the Sentinels of {url} are replacing {host_port(address)}",
                hint="try again in a moment",
            )
        connection = await dial(url, address, self._names, timeout_s)
        try:
            replication = await connection.ask("INFO", "replication")
        except BaseException:
            await connection.aclose()
            raise
        if "role:master" in replication:
            self._connections[connection] = primary
            return connection
        await connection.aclose()
        raise UnavailableError(
            f"cannot connect: {host_port(address)} is not a primary, although the Sentinels of"
            f" {url} say so",
            hint="try again, because a failover is probably in progress",
        )

    async def find_primary(self, timeout_s: float) -> Address:
        """Ask the Redis Sentinels for the address of the primary server.

        Raises:
            ConfigError: The Sentinels do not know the service.
            ReplyError, OSError, ProtocolError: No Sentinel could be asked.
        """
        return (await self._find(timeout_s)).address

    @asynccontextmanager
    async def following(self, timeout_s: float = 1.0) -> AsyncIterator[None]:
        """Watch the Redis Sentinels for failovers until the `async with` block ends.

        When they replace the primary server, the connections to the old primary are closed.
        """
        tasks = [
            asyncio.create_task(self._follow(host, timeout_s)) for host in self._url_of().hosts
        ]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _follow(self, address: Address, timeout_s: float) -> None:
        loop, has_warned = asyncio.get_running_loop(), False
        while True:
            began_s = loop.time()
            try:
                async with aclosing(await self._open(address, timeout_s)) as connection:
                    await self._ask(connection)  # it may not know the service
                    has_warned = False
                    with suppress(OSError):  # the next attempt shows whether it is down
                        await self._watch(connection)
            except CONNECTION_ERRORS as error:
                if not has_warned:
                    _log.warning("%s", self._unusable(address, error))
                has_warned = True
            await asyncio.sleep(began_s + _RETRY_S - loop.time())

    async def _watch(self, connection: StoreConnection) -> None:
        """Learn of each failover that one Sentinel knows, until the connection to it is lost."""
        changed = asyncio.Event()
        connection.lost.add_done_callback(lambda _: changed.set())
        lack = await self._subscribe(connection, lambda _: changed.set())
        if lack is not None:
            self._unsubscribed.add(connection)
            if not self._has_named_permission:
                _log.warning("%s", lack)
            self._has_named_permission = True
        try:
            while not connection.lost.done():
                changed.clear()
                self._learn(await self._ask(connection))
                await (asyncio.wait([connection.lost], timeout=_POLL_S) if lack else changed.wait())
        finally:
            self._unsubscribed.discard(connection)

    async def _subscribe(self, connection: StoreConnection, receive: Receive) -> ConfigError | None:
        """Subscribe to the failovers of a Sentinel; if it refuses, return what the user lacks."""
        try:
            await connection.subscribe(_NEWS, receive)
        except ReplyError:
            assert connection.address is not None
            channels = " ".join(f"'&{channel}'" for channel in _NEWS)
            return ConfigError(
                f"the Sentinel at {host_port(connection.address)} gives this user no permission to"
                " subscribe, so it is asked after every write, which makes writes slower",
                hint=f"allow it on each Sentinel: ACL SETUSER NAME +subscribe {channels}",
            )
        return None

    async def confirm(self, connection: StoreConnection) -> None:
        """Ask the Sentinels that announce nothing whether a write on `connection` will last.

        Raises:
            OSError: Its server is being replaced, or the connection is lost for another reason.
        """
        if not self._unsubscribed:
            return
        before = self._asked
        async with self._asking:
            if self._answered <= before:  # otherwise a question that began after the write will do
                self._asked += 1
                questions = map(self._ask, tuple(self._unsubscribed))
                for answer in await asyncio.gather(*questions, return_exceptions=True):
                    if isinstance(answer, _Primary):  # `_follow` reports a Sentinel that fails
                        self._learn(answer)
                self._answered = self._asked
        if connection.lost.done():
            raise connection.lost.result()

    async def flaws(self, timeout_s: float) -> list[PeerUpgradeError]:
        """Return what keeps a node from hearing of the failovers of each Sentinel."""

        async def flaw_of(address: Address) -> PeerUpgradeError | None:
            try:
                async with aclosing(await self._open(address, timeout_s)) as connection:
                    await self._ask(connection)
                    return await self._subscribe(connection, lambda _: None)
            except CONNECTION_ERRORS as error:
                return self._unusable(address, error)

        return list(filter(None, await asyncio.gather(*map(flaw_of, self._url_of().hosts))))

    def _unusable(self, address: Address, error: Exception) -> PeerUpgradeError:
        url = self._url_of()
        if _UNKNOWN_SERVICE in str(error):
            return ConfigError(
                f"the Sentinel at {host_port(address)} does not watch a service {url.service!r}",
                hint=_NAME_HINT,
            )
        return explained(error, replace(url, hosts=(address,)), "follow a Sentinel's failovers")

    def _learn(self, primary: _Primary) -> None:
        for connection, known in tuple(self._connections.items()):
            # During a promotion, the address may already be the new one.
            if primary.is_leaving and (
                primary.address == known.address or primary.epoch >= known.epoch
            ):
                text = f"the Sentinels are replacing {host_port(known.address)}"
                connection.lose(ConnectionResetError(text))
            elif primary.address != known.address and primary.epoch > known.epoch:
                text = f"the Sentinels have promoted {host_port(primary.address)}"
                connection.lose(ConnectionResetError(text))

    async def _find(self, timeout_s: float) -> _Primary:
        """Ask all Redis Sentinels for the primary server, and return the newest one that they name.

        A single Sentinel may have been cut off, and still name the old primary. So this waits for
        the answers of a majority, if that many can be reached.
        """
        url = self._url_of()
        asking = {asyncio.create_task(self._ask_at(host, timeout_s)) for host in url.hosts}
        answers: list[_Primary] = []
        errors: list[BaseException] = []
        waiting, limit_s = asking, None
        try:
            while waiting:
                done, waiting = await asyncio.wait(
                    waiting, timeout=limit_s, return_when=asyncio.FIRST_COMPLETED
                )
                for task in done:
                    error = task.exception()
                    if error is None:
                        answers.append(task.result())
                    else:
                        errors.append(error)
                if not done:
                    break
                if len(answers) > len(asking) // 2:
                    limit_s = _LATE_S
        finally:
            for task in waiting:
                task.cancel()
            await asyncio.gather(*waiting, return_exceptions=True)  # closes their connections
        if answers:
            return max(answers)
        for error in errors:
            if _UNKNOWN_SERVICE in str(error):
                raise ConfigError(
                    f"cannot connect: the Sentinels of {url} do not watch a service "
                    f"{url.service!r}",
                    hint=_NAME_HINT,
                ) from error
        if isinstance(errors[0], ReplyError) and errors[0].code == "NOPERM":
            raise ConfigError(
                f"cannot connect: the Sentinels of {url} give this user no permission to ask for"
                " the primary",
                hint="allow it on each Sentinel: ACL SETUSER NAME '+sentinel|master'"
                " '+sentinel|get-master-addr-by-name'",
            ) from errors[0]
        raise errors[0]

    async def _ask_at(self, address: Address, timeout_s: float) -> _Primary:
        async with aclosing(await self._open(address, timeout_s)) as connection:
            return await self._ask(connection)

    async def _ask(self, connection: StoreConnection) -> _Primary:
        """Ask one Redis Sentinel which server is the primary, and whether it is being replaced.

        The result includes Sentinel's epoch, a number that grows with each failover. The command
        `SENTINEL MASTER` reports the epoch, but its address is outdated during a failover, so a
        second command reads the address.

        Because the epoch is read first, it may be older than the address, but never newer.
        """
        service = self._url_of().service
        state = connection.begin("SENTINEL", "MASTER", service)
        address = connection.begin("SENTINEL", "GET-MASTER-ADDR-BY-NAME", service)
        known = await state
        host, port = await address
        is_leaving = known.get("failover-state") in _LEAVING
        return _Primary(int(known["config-epoch"]), (host, int(port)), is_leaving)

    async def _open(self, address: Address, timeout_s: float) -> StoreConnection:
        """Connect to a Sentinel, which may have a password of its own, that of the store, or none.

        The possibilities are tried in turn, so that the store's password goes only to a Sentinel
        that asks for one.
        """
        url = self._url_of()
        own = replace(url, db=0)
        logins = [replace(own, username="", password=""), own, replace(own, username="")]
        if url.sentinel_password:
            logins = [replace(own, username=url.sentinel_username, password=url.sentinel_password)]
        refusal: ReplyError | None = None
        for login in dict.fromkeys(logins):
            try:
                return await dial(login, address, self._names, timeout_s)
            except ReplyError as error:
                if error.code not in _WRONG_PASSWORD:
                    raise
                refusal = error
        assert refusal is not None
        raise refusal

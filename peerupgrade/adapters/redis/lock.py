"""Takes, extends and releases the master's lock on one Redis or Valkey server.

This is the part of the Redlock algorithm that concerns a single server. The node that gets the lock
on a majority of the servers becomes master. `core/mastership/election.py` counts the votes, and
says where our algorithm differs.

Theory of operation: a call listens for at most `lock_timeout_s`, whatever the server does. It takes
longer if this process stalls, and the election then decides whether the answer is still of use. A
separate task opens the connection and continues after a call has timed out, so that the next call
can use it. A call that runs out of time keeps the connection, because it may have spent that time
waiting for it.

The connection is dropped after any error, such as a reply that is overdue, because only a new one
shows whether the server has restarted. A restarted server may have forgotten a lock, so it only
votes after every such lock would have expired (R30). Redlock calls this a delayed restart; here the
client enforces it, from the server's uptime.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from peerupgrade.adapters.redis.connection import StoreConnection
from peerupgrade.adapters.redis.errors import redis_errors
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.preflight import (
    ServerFacts,
    ServerProblem,
    preflight,
    silent_losses,
)
from peerupgrade.adapters.redis.scripts import Script
from peerupgrade.adapters.refusal_log import RefusalLog
from peerupgrade.adapters.time_limits import listening_for
from peerupgrade.core.mastership.election import lock_timeout_s
from peerupgrade.core.messages.locks import (
    AcquireLock,
    ExtendLock,
    LockReply,
    LockRequest,
    ReleaseLock,
)
from peerupgrade.core.messages.replies import Failed
from peerupgrade.errors import PeerUpgradeError, ServerRefusesError

_log = logging.getLogger(__name__)

_SCRIPTS: Mapping[type[LockRequest], Script] = {
    AcquireLock: Script("lock_acquire"),
    ExtendLock: Script("_broadcast", "lock_extend"),
    ReleaseLock: Script("_broadcast", "lock_release"),
}
_EXTEND_ON_STORE = Script("_clock", "_server", "_broadcast", "_job_locks", "lock_extend")
_UPTIME_ERROR_S = 1.0  # servers report their uptime in whole seconds
_LATE_RATIO = 0.45  # of the lock's lifetime, into which two requests must fit with a margin
_LATE_ANSWERS_MAX = 3  # a single one is normal after a freeze


@dataclass(frozen=True, slots=True)
class _Voter:
    """A connection to a server that votes in the master's election by granting a lock.

    `votes_at_s` is the time, on the event loop's clock, from which the server may grant the lock. A
    restarted server must wait until then, because it may have forgotten a lock that it had granted.
    """

    connection: StoreConnection
    votes_at_s: float


class RedisLockServer:
    """One Redis or Valkey server that votes in the master's election, by granting a lock.

    It implements `ports.LockServer`.

    Args:
        ttl_s: The duration of the lock, which must be the same on every node.
        is_store: Whether the server is also the store, which broadcasts the master's signs of life
            and the release of the lock.
        refusals: The log of the server's refusals, if other requests of the node share it.

    Attributes:
        failure: Why the last request was not answered in time; None if it was.
    """

    def __init__(
        self,
        link: RedisLink,
        cluster: str,
        *,
        ttl_s: float,
        is_store: bool,
        refusals: RefusalLog | None = None,
    ) -> None:
        self._refusals = refusals or RefusalLog("A lock server")
        self._link = link
        self._keys = Keys(cluster)
        self._channel = self._keys.targets(link.url.db)[0] if is_store else ""
        self._ttl_s = ttl_s
        self._timeout_s = lock_timeout_s(ttl_s)
        self._voter: asyncio.Task[_Voter] | None = None
        self._in_order = asyncio.Lock()  # a release must not overtake the request for the lock
        self._late_answers = 0  # in a row
        self._closing: set[asyncio.Task[None]] = set()
        self.failure: Failed | None = None
        self._logged = set[str]()  # the kinds of failure since the last answer
        self._named = set[ServerProblem]()

    async def call(self, request: LockRequest) -> LockReply:
        """Send one request about the master's lock; the reply says whether it was `answered`."""
        is_first, began_s = self._voter is None, self._now_s()
        try:
            async with listening_for(self._timeout_s):
                reply = await self._call(request)
        except ServerRefusesError as error:
            self.failure = Failed.from_error(error)
            self._refusals.refused(type(request), self.failure)
        except PeerUpgradeError as error:
            self._set_failure(Failed.from_error(error))
        except TimeoutError:
            text = f"{self._link.url} does not answer within {self._timeout_s:g} s"
            # The first call to a distant server spends its time on connecting.
            self._set_failure(Failed(text), is_expected=is_first and self.failure is None)
        else:
            if self._logged:
                _log.info("The lock server %s answers again.", self._link.url)
            self.failure, self._logged = None, set()
            self._note_duration(self._now_s() - began_s)
            if reply.granted:  # only then has it written something
                self._refusals.succeeded(type(request))
            return reply
        return LockReply(False, answered=False)

    async def aclose(self) -> None:
        """Close the connection."""
        self._drop()
        await asyncio.gather(*self._closing)

    @staticmethod
    def _now_s() -> float:
        return asyncio.get_running_loop().time()

    async def _call(self, request: LockRequest) -> LockReply:
        async with self._in_order:
            if self._is_lost():  # for example, because the server closes idle connections
                self._drop()
            if self._voter is None:
                self._voter = asyncio.create_task(self._connect())
                self._voter.add_done_callback(self._forget_failed)
            connected = self._voter
            if not connected.done():
                await asyncio.wait([connected])  # connecting goes on if this call times out
            voter = connected.result()
        try:
            return await self._ask(voter, request)
        except PeerUpgradeError as error:
            if self._voter is connected:
                voter.connection.lose(error)  # so that other calls on it name the same cause
                self._drop()
            raise

    def _note_duration(self, took_s: float) -> None:
        """Name this process as the cause of a late answer, since a slow server would time out."""
        self._late_answers = self._late_answers + 1 if took_s > self._ttl_s * _LATE_RATIO else 0
        if self._late_answers:
            self.failure = Failed(
                f"the event loop of this process is so busy that a request for the master's lock"
                f" takes {took_s:.1f} s, which is too long for a lock of {self._ttl_s:g} s",
                "move long computations to a thread, start the node with start_in_thread, or give"
                " all nodes a longer lock_ttl_s",
            )
        if self._late_answers == _LATE_ANSWERS_MAX:
            _log.warning("This node cannot be master, because %s", self.failure)

    def _is_lost(self) -> bool:
        voter = self._voter
        if voter is None or not voter.done():
            return False
        has_failed = voter.cancelled() or voter.exception() is not None
        return has_failed or voter.result().connection.lost.done()

    async def _connect(self) -> _Voter:
        connection = await self._link.connect(is_lasting=True)
        try:
            with redis_errors(self._link.url, "examine the lock server"):
                facts = await preflight(connection)
        except BaseException:
            await connection.aclose()
            raise
        for problem in silent_losses(facts, self._link.access.sentinels.down_after_s):
            if problem not in self._named:
                self._named.add(problem)
                _log.warning("%s: %s; %s", self._link.url, problem.text, problem.hint)
        wait_s = _wait_before_voting_s(facts, self._ttl_s)
        connection.timeout_s = self._timeout_s
        return _Voter(connection, self._now_s() + wait_s)

    def _forget_failed(self, voter: asyncio.Task[_Voter]) -> None:
        failed = voter.cancelled() or voter.exception() is not None
        if failed and self._voter is voter:
            self._voter = None

    async def _ask(self, voter: _Voter, request: LockRequest) -> LockReply:
        wait_s = voter.votes_at_s - self._now_s()
        if isinstance(request, AcquireLock) and wait_s > 0:
            return LockReply(False, remaining_ms=round(wait_s * 1000) + 1)
        keys = [self._keys.record, self._keys.members, self._keys.lock, self._keys.epoch]
        script = _SCRIPTS[type(request)]
        if self._channel and isinstance(request, ExtendLock):
            script = _EXTEND_ON_STORE
        with redis_errors(self._link.url, "ask the lock server"):
            answer = await voter.connection.run(script, keys, *self._arguments(request))
        granted, remaining_ms, epoch = answer
        return LockReply(bool(granted), int(remaining_ms), int(epoch))

    def _arguments(self, request: LockRequest) -> list[str]:
        match request:
            case AcquireLock(token, ttl_ms):
                return [token, str(ttl_ms)]
            case ExtendLock(token, ttl_ms, epoch):
                return [token, str(ttl_ms), str(epoch), self._channel]
            case ReleaseLock(token, successor):
                return [token, self._channel, successor]

    def _set_failure(self, failure: Failed, *, is_expected: bool = False) -> None:
        """Remember why the lock server has failed, and log each kind of failure once per outage."""
        # The symptoms of a dead machine alternate between time-outs and errors of the network.
        kind = failure.reason if failure.refused else "unreachable"
        if kind not in self._logged and not is_expected:
            self._logged.add(kind)
            _log.warning("%s", failure)
        self.failure = failure

    def _drop(self) -> None:
        """Forget the connection, and close it in the background."""
        voter, self._voter = self._voter, None
        if voter is not None:
            closing = asyncio.create_task(_close(voter))
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)


def _wait_before_voting_s(facts: ServerFacts, ttl_s: float) -> float:
    """Return the seconds for which a restarted server must not grant the master's lock.

    The server may have forgotten a lock that it granted before the restart, which must expire
    first. `ttl_s` is the duration of a lock. The result is 0 if the server has run for long enough,
    or saves every write on disk at once. It is also 0 if the server hides its uptime: waiting on
    every new connection would delay each election, and the store fences a second master (R1).
    """
    if facts.uptime_s is None or (facts.appendonly and facts.appendfsync == "always"):
        return 0.0
    uptime_s = max(0, facts.uptime_s)  # it is negative if the clock was set back since the start
    return max(0.0, ttl_s + _UPTIME_ERROR_S - uptime_s)


async def _close(voter: asyncio.Task[_Voter]) -> None:
    if not voter.done():
        voter.cancel()
    with suppress(asyncio.CancelledError, PeerUpgradeError):
        await (await voter).connection.aclose()

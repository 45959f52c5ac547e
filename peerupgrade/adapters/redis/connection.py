"""Shares one connection of redis-py among many commands and subscriptions.

Theory of operation: replies arrive in the order of the commands, so one task reads them all, and
gives each to the oldest waiting command. Another task writes, because redis-py closes a connection
whose writer is cancelled, and one impatient caller must not fail the others. After any failure the
connection is given up, and commands without a reply may or may not have been executed.

A deadline can also pass because this process did not run: its container was frozen or throttled, or
its event loop was blocked. That says nothing about the server, which therefore gets that time back.

A large command or reply needs several round trips, because TCP sends little at first. So a large
command gets more time, and no deadline passes while replies are arriving.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from functools import cached_property
from math import inf
from typing import TYPE_CHECKING, Any, TypeAlias, cast

from peerupgrade.adapters.redis.errors import ProtocolError, ReplyError
from peerupgrade.adapters.redis.scripts import Script

if TYPE_CHECKING:
    from peerupgrade.adapters.redis.redis_py import RedisPyConnection

Arg: TypeAlias = str | bytes | int
Receive: TypeAlias = Callable[[str], None]
MakeConnection: TypeAlias = Callable[[Callable[[], None]], "RedisPyConnection"]

_LAST_LOOK_S = 0.01  # long enough for the event loop to read a reply that has already arrived
_WINDOW_BYTES = 32_768  # with each further round trip, TCP sends twice as much


class Commands(ABC):
    """Sends commands and scripts over one connection."""

    @abstractmethod
    def begin(self, *command: Arg) -> asyncio.Future[Any]:
        """Send a Redis command without waiting, and return a future for its reply."""

    async def ask(self, *command: Arg) -> Any:
        """Send a command, at most once, and return the reply.

        Raises:
            ReplyError: The server replied with an error.
            OSError, ProtocolError: The connection is lost.
        """
        return await self.begin(*command)

    async def run(self, script: Script, keys: Sequence[str | bytes], *args: Arg) -> list[Any]:
        """Run a Lua script once and return its reply; send its source only if the server lacks it.

        Raises:
            ReplyError: The server replied with an error.
            OSError, ProtocolError: The connection is lost.
        """
        try:
            try:
                reply = await self.ask(b"EVALSHA", script.sha, len(keys), *keys, *args)
            except ReplyError as error:
                if error.code != "NOSCRIPT":
                    raise
                reply = await self.ask(b"EVAL", script.source, len(keys), *keys, *args)
        except ReplyError as error:
            command = script.unknown_command(str(error))
            if command:
                raise ReplyError(f"ERR unknown command '{command}'") from error
            raise
        return cast("list[Any]", reply)


class _Undecoded(Commands):
    """Gets the replies of a connection as bytes."""

    def __init__(self, connection: StoreConnection) -> None:
        self._connection = connection

    def begin(self, *command: Arg) -> asyncio.Future[Any]:
        return self._connection.begin(*command, decodes=False)


class StoreConnection(Commands):
    """One connection to a Redis or Valkey server. `RedisLink.connect` opens it.

    Args:
        make: Makes the connection of redis-py, given its argument `on_wait`.
        timeout_s: The limit for each reply, after which the connection is given up.

    Attributes:
        lost: A future that is done once the connection is lost. Its result is the reason.
        received_at_s: When the last data arrived, by the clock of the event loop.
    """

    def __init__(self, make: MakeConnection, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self._redis = make(self._note_progress)
        self._loop = asyncio.get_running_loop()
        # For each command: its deadline, its reply unless that is ignored, whether to decode it.
        self._pending: deque[tuple[float, asyncio.Future[Any] | None, bool]] = deque()
        self._unsent: list[bytes] = []
        self._reader: asyncio.Task[None] | None = None
        self._writer: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None  # for the first deadline
        self._progress_at_s = -inf  # when a reply, or a part of one, last arrived
        self._extended_at_s = -inf  # deadlines up to this time have been extended once
        self._has_heard_message = False  # in the data that arrived last
        self._receivers: dict[str, list[Receive]] = {}  # by channel
        self.lost: asyncio.Future[Exception] = self._loop.create_future()
        self.received_at_s = self._loop.time()

    async def open(self, round_trips: int = 1) -> None:
        """Open the socket, which may take that many round trips, and log in.

        Raises:
            ReplyError: The server refuses the connection.
            OSError, ProtocolError: No connection could be made.
        """
        opened = self._expect_reply(round_trips, decodes=False)
        self._reader = self._start(self._connect())
        try:
            await opened
        except BaseException:
            await self.aclose()
            raise

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        # The program's task factory may be eager. A write could then fail before its command is
        # among the pending ones, and that command would wait forever.
        return asyncio.Task(work, loop=self._loop)

    async def _connect(self) -> None:
        try:
            await self._redis.connect()  # type: ignore[no-untyped-call]
        except Exception as error:  # noqa: BLE001 - `open` raises it
            self.lose(self._redis.cause_of(error))
        else:
            self._receive(None)
            self._start_reading()

    @property
    def has_reached_server(self) -> bool:
        """True if the socket was opened, even if the login then failed."""
        return self._progress_at_s > -inf

    def lose(self, reason: Exception) -> None:
        """Abort the connection, and fail all pending commands with `reason`."""
        if self.lost.done():
            return
        self.lost.set_result(reason)
        self._redis.abort()
        for work in (self._reader, self._writer, self._timer):
            if work is not None:
                work.cancel()
        for _, future, _ in self._pending:
            if future is not None and not future.done():
                _fail(future, reason)
        self._pending.clear()

    async def aclose(self) -> None:
        """Close the connection; commands without a reply fail."""
        self.lose(ConnectionAbortedError("the connection was closed"))
        await asyncio.sleep(0)  # the event loop closes the socket in its next iteration
        if tasks := [task for task in (self._reader, self._writer) if task is not None]:
            await asyncio.wait(tasks)

    # --- commands ---------------------------------------------------------------------------------

    def begin(self, *command: Arg, decodes: bool = True) -> asyncio.Future[Any]:
        """Send a Redis command without waiting, and return a future for its reply.

        The caller need not await the future. If the server replies with an error, the future fails
        with `ReplyError`. A lost connection causes `OSError` or `ProtocolError`.
        """
        size = self._send(command)
        return self._expect_reply(1 + (size // _WINDOW_BYTES).bit_length(), decodes=decodes)

    @cached_property
    def binary(self) -> Commands:
        """This connection, with replies that are bytes."""
        return _Undecoded(self)

    def post(self, *command: Arg) -> None:
        """Send a Redis command and ignore its reply.

        No timer is started for it, so a missing reply is noticed only once another command waits.

        Raises:
            OSError, ProtocolError: The connection is lost.
        """
        self._send(command)
        self._pending.append((self._loop.time() + self.timeout_s, None, False))

    async def subscribe(self, channels: Sequence[str], receive: Receive) -> None:
        """Subscribe to pub/sub channels, and call `receive` with each of their messages.

        Raises:
            ReplyError: The server replied with an error.
            OSError, ProtocolError: The connection is lost.
        """
        for channel in channels:
            self._receivers.setdefault(channel, []).append(receive)
        for reply in [self.begin(b"SUBSCRIBE", channel) for channel in channels]:
            await reply

    def unsubscribe(self, receive: Receive) -> None:
        """End the subscriptions that call `receive`, without waiting for the replies."""
        for channel, receivers in self._receivers.items():
            if receive in receivers:
                receivers.remove(receive)
                if not receivers and not self.lost.done():
                    self.post(b"UNSUBSCRIBE", channel)

    def _send(self, command: Sequence[Arg]) -> int:
        """Queue a command, and return its size. Those of one loop iteration share a write."""
        if self.lost.done():
            raise self.lost.result()
        packed = b"".join(self._redis.pack_command(*command))
        self._unsent.append(packed)
        self._resume()
        return len(packed)

    def _resume(self) -> None:
        if self._unsent and (self._writer is None or self._writer.done()):
            self._writer = self._start(self._write())
        if self._reader is None:
            self._start_reading()

    async def _write(self) -> None:
        try:
            while self._unsent:
                packed, self._unsent = self._unsent, []
                await self._redis.send_packed_command(packed, check_health=False)
        except Exception as error:  # noqa: BLE001 - the pending commands raise it
            self.lose(self._redis.cause_of(error))
        except asyncio.CancelledError:  # the library has disconnected, and would connect again
            self.lose(ConnectionAbortedError("a write was cancelled"))
            raise

    # --- replies ----------------------------------------------------------------------------------

    def _start_reading(self) -> None:
        self._reader = self._start(self._read())
        self._reader.add_done_callback(self._reading_ended)

    def _reading_ended(self, reader: asyncio.Task[None]) -> None:
        """Survive a program that cancels all tasks: reading resumes when a command needs it."""
        self._reader = None
        if not reader.cancelled() and isinstance(error := reader.exception(), Exception):
            self.lose(error)  # of a subscriber
        elif any(future is not None and not future.done() for _, future, _ in self._pending):
            self._resume()

    async def _read(self) -> None:
        read = self._redis.read_response
        while not self.lost.done():
            try:
                reply = await read(disconnect_on_error=False, push_request=True)
            except Exception as error:  # noqa: BLE001 - the pending commands raise it
                reply = self._redis.cause_of(error)
                if not isinstance(reply, ReplyError):
                    self.lose(reply)
                    return
            self._receive(reply)
            del reply  # it may be large, and the next one may be long in coming

    def _receive(self, reply: Any) -> None:
        """Pass a pub/sub message to its subscribers, or a reply to the oldest pending command."""
        # Kvrocks sends messages as ordinary arrays. No reply to a node begins with that word.
        if isinstance(reply, list) and reply and reply[0] == b"message":
            self._has_heard_message = True
            text = reply[2].decode(errors="replace")
            for receive in tuple(self._receivers[reply[1].decode()]):
                receive(text)
            return
        if not self._pending:
            is_error = isinstance(reply, ReplyError)
            self.lose(reply if is_error else ProtocolError("a reply to nothing"))
            return
        _, future, decodes = self._pending.popleft()
        self._progress_at_s = self._loop.time()
        if future is None or future.done():
            return  # nobody waits for it
        if isinstance(reply, ReplyError):
            _fail(future, reply)
        else:
            future.set_result(_decoded(reply) if decodes else reply)

    # --- deadlines --------------------------------------------------------------------------------

    def _expect_reply(self, round_trips: int, *, decodes: bool) -> asyncio.Future[Any]:
        reply = self._loop.create_future()
        self._pending.append((self._loop.time() + self.timeout_s * round_trips, reply, decodes))
        if self._timer is None:
            self._check_in(self.timeout_s)
        return reply

    def _note_progress(self) -> None:
        """Note that all data so far has been read. Messages are no sign that a reply will come."""
        self.received_at_s = self._loop.time()
        if not self._has_heard_message:
            self._progress_at_s = self.received_at_s
        self._has_heard_message = False

    def _check_in(self, delay_s: float) -> None:
        due_s = self._loop.time() + delay_s
        self._timer = self._loop.call_later(delay_s, self._check_deadline, due_s)

    def _check_deadline(self, due_s: float) -> None:
        """Abort the connection if the oldest pending command has had no reply in time.

        One timer calls this method for all commands, and `due_s` is when that timer was due. A
        deadline that has passed is extended once, by as long as the timer was late, because this
        process may have been too busy to read the reply.
        """
        self._timer = None
        if not self._pending:
            return
        deadline_s = max(self._pending[0][0], self._progress_at_s + self.timeout_s)
        now_s = self._loop.time()
        if deadline_s > now_s:
            self._check_in(min(deadline_s - now_s, self.timeout_s))
        elif deadline_s > self._extended_at_s:
            self._extended_at_s = now_s
            self._check_in(min(max(now_s - due_s, _LAST_LOOK_S), self.timeout_s))
        else:
            self.lose(TimeoutError("no reply in time"))


def _decoded(reply: Any) -> Any:
    """Turn the bytes in a reply into text. The caller knows its meaning, and reports bad text."""
    if isinstance(reply, bytes):
        return reply.decode(errors="replace")
    if isinstance(reply, list):
        return [_decoded(item) for item in reply]
    if isinstance(reply, dict):
        return {_decoded(name): _decoded(item) for name, item in reply.items()}
    return reply


def _fail(reply: asyncio.Future[Any], error: Exception) -> None:
    reply.set_exception(error)
    reply.exception()  # otherwise asyncio would log it if nobody waits

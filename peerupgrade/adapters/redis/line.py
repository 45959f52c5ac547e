"""A connection to a Redis or Valkey server.

Theory of operation: commands and replies pass directly through an asyncio transport. What client
libraries do around a command (a pool, a lock, a timeout and a task per write) takes longer than the
command itself.

Commands are sent immediately, and replies arrive in the order of the commands. After any failure
the connection is given up, and commands without a reply may or may not have been executed.

A deadline can also pass because this process did not run: its container was frozen or throttled, or
its event loop was blocked. That says nothing about the server, which therefore gets that time back.

A large command or reply needs several round trips, because TCP sends little at first. So a large
command gets more time, and no deadline passes while replies are arriving.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from functools import cached_property
from math import inf
from typing import Any, TypeAlias, cast

from hiredis import Reader, pack_command

from peerupgrade.adapters.redis.errors import ProtocolError, ReplyError
from peerupgrade.adapters.redis.scripts import Script

Arg: TypeAlias = str | bytes | int
Receive: TypeAlias = Callable[[str], None]

_LAST_LOOK_S = 0.01  # long enough for the event loop to read a reply that has already arrived
_WINDOW_BYTES = 32_768  # with each further round trip, TCP sends twice as much

# The library accepts any tuple, contrary to its annotation.
_pack = cast("Callable[[Sequence[Arg]], bytes]", pack_command)


class Commands(ABC):
    """Sends commands and scripts over one connection."""

    @abstractmethod
    def begin(self, *command: Arg) -> asyncio.Future[Any]:
        """Send a Redis command at once, and return a future for its reply."""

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
    """Gets replies as bytes from a connection that otherwise decodes them."""

    def __init__(self, line: Line, awaited: set[asyncio.Future[Any]]) -> None:
        self._line, self._awaited = line, awaited

    def begin(self, *command: Arg) -> asyncio.Future[Any]:
        reply = self._line.begin(*command)
        self._awaited.add(reply)
        return reply


class Line(Commands, asyncio.Protocol):
    """One connection to a Redis or Valkey server. `RedisLink.connect` opens it.

    Args:
        timeout_s: The limit for each reply, after which the connection is given up.
        binary: Whether replies are bytes instead of text.

    Attributes:
        lost: A future that is done once the connection is lost. Its result is the reason.
        received_at_s: When the last data arrived, by the clock of the event loop.
    """

    def __init__(self, timeout_s: float, *, binary: bool = False) -> None:
        self.timeout_s = timeout_s
        self._reader = Reader(
            protocolError=ProtocolError,
            replyError=ReplyError,
            encoding=None if binary else "utf-8",
            errors="replace",  # the caller knows what the text means, and reports it if it is wrong
        )
        self._is_binary = binary
        self._undecoded: set[asyncio.Future[Any]] = set()  # pending replies that must stay bytes
        self._loop = asyncio.get_running_loop()
        self._pending: deque[tuple[float, asyncio.Future[Any]]] = deque()  # with their deadlines
        self._timer: asyncio.TimerHandle | None = None  # for the first deadline
        self._progress_at_s = -inf  # when a reply, or a part of one, last arrived
        self._extended_at_s = -inf  # deadlines up to this time have been extended once
        self._ignored = self._loop.create_future()  # stands for the replies to `post`
        self._ignored.cancel()
        self._closed = asyncio.Event()
        self._transport: asyncio.Transport
        self._receivers: dict[str, list[Receive]] = {}  # by channel
        self.lost: asyncio.Future[Exception] = self._loop.create_future()
        self.received_at_s = self._loop.time()

    # --- commands ---------------------------------------------------------------------------------

    def begin(self, *command: Arg) -> asyncio.Future[Any]:
        """Send a Redis command at once, and return a future for its reply.

        The caller need not await the future. If the server replies with an error, the future fails
        with `ReplyError`. A lost connection causes `OSError` or `ProtocolError`.
        """
        packed = _pack(command)
        self._send(packed)
        return self._expect_reply(1 + (len(packed) // _WINDOW_BYTES).bit_length())

    @cached_property
    def binary(self) -> Commands:
        """This connection, with replies that are bytes."""
        return self if self._is_binary else _Undecoded(self, self._undecoded)

    def post(self, *command: Arg) -> None:
        """Send a Redis command and ignore its reply.

        No timer is started for it, so a missing reply is noticed only once another command waits.

        Raises:
            OSError, ProtocolError: The connection is lost.
        """
        self._send(_pack(command))
        self._pending.append((self._loop.time() + self.timeout_s, self._ignored))

    def begin_all(self, *commands: Sequence[Arg]) -> list[asyncio.Future[Any]]:
        """Send several Redis commands in one write, and return a future for each reply."""
        self._send(b"".join(map(_pack, commands)))
        return [self._expect_reply() for _ in commands]

    def _expect_reply(self, round_trips: int = 1) -> asyncio.Future[Any]:
        reply = self._loop.create_future()
        self._pending.append((self._loop.time() + self.timeout_s * round_trips, reply))
        if self._timer is None:
            self._check_in(self.timeout_s)
        return reply

    def _send(self, packed: bytes) -> None:
        if self.lost.done():
            raise self.lost.result()
        self._transport.write(packed)

    async def subscribe(self, channels: Sequence[str], receive: Receive) -> None:
        """Subscribe to pub/sub channels, and call `receive` with each of their messages.

        Raises:
            ReplyError: The server replied with an error.
            OSError, ProtocolError: The connection is lost.
        """
        for channel in channels:
            self._receivers.setdefault(channel, []).append(receive)
        for reply in self.begin_all(*((b"SUBSCRIBE", channel) for channel in channels)):
            await reply

    def unsubscribe(self, receive: Receive) -> None:
        """End the subscriptions that call `receive`, without waiting for the replies."""
        for channel, receivers in self._receivers.items():
            if receive in receivers:
                receivers.remove(receive)
                if not receivers and not self.lost.done():
                    self.begin(b"UNSUBSCRIBE", channel)

    async def aclose(self) -> None:
        """Close the connection; commands without a reply fail."""
        self.lose(ConnectionAbortedError("the connection was closed"))
        await self._closed.wait()

    # --- replies ----------------------------------------------------------------------------------

    def _next_reply(self) -> Any:
        """Return the next reply or message that has arrived completely, or else False."""
        if not (self._undecoded and self._pending and self._pending[0][1] in self._undecoded):
            return self._reader.gets()
        reply = self._reader.gets(False)
        # A message can overtake the reply, and its beginning may have been decoded already.
        if isinstance(reply, list) and reply and reply[0] in (b"message", "message"):
            reply[:] = [
                part.decode(errors="replace") if isinstance(part, bytes) else part for part in reply
            ]
        elif reply is not False:
            self._undecoded.remove(self._pending[0][1])
        return reply

    def received(self, reply: Any) -> None:
        """Pass a pub/sub message to its subscribers, or a reply to the oldest pending command."""
        # Kvrocks sends messages as ordinary arrays. No reply to a node begins with that word.
        if isinstance(reply, list) and reply and reply[0] == "message":
            _, channel, text = reply
            for receive in tuple(self._receivers[channel]):
                receive(text)
            return
        if not self._pending:  # a server that has too many clients says so at once
            raise reply if isinstance(reply, ReplyError) else ProtocolError("a reply to nothing")
        _, future = self._pending.popleft()
        self._progress_at_s = self.received_at_s
        if future.done():
            return  # the caller was cancelled
        if isinstance(reply, ReplyError):
            _fail(future, reply)
        else:
            future.set_result(reply)

    def lose(self, reason: Exception) -> None:
        """Abort the connection, and fail all pending commands with `reason`."""
        if self.lost.done():
            return
        self.lost.set_result(reason)
        self._transport.abort()
        for _, future in self._pending:
            if not future.done():
                _fail(future, reason)
        self._pending.clear()
        if self._timer is not None:
            self._timer.cancel()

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

    # --- asyncio.Protocol -------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport that asyncio provides once the connection is open."""
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        """Parse bytes from the server, and handle every reply that is now complete."""
        self.received_at_s = self._loop.time()
        self._reader.feed(data)
        try:
            if (reply := self._next_reply()) is False:
                self._progress_at_s = self.received_at_s
            while reply is not False:
                self.received(reply)
                reply = self._next_reply()
        except (ProtocolError, ReplyError) as error:
            self.lose(error)

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail all pending commands, because asyncio reports that the connection has ended."""
        self._closed.set()
        self.lose(exc or ConnectionResetError())


def _fail(reply: asyncio.Future[Any], error: Exception) -> None:
    reply.set_exception(error)
    reply.exception()  # otherwise asyncio would log it if nobody waits

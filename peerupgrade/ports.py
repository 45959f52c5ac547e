"""Protocols of everything that a node needs from outside.

Each has an implementation for real servers and one in memory. `tests/contract` checks that both
behave alike.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Protocol

from peerupgrade.core.messages.broadcasts import Broadcast, FloorAcknowledged
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.locks import LockReply, LockRequest
from peerupgrade.core.messages.packets import Packet
from peerupgrade.core.messages.replies import Failed, Reply
from peerupgrade.core.messages.requests import Request
from peerupgrade.errors import FrameFault


class Store(Protocol):
    """The shared storage area."""

    async def call(self, request: Request) -> Reply:
        """Send a request, at most once.

        Returns:
            The reply, or `Failed` if there was none: the request may have been executed.

        Raises:
            ConfigError: the settings are wrong, for example the password.
        """
        ...

    def send_to_master(self, message: FloorAcknowledged) -> None:
        """Send a message on the members' channel, without waiting. It may be lost."""
        ...

    async def history(self, count: int) -> list[dict[str, str]]:
        """Return the newest `count` entries of the history, newest first; each has an `id`.

        Raises:
            UnavailableError: no answer.
        """
        ...

    async def read_notes(self, book: str) -> dict[str, str]:
        """Return what masters have noted for each other.

        Args:
            book: `told`, what notifications have told; `raises`, the times of the latest raises.

        Raises:
            UnavailableError: no answer.
        """
        ...

    async def write_notes(self, book: str, changes: Mapping[str, str]) -> None:
        """Change what `read_notes` returns; an empty text removes an entry.

        Raises:
            UnavailableError: no answer.
        """
        ...

    async def refusal(self) -> Failed | None:
        """Return why the store refuses writes now; None if it accepts them."""
        ...

    async def aclose(self) -> None:
        """Close the connections."""
        ...


class LockServer(Protocol):
    """One independent lock server.

    Attributes:
        failure: why the last request was not answered; None if it was.
    """

    failure: Failed | None

    async def call(self, request: LockRequest) -> LockReply:
        """Send a request, at most once. `answered` is False if there was no reply in time."""
        ...

    async def aclose(self) -> None:
        """Close the connection."""
        ...


class Bus(Protocol):
    """Pub/sub of the store."""

    @property
    def failure(self) -> Failed | None:
        """Why the record's channel is not subscribed now; None if it is."""
        ...

    @property
    def failing_s(self) -> float:
        """How long it has not been subscribed; 0 if it is."""
        ...

    async def listen(self, receive: Callable[[Broadcast], None], *, members: bool) -> None:
        """Receive messages until cancelled; reconnect when necessary.

        Args:
            receive: called with each message, and with `Subscribed` after each (re)subscription.
            members: subscribe to the members' channel instead of the record's.
        """
        ...


class SendFault(StrEnum):
    """Why a packet was not sent."""

    NO_ADDRESS = "no_address"  # the target is not HOST:PORT with an IP address
    NO_ROUTE = "no_route"  # the machine has no route to the target
    FULL = "full"  # the send buffer is full
    BUSY = "busy"  # too many streams are open
    NO_STREAM = "no_stream"  # the connection was not made, or broke
    UNENCODABLE = "unencodable"  # too large even for a stream, or not valid text


@dataclass(slots=True)
class Traffic:
    """Packet counters of a transport since it was made."""

    sent: int = 0
    sent_bytes: int = 0  # of frames, without the headers of the network
    received: int = 0
    unsent: Counter[SendFault] = field(default_factory=Counter)
    refused: Counter[FrameFault] = field(default_factory=Counter)


class Transport(Protocol):
    """Packets between nodes. They may be lost, duplicated, delayed or reordered."""

    @property
    def address(self) -> str:
        """`host:port` at which other nodes reach this one."""
        ...

    @property
    def traffic(self) -> Traffic:
        """Packet counters."""
        ...

    async def start(self, receive: Callable[[Packet, str], None]) -> None:
        """Start receiving; a second call replaces `receive`.

        Args:
            receive: called with each packet and the `host:port` that it came from, which may be a
                port that does not listen.
        """
        ...

    def send(self, to: str, packet: Packet) -> None:
        """Send without waiting; count packets that cannot be sent.

        Args:
            to: `host:port` with an IP address.
            packet: if it has more message than fit, the last ones are left out.
        """
        ...

    async def aclose(self) -> None:
        """Stop sending and receiving."""
        ...


class Disk(Protocol):
    """Persisted state of one node."""

    def load(self) -> PersistedState:
        """Return the last saved state, or an empty one.

        Raises:
            DataError: the saved state cannot be read.
        """
        ...

    def save(self, state: PersistedState) -> None:
        """Save durably: on return, the state survives a crash of the machine.

        Raises:
            OSError: it could not be written.
        """
        ...


class Clock(Protocol):
    """A monotonic clock that also runs while the machine is suspended."""

    def now_s(self) -> float:
        """Return the seconds since some fixed moment."""
        ...

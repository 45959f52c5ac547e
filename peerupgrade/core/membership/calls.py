"""A node's requests about its own membership, of which at most one is under way."""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.base.backoff import Backoff
from peerupgrade.core.messages.effects import CallStore, Requester
from peerupgrade.core.messages.requests import Request
from peerupgrade.core.model.chance import Rng

_RETRY = Backoff(0.2, 2.0)


@dataclass(slots=True)
class Calls:
    """Numbers the requests, so that a late reply is not mistaken for the awaited one.

    Attributes:
        must_read: Whether the cluster record must be read before any other request.
    """

    must_read: bool = True
    _number: int = 0
    _pending: Request | None = None
    _retries: int = 0

    @property
    def is_busy(self) -> bool:
        """True while a request is under way."""
        return self._pending is not None

    @property
    def next_number(self) -> int:
        """The number that the next request will get."""
        return self._number + 1

    def send(self, request: Request) -> CallStore:
        """Begin a request."""
        self._pending, self._number = request, self.next_number
        return CallStore(Requester.MEMBERSHIP, request, self._number)

    def end(self, number: int) -> Request | None:
        """Return the request to which a reply belongs; None if nothing waits for that reply."""
        if number != self._number:
            return None
        request, self._pending = self._pending, None
        return request

    def back_off(self, rng: Rng) -> float:
        """Note a failure, and return the seconds to wait. The pause grows with each failure."""
        self.must_read, self._retries = True, self._retries + 1
        return _RETRY.pause_s(self._retries) * rng.uniform(0.5, 1.0)

    def forget_failures(self) -> None:
        """Note that the store answers again."""
        self._retries = 0

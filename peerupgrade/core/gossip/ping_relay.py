"""Pings that a node sends on behalf of others, so that their answers can be forwarded."""

from __future__ import annotations

from dataclasses import dataclass, field

_OWN_SEQUENCE_MAX = 2**32  # relayed pings have higher numbers than a node's own
_REQUESTS_MAX = 64


@dataclass(slots=True)
class PingRelay:
    """The pings that this node has sent on behalf of others, and that await an answer."""

    _last_sequence: int = _OWN_SEQUENCE_MAX
    _requests: dict[int, tuple[str, int]] = field(default_factory=dict)

    def add(self, address: str, sequence: int) -> int:
        """Remember another node's request for a ping, and return the number of the ping to send."""
        while len(self._requests) >= _REQUESTS_MAX:
            del self._requests[next(iter(self._requests))]
        self._last_sequence += 1
        self._requests[self._last_sequence] = (address, sequence)
        return self._last_sequence

    def take(self, sequence: int) -> tuple[str, int] | None:
        """Remove and return who asked for a relayed ping, and its number there; None if unknown."""
        return self._requests.pop(sequence, None)


def is_relayed(sequence: int) -> bool:
    """True if the ping with the number `sequence` was sent on behalf of another node."""
    return sequence > _OWN_SEQUENCE_MAX

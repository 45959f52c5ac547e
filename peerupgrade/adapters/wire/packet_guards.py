"""Protects a node against replayed gossip packets and against floods of packets.

Both guards keep a bounded number of entries, whatever is sent.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass

WINDOW = 4096  # frames of one sender, to any receiver, that may arrive out of order
_SESSIONS_MAX = 4096
_SOURCES_MAX = 4096


class ReplayGuard:
    """Detects replayed gossip packets, with a sliding window like that of IPsec (RFC 4303).

    Theory of operation: a sender numbers its encrypted packets (frames) within a session, which is
    a random value that identifies its process. For each session the guard keeps the highest number,
    and one bit for each lower number in the window. Older frames are refused. Only frames that were
    decrypted successfully are checked, so senders without the key cannot use up the guard's memory.

    A replay can still succeed once if the receiver has restarted, or has seen 4,096 other sessions
    since. That is harmless. The states of nodes and of the cluster that packets carry are numbered,
    so old ones change nothing; nobody waits for an old acknowledgement; an old ping causes one
    answer, to the address that it contains.
    """

    def __init__(self) -> None:
        self._sessions: OrderedDict[bytes, tuple[int, int]] = OrderedDict()  # highest, bits below

    def __len__(self) -> int:
        return len(self._sessions)

    def is_first(self, session: bytes, number: int) -> bool:
        """Remember a packet's number in its session; return False if it may have come before."""
        known = self._sessions.get(session)
        if known is None:
            if len(self._sessions) >= _SESSIONS_MAX:
                self._sessions.popitem(last=False)
            self._sessions[session] = (number, 1)
            return True
        highest, bits = known
        ahead = number - highest
        if ahead > 0:
            kept = (bits << ahead) & _WINDOW_BITS if ahead < WINDOW else 0
            self._sessions[session] = (number, kept | 1)
        elif ahead <= -WINDOW or bits >> -ahead & 1:
            return False
        else:
            self._sessions[session] = (highest, bits | 1 << -ahead)
        self._sessions.move_to_end(session)
        return True


_WINDOW_BITS = (1 << WINDOW) - 1


class SourceLimits:
    """Limits the rate of gossip packets: each known sender has a token bucket, others share one.

    A sender (source) is known once one of its packets (frames) has passed verification. A flood
    from forged addresses therefore only empties the shared bucket, and cannot displace known
    sources.
    """

    def __init__(self, per_s: float = 5_000, burst: float = 10_000) -> None:
        self._per_s = per_s
        self._burst = burst
        self._known: OrderedDict[str, _Bucket] = OrderedDict()
        self._strangers = _Bucket(burst)

    def __len__(self) -> int:
        return len(self._known)

    def allow(self, source: str, now_s: float) -> bool:
        """Return True, and count the packet, if its sender is within its rate limit."""
        bucket = self._known.get(source, self._strangers)
        bucket.tokens += (now_s - bucket.at_s) * self._per_s
        bucket.tokens = min(bucket.tokens, self._burst)
        bucket.at_s = now_s
        if bucket.tokens < 1:
            return False
        bucket.tokens -= 1
        return True

    def add_known(self, source: str, now_s: float) -> None:
        """Give a sender its own rate limit, because one of its packets has proved authentic."""
        if source in self._known:
            self._known.move_to_end(source)
            return
        if len(self._known) >= _SOURCES_MAX:
            self._known.popitem(last=False)
        self._known[source] = _Bucket(self._burst, now_s)


@dataclass(slots=True)
class _Bucket:
    tokens: float
    at_s: float = 0.0

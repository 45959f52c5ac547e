"""Receipts, by which an anonymous store learns from the nodes that it has lost writes (R62).

Theory of operation: a store normally knows its identity, which changes with each restart and
failover. A store is anonymous if its scripts cannot learn that identity. Behind a provider's proxy,
it can then lose writes without even closing a connection.

Such a store numbers its writes to the cluster's state, and keeps the time of each. Every reply and
broadcast has the receipt of the latest write, and a node shows its receipts with its next request.
If the store does not know one, it gives itself a new identity before it looks at that request. From
there on, everything happens as after a visible failover (R16).

A counter alone would not do, because other nodes may have written as much since the failover as was
lost. For the same reason, a later receipt does not replace an earlier one until the store has seen
the earlier one.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from msgspec import Struct

ANONYMOUS = "anonymous:"  # the identity of an anonymous store begins with this
_KEPT_MAX = 32


def is_anonymous(identity: str) -> bool:
    """True if the store with this identity does not notice a restart or a failover by itself."""
    return identity.startswith(ANONYMOUS)


class Receipt(Struct, frozen=True, array_like=True):
    """Identifies one write of an anonymous store.

    Attributes:
        renamed_ms: When the store had last changed its identity; 0 if it never has.
    """

    renamed_ms: int
    number: int
    at_ms: int


@dataclass(slots=True)
class Receipts:
    """The receipts that one process has yet to show to one store, the oldest first."""

    kept: tuple[Receipt, ...] = ()

    def receive(self, receipt: Receipt, shown: Collection[Receipt] = ()) -> None:
        """Keep a receipt. If it came with a reply, `shown` has those that the request carried."""
        # A receipt that the store has not checked yet may be the only proof of a lost write (R62).
        # mutant: R62 kept
        kept = [known for known in self.kept if known not in shown and known != receipt]
        if len(kept) >= _KEPT_MAX:
            del kept[_KEPT_MAX // 2]  # the first ones cover this process's own writes
        self.kept = (*kept, receipt)

"""The receipts that an anonymous store has issued (R62); see `core/model/receipts.py`."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from peerupgrade.core.model.receipts import ANONYMOUS, Receipt

RECEIPTS_MAX = 5000


@dataclass(slots=True)
class Ledger:
    """The latest writes of an anonymous store. It is lost and replicated with the store's data.

    Attributes:
        times_ms: The time of each write, by its number modulo `RECEIPTS_MAX`.
    """

    renamed_ms: int = 0
    number: int = 0
    times_ms: dict[int, int] = field(default_factory=dict)

    @property
    def identity(self) -> str:
        """The identity that the store has given itself."""
        return f"{ANONYMOUS}{self.renamed_ms}"

    @property
    def latest(self) -> Receipt:
        """The receipt of the latest write."""
        return Receipt(self.renamed_ms, self.number, self._time_ms(self.number))

    def check(self, shown: Iterable[Receipt], now_ms: int) -> None:
        """Change the identity if a receipt belongs to a write that the store has lost."""
        for receipt in shown:
            # A new identity makes the store unverified, so that the members restore it (R62).
            if self.has_lost(receipt):  # mutant: R62
                self.renamed_ms = max(now_ms, receipt.renamed_ms + 1)

    def issue(self, now_ms: int) -> None:
        """Note a write."""
        self.number += 1
        self.times_ms[self.number % RECEIPTS_MAX] = now_ms

    def copy(self) -> Ledger:
        """Return a copy that changes independently, as for a replica."""
        return replace(self, times_ms=dict(self.times_ms))

    def has_lost(self, receipt: Receipt) -> bool:
        """True if a receipt belongs to a write whose loss the store has yet to notice."""
        if receipt.renamed_ms != self.renamed_ms:
            # An earlier loss is being dealt with, unless the change of identity was lost, too.
            return receipt.renamed_ms > self.renamed_ms  # mutant: R62 twice
        if receipt.number <= self.number - RECEIPTS_MAX:
            return False  # it is too old to tell
        # After a loss, later writes reuse the numbers, so the time must match as well.
        # mutant: R62 time
        return receipt.number > self.number or receipt.at_ms != self._time_ms(receipt.number)

    def _time_ms(self, number: int) -> int:
        return self.times_ms.get(number % RECEIPTS_MAX, 0)

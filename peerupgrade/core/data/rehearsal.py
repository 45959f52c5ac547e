"""Result of a rehearsal: live documents, converted without being written."""

from __future__ import annotations

from dataclasses import dataclass, field

from msgspec import Struct

FAILURES_MAX = 20  # listed ones; all are counted
END = "0"  # the cursor of a scan that is complete
_TRIPS = 2  # a conversion reads and writes each document


class Failure(Struct, frozen=True):
    """A document that a dry run could not convert, or that differed after being converted back."""

    key: str
    format: str
    error: str


class Part(Struct, frozen=True):
    """The part of a collection that one step of a complete rehearsal tries.

    Attributes:
        cursor: The cursor of the previous part; "" for the first.
        within_s: The time that is left for this and all later parts; None without a limit.
    """

    cursor: str = ""
    within_s: float | None = None


@dataclass(slots=True)
class Rehearsal:
    """The result of a dry run that converts a sample of shared data to another format.

    The sample comes from one collection, and nothing is written.

    Attributes:
        target: The format to convert to.
        records: The number of documents in each format, as counted by the store.
        sampled: The number of documents in the sample that had other formats.
        converted: How many of these could be converted.
        failed: How many could not be converted, or converted back. `failures` lists some of them.
        is_reversible: Whether every format involved can be converted back to the older one.
        unkept: The fields that are lost when a node with the older format writes the document.
        dropped: The fields that the upgrade may lose, because changing them does not change its
            result.
        bytes_before, bytes_after: The total payload of the converted documents.
        codec_s: The time spent on converting and comparing them.
        store_s: The time spent on reading the sample.
        scanned: The number of documents that were read for the sample.
        cursor: Where another rehearsal can continue this one; `END` after the last document, and ""
            if it cannot be continued.
    """

    collection: str
    target: str
    records: dict[str, int]
    sampled: int = 0
    converted: int = 0
    failed: int = 0
    failures: list[Failure] = field(default_factory=list)
    is_reversible: bool = True
    unkept: set[str] = field(default_factory=set)
    bytes_before: int = 0
    bytes_after: int = 0
    codec_s: float = 0.0
    store_s: float = 0.0
    scanned: int = 0
    dropped: set[str] = field(default_factory=set)
    cursor: str = ""

    @property
    def to_convert(self) -> int:
        """The number of documents that are not in the target format yet."""
        return sum(self.records.values()) - self.records.get(self.target, 0)

    @property
    def left_out(self) -> int:
        """The number of documents to convert that were not tried, unless by an earlier part."""
        if self.cursor == END:
            return 0
        return max(1 if self.cursor else 0, self.to_convert - self.sampled)

    @property
    def estimated_s(self) -> float | None:
        """The seconds to convert all at full speed, judged by the sample; None without one."""
        if not self.to_convert:
            return 0.0
        if not self.sampled:
            return None
        each_s = self.codec_s / self.sampled + _TRIPS * self.store_s / self.scanned
        return self.to_convert * each_s

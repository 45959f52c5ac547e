"""Responses about shared data and the application's hooks."""

from __future__ import annotations

from msgspec import field

from peerupgrade.api.structs.base import Response


class CollectionProgress(Response, frozen=True, kw_only=True):
    """Conversion of one collection.

    Attributes:
        format: target format; null if no member knows it.
        to_convert: records left to convert, without parked ones.
        progress: converted share, from 0 to 1.
        remaining_s: estimate; null if there is none.
        converter: name of the node that converts, or last did; null if none ever did.
        parked: records that could not be converted; `skipped`: set aside by an operator.
    """

    name: str = ""
    format: str | None = None
    records: int | None = None
    records_by_format: dict[str, int] = field(default_factory=dict)
    to_convert: int = 0
    progress: float | None = None
    remaining_s: float | None = None
    converter: str | None = None
    parked: int = 0
    skipped: int = 0


class StepProgress(Response, frozen=True, kw_only=True):
    """One of the application's hooks.

    Attributes:
        phase: `before` the acting version rises, or `migration` after all have settled.
        units, units_done: as reported by the hook; 0 `units` if it reports none.
        progress: from 0 to 1.
        failure: error of its last run; else empty.
        remaining_s: estimate; null if there is none.
    """

    phase: str = ""
    version: str = ""
    name: str = ""
    units: int = 0
    units_done: int = 0
    progress: float | None = None
    finished: bool = False
    failure: str = ""
    remaining_s: float | None = None
    started_at: str | None = None
    started_at_ms: int | None = None
    saved_at: str | None = None
    saved_at_ms: int | None = None


class RehearsalFailure(Response, frozen=True, kw_only=True):
    """A record that cannot be converted, or changes when it is converted back."""

    key: str = ""
    format: str = ""
    error: str = ""


class CollectionRehearsal(Response, frozen=True, kw_only=True):
    """Trial conversion of a sample; nothing was written.

    Attributes:
        format: target format.
        to_convert: records in another format; `sampled`: those that were tried.
        converted, failed: counts of the sample; `failures` lists some.
        reversible: every format in between has a downgrade.
        unkept: fields that are lost when a node with the older format writes the record.
        before_bytes, after_bytes: payload of the converted records.
        codec_s: seconds spent converting the sample.
        estimated_s: estimated time for all records, on one node at full pace.
    """

    name: str = ""
    format: str = ""
    records: int | None = None
    records_by_format: dict[str, int] = field(default_factory=dict)
    to_convert: int | None = None
    sampled: int | None = None
    converted: int | None = None
    failed: int | None = None
    failures: tuple[RehearsalFailure, ...] = ()
    reversible: bool | None = None
    unkept: tuple[str, ...] = ()
    before_bytes: int | None = None
    after_bytes: int | None = None
    codec_s: float | None = None
    estimated_s: float | None = None


class Rehearsal(Response, frozen=True, kw_only=True):
    """`ok`: every sampled record can be converted there and back without a change."""

    ok: bool = False
    collections: tuple[CollectionRehearsal, ...] = ()


class ResolvedRecords(Response, frozen=True, kw_only=True):
    """`count`: number of parked records that the decision applies to."""

    count: int | None = None

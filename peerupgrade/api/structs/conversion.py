"""Responses about the conversion of shared data, and about run-once functions like migrations."""

from __future__ import annotations

from msgspec import field

from peerupgrade.api.structs.base import Response


class CollectionProgress(Response, frozen=True, kw_only=True):
    """The progress of converting one collection of shared data to a new format.

    Attributes:
        format: The target format; null if no member knows it.
        to_convert: The number of records left to convert, not counting those that have failed.
        progress: The converted share, from 0 to 1.
        remaining_s: The estimated seconds until the end; null without an estimate.
        converter: The name of the node that converts, or last did; null if none ever did.
        parked: The number of records that could not be converted.
        skipped: The number of records that an operator has chosen to leave unconverted.
        lost, uncounted: Always empty and 0, because a conversion loses only lossy fields.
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
    lost: dict[str, int] = field(default_factory=dict)
    uncounted: int = 0


class StepProgress(Response, frozen=True, kw_only=True):
    """The progress of a hook, such as a migration.

    Attributes:
        phase: `before` if it runs before the acting version rises, `migration` if it runs after all
            members have confirmed the new version.
        units, units_done: The total and the finished work, as the hook reports them; `units` is 0
            if it reports none.
        progress: The finished share, from 0 to 1.
        failure: The error of its last run, or empty.
        remaining_s: The estimated seconds until the end; null without an estimate.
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
    """A record of shared data that failed a trial conversion, or changed when converted back."""

    key: str = ""
    format: str = ""
    error: str = ""


class CollectionRehearsal(Response, frozen=True, kw_only=True):
    """The result of a trial conversion of a sample from one collection; nothing was written.

    Attributes:
        format: The target format.
        to_convert: The number of records in another format.
        sampled, left_out: The number of those records that were tried, and that were not.
        converted, failed: The counts within the sample; `failures` lists some of the failed
            records.
        reversible: Whether the records can be converted back to their present formats.
        unkept: The fields that are lost when a node with the older format writes the record.
        dropped: The fields that the upgrade may lose, because changing them does not change its
            result.
        before_bytes, after_bytes: The size of the converted records before and after the
            conversion.
        codec_s: The seconds spent converting the sample.
        estimated_s: The estimated time for all records, if one node converts them at full speed.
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
    dropped: tuple[str, ...] = ()
    before_bytes: int | None = None
    after_bytes: int | None = None
    codec_s: float | None = None
    estimated_s: float | None = None
    left_out: int | None = None


class RehearsalPart(Response, frozen=True, kw_only=True):
    """The result of a trial conversion of the next records of one collection.

    Attributes:
        result: The result for these records alone.
        cursor: The cursor for the next request; empty if the trial cannot be continued.
        is_last: Whether the end of the collection was reached. If not, and there is no cursor,
            the time is over.
    """

    result: CollectionRehearsal = field(default_factory=CollectionRehearsal)
    cursor: str = ""
    is_last: bool = False


class Rehearsal(Response, frozen=True, kw_only=True):
    """The result of a trial conversion of a sample of the shared data.

    Attributes:
        ok: Whether every sampled record can be converted there and back without a change.
    """

    ok: bool = False
    collections: tuple[CollectionRehearsal, ...] = ()


class ResolvedRecords(Response, frozen=True, kw_only=True):
    """The answer to a request to retry, skip or delete records that could not be converted.

    Attributes:
        count: The number of records to which the request applied.
        keys: The keys of the skipped or deleted records, as far as they were parked just before
            the request.
        replaced, unreadable: The number of records that stay skipped, because their key exists
            again, or because no member reads their format at the acting version. After a skip,
            `replaced` is the number that stay parked, because their key has a skipped value.
        overwritten: Always 0, because a skipped value is never overwritten.
    """

    count: int | None = None
    overwritten: int = 0
    keys: tuple[str, ...] = ()
    replaced: int = 0
    unreadable: int = 0


class BackConversion(Response, frozen=True, kw_only=True):
    """What a downgrade would do to the records of one collection that have newer formats.

    Attributes:
        format: The format to convert to; null if the older release does not know the collection,
            which then stays as it is.
        records: The number of those records.
        sampled, failed: How many of them were tried, and how many of these would be parked.
            `failures` lists some.
        lost: The fields that the sample would lose, unless its formats name them as lossy.
        no_sample: Why no sample could be tried; otherwise empty.
        left_out: The number of records that were not tried, and so may lose further fields.
    """

    name: str = ""
    format: str | None = None
    records: int = 0
    sampled: int = 0
    failed: int = 0
    failures: tuple[RehearsalFailure, ...] = ()
    lost: tuple[str, ...] = ()
    no_sample: str = ""
    left_out: int | None = None


class ParkedRecord(Response, frozen=True, kw_only=True):
    """A record that could not be converted.

    Attributes:
        value: The stored value in Python's notation, before any function of the program has had it.
    """

    key: str = ""
    format: str = ""
    error: str = ""
    value: str = ""


class OrphanedRecords(Response, frozen=True, kw_only=True):
    """The records of a collection that no member can read.

    Attributes:
        count: The number of records that were deleted.
        left: The number of such records that the store still has, by format.
    """

    count: int | None = None
    left: dict[str, int] = field(default_factory=dict)

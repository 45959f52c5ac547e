"""Collections of shared data whose format can change from one release to the next.

notes = node.collection("notes")
notes.format("1.0")
notes.format("2.0", upgrade=lambda text: {"text": text}, downgrade=lambda note: note["text"])

async with node:
    await notes.put("monday", {"text": "buy milk"})
    record = await notes.get("monday")
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from inspect import isawaitable
from typing import TYPE_CHECKING, Any, TypeAlias

from peerupgrade.core.data.partition_requests import is_elsewhere
from peerupgrade.core.messages.replies import (
    Failed,
    Fetched,
    Mismatch,
    Reply,
    Scanned,
    Scattered,
    Stale,
    Written,
)
from peerupgrade.core.messages.requests import (
    Author,
    DataRequest,
    Delete,
    Fetch,
    Origin,
    Put,
    Scan,
    StoredDocument,
    Write,
)
from peerupgrade.core.model.collections import KEEP_TTL
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import (
    ConflictError,
    DataError,
    OutageError,
    RefusedError,
    ServerRefusesError,
    StaleVersionError,
    UnavailableError,
)
from peerupgrade.runtime.collections.formats import Codec, Formats
from peerupgrade.runtime.collections.generic import Generic, Value
from peerupgrade.runtime.collections.latency import LatencyMeter
from peerupgrade.runtime.collections.parts import Fingerprint, Given
from peerupgrade.runtime.collections.read_errors import name_record
from peerupgrade.runtime.collections.round_trips import checked_payload, recoded_payload

CurrentWriter: TypeAlias = Callable[[], tuple[Origin, Version] | None]
OnError: TypeAlias = Callable[[str, Exception], object]


_RETRY = "read the record again and retry the write once the node operates"
_STALE_CAUSES = {"acting": "the acting version has changed", "member": "it is no longer a member"}
_SERVER_BEHIND = "the server of this data has not caught up with the cluster"
_ATTEMPTS = 5  # attempts at a write that the store refuses as outdated
_CHANGES_MAX = 50_000
_MIB = 2**20
_BYTES_MAX = 64 * _MIB
_UNIX_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class _Expiring:
    """Holds a record's expiry outside of its fields, which programs compare and unpack."""

    __slots__ = ("_expires_at_ms",)
    _expires_at_ms: int


@dataclass(frozen=True, slots=True)
class Record(_Expiring, Generic[Value]):
    """One entry of a collection of shared data.

    Attributes:
        key: The key under which it is stored.
        value: The value, in the newest format that this program knows.
        format: The format in which it is stored, named after the version that introduced it.
        stamp: A number that changes with every write. Pass it as `expect` to detect a conflict.
    """

    key: str
    value: Value
    format: str
    stamp: int

    if TYPE_CHECKING:
        # Otherwise, a record that a program makes itself would get the type of its first value.
        def __init__(self, key: str, value: Any, format: str, stamp: int) -> None: ...  # noqa: A002

    @property
    def expires_at(self) -> datetime | None:
        """When the record expires, in UTC and by the store's clock; None if it never does.

        It is not a field, so a record that you have made or copied yourself has None.
        """
        at_ms = getattr(self, "_expires_at_ms", 0)
        return _UNIX_EPOCH + timedelta(milliseconds=at_ms) if at_ms else None


async def _never(_refused: Origin | None, _reason: str) -> bool:
    return False


@dataclass(frozen=True, slots=True)
class Access:
    """The functions through which a collection of shared data uses its node and the store.

    Attributes:
        call: Sends a request to the store. It fails before the node was started.
        current_writer: Returns the `Origin` of the node's writes and its operating version; None if
            it may not write. It fails before the node was started.
        parse: Parses a version by the cluster's rules for versions, such as PEP 440.
        catch_up: Is called after a write was refused. It waits briefly until the node can write
            again, and returns whether another attempt makes sense. Its arguments are the node's
            identity in the refused write (None if nothing was sent), and the store's reason.
        obstacle: Returns why the node may not write now, or "" if that is unknown.
        registered: Is called with the name of a collection and its new format.
        is_outage: Tells whether only the store keeps the node from writing.
        asks_version: Is called when the program may be waiting for a format that is not active yet.
        author: Returns the master job or hook that is writing.
    """

    call: Callable[[DataRequest], Awaitable[Reply]]
    current_writer: CurrentWriter
    latency: LatencyMeter
    parse: Callable[[str], Version] = parse_version
    catch_up: Callable[[Origin | None, str], Awaitable[bool]] = _never
    obstacle: Callable[[], str] = lambda: ""
    registered: Callable[[str, Version], None] = lambda _collection, _format: None
    is_outage: Callable[[], bool] = lambda: False
    asks_version: Callable[[], None] = lambda: None
    author: Callable[[], Author | None] = lambda: None

    def writer(self) -> tuple[Origin, Version]:
        """Return `current_writer`, or raise `StaleVersionError` if the node may not write."""
        writer = self.current_writer()
        if writer is None:
            obstacle = self.obstacle()
            why = f" ({obstacle})" if obstacle else ""
            kind = OutageError if self.is_outage() else StaleVersionError
            raise kind(f"the node does not operate now{why}", hint=_RETRY)
        return writer

    def stale_error(self, origin: Origin, operating: Version, reason: str) -> StaleVersionError:
        """Return the error for a write that the store has refused as outdated."""
        cause = _STALE_CAUSES.get(reason, _SERVER_BEHIND)
        kind = OutageError if reason != "acting" and self.is_outage() else StaleVersionError
        return kind(f"node {origin.id!r} can no longer write at {operating}: {cause}", hint=_RETRY)


class Collection(Generic[Value]):
    """A key-value collection of records that all nodes share. `Node.collection` returns one.

    Writes use the format of the version that the node behaves as; reads accept every registered
    format. Keys are text. All methods raise `UnavailableError` if the store does not answer; a
    write may have been done nevertheless. Other threads can call them, too, each in an event loop
    of its own.

    Annotate it as `Collection[Note]` to tell a type checker that its values are of the type `Note`.
    Without that, `Value` is `Any`.
    """

    def __init__(self, name: str, access: Access) -> None:
        self.name = name
        self.formats = Formats(name, access.parse)
        self._access = access

    def format(
        self,
        version: str,
        *,
        encode: Codec | None = None,
        decode: Codec | None = None,
        upgrade: Codec | None = None,
        downgrade: Codec | None = None,
        lossy: bool | Iterable[str] = False,
    ) -> None:
        """Register the data format that release `version` introduced.

        Register all formats together, beginning with the oldest. The functions may change their
        argument, and may be called more than once for one write.

        Args:
            version: The release that introduced the format.
            encode: Converts a value to one that msgpack can represent. By default, values are
                stored as they are.
            decode: Reverses `encode`.
            upgrade: Converts a value from the previous format. Every format but the first needs it.
            downgrade: Converts a value to the previous format. Without it, the program must write
                values in the previous format until this one is active.
            lossy: The fields that `upgrade` or `downgrade` give up on purpose, such as `"fax"`,
                `"address.zip"` or `"items[].note"`; True for all. A value that would lose any other
                field is neither written nor converted.

        Raises:
            ConfigError: The format is not newer than the previous one, or has no upgrade.
        """
        self.formats.register(version, encode, decode, upgrade, downgrade, lossy)
        self._access.registered(self.name, self.formats.versions[-1])

    @property
    def active_format(self) -> str:
        """The format that a write would use now, named after the version that introduced it.

        Raises:
            StaleVersionError: The node may not serve now.
        """
        self._access.asks_version()
        _, operating = self._access.writer()
        return self.formats.written_at(operating)

    # --- reading ----------------------------------------------------------------------------------

    async def get(self, key: str) -> Record[Value] | None:
        """Return the record that is stored under a key, or None if there is none.

        An error of your `decode` or `upgrade` function passes, with a note that names the record.

        Raises:
            DataError: The record's format is not registered.
        """
        _check_keys(key)
        reply = await self._ask(Fetch(self.name, (key,)))
        assert isinstance(reply, Fetched)
        return self._record(key, reply.documents[0]) if reply.documents[0] is not None else None

    async def get_many(
        self, keys: Iterable[str], *, on_error: OnError | None = None
    ) -> dict[str, Record[Value]]:
        """Return the records that exist for these keys, by key.

        The keys are read in one request, or in one for each part if the data is split across
        servers. With `on_error`, records that cannot be read are left out, as in `scan`.

        Raises:
            DataError: The format of a record is not registered.
        """
        wanted = tuple(keys) if not isinstance(keys, str) else (keys,)
        _check_keys(*wanted)
        reply = await self._ask(Fetch(self.name, wanted))
        assert isinstance(reply, Fetched)
        return {
            key: record
            for key, stored in zip(wanted, reply.documents, strict=True)
            if stored is not None and (record := await self._record_or_none(key, stored, on_error))
        }

    async def scan(
        self, count: int = 100, *, on_error: OnError | None = None
    ) -> AsyncIterator[Record[Value]]:
        """Iterate over all records, each once, in no particular order.

        Records that are written or deleted during the scan may be missing. While the data is being
        split into another number of partitions, a record may be returned twice.

        Args:
            count: The approximate number of records per request.
            on_error: Is called with the key and the error of each record that cannot be decoded or
                upgraded, and may be async. That record is left out. By default, the error ends
                the scan.

        Raises:
            DataError: The format of a record is not registered, or `count` is below 1.
        """
        if count < 1:
            raise DataError(f"count is {count}", hint="give the number of records per request")
        cursor, seen = "", set[str]()
        while cursor != "0":
            reply = await self._ask(Scan(self.name, cursor or "0", count))
            assert isinstance(reply, Scanned)
            for key, stored in reply.documents:
                if key not in seen:
                    seen.add(key)
                    if record := await self._record_or_none(key, stored, on_error):
                        yield record
            if is_elsewhere(cursor, reply.cursor):
                seen.clear()  # partitions share no keys, so the earlier ones cannot repeat
            cursor = reply.cursor

    # --- writing ----------------------------------------------------------------------------------

    async def put(
        self,
        key: str,
        value: Value,
        *,
        ttl_s: float = 0.0,
        keep_ttl: bool = False,
        expect: int | None = None,
        format: str | None = None,  # noqa: A002 - the best name
    ) -> int:
        """Write a record in one round trip to the store.

        Args:
            key: The key under which the record is stored.
            value: The new value.
            ttl_s: The lifetime of the record in seconds, or 0 for no limit.
            keep_ttl: Keep the expiry that the record has, in place of `ttl_s`. The record must
                exist.
            expect: Write only if the record still has this stamp, the number that a read or the
                last write returned. With 0, write only if it does not exist.
            format: The format of `value`. The default is the newest one.

        Returns:
            The record's new stamp, a number that changes with every write.

        Raises:
            StaleVersionError: The node may not serve, or has not followed a new acting version
                within seconds; nothing was written.
            ConflictError: The record has another stamp, or is gone despite `keep_ttl`; nothing was
                written.
            DataError: The value would not be read back as it is from the format of the version that
                the node behaves as; nothing was written.
            RefusedError: The caller is a master job or a hook that was replaced; nothing was
                written.
        """
        change = _Change(key, value, format, _lifetime_ms(key, ttl_s, keep_ttl=keep_ttl), expect)
        (stamp,) = await self.write((change,))
        return stamp

    async def delete(self, key: str, *, expect: int | None = None) -> None:
        """Delete a record if it exists, and any value of its key that an operator has skipped.

        With `expect`, delete it only if it still has this stamp, a number that changes with every
        write.

        Raises:
            StaleVersionError: The node may not serve, or has not followed a new acting version.
            ConflictError: The record has another stamp.
        """
        batch = self.batch()
        batch.delete(key, expect=expect)
        await batch.commit()

    def batch(self) -> WriteBatch[Value]:
        """Return an empty batch, whose writes and deletions are made together or not at all.

        Add changes with its methods `put` and `delete`, and send them with `commit`.
        """
        return WriteBatch(self)

    async def write(self, changes: Sequence[_Change]) -> tuple[int, ...]:
        """Apply the changes of a batch atomically, and return each document's new stamp."""
        if len(changes) > _CHANGES_MAX:
            raise DataError(
                f"a batch for {self.name!r} has {len(changes):,} changes, but at most"
                f" {_CHANGES_MAX:,} are made together: the store serves nobody meanwhile",
                hint="commit several smaller batches",
            )
        origin, operating, reply = await self._attempt(changes)
        for _ in range(1, _ATTEMPTS):  # nothing was written, so encoding it again is safe
            if not isinstance(reply, Stale) or not await self._access.catch_up(
                origin, reply.reason
            ):
                break
            origin, operating, reply = await self._attempt(changes)
        match reply:
            case Written(stamps):
                return stamps
            case Mismatch(index, 0) if changes[index].ttl_ms == KEEP_TTL:
                raise ConflictError(
                    f"record {changes[index].key!r} of {self.name!r} does not exist or has expired,"
                    " so there is no expiry to keep",
                    hint="to create it, give ttl_s in place of keep_ttl",
                )
            case Mismatch(index, stamp):
                actual = f"has stamp {stamp}" if stamp else "does not exist"
                raise ConflictError(
                    f"record {changes[index].key!r} of {self.name!r} {actual},"
                    f" not {changes[index].expect}",
                    hint="read it again and retry the write",
                )
            case Scattered(keys):
                *others, last = map(repr, keys)
                raise DataError(
                    f"a batch writes {', '.join(others)} and {last}, which are in different"
                    " partitions",
                    hint="give keys that belong together a common text in braces, such as"
                    " '{ann}:1' and '{ann}:2', or write them one by one",
                )
            case Stale(reason):
                raise self._access.stale_error(origin, operating, reason)
            case _:
                raise DataError(f"unexpected reply of the store: {reply!r}", hint="report this bug")

    async def _attempt(self, changes: Sequence[_Change]) -> tuple[Origin, Version, Reply]:
        """Encode the changes in the format that is active now, and send them to the store once.

        Return the node's identity as sent with the write, the version that it behaved as, and the
        store's reply.
        """
        if self._access.current_writer() is None:
            await self._access.catch_up(None, "")
        origin, operating = self._access.writer()
        needs_newer = True  # unless the changes can be written as they were meant
        try:
            target = self.formats.written_at(operating)
            # Lists are built faster than generators run, which shows in the write of one record.
            wire = tuple([change.encode(self.formats, target) for change in changes])
            needs_newer = not {change.format for change in changes} <= {None, target}
        finally:
            if needs_newer and any(version > operating for version in self.formats.versions):
                self._access.asks_version()
        self._check_size(wire)
        author = self._access.author()
        reply = await self._ask(Write(origin, self.name, wire, author=author))
        if author is not None and reply == Stale("replaced"):
            raise _replaced_error(self.name, author)
        return origin, operating, reply

    def _check_size(self, wire: Sequence[Put | Delete]) -> None:
        sizes: dict[str, int] = {}
        for change in wire:  # keys are sent, too, and a batch may write the same key many times
            payload = change.payload if isinstance(change, Put) else b""
            sizes[change.key] = sizes.get(change.key, 0) + len(change.key.encode()) + len(payload)
        total = sum(sizes.values())
        if total > _BYTES_MAX:
            largest = max(sizes, key=sizes.__getitem__)
            raise DataError(
                f"{total / _MIB:.1f} MiB are too much for one write to {self.name!r}, which has at"
                f" most {_BYTES_MAX // _MIB} MiB; record {largest!r:.100} alone has"
                f" {sizes[largest] / _MIB:.1f}",
                hint="write smaller batches, and keep large files elsewhere and their address here",
            )

    # --- requests ---------------------------------------------------------------------------------

    def _record(self, key: str, stored: StoredDocument) -> Record[Value]:
        try:
            value = self.formats.read(stored)
        except Exception as error:
            name_record(error, self.name, key, stored.format)
            raise
        record: Record[Value] = Record(key, value, stored.format, stored.stamp)
        if stored.expires_at_ms:
            object.__setattr__(record, "_expires_at_ms", stored.expires_at_ms)
        return record

    async def _record_or_none(
        self, key: str, stored: StoredDocument, on_error: OnError | None
    ) -> Record[Value] | None:
        try:
            return self._record(key, stored)
        except Exception as error:
            if on_error is None:
                raise
            if isawaitable(result := on_error(key, error)):
                await result
        return None

    async def _ask(self, request: DataRequest) -> Reply:
        started_s = time.perf_counter()
        reply = await self._access.call(request)
        self._access.latency.record(time.perf_counter() - started_s)
        if isinstance(reply, Failed) and reply.refused:
            raise ServerRefusesError(reply.reason, hint=reply.hint)
        if isinstance(reply, Failed):
            may_be_done = "a write may have been done: read the record before you retry"
            hint = "try again" if isinstance(request, Fetch | Scan) else may_be_done
            raise UnavailableError(reply.reason, hint=hint)
        return reply


def _replaced_error(collection: str, author: Author) -> RefusedError:
    who = f"the master job {author.job!r}" if author.job else "the hook"
    return RefusedError(
        f"nothing is written to {collection!r}, because {who} has lost its lock, and another node"
        " may have taken over",
        rule=Rule.FENCED,
        hint="let this error end it; a task that is meant to outlast it needs a context of its own:"
        " asyncio.create_task(work(), context=contextvars.Context())",
    )


def _check_keys(*keys: str) -> None:
    for key in keys:
        if not isinstance(key, str):
            how = "key.decode()" if isinstance(key, bytes) else "str(key)"
            raise DataError(f"key {key!r:.100} is not text", hint=f"write {how}")
        if not key.isascii() and key.encode(errors="replace").decode() != key:
            raise DataError(
                f"key {key!a:.100} is not valid Unicode", hint="encode its bytes as hex"
            )


def _lifetime_ms(key: str, ttl_s: float, *, keep_ttl: bool) -> int:
    """Check the arguments of a write, and return its lifetime as the store takes it."""
    _check_keys(key)
    try:
        ttl_ms = max(1, round(ttl_s * 1000)) if ttl_s else 0
    except (TypeError, ValueError, OverflowError) as error:
        hint = "give a number of seconds"
        raise DataError(f"ttl_s is {ttl_s!r:.100}", hint=hint) from error
    if keep_ttl and ttl_ms:
        raise DataError(
            f"the write of record {key!r} has both ttl_s and keep_ttl",
            hint="give ttl_s for a new lifetime, or keep_ttl for the present one",
        )
    return KEEP_TTL if keep_ttl else ttl_ms


@dataclass(slots=True)
class _Change:
    """One write or deletion in a batch, before its value is encoded.

    Attributes:
        first_attempt: What was first made of a value that was not copied whole. The program's
            functions may have changed that value, so further attempts start from this document.
            The result is the same as if the first attempt had been stored and then converted.
        at_put: The state of the value when it was added to a batch, until that is first committed.
        at_failure: The state of the value when its batch last failed. If the program corrects the
            value afterwards, the first attempt is outdated.
    """

    key: str
    value: Any
    format: str | None
    ttl_ms: int
    expect: int | None
    delete: bool = False
    first_attempt: StoredDocument | None = None
    at_put: Given | None = None
    at_failure: Fingerprint | None = None

    def note_failure(self) -> None:
        self.at_failure = None
        if self.first_attempt is not None:
            with suppress(Exception):  # such as a container that another thread changes just now
                self.at_failure = Fingerprint(self.value)

    def follow_correction(self) -> None:
        if self.at_failure is not None and self.at_failure.has_changed:
            self.first_attempt = None

    def encode(self, formats: Formats, target: str) -> Put | Delete:
        if self.delete:
            # With the expected stamp, the store refuses to delete a value that was written since.
            return Delete(self.key, self.expect)  # mutant: delete stamp
        # A codec may have changed the value in the first attempt, and must not convert it twice.
        if self.first_attempt is not None:  # mutant: exposed value
            payload = recoded_payload(formats, self.key, self.first_attempt, target)
        else:
            payload, was_exposed = checked_payload(
                formats, self.key, self.value, self.format, target
            )
            if was_exposed:
                self.first_attempt = StoredDocument(target, 0, payload)
        # With the expected stamp, the store refuses to overwrite a value that was written since.
        return Put(self.key, target, payload, self.ttl_ms, self.expect)  # mutant: put stamp


class WriteBatch(Generic[Value]):
    """Changes to one collection that are made together or not at all."""

    def __init__(self, collection: Collection[Value]) -> None:
        self._collection = collection
        self._changes: list[_Change] = []

    def put(
        self,
        key: str,
        value: Value,
        *,
        ttl_s: float = 0.0,
        keep_ttl: bool = False,
        expect: int | None = None,
        format: str | None = None,  # noqa: A002 - the best name
    ) -> None:
        """Add the write of a record to the batch. Nothing is sent before `commit`.

        The batch keeps `value` itself until then. If you change that object, `commit` fails.

        `ttl_s` is the record's lifetime in seconds, or 0 for no limit. With `expect`, the batch
        fails unless the record still has this stamp, a number that changes with every write; 0
        requires that the record does not exist. `format` is the format of `value`, by default the
        newest one. With `keep_ttl`, the record must exist, and keeps its expiry.
        """
        ttl_ms = _lifetime_ms(key, ttl_s, keep_ttl=keep_ttl)
        self._changes.append(_Change(key, value, format, ttl_ms, expect, at_put=Given(value)))

    def delete(self, key: str, *, expect: int | None = None) -> None:
        """Add the deletion of a record to the batch. Nothing is sent before `commit`.

        With `expect`, the batch fails unless the record still has this stamp, a number that changes
        with every write.
        """
        _check_keys(key)
        self._changes.append(_Change(key, None, None, 0, expect, delete=True))

    async def commit(self) -> tuple[int, ...]:
        """Apply all changes of the batch atomically, in one round trip.

        After any of the errors below, nothing was written, and the batch keeps its changes. If you
        change the object that you gave to `put` and commit again, the corrected value is stored. A
        second `put` of the key does not replace the first, so use a new batch for a new object.

        Each change's `expect` condition is checked against the state before the batch.

        Returns:
            The new stamps of the records (numbers that change with every write), in the order of
            the changes; 0 for deleted ones.

        Raises:
            StaleVersionError: The node may not serve, or has not followed a new acting version.
            ConflictError: A record does not have the expected stamp.
            DataError: A value cannot be converted or stored, or was changed between its `put` and
                the first commit. In the last case, use a new batch.
        """
        changes = tuple(self._changes)
        for change in changes:
            if change.at_put is not None and change.at_put.has_changed:
                raise DataError(
                    f"the value for record {change.key!r} of {self._collection.name!r} was changed"
                    " after its put, so nothing of the batch is written",
                    hint="give each put an object of its own, as in batch.put(key, dict(row)), and"
                    " fill it first",
                )
        for change in changes:
            change.at_put = None
            change.follow_correction()
        try:
            stamps = await self._collection.write(changes)
        except BaseException:
            for change in changes:
                change.note_failure()
            raise
        del self._changes[: len(changes)]  # only now, so that a failed commit can be repeated
        return stamps

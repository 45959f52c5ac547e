"""Shared data: Redis, Valkey and memory answer and keep records as `memory_store` does."""

import asyncio
import itertools

import pytest
import pytest_asyncio
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from peerupgrade.adapters.memory_store import converting
from peerupgrade.core.messages.locks import AcquireLock, ReleaseLock
from peerupgrade.core.messages.replies import (
    Attached,
    Audited,
    Batch,
    Conflict,
    Done,
    Fenced,
    Fetched,
    Mismatch,
    NoBatch,
    NothingToConvert,
    Refused,
    Resolved,
    Scanned,
    Stale,
    Unverified,
    Written,
)
from peerupgrade.core.messages.requests import (
    Attach,
    Audit,
    Claim,
    Conversion,
    Convert,
    Delete,
    Exclude,
    Fetch,
    Origin,
    Put,
    ReadSnapshot,
    ReleaseHold,
    Resolve,
    Scan,
    SetHold,
    StoredDocument,
    Write,
)
from peerupgrade.core.model.collections import KEEP_TTL, AcceptedLoss
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import BackConversion, Downgrade, Probation
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from tests.contract import stage as base
from tests.contract import test_store_sequences as sequences
from tests.contract.stage import HOUR_MS, MemorySide, admit, clock_ms, commit, formed, told
from tests.support.values import replace

V1, V2, V3 = base.V1, base.V2, base.V3
counter = itertools.count(1)


def origin(stage, node_id="a", *, raised=0, incarnation=0):
    state = stage.state
    known = state.members.get(node_id)
    return Origin(
        node_id,
        (known.incarnation if known else 0) + incarnation,
        state.record.generation if state.record else "",
        (state.record.raised_revision if state.record else 0) + raised,
    )


def put(key, payload=b"x", format_="1.0", **rest):
    return Put(key, format_, payload, **rest)


class Stage(base.Stage):
    """Compares the shared data, too; what a scan brings has no order."""

    async def call(self, request):
        expected = await super().call(request)
        for name, collection in self.state.collections.items():
            assert await self.scanned(name) == {
                key: _no_time(one)
                for key, one in collection.documents.items()
                if not 0 < one.expires_at_ms <= base.clock_ms()
            }
        return expected

    async def scanned(self, name):
        """Every record, a page at a time."""
        found, cursor = {}, ""
        while cursor != "0":
            page = await self.side.store.call(Scan(name, cursor or "0", 100))
            found |= {key: _no_time(one) for key, one in page.documents}
            cursor = page.cursor
        return found

    def plain(self, value):
        return super().plain(_comparable(value))

    async def write(self, *changes, node_id="a", **stale):
        return await self.call(Write(origin(self, node_id, **stale), "notes", changes))

    async def let_records_expire(self):
        """As if their time had passed."""
        for state in self.states():
            notes = state.collections["notes"]
            for key, one in notes.documents.items():
                if one.expires_at_ms:
                    notes.documents[key] = replace(one, expires_at_ms=1)
        if isinstance(self.side, MemorySide):
            return
        raw, keys = self.side.raw, self.side.keys
        for key, text in (await raw.hgetall(keys.records("notes"))).items():
            header, _, payload = text.partition("\n")
            *first, expires = header.split(" ")
            if expires != "0":
                expired = f"{' '.join(first)} 1\n{payload}"
                await raw.hset(keys.records("notes"), key, expired)
                await raw.zadd(keys.data("notes")[2], {key: 1})

    async def let_batch_end(self, at_ms=1):
        """As if whoever has a batch had been silent for long, or had it until another time."""
        for state in self.states():
            notes = state.collections["notes"]
            notes.checkpoint = replace(notes.checkpoint, until_ms=at_ms)
        if not isinstance(self.side, MemorySide):
            await self.side.raw.hset(self.side.keys.data("notes")[1], "until_ms", str(at_ms))

    def states(self):
        in_memory = isinstance(self.side, MemorySide)
        return [self.state, self.side.cluster.state] if in_memory else [self.state]


def _no_time(record):
    return replace(record, expires_at_ms=min(record.expires_at_ms, 2))


def _comparable(value):
    if isinstance(value, NoBatch):
        return replace(value, wait_ms=round(value.wait_ms / 1000))
    if isinstance(value, Batch | Scanned):
        return replace(value, documents=tuple(sorted(value.documents, key=lambda pair: pair[0])))
    return value


@pytest_asyncio.fixture
async def stage(place, name):
    async with base.staged(place, name, Stage) as stage:
        await formed(stage)
        yield stage


async def convert(
    stage, kind, *done, batch_start="", batch_end="", node_id="a", target="2.0", **stale
):
    batch = Convert(origin(stage, node_id, **stale), "notes", target, batch_start, batch_end, done)
    return await told(stage, batch, kind)


async def raised(stage):
    """Everybody is at 2.0, and records may still be in format 1.0."""
    await stage.call(commit(stage, acting=V2, floor=V2))
    settled = stage.state.record.raised_revision
    await stage.call(commit(stage, settled_revision=settled))


def done(record, key, payload=b"new", **rest):
    return Conversion(key, record.format, record.stamp, payload, **rest)


def counts(stage):
    return stage.state.collections["notes"].counts


class TestWrite:
    @pytest.mark.asyncio
    async def test_puts_reads_and_deletes(self, stage):
        assert await stage.write(put("k", b"\n\0\xff"), put("l")) == Written((1, 2))
        assert counts(stage) == {"1.0": 2}
        fetched = await stage.call(Fetch("notes", ("k", "nothing")))
        assert fetched == Fetched((StoredDocument("1.0", 1, b"\n\0\xff"), None))
        assert await stage.write(Delete("k"), Delete("nothing")) == Written((0, 0))
        assert await stage.call(Fetch("notes", ("k",))) == Fetched((None,))
        assert counts(stage) == {"1.0": 1}

    @pytest.mark.asyncio
    async def test_counts_by_format(self, stage):
        await stage.write(put("k"), put("l"))
        await stage.write(put("k", format_="2.0"), put("m", format_="2.0"))
        assert counts(stage) == {"1.0": 1, "2.0": 2}

    @pytest.mark.asyncio
    async def test_compares_and_sets_all_or_nothing(self, stage):
        assert await stage.write(put("k", expect=0)) == Written((1,))
        assert await stage.write(put("l"), put("k", expect=0)) == Mismatch(1, 1)
        assert await stage.write(put("k", expect=1)) == Written((2,))
        assert await stage.write(Delete("k", expect=1)) == Mismatch(0, 2)
        assert await stage.write(Delete("k", expect=2)) == Written((0,))
        assert await stage.call(Fetch("notes", ("k", "l"))) == Fetched((None, None))

    @pytest.mark.parametrize(
        ("stale", "why"),
        [({"raised": -1}, "acting"), ({"raised": 1}, "acting"), ({"incarnation": -1}, "member")],
    )
    @pytest.mark.asyncio
    async def test_refuses_what_is_stale(self, stage, stale, why):
        assert await stage.write(put("k"), **stale) == Stale(why)
        assert await stage.write(put("k"), node_id="b") == Stale("member")
        assert await stage.call(Fetch("notes", ("k",))) == Fetched((None,))

    @pytest.mark.asyncio
    async def test_a_node_that_was_paused_across_a_raise_writes_nothing(self, stage):
        before = Write(origin(stage), "notes", (put("k"),))
        await stage.call(commit(stage, acting=V2, floor=V2))
        assert await stage.call(before) == Stale("acting")

    @pytest.mark.asyncio
    async def test_an_excluded_node_writes_nothing(self, stage):
        late = Write(origin(stage), "notes", (put("k"),))
        incarnation = stage.state.members["a"].incarnation
        await told(stage, Exclude("a", "ann", "gone", True, incarnation), Done)
        assert await stage.call(late) == Stale("member")
        await stage.call(admit(token="a2", earlier_tokens=("a1",)))
        assert await stage.call(late) == Stale("member")

    @pytest.mark.asyncio
    async def test_incarnation_zero_writes_nothing(self, stage):
        await stage.change_identity()
        unnumbered = Member("b", 0, "b1", V1, V1, MembershipState.SERVING, number=9)
        await told(stage, Attach(unnumbered, stage.state.record, 0), Attached)
        assert await stage.write(put("k"), node_id="b") == Stale("member")

    @pytest.mark.asyncio
    async def test_an_empty_store_takes_nothing(self, stage):
        late = Write(origin(stage), "notes", (put("k"),))
        await stage.flush()
        assert await stage.call(late) == Stale("member")

    @pytest.mark.asyncio
    async def test_continues_during_a_verification(self, stage):
        await stage.change_identity()
        assert await stage.write(put("k")) == Written((1,))

    @pytest.mark.asyncio
    async def test_expired_records_are_gone_and_not_counted(self, stage):
        await stage.write(put("k", ttl_ms=HOUR_MS), put("l"), put("m", ttl_ms=HOUR_MS))
        await stage.write(put("e", ttl_ms=HOUR_MS))
        await stage.write(put("m"))  # it does not expire any more
        await stage.let_records_expire()
        assert await stage.call(Fetch("notes", ("k", "l", "m")))
        assert await stage.write(put("n", expect=0), put("k", expect=0)) == Written((6, 7))
        assert counts(stage) == {"1.0": 4}

    @pytest.mark.asyncio
    async def test_expired_records_are_not_counted_although_nobody_writes(self, stage):
        await stage.write(put("k"), *(put(f"e{number}", ttl_ms=HOUR_MS) for number in range(50)))
        await stage.let_records_expire()
        await stage.call(ReadSnapshot())
        assert counts(stage) == {"1.0": 1}

    @pytest.mark.asyncio
    async def test_a_batch_removes_more_expired_records_than_it_adds(self, stage):
        many = [put(f"e{number}", ttl_ms=HOUR_MS) for number in range(100)]
        await stage.write(*many)
        await stage.let_records_expire()
        await stage.write(*(put(f"k{number}") for number in range(50)))
        assert counts(stage) == {"1.0": 50}


DOWNGRADE = Downgrade(V("1.0"), "ann", "it is slow", 5, ("1.0",), True)


class TestDowngrade:
    @pytest.mark.asyncio
    async def test_refuses_formats_that_the_older_version_cannot_read(self, stage):
        await stage.call(commit(stage, acting=V2, floor=V2, data=V2))
        await told(stage, commit(stage, downgrade=DOWNGRADE), Done)
        assert await stage.write(put("k"), put("l", format_="2.0")) == Stale("acting")
        assert await stage.write(put("k"), Delete("l")) == Written((1, 0))
        await stage.call(commit(stage, downgrade=None))
        assert await stage.write(put("l", format_="2.0")) == Written((2,))

    @pytest.mark.asyncio
    async def test_does_not_begin_while_there_are_newer_records(self, stage):
        await stage.call(commit(stage, acting=V2, floor=V2, data=V2))
        await stage.write(put("k"))
        await stage.write(put("l", format_="2.0"))
        await told(stage, commit(stage, downgrade=replace(DOWNGRADE, formats_enforced=False)), Done)
        await told(stage, commit(stage, downgrade=DOWNGRADE), Refused, "newer_records")
        await stage.write(Delete("l"))
        await told(stage, commit(stage, downgrade=DOWNGRADE), Done)

    @pytest.mark.asyncio
    async def test_a_write_that_was_on_its_way_is_refused(self, stage):
        await stage.call(commit(stage, acting=V2, floor=V2, data=V2))
        await stage.call(commit(stage, downgrade=DOWNGRADE))
        back = {"acting": V1, "floor": V1, "data": V1, "downgrade": None, "downgrades": 1}
        late = Write(origin(stage), "notes", (put("k", format_="2.0"),))
        await told(stage, commit(stage, **back), Done)
        assert await stage.call(late) == Stale("acting")
        assert await stage.write(put("k")) == Written((1,))


class TestProbation:
    @pytest.mark.asyncio
    async def test_refuses_newer_formats(self, stage):
        await told(stage, commit(stage, probation=Probation(V2, 1, ("2.0", "3.0"))), Done)
        assert await stage.write(put("k"), put("l", format_="2.0")) == Stale("acting")
        assert await stage.write(put("k"), put("l", format_="1.1"), Delete("m")) == Written(
            (1, 2, 0)
        )
        await stage.call(commit(stage, probation=None))
        assert await stage.write(put("l", format_="2.0")) == Written((3,))


class TestConvert:
    @pytest.mark.asyncio
    async def test_waits_until_all_have_settled(self, stage):
        await stage.write(put("k"))
        await convert(stage, NothingToConvert)
        await stage.call(commit(stage, acting=V2, floor=V2))
        await convert(stage, NothingToConvert)
        settled = stage.state.record.raised_revision
        await stage.call(commit(stage, settled_revision=settled))
        await convert(stage, Batch)
        await stage.call(commit(stage, data=V2))
        await convert(stage, NothingToConvert)

    @pytest.mark.asyncio
    async def test_is_refused_when_paused_stale_or_unverified(self, stage):
        await stage.write(put("k"))
        await raised(stage)
        await convert(stage, Stale, raised=-1)
        await convert(stage, Stale, incarnation=-1)
        await told(stage, SetHold("ann", "peak hour", kind="pause"), Done)
        assert stage.state.record.hold is None
        assert isinstance(stage.state.record.pause, Hold)
        await convert(stage, NothingToConvert)
        await told(stage, ReleaseHold("ann", kind="pause"), Done)
        await told(stage, ReleaseHold("ann", kind="pause"), Refused, "no_pause")
        await convert(stage, Batch)
        await stage.change_identity()
        await convert(stage, NothingToConvert)

    @pytest.mark.asyncio
    async def test_writes_each_record_once_and_keeps_its_stamp(self, stage):
        await stage.write(put("k", ttl_ms=HOUR_MS), put("l"))
        await raised(stage)
        batch = await convert(stage, Batch)
        assert (batch.start, batch.end, len(batch.documents)) == ("0", "0", 2)
        work = [done(record, key) for key, record in batch.documents]
        assert await convert(stage, NoBatch, *work, batch_start="0", batch_end="0") == NoBatch(
            "done"
        )
        assert counts(stage) == {"2.0": 2}
        (record,) = (await stage.call(Fetch("notes", ("l",)))).documents
        assert record == StoredDocument("2.0", 2, b"new")
        again = [done(record, key, b"newer") for key, record in batch.documents]
        await convert(stage, NoBatch, *again)
        assert (await stage.call(Fetch("notes", ("l",)))).documents == (record,)
        assert stage.state.collections["notes"].checkpoint.converted == 2

    @pytest.mark.asyncio
    async def test_never_overwrites_newer_writes(self, stage):
        await stage.write(put("k"), put("l"))
        await raised(stage)
        batch = await convert(stage, Batch)
        await stage.write(put("k", b"mine", "2.0"), Delete("l"))
        work = [done(record, key) for key, record in batch.documents]
        await convert(stage, NoBatch, *work, batch_start="0", batch_end="0")
        fetched = await stage.call(Fetch("notes", ("k", "l")))
        assert [one and one.payload for one in fetched.documents] == [b"mine", None]

    @pytest.mark.asyncio
    async def test_a_batch_ends_in_time_after_the_clock_was_set_back(self, stage):
        await stage.write(put("k"))
        await stage.call(admit("b", "b1", installed=V2))
        await raised(stage)
        await convert(stage, Batch)
        await stage.let_batch_end(at_ms=clock_ms() + 3_600_000)
        assert (await convert(stage, NoBatch, node_id="b")).wait_ms <= 3000

    @pytest.mark.asyncio
    async def test_one_converter_at_a_time(self, stage):
        await stage.write(put("k"), put("l"))
        await stage.call(admit("b", "b1", installed=V2))
        await raised(stage)
        batch = await convert(stage, Batch)
        taken = await convert(stage, NoBatch, node_id="b")
        assert taken.reason == "taken"
        assert 0 < taken.wait_ms <= 3000
        await stage.let_batch_end()
        await convert(stage, Batch, node_id="b")
        late = [done(record, key) for key, record in batch.documents]
        await convert(
            stage, NoBatch, *late, batch_start="0", batch_end="0"
        )  # what it has done counts
        assert counts(stage) == {"2.0": 2}
        assert stage.state.collections["notes"].checkpoint.converter == "b"

    @pytest.mark.asyncio
    async def test_parks_records_that_fail(self, stage, monkeypatch):
        await stage.write(put("k"), put("l"), put("m"))
        await raised(stage)
        batch = await convert(stage, Batch)
        work = [done(record, key, error="why") for key, record in batch.documents]
        assert await convert(stage, NoBatch, *work, batch_start="0", batch_end="0") == NoBatch(
            "done"
        )
        assert set(stage.state.collections["notes"].parked) == {"k", "l", "m"}
        assert counts(stage) == {"1.0": 3}
        await stage.write(put("k", format_="2.0"))
        assert await stage.call(Resolve("notes", "m", "skip", "ann")) == Resolved(1)
        assert await stage.call(Resolve("notes", "m", "skip", "ann")) == Resolved(0)
        await told(stage, Resolve("notes", "", "retry", "ann"), Resolved)
        again = await convert(stage, Batch)
        assert [key for key, _ in again.documents] == ["l"]
        work = [done(record, key, error="why") for key, record in again.documents]
        await convert(stage, NoBatch, *work)
        await told(stage, Resolve("notes", "l", "delete", "ann"), Resolved)
        assert counts(stage) == {"2.0": 1}
        assert list(stage.state.collections["notes"].skipped) == ["m"]

    @pytest.mark.asyncio
    async def test_a_defect_of_the_codec_stops_it(self, stage):
        number = converting.PARKED_MAX + 1
        await stage.write(*(put(f"k{n}") for n in range(number)))
        await raised(stage)
        notes = stage.state.collections["notes"]
        work = [done(one, key, error="why") for key, one in notes.documents.items()]
        assert await convert(stage, NoBatch, *work) == NoBatch("full")
        assert len(notes.parked) == converting.PARKED_MAX

    @pytest.mark.asyncio
    async def test_a_pass_that_met_none_sets_the_counters_right(self, stage):
        await stage.write(put("k", format_="2.0"))
        await raised(stage)
        for state in stage.states():
            state.collections["notes"].count("1.0", 5)
        if not isinstance(stage.side, MemorySide):
            await stage.side.raw.hset(stage.side.keys.data("notes")[1], "count 1.0", "5")
        batch = await convert(stage, Batch)
        assert batch.documents == ()
        await convert(stage, NoBatch, batch_start=batch.start, batch_end=batch.end)
        assert counts(stage) == {"2.0": 1}

    @pytest.mark.asyncio
    async def test_an_unfinished_batch_is_given_again(self, stage):
        number = 1500  # so many that no server gives them all at once
        await stage.write(*(put(f"k{n}") for n in range(number)))
        await raised(stage)
        ask = Convert(origin(stage), "notes", "2.0", count=100)
        store = stage.side.store  # cursors are each store's own, so there is nothing to compare
        first = await store.call(ask)
        assert 0 < len(first.documents) < number
        assert await store.call(ask) == first
        rounds, batch, stopped_at = 0, first, first.start
        while isinstance(batch, Batch):
            assert batch.start == stopped_at
            work = tuple(done(record, key) for key, record in batch.documents)
            rounds, stopped_at = rounds + 1, batch.end
            batch = await store.call(
                replace(ask, batch_start=batch.start, batch_end=batch.end, results=work)
            )
        assert batch == NoBatch("done")
        assert rounds > 5
        view = (await store.call(ReadSnapshot())).snapshot.collections["notes"]
        assert (view.counts, view.converted) == ({"2.0": number}, number)

    @pytest.mark.asyncio
    async def test_the_cursor_of_another_server_process_is_not_used(self, stage):
        await stage.write(put("k"))
        await raised(stage)
        first = await convert(stage, Batch)
        for state in stage.states():
            notes = state.collections["notes"]
            notes.checkpoint = replace(notes.checkpoint, identity=base.GONE, cursor="7")
        if not isinstance(stage.side, MemorySide):
            about = stage.side.keys.data("notes")[1]
            await stage.side.raw.hset(about, mapping={"identity": base.GONE, "cursor": "7"})
        assert await convert(stage, Batch) == first

    @pytest.mark.asyncio
    async def test_nothing_to_do_where_there_is_no_collection(self, stage):
        await raised(stage)
        assert await convert(stage, NoBatch) == NoBatch("done")


class TestAudit:
    def audit(self, stage, epoch=0):
        record = stage.state.record
        return Audit(stage.state.master_token, record.epoch + epoch, "notes", "2.0", 100)

    @pytest.mark.asyncio
    async def test_finds_older_records(self, stage):
        await stage.write(put("k"), put("l", format_="2.0"))
        await raised(stage)
        assert await stage.call(self.audit(stage)) == Audited(False, 1)
        await stage.write(put("k", format_="2.0"))
        assert await stage.call(self.audit(stage)) == Audited(True, 0)
        assert await stage.call(self.audit(stage)) == Audited(True, 0)

    @pytest.mark.asyncio
    async def test_proves_nothing_before_all_have_settled(self, stage):
        await stage.write(put("k", format_="2.0"))
        await stage.call(commit(stage, acting=V2, floor=V2))
        assert await stage.call(self.audit(stage)) == Audited(False, 0)
        settled = stage.state.record.raised_revision
        await stage.call(commit(stage, settled_revision=settled))
        assert await stage.call(self.audit(stage)) == Audited(True, 0)

    @pytest.mark.asyncio
    async def test_is_about_one_raise_and_one_server_process(self, stage):
        await stage.write(put("k", format_="2.0"))
        await raised(stage)
        assert await stage.call(self.audit(stage)) == Audited(True, 0)
        await stage.call(commit(stage, acting=V3, floor=V3))
        await stage.call(commit(stage, settled_revision=stage.state.record.raised_revision))
        await stage.write(put("l"))
        assert await stage.call(self.audit(stage)) == Audited(False, 1)

    @pytest.mark.asyncio
    async def test_another_master_continues_the_scan(self, stage):
        keys = [f"k{number}" for number in range(600)]  # more than a server keeps in one piece
        await stage.write(*(put(key, format_="2.0") for key in keys))
        await raised(stage)
        calls = 1
        while not (await stage.side.store.call(self.audit(stage))).ended:
            calls += 1
            if calls == 3:
                await stage.ask_lock(ReleaseLock("m1"))
                await stage.ask_lock(AcquireLock("m2", HOUR_MS))
                await stage.call(Claim("a", "m2", 0))
        assert 4 < calls < 8

    @pytest.mark.asyncio
    async def test_sets_a_counter_right_that_knows_nothing(self, stage):
        await stage.write(put("k"))
        for state in stage.states():
            state.collections["notes"].counts.clear()
        if not isinstance(stage.side, MemorySide):
            await stage.side.raw.hdel(stage.side.keys.data("notes")[1], "count 1.0")
        await stage.call(self.audit(stage))
        assert counts(stage) == {"1.0": 1}

    @pytest.mark.asyncio
    async def test_is_the_masters(self, stage):
        await told(stage, self.audit(stage, epoch=-1), Fenced)
        await stage.change_identity()
        await told(stage, self.audit(stage), Unverified)
        await told(stage, Resolve("notes", "", "retry", "ann"), Unverified)


# --- any sequence ---------------------------------------------------------------------------------

KEYS = st.sampled_from(["k", "l", "m"])
FORMATS = st.sampled_from(["1.0", "2.0"])
EXPECTED = st.sampled_from([None] * 4 + [0, 1, 2, 3])


class Sequence(sequences.Sequence):
    """The requests of the store, with those about shared data among them."""

    ACTIONS = (
        *["write"] * 12,
        *["convert"] * 8,
        *["raise_"] * 3,
        *["audit", "resolve", "pause", "resume", "admit", "exclude", "commit"],
        *["save", "restore", "change_identity", "attach", "claim"],
    )

    def __init__(self, stage, draw):
        super().__init__(stage, draw)
        self.batch = None

    def origin(self):
        return origin(self.stage, self.draw(sequences.IDS), raised=self.draw(sequences.HITS))

    def change(self):
        key, expect = self.draw(KEYS), self.draw(EXPECTED)
        if self.draw(st.integers(0, 4)) == 0:
            return Delete(key, expect)
        ttl_ms = self.draw(st.sampled_from([0, 0, HOUR_MS]))
        return Put(key, self.draw(FORMATS), b"%d" % next(counter), ttl_ms, expect)

    def write(self):
        changes = tuple(self.change() for _ in range(self.draw(st.integers(1, 3))))
        return Write(self.origin(), "notes", changes)

    async def convert(self):
        batch = self.batch if self.draw(st.booleans()) else None
        fails = self.draw(st.sampled_from(["", "", "why"]))
        work = [done(one, key, error=fails) for key, one in batch.documents] if batch else []
        request = Convert(
            self.origin(),
            "notes",
            "2.0",
            batch.start if batch else "",
            batch.end if batch else "",
            tuple(work),
        )
        reply = await self.stage.call(request)
        self.batch = reply if isinstance(reply, Batch) else self.batch

    async def raise_(self):
        record = self.state.record
        if record is not None and record.acting is not None and record.identity == base.SELF:
            await raised(self.stage)

    def audit(self):
        record = self.state.record
        epoch = record.epoch if record else 0
        return Audit(self.state.master_token or "m1", epoch, "notes", "2.0", 100)

    def resolve(self):
        verdict = self.draw(st.sampled_from(["retry", "skip", "delete", "restore"]))
        key = self.draw(st.sampled_from(["", "k"]))
        return Resolve("notes", key, verdict, "ann", formats=("1.0",))

    def pause(self):
        return SetHold("ann", "why", kind="pause")

    def resume(self):
        return ReleaseHold("bob", "over", kind="pause")


async def _play(place, name, draw):
    async with base.staged(place, name, Stage) as stage:
        sequence = Sequence(stage, draw)
        await formed(stage, V1, admit(installed=V2), admit("b", "b1", installed=V2))
        for _ in range(draw(st.integers(1, 4)) * 8):
            await sequence.step()


@settings(max_examples=30, deadline=None, suppress_health_check=list(HealthCheck), print_blob=True)
@given(data=st.data())
def test_any_sequence_of_requests(place, data):
    asyncio.run(_play(place, f"data-{next(counter)}", data.draw))


@pytest.mark.asyncio
async def test_records_are_converted_back_until_that_is_over_and_earlier_failures_are_void(stage):
    await stage.write(put("k"), put("l", ttl_ms=HOUR_MS))
    await raised(stage)
    older = dict((await convert(stage, Batch)).documents)
    await convert(stage, NoBatch, done(older["k"], "k", error="why"), done(older["l"], "l"))
    asked = Downgrade(V1, "ann", "", 1, ("1.0", "2.0"), formats_enforced=True, converts_back=True)
    await told(stage, commit(stage, downgrade=asked), Done)
    back = {"downgrade": None, "downgrades": 1, "back_conversion": BackConversion(V2)}
    await told(stage, commit(stage, acting=V1, floor=V1, **back), Done)
    await convert(stage, NothingToConvert, target="1.0")
    await stage.call(commit(stage, settled_revision=stage.state.record.raised_revision))
    ((key, newer),) = (await convert(stage, Batch, target="1.0")).documents
    await convert(stage, NoBatch, done(newer, key), target="1.0")
    view = (await stage.call(ReadSnapshot())).snapshot.collections["notes"]
    assert (view.counts, view.parked, view.former) == ({"1.0": 2}, {}, {"1.0", "2.0"})
    await stage.call(commit(stage, back_conversion=BackConversion(V2, is_over=True)))
    await convert(stage, NothingToConvert, target="1.0")


@pytest.mark.asyncio
async def test_a_loss_that_was_accepted_meanwhile_parks_nothing(stage):
    async def park(key, accepted):
        result = done(read[key], key, error="it would lose fax", lost=("fax",))
        await stage.call(
            Convert(origin(stage), "notes", "2.0", results=(result,), accepted=accepted)
        )
        await stage.call(ReadSnapshot())
        return {key: one.lost for key, one in stage.state.collections["notes"].parked.items()}

    await stage.write(*map(put, "ab"))
    await raised(stage)
    read = dict((await convert(stage, Batch)).documents)
    assert await park("a", AcceptedLoss()) == {"a": ("fax",)}
    accepted = AcceptedLoss(stage.state.record.acting_order, ("télex", "a/b"))
    await stage.call(Resolve("notes", "", "accept", "ann", accepted=accepted))
    assert (await convert(stage, Batch)).accepted == accepted
    assert (await park("b", AcceptedLoss())).keys() == {"a"}
    assert (await park("b", accepted)).keys() == {"a", "b"}


@pytest.mark.asyncio
async def test_a_write_that_keeps_the_expiry_needs_a_record(stage):
    kept = Put("a", "1.0", b"kept", KEEP_TTL)
    assert await stage.call(Write(origin(stage), "notes", (kept,))) == Mismatch(0, 0)
    await stage.write(Put("a", "1.0", b"new", 60_000), kept)
    assert stage.state.collections["notes"].documents["a"].expires_at_ms
    assert await stage.call(Write(origin(stage), "notes", (Delete("a"), kept))) == Mismatch(1, 0)


@pytest.mark.asyncio
async def test_a_skipped_record_comes_back_unless_it_is_replaced_or_unreadable(stage):
    await stage.write(put("k", b"\n\0kept", ttl_ms=HOUR_MS), put("l"), put("m", format_="0.9"))
    await raised(stage)
    read = dict((await convert(stage, Batch)).documents)
    await convert(stage, NoBatch, *(done(one, key, error="why") for key, one in read.items()))
    await stage.call(Resolve("notes", "", "skip", "ann"))
    await stage.write(put("l", format_="2.0"))
    restore = Resolve("notes", "", "restore", "ann", formats=("1.0", "2.0"))
    assert await stage.call(replace(restore, key="l")) == Resolved(0, replaced=1)
    await stage.call(commit(stage, downgrade=Downgrade(V1, "ann", "", 1, ("1.0", "2.0"))))
    await told(stage, restore, Conflict)
    await stage.call(commit(stage, downgrade=None))
    assert await stage.call(restore) == Resolved(1, replaced=1, unreadable=1)
    assert (await stage.call(Fetch("notes", ("k",)))).documents[0].payload == b"\n\0kept"
    assert counts(stage) == {"1.0": 1, "2.0": 1}
    assert set(stage.state.collections["notes"].skipped) == {"l", "m"}


@pytest.mark.asyncio
async def test_a_second_skip_of_a_key_waits_until_the_first_is_deleted(stage):
    await stage.write(put("k"))
    await raised(stage)
    read = dict((await convert(stage, Batch)).documents)
    await convert(stage, NoBatch, done(read["k"], "k", error="why"))
    assert await stage.call(Resolve("notes", "k", "skip", "ann")) == Resolved(1)
    await stage.write(put("k", format_="2.0"))
    (again,) = (await stage.call(Fetch("notes", ("k",)))).documents
    await convert(stage, NoBatch, done(again, "k", error="why"))
    assert await stage.call(Resolve("notes", "k", "skip", "ann")) == Resolved(0, replaced=1)
    skipped = Fetch("notes", ("k",), skipped=True)
    assert (await stage.call(skipped)).documents == (read["k"],)
    assert await stage.call(Resolve("notes", "k", "discard", "ann")) == Resolved(1)
    assert await stage.call(Resolve("notes", "k", "skip", "ann")) == Resolved(1)
    assert (await stage.call(skipped)).documents == (again,)
    await stage.write(Delete("k"))
    assert (await stage.call(skipped)).documents == (None,)


@pytest.mark.asyncio
async def test_a_skipped_record_expires_and_an_expired_successor_makes_room(stage):
    await stage.write(put("k", ttl_ms=HOUR_MS), put("l"))
    await raised(stage)
    read = dict((await convert(stage, Batch)).documents)
    await convert(stage, NoBatch, *(done(one, key, error="why") for key, one in read.items()))
    await stage.call(Resolve("notes", "l", "skip", "ann"))
    await stage.write(put("l", format_="2.0", ttl_ms=HOUR_MS))
    await stage.let_records_expire()
    await stage.call(Resolve("notes", "k", "skip", "ann"))
    assert await stage.call(Resolve("notes", "", "restore", "ann", formats=("1.0",))) == Resolved(1)
    assert (counts(stage), stage.state.collections["notes"].skipped) == ({"1.0": 1}, {})


@pytest.mark.asyncio
async def test_only_the_records_of_the_given_formats_are_dropped(stage):
    await stage.write(put("k", ttl_ms=HOUR_MS), put("l"), put("m", format_="2.0"))
    assert await stage.call(Resolve("notes", "", "drop", "ann")) == Resolved(0)
    assert await stage.call(Resolve("notes", "", "drop", "ann", formats=("1.0",))) == Resolved(2)
    assert await stage.call(Resolve("notes", "", "drop", "ann", done=2)) == Resolved(2)
    assert counts(stage) == {"2.0": 1}


@pytest.mark.asyncio
async def test_dropping_goes_on_where_the_last_page_has_ended(stage):
    """The pages of the two stores differ, so only the result is compared."""
    puts = (put(f"k{number}", format_="2.0" if number % 9 else "1.0") for number in range(4500))
    await stage.write(*puts)
    drop = Resolve("notes", "", "drop", "ann", formats=("1.0",))
    dropped = [(await stage.side.store.call(drop)).count for _ in range(3)]
    assert (sum(dropped), all(dropped)) == (500, True)

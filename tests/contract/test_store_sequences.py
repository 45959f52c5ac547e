"""Any sequence of requests: every store answers as `adapters.memory_store` says."""

import asyncio
import itertools
from typing import get_type_hints

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from peerupgrade.core.messages.locks import AcquireLock, ExtendLock, ReleaseLock
from peerupgrade.core.messages.requests import (
    Admit,
    Attach,
    Claim,
    Commit,
    Exclude,
    Init,
    Leave,
    ReleaseHold,
    Report,
    ReturnSlot,
    SetDowngrade,
    SetFreezes,
    SetHold,
    SetRollout,
    SlotOutcome,
    TakeSlot,
)
from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.member import Health, Member, MembershipState
from peerupgrade.core.model.record import ClusterRecord, Downgrade
from peerupgrade.core.model.rollout import Rollout, TurnProgress
from peerupgrade.core.model.rollout_options import Strategy
from tests.contract.drawn import fields_of, values_of
from tests.contract.stage import (
    DOWNGRADE,
    HOUR_MS,
    ROLLOUT,
    SELF,
    V1,
    V1_0,
    V2,
    V3,
    V11,
    acting,
    clock_ms,
    commit,
    formed,
    numbers,
    staged,
)
from tests.support.values import replace

VERSIONS = (V1, V1_0, V11, V2, V3)


# --- any sequence of requests ---------------------------------------------------------------------

IDS = st.sampled_from("abc")
SOME_IDS = st.lists(IDS, min_size=1, max_size=3, unique=True)
STARTS = st.sampled_from("1112")
GENERATIONS = st.sampled_from(["g"] * 8 + ["h", ""])
SOME_VERSIONS = st.sampled_from(VERSIONS)
QUARANTINES = st.sampled_from([0, HOUR_MS])
LEVELS = st.sampled_from([(1, 3)] * 4 + [(1, 1), (1, 2), (2, 3), (3, 3)])
LEASES = st.sampled_from([0, HOUR_MS])
HITS = st.sampled_from([0] * 10 + [1, -1])  # mostly what the store has, sometimes beside it


class Sequence:
    """Draws one request after the other, mostly such as would be sent in the state that is."""

    def __init__(self, stage, draw):
        self.stage, self.draw = stage, draw
        later_ms = clock_ms() + HOUR_MS
        first = ClusterRecord("g", revision=3, epoch=2, created_at_ms=later_ms, **acting(V11))
        self.records = [first]
        self.saved = None

    async def step(self):
        action = self.draw(st.sampled_from(self.ACTIONS))
        request = getattr(self, action)()
        if asyncio.iscoroutine(request):
            await request
        elif isinstance(request, AcquireLock | ExtendLock | ReleaseLock):
            await self.stage.ask_lock(request)
        else:
            await self.stage.call(request)
        record = self.stage.state.record
        if record is not None:
            self.records.append(record)

    ACTIONS = (
        *["admit", "report", "commit", "attach"] * 5,
        *["exclude", "hold", "release_hold", "claim", "let_time_pass"] * 2,
        *["take_slot", "return_slot"] * 2,
        *["set_rollout", "set_downgrade", "set_freezes", "go_back"],
        *["init", "leave", "acquire", "extend", "give_back"],
        *["save", "restore", "change_identity", "flush"],
    )

    @property
    def state(self):
        return self.stage.state

    def incarnation(self, node_id):
        known = self.state.members.get(node_id)
        return (known.incarnation if known else self.draw(st.integers(0, 4))) + self.draw(HITS)

    def init(self):
        return Init(
            self.draw(GENERATIONS.filter(bool)), self.draw(st.integers(1, 3)), self.quarantine
        )

    @property
    def quarantine(self):
        return self.draw(QUARANTINES)

    def versions(self):
        installed = self.draw(SOME_VERSIONS)
        return installed, self.draw(SOME_VERSIONS.filter(lambda version: version <= installed))

    def number(self):
        return next(numbers) - self.draw(st.sampled_from([0, 0, 0, 3]))

    def admit(self):
        installed, lowest = self.versions()
        node_id = self.draw(IDS)
        return Admit(
            node_id,
            node_id + self.draw(STARTS),
            tuple(node_id + start for start in self.draw(st.lists(STARTS, max_size=2))),
            self.draw(st.integers(0, 4)),
            self.draw(GENERATIONS),
            self.number(),
            installed,
            lowest,
            self.draw(LEASES),
            **self.levels(),
        )

    def levels(self):
        return dict(zip(("lowest_level", "highest_level"), self.draw(LEVELS), strict=True))

    def report(self):
        node_id = self.draw(IDS)
        lowest, installed = sorted(self.draw(st.tuples(SOME_VERSIONS, SOME_VERSIONS)))
        return Report(
            node_id,
            self.incarnation(node_id),
            self.draw(GENERATIONS),
            self.number(),
            installed,
            lowest,
            self.draw(st.sampled_from(MembershipState)),
            self.draw(st.integers(0, 3)),
            self.draw(st.none() | SOME_VERSIONS),
            self.draw(st.integers(0, 3)),
            self.draw(st.sampled_from(["", "why"])),
            self.draw(values_of(TurnProgress | None)),
            self.draw(values_of(Health | None)),
        )

    def leave(self):
        node_id = self.draw(IDS)
        incarnation, generation = self.incarnation(node_id), self.draw(GENERATIONS)
        return Leave(node_id, incarnation, generation, is_expected_back=self.draw(st.booleans()))

    def exclude(self):
        node_id = self.draw(IDS)
        confirm = self.draw(st.booleans())
        return Exclude(node_id, "ann", "dead", confirm, self.incarnation(node_id))

    def hold(self):
        return SetHold("ann", self.draw(st.sampled_from(["", "why"])), self.draw(LEASES))

    def release_hold(self):
        return ReleaseHold("bob", "over")

    def take_slot(self):
        by, (node_id, *others) = self.draw(st.sampled_from(["ann", "bob"])), self.draw(SOME_IDS)
        revision = self.state.record.revision if self.state.record is not None else 3
        asked = TakeSlot(node_id, by, self.draw(st.integers(1, 3)), *self.mastership())
        return replace(asked, revision=revision, others=tuple(others))

    def return_slot(self):
        outcome, (node_id, *others) = self.draw(st.sampled_from(SlotOutcome)), self.draw(SOME_IDS)
        asked = ReturnSlot(node_id, "ann", outcome, *self.mastership())
        return replace(asked, others=tuple(others))

    def mastership(self):
        """A person's, or a master's."""
        if self.state.record is None or self.draw(st.booleans()):
            return ()
        return self.state.master_token or "m1", self.state.record.epoch + self.draw(HITS)

    def set_rollout(self):
        revision = self.state.record.revision if self.state.record is not None else 3
        rollout = self.draw(values_of(Rollout))
        return SetRollout(revision + self.draw(HITS), rollout, "rollout to 2.0", "ann", "new")

    def set_downgrade(self):
        revision = self.state.record.revision if self.state.record is not None else 3
        downgrade = self.draw(st.just(DOWNGRADE) | values_of(Downgrade))
        return SetDowngrade(revision + self.draw(HITS), downgrade, "downgrade", "ann", "slow")

    def set_freezes(self):
        revision = self.state.record.revision if self.state.record is not None else 3
        freezes = self.draw(values_of(tuple[Freeze, ...]))
        return SetFreezes(revision + self.draw(HITS), freezes, "frozen", "ann", "holidays")

    def go_back(self):
        record = self.state.record or self.records[0]
        times = record.downgrades + self.draw(st.sampled_from([1, 1, 1, 0, 2]))
        kept = self.draw(st.sampled_from([None, None, DOWNGRADE]))
        how = {**acting(V1), "downgraded_from": self.draw(st.sampled_from([None, V2]))}
        record = replace(record, **how, downgrade=kept, downgrades=times)
        revision = (record.revision, self.state.members_revision)
        return Commit(
            self.state.master_token or "m1", record.epoch, *revision, record, "step", "inputs"
        )

    def acquire(self):
        return AcquireLock(self.draw(st.sampled_from(["m1", "n1"])), HOUR_MS)

    def extend(self):
        return ExtendLock(self.state.lock.token or "m1", HOUR_MS, self.draw(st.integers(0, 9)))

    def give_back(self):
        return ReleaseLock(self.state.lock.token or "m1")

    def claim(self):
        token = self.draw(st.sampled_from([self.state.lock.token or "m1", "n1"]))
        return Claim(token[0], token, self.draw(st.sampled_from([0, 0, 7])))

    def commit(self):
        record = self.state.record or self.records[0]
        if self.draw(st.booleans()):
            version = self.draw(SOME_VERSIONS)
            record = replace(record, **acting(version))
        elif record.acting is not None:
            changed = self.draw(
                st.sampled_from(["acting", "floor", "data", "prepared", "hold", "level"])
            )
            value = None if changed == "hold" else self.draw(SOME_VERSIONS)
            if changed == "level":
                value = self.draw(st.integers(1, 3))
            record = replace(record, **{changed: value})
        return Commit(
            self.state.master_token or "m1",
            record.epoch + self.draw(HITS),
            record.revision + self.draw(HITS),
            self.state.members_revision + self.draw(HITS),
            replace(record, generation=self.draw(GENERATIONS.filter(bool))),
            "step",
            "inputs",
            record.identity != SELF,
        )

    def attach(self):
        memory = self.draw(st.sampled_from([*self.records, None]))
        if memory is not None and self.draw(st.booleans()):
            memory = replace(
                memory,
                generation=self.draw(GENERATIONS.filter(bool)),
                revision=memory.revision + self.draw(st.integers(0, 2)),
                epoch=memory.epoch + self.draw(st.integers(0, 2)),
            )
        node_id = self.draw(IDS)
        installed, lowest = self.versions()
        operating = self.draw(st.none() | SOME_VERSIONS)
        member = Member(
            node_id,
            max(0, self.incarnation(node_id)),
            node_id + self.draw(STARTS),
            installed,
            lowest,
            self.draw(st.sampled_from(MembershipState)),
            operating=operating,
            operating_revision=self.draw(st.integers(0, 3)),
            number=self.number(),
            lease_ms=self.draw(LEASES),
            **self.levels(),
        )
        known = self.state.members.get(node_id)
        if known is not None and self.draw(st.booleans()):
            member = replace(known, number=self.number())
        return Attach(member, memory, self.quarantine)

    async def flush(self):
        await self.stage.flush()

    async def save(self):
        self.saved = await self.stage.save()

    async def restore(self):
        if self.saved is not None:
            await self.stage.restore(self.saved)

    async def change_identity(self):
        await self.stage.change_identity()

    async def let_time_pass(self):
        await self.stage.let_time_pass()


async def _play(place, name, draw):
    async with staged(place, name) as stage:
        sequence = Sequence(stage, draw)
        if draw(st.integers(0, 4)):
            await formed(stage)
        for _ in range(draw(st.integers(1, 4)) * 8):
            await sequence.step()


@settings(max_examples=30, deadline=None, suppress_health_check=list(HealthCheck), print_blob=True)
@given(data=st.data())
def test_any_sequence_of_requests(place, data):
    asyncio.run(_play(place, f"any-{next(numbers)}", data.draw))


# --- any record -----------------------------------------------------------------------------------

# The store assigns these, or they say which cluster a record belongs to and where its data is.
_NOT_DECIDED = {"generation", "revision", "epoch", "identity", "scheme", "created_at_ms"}
_NOT_DECIDED |= {"level", "downgrades", "partitions", "layout", "repartition", "acting"}
DECIDED = {
    name: values for name, values in fields_of(ClusterRecord).items() if name not in _NOT_DECIDED
}


async def _raise_from(place, name, records):
    async with staged(place, name) as stage:
        await formed(stage)
        saved = await stage.save()
        for fields in records:
            await stage.restore(saved)
            await stage.call(commit(stage, **fields))
            await stage.call(commit(stage, acting=V2))


@settings(max_examples=15, deadline=None, suppress_health_check=list(HealthCheck), print_blob=True)
@given(records=st.lists(st.fixed_dictionaries(DECIDED), min_size=4, max_size=4))
def test_a_raise_from_any_record(place, records):
    asyncio.run(_raise_from(place, f"any-{next(numbers)}", records))


def test_a_raise_during_every_kind_and_phase_of_rollout(place):
    """Up to three flags and options at a time, because random records mostly have more."""
    flags = [name for name, kind in get_type_hints(Rollout).items() if kind is bool]
    changes = [
        *({flag: True} for flag in flags),
        {"task": "restart"},
        {"pause": Hold("ann", "looking", 1)},
        {"rolling_back": ("a",)},
        *({"strategy": Strategy(**{name: 1})} for name in ("canary", "bake_ms", "probation_ms")),
    ]
    triples = itertools.combinations_with_replacement(changes, 3)
    records = [{"rollout": replace(ROLLOUT, **one | two | three)} for one, two, three in triples]
    asyncio.run(_raise_from(place, f"any-{next(numbers)}", records))

"""What both stores do when their clock has stepped (R95, R96)."""

import asyncio
import itertools

import pytest

from peerupgrade.adapters.memory_store import StoreState, execute_lock
from peerupgrade.core.messages.locks import AcquireLock, lock_token
from peerupgrade.core.messages.replies import Admitted, Done, Refused, Unverified
from peerupgrade.core.messages.requests import Claim, Init, Leave, ReadSnapshot, TakeSlot
from peerupgrade.core.model.member import MembershipState
from tests.contract.replay import Replay, serve, simulate_clock_and_identity
from tests.contract.stage import (
    HOUR_MS,
    V1,
    V2,
    RedisSide,
    acting,
    admit,
    attach,
    clock_ms,
    commit,
    serves,
)
from tests.support.shims import IS_ANONYMOUS
from tests.support.values import replace

pytestmark = pytest.mark.asyncio
LEASE_MS, QUARANTINE_MS = 7000, 5000


class Timeline:
    """A cluster in a store whose clock the test sets. `compare` repeats it all with the scripts."""

    def __init__(self, place, name):
        self.state, self.now_ms = StoreState(), 1_800_000_000_000
        self._place, self._name, self._events = place, name, []
        self._processes = (f"{number}:1" for number in itertools.count(1))
        self._identity = next(self._processes)
        self.call(Init("g", 1, 0))
        self.call(admit("a", "a1", lease_ms=LEASE_MS, check_in_ms=5000))
        self.elect("m1")
        self.call(commit(self, step="formed", **acting(V1)))

    def call(self, request):
        self._events.append(serve(self.state, request, self.now_ms, self._identity))
        return self._events[-1].reply

    def read(self):
        return self.call(ReadSnapshot()).snapshot

    def elect(self, token):
        self.state.lock.token = ""
        execute_lock(self.state.lock, AcquireLock(token, HOUR_MS), self.now_ms)
        self.call(Claim("m", token, 0))

    def restart(self):
        self._identity = next(self._processes)
        self.call(attach(self, quarantine_ms=QUARANTINE_MS))

    def stop(self, name, **how):
        admitted = self.call(admit(name, name, bake_ms=1))
        self.call(Leave(name, admitted.incarnation, "g", **how))

    def verify(self):
        return self.call(commit(self, step="verified", repair=True))

    async def compare(self):
        if self._place is None or IS_ANONYMOUS:  # a replay chooses the identity itself
            return
        with pytest.MonkeyPatch.context() as patch:
            simulate_clock_and_identity(patch)
            side = RedisSide(self._place.url, self._name)
            await side.start()
            try:
                while not (side.listener.record and side.listener.members):
                    await asyncio.sleep(0)
                await Replay(side).play(self._events)
            finally:
                await side.aclose()


@pytest.fixture
def line(place, name):
    return Timeline(place, name)


async def test_a_member_keeps_one_lease_and_no_time_in_the_future(line):
    line.call(serves(line, "a", 1))
    line.now_ms -= HOUR_MS
    stepped_ms = line.now_ms
    line.read()
    line.now_ms += 1000
    member = line.read().members["a"]
    assert member.lease_until_ms == stepped_ms + LEASE_MS
    assert {member.joined_at_ms, member.seen_at_ms, member.health_since_ms} == {stepped_ms}
    await line.compare()


async def test_a_lease_that_was_missed_under_a_wrong_clock_is_forgotten(line):
    line.now_ms += HOUR_MS
    line.elect("m2")
    assert line.read().members["a"].missed_at_ms == line.now_ms
    line.now_ms -= HOUR_MS
    line.call(serves(line, "a", 1))
    assert line.read().members["a"].missed_at_ms == 0
    await line.compare()


async def test_the_name_of_a_dead_member_is_free_after_one_lease_without_any_master(line):
    line.now_ms -= HOUR_MS
    for passed_ms, kind in ((0, Refused), (LEASE_MS - 1, Refused), (1, Admitted)):
        line.now_ms += passed_ms
        assert isinstance(line.call(admit("a", "a2")), kind)
    await line.compare()


async def test_a_quarantine_keeps_its_id_and_its_length(line):
    line.now_ms += HOUR_MS
    line.restart()
    id_ = line.read().quarantine_until_ms
    line.now_ms -= HOUR_MS
    seen = line.read()
    assert (seen.quarantine_until_ms, seen.unverified_since_ms) == (id_, line.now_ms)
    line.now_ms += QUARANTINE_MS - 1
    assert isinstance(line.verify(), Unverified)
    line.now_ms += 1
    assert line.verify().view.record.verification == id_
    await line.compare()


async def test_a_later_quarantine_has_a_higher_id_and_the_usual_length(line):
    line.now_ms += HOUR_MS
    line.restart()
    id_ = line.read().quarantine_until_ms
    line.now_ms -= HOUR_MS
    line.read()
    line.now_ms += 60_000
    line.restart()
    seen = line.read()
    assert seen.quarantine_until_ms > id_
    assert seen.quarantine_ends_ms == line.now_ms + QUARANTINE_MS
    await line.compare()


async def test_a_store_with_partitions_that_boots_empty_and_behind_begins_a_later_era(line):
    saved = replace(line.state.record, partitions=2, verification=line.now_ms)
    line.state = StoreState()
    line.now_ms -= HOUR_MS
    line.call(attach(line, memory=saved, quarantine_ms=QUARANTINE_MS))
    seen = line.read()
    assert seen.quarantine_until_ms > saved.era
    assert seen.quarantine_ends_ms == line.now_ms + QUARANTINE_MS
    await line.compare()


async def test_a_quarantine_that_an_older_release_has_begun_is_shortened_too():
    line = Timeline(None, "")
    line.restart()
    line.state.quarantine_wait = replace(line.state.quarantine_wait, id=1, length_ms=0)
    line.now_ms -= HOUR_MS
    assert line.read().quarantine_ends_ms == line.now_ms + QUARANTINE_MS


async def test_a_stop_before_the_restart_of_the_store_stays_before_it(line):
    line.stop("b", is_expected_back=True)
    later = line.call(admit("c", "c"))
    line.now_ms -= HOUR_MS
    line.restart()
    line.now_ms += 1000
    line.call(Leave("c", later.incarnation, "g", is_expected_back=True))
    line.now_ms -= HOUR_MS
    seen = line.read()
    assert [node.at_ms - seen.unverified_since_ms for node in seen.stopped] == [-1, 0]
    await line.compare()


async def test_slots_crashes_and_refusals_are_pulled_back(line):
    line.call(serves(line, "a", 1, membership=MembershipState.SERVING))
    assert isinstance(line.call(TakeSlot("a", "ann", 1)), Done)
    for name in "bc":
        line.stop(name, has_failed=True)
        line.now_ms += 1000
    assert isinstance(line.call(admit("d", "d1", V2, V2)), Refused)
    line.now_ms -= HOUR_MS
    seen = line.read()
    assert seen.slots["a"].at_ms == seen.refused_release.at_ms == line.now_ms
    assert [crash.joined_at_ms - line.now_ms for crash in seen.crashes] == [-1000, 0]
    await line.compare()


async def test_the_master_gives_stopped_nodes_the_time_that_the_clock_has_skipped(line):
    line.stop("b", is_expected_back=True)
    line.now_ms += HOUR_MS + 1000
    line.call(replace(commit(line), clock_step_ms=HOUR_MS))
    assert line.read().stopped[0].at_ms == line.now_ms - 1000
    await line.compare()


@pytest.mark.parametrize(
    ("token", "left_ms"),
    [(lock_token(1, 600_000), 600_000), (lock_token(1, 2 * HOUR_MS), HOUR_MS), ("old", HOUR_MS)],
)
async def test_a_lock_is_shortened_only_to_the_duration_of_its_holder(stage, token, left_ms):
    await stage.ask_lock(AcquireLock(token, HOUR_MS))  # as if the clock had been set back since
    rival = AcquireLock(lock_token(2, 3000), 3000)
    replies = [
        await stage.side.lock.call(rival),
        execute_lock(stage.state.lock, rival, clock_ms())[0],
    ]
    assert all(left_ms - 60_000 < reply.remaining_ms <= left_ms for reply in replies)

"""The shared data gets other partitions: the master's steps, and records on their way (R39)."""

import pytest

from peerupgrade.adapters.memory import MemoryCluster
from peerupgrade.adapters.memory_store import execute
from peerupgrade.core.data.moving import MoveWatch
from peerupgrade.core.data.partition_requests import latest_placing
from peerupgrade.core.messages.replies import (
    Conflict,
    Done,
    Failed,
    Fetched,
    Mismatch,
    Moved,
    Scattered,
    SnapshotRead,
    Stale,
    Written,
)
from peerupgrade.core.messages.requests import (
    Delete,
    Fetch,
    Import,
    MoveDocuments,
    Origin,
    Put,
    ReadSnapshot,
    Resolve,
    Scan,
    StoredDocument,
    Write,
)
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.partitions import partition_of
from peerupgrade.core.model.record import Downgrade, Repartition
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import all_blockers, conversion_blockers
from peerupgrade.core.raising.downgrade import obstacles
from peerupgrade.core.raising.repartition import (
    ChangePartitions,
    change_partitions,
    may_close_writes,
)
from peerupgrade.errors import ConfigError, RefusedError
from tests.core.builders import member, record, snapshot
from tests.support.values import replace

CHANGE = Repartition(before=1, to=3, by="ann", reason="", at_ms=1, revision=10)
ANNOUNCED = record(repartition=CHANGE)
CLOSED = replace(ANNOUNCED, layout=1, revision=11)
MOVING = replace(ANNOUNCED, layout=2, partitions=3, revision=12)
ENDED = replace(MOVING, repartition=None, revision=13)
KEYS = {partition_of(f"k{number}", 3): f"k{number}" for number in range(20)}


def decided(the_record, *, members=(), knowledge=None, **changes):
    seen = snapshot(the_record, *(members or [member("a")]), **changes)
    return next_decision(seen, 1, knowledge or MasterKnowledge())


# --- the steps of the master ----------------------------------------------------------------------


def test_writes_are_closed_once_every_serving_member_knows_the_new_layout():
    late = member("b", acknowledged_revision=9)
    assert decided(ANNOUNCED, members=[member("a"), late]) is None
    (blocker,) = all_blockers(snapshot(ANNOUNCED, late), 1)
    assert blocker.evidence == "b has not acknowledged that the shared data gets 3 partitions"
    closing = decided(ANNOUNCED, members=[member("a"), replace(late, acknowledged_revision=10)])
    assert closing.kind is DecisionKind.WRITES_CLOSED
    assert (closing.record.layout, closing.record.partitions) == (1, 1)


def test_a_raise_in_progress_comes_first():
    raising = replace(ANNOUNCED, floor=V("2.0"))
    assert decided(raising, members=[member("a", "2.0")]).kind is not DecisionKind.WRITES_CLOSED


def test_records_are_moved_once_all_old_partitions_refuse_writes():
    closed = replace(CLOSED, partitions=2)
    assert decided(closed, partitions=("x", "")) is None
    opening = decided(closed, partitions=("x", "y"))
    assert opening.kind is DecisionKind.MOVING
    assert opening.needs_partitions
    assert (opening.record.layout, opening.record.partitions) == (2, 3)


def test_nothing_else_is_decided_while_nobody_can_write():
    assert decided(replace(CLOSED, partitions=2), partitions=("", "y"), members=[
        member("a", "2.0")
    ]) is None  # fmt: skip


@pytest.mark.parametrize("the_record", [ANNOUNCED, CLOSED])
def test_each_step_waits_until_the_replicas_have_the_last_one(the_record):
    again = decided(the_record, knowledge=MasterKnowledge(durable=False))
    assert (again.kind, again.record) == (DecisionKind.REPARTITION_REPEATED, the_record)


def test_it_ends_when_all_records_are_moved():
    assert decided(MOVING) is None
    ending = decided(MOVING, knowledge=MasterKnowledge(moved=True))
    assert ending.kind is DecisionKind.REPARTITIONED
    assert ending.record.layouts == ENDED.layouts


def test_conversions_and_downgrades_wait_for_the_end():
    converting = replace(MOVING, acting=V("2.0"), floor=V("2.0"))
    assert not converting.is_converting
    assert replace(converting, repartition=None).is_converting
    seen = snapshot(converting, member("a", "2.0"), unmoved={"notes": 7})
    (blocker,) = conversion_blockers(seen, 1)
    assert blocker.evidence == "records are moved from 1 to 3 partitions: 7 left"
    found = obstacles(snapshot(MOVING, member("a")), V("0.9"))
    assert "records are being moved to 3 partitions" in [one.evidence for one in found]


@pytest.mark.parametrize(
    ("the_record", "partitions", "why"),
    [
        (record(None), 3, "has not formed"),
        (record(), 1, "already has 1"),
        (ANNOUNCED, 4, "already being moved to 3"),
        (record(downgrade=Downgrade(V("0.9"), "ann", "", 1)), 3, "a downgrade to 0.9"),
    ],
)
def test_a_change_that_is_impossible_is_refused(the_record, partitions, why):
    with pytest.raises(RefusedError, match=why):
        change_partitions(snapshot(the_record), ChangePartitions(partitions, "ann"))


@pytest.mark.parametrize("partitions", [0, 1025])
def test_the_number_has_limits(partitions):
    with pytest.raises(ConfigError, match="use 1 to 1024") as refused:
        change_partitions(snapshot(record()), ChangePartitions(partitions, "ann"))
    assert refused


# --- records on their way -------------------------------------------------------------------------


class Servers(MemoryCluster):
    """A store and partitions, all of whose records one node writes."""

    def __init__(self):
        super().__init__(lambda: 50_000)
        self.state.members = {"a": member("a")}
        self.enter(record())

    def enter(self, the_record):
        """Commit a record."""
        self.state.record = replace(the_record, identity=self.identity)

    def write(self, *changes, layout=None):
        origin = Origin("a", 1, "g", 5)
        if layout is not None:
            request = Write(origin, "notes", changes, layout)
            return execute(self.state, request, 50_000, self.identity)[0]
        return self.execute(Write(origin, "notes", changes))

    def put(self, key, payload=b"x", **changes):
        return self.write(Put(key, "1.0", payload, **changes))

    def get(self, *keys):
        reply = self.execute(Fetch("notes", keys))
        assert isinstance(reply, Fetched)
        return [one and one.payload for one in reply.documents]

    def copy(self, key, payload=b"old"):
        """Let a copy arrive late at the new partition of a key."""
        place = MOVING.data_layout.place_of(key)
        request = Import("notes", 2, ((key, StoredDocument("1.0", 1, payload)),))
        return execute(self._partitions[place], request, 50_000, self.identity)[0]

    def move(self, count=100):
        """Do what the master does: reading brings the fences up to date."""
        assert isinstance(self.execute(ReadSnapshot()), SnapshotRead)
        return self.execute(MoveDocuments((("notes", "0"),), count))


@pytest.fixture
def servers():
    servers = Servers()
    for key in KEYS.values():
        servers.put(key, b"old")
    servers.enter(ANNOUNCED)
    return servers


def test_writes_wait_while_they_are_closed(servers):
    assert servers.put("k") == Written((4,))
    servers.enter(CLOSED)
    assert servers.put("k") == Stale("layout")
    assert servers.write(Put("k", "1.0", b"x"), layout=0) == Stale("layout")  # it was on its way
    assert servers.get("k") == [b"x"]


def test_reads_and_writes_go_on_while_records_are_moved(servers):
    servers.enter(MOVING)
    one, two, three = KEYS.values()
    assert servers.get(one, two, three) == [b"old"] * 3
    servers.put(one, b"new")
    servers.write(Delete(two))
    assert servers.get(one, two, three, "none") == [b"new", None, b"old", None]
    assert servers.move().parts == {"notes": ("0", 0)}
    assert servers.get(one, two, three, "none") == [b"new", None, b"old", None]
    servers.enter(ENDED)
    assert servers.get(one, two, three, "none") == [b"new", None, b"old", None]


def test_a_read_finds_a_record_that_is_moved_meanwhile(servers, monkeypatch):
    servers.enter(MOVING)
    answer = Servers._answer

    def move_after(self, question):
        reply = answer(self, question)
        monkeypatch.setattr(Servers, "_answer", answer)
        servers.move()
        return reply

    monkeypatch.setattr(Servers, "_answer", move_after)
    assert servers.get(KEYS[0]) == [b"old"]


def test_a_write_can_depend_on_a_record_that_was_not_moved_yet(servers):
    servers.enter(MOVING)
    one, two, three = KEYS.values()
    assert servers.put(one, b"new", expect=7) == Mismatch(0, 1)
    assert isinstance(servers.put(one, b"new", expect=1), Written)
    assert servers.put(two, b"new", expect=0) == Mismatch(0, 2)
    assert isinstance(servers.write(Delete(two, expect=2)), Written)
    assert isinstance(servers.put("none", b"new", expect=0), Written)
    assert servers.get(one, two, three, "none") == [b"new", None, b"old", b"new"]


def test_no_stamp_is_used_again(servers):
    (before,) = servers.put("k").stamps
    servers.enter(MOVING)
    (after,) = servers.put("k").stamps
    assert after > before + 2**39


def test_a_late_copy_replaces_nothing(servers):
    servers.enter(MOVING)
    one, two, three = KEYS.values()
    servers.put(one, b"new")
    servers.write(Delete(two))
    servers.put(three, b"short", ttl_ms=1)
    place = MOVING.data_layout.place_of(three)
    notes = servers._partitions[place].collections["notes"]
    notes.documents[three] = replace(notes.documents[three], expires_at_ms=2)
    servers.put(three + "{" + three + "}", b"this removes expired records at other times")
    for key in (one, two, three):
        servers.copy(key)
    assert servers.get(one, two, three) == [b"new", None, None]


def test_a_copy_that_arrives_after_the_end_is_refused(servers):
    servers.enter(MOVING)
    servers.move()
    key = KEYS[1]
    servers.enter(ENDED)
    servers.execute(ReadSnapshot())
    servers.write(Delete(key))
    assert servers.copy(key) == Stale("layout")
    assert servers.get(key) == [None]


def test_a_record_is_removed_only_once_its_copy_is_durable(servers, monkeypatch):
    servers.enter(MOVING)
    answer = Servers._answer

    def lagging(self, question):
        reply = answer(self, question)
        is_copied = isinstance(question.request, Import) and question.place.partition == 1
        return replace(reply, durable=False) if is_copied else reply

    monkeypatch.setattr(Servers, "_answer", lagging)
    assert servers.move().parts == {"notes": ("0", 1)}  # the others are not delayed
    assert list(servers.state.collections["notes"].documents) == [KEYS[1]]
    monkeypatch.setattr(Servers, "_answer", answer)
    assert servers.move().parts == {"notes": ("0", 0)}


def test_without_any_answer_nothing_is_moved(servers, monkeypatch):
    servers.enter(MOVING)
    monkeypatch.setattr(Servers, "_answer", lambda *_: Failed("timed out"))
    reply = servers.execute(MoveDocuments((("notes", "0"),), 10))
    assert reply == Failed("timed out")


def test_a_partition_that_failed_over_goes_on_receiving_records(servers):
    servers.enter(MOVING)
    servers.execute(ReadSnapshot())
    state = servers._partitions[MOVING.data_layout.place_of(KEYS[0])]
    state.record = replace(state.record, identity="before")
    request = MoveDocuments((("notes", "0"),), 100)
    assert servers.execute(request).parts == {"notes": ("0", 1)}
    assert servers.execute(request).parts == {"notes": ("0", 0)}


def test_a_scan_finds_every_record_although_the_layout_changes(servers):
    page = servers.execute(Scan("notes", "0", 1))
    found = {key for key, _ in page.documents}
    servers.enter(MOVING)
    servers.move()
    servers.enter(ENDED)
    while page.cursor != "0":
        page = servers.execute(Scan("notes", page.cursor, 1))
        found |= {key for key, _ in page.documents}
    assert found == set(KEYS.values())


def test_failed_records_are_resolved_before_or_afterwards(servers):
    resolve = Resolve("notes", "", "delete", "ann")
    assert servers.execute(resolve).rule == "repartition_under_way"
    late, _ = execute(servers.state, resolve, 50_000, servers.identity)
    assert isinstance(late, Conflict)


def test_partitions_with_records_of_a_forgotten_move_are_not_used_again(servers):
    servers.enter(MOVING)
    servers.move()
    servers.enter(record())  # the store has lost the move
    command = ChangePartitions(3, "ann")
    refused = servers.execute(change_partitions(servers.execute(ReadSnapshot()).snapshot, command))
    assert refused.rule == "partitions_in_use"
    command = ChangePartitions(4, "ann")
    announced = change_partitions(servers.execute(ReadSnapshot()).snapshot, command)
    assert isinstance(servers.execute(announced), Done)


def test_a_batch_needs_a_common_partition(servers):
    servers.enter(ENDED)
    one, two, _ = KEYS.values()
    assert servers.write(Delete(one), Delete(two)) == Scattered((one, two))


def test_what_the_store_has_lost_counts_until_it_was_verified():
    lost, verified = replace(ANNOUNCED, revision=20), replace(ANNOUNCED, verification=7)
    assert latest_placing(None, lost) is lost
    assert latest_placing(MOVING, lost) is MOVING
    assert latest_placing(MOVING, verified) is verified
    other = replace(lost, generation="new")
    assert latest_placing(MOVING, replace(other, acting=None)) is MOVING
    assert latest_placing(MOVING, other) is other


# --- the progress ---------------------------------------------------------------------------------


def test_the_move_is_complete_once_each_part_was_seen_empty():
    watch = MoveWatch()
    seen = snapshot(MOVING, member("a"), unmoved={"notes": 300, "files": 0})
    assert not watch.is_complete(seen)
    request = watch.next_request(1.0, seen)
    assert request.parts == (("files", "0"), ("notes", "0"))
    watch.moved(1.5, Moved({"files": ("0", 0), "notes": ("17", 100)}))
    assert watch.not_before_s == 2.5  # it rests twice as long as it works
    assert not watch.is_complete(seen)
    assert watch.next_request(3.0, seen).parts == (("notes", "17"),)
    watch.moved(3.1, Moved({"notes": ("0", 0)}))
    assert watch.is_complete(seen)
    rushing = MoveWatch(full=True)
    rushing.next_request(1.0, seen)
    rushing.moved(1.5, Moved({"files": ("0", 0)}))
    assert rushing.not_before_s == 1.5
    again = replace(seen, record=replace(MOVING, layout=4))
    assert not watch.is_complete(again)


def test_without_records_or_answers_there_is_nothing_to_move():
    silent = snapshot(MOVING, member("a"))
    assert not MoveWatch().is_complete(silent)
    assert MoveWatch().is_complete(replace(silent, unmoved={}))
    assert not MoveWatch().is_complete(snapshot(ANNOUNCED, member("a"), unmoved={}))


@pytest.mark.parametrize(
    "changes", [{"settled_revision": 4}, {"downgrade": Downgrade(V("0.5"), "ann", "", 1)}]
)
def test_writes_stay_open_while_the_acting_version_changes(changes):
    assert not may_close_writes(replace(ANNOUNCED, **changes))


def test_neither_a_member_on_standby_nor_a_late_one_delays_the_next_phase():
    standby = member("b", acknowledged_revision=9, membership=MembershipState.STANDBY)
    assert decided(ANNOUNCED, members=[standby]).kind is DecisionKind.WRITES_CLOSED
    assert (
        decided(CLOSED, members=[member("b", acknowledged_revision=9)]).kind is DecisionKind.MOVING
    )


@pytest.mark.parametrize("unmoved", [None, {}])
def test_no_move_is_requested_while_no_part_is_known_to_be_left(unmoved):
    assert MoveWatch().next_request(1.0, snapshot(MOVING, unmoved=unmoved)) is None

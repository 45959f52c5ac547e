"""Shared data on several servers, each of which follows the rules of `memory_store`."""

import pytest

from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.core.data.partition_requests import execute_dialogue
from peerupgrade.core.messages.replies import Done, Failed, Resolved, SnapshotRead, Stale, Written
from peerupgrade.core.messages.requests import (
    Commit,
    Exclude,
    Fence,
    Origin,
    Put,
    ReadSnapshot,
    Resolve,
    Scan,
    Write,
)
from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.partitions import part_name, partition_of, split_part_name
from peerupgrade.core.model.record import Downgrade, Repartition
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import all_blockers, conversion_blockers, forming_blockers
from peerupgrade.core.refusals import refusal_error
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

PARTITIONS = 3
KEYS = {partition_of(f"k{number}", PARTITIONS): f"k{number}" for number in range(20)}


class Servers:
    """The cluster's own store (None) and its partitions, each with a state and a process."""

    def __init__(self):
        names = (None, *range(PARTITIONS))
        self.states = {name: StoreState() for name in names}
        self.identities = {name: f"process of {name}" for name in names}
        self.down, self.undurable = set(), set()
        self.before_fence = None  # called once, before the next fence arrives
        own = self.states[None]
        own.record = replace(
            record("1.0"), identity=self.identities[None], partitions=PARTITIONS, created_at_ms=1
        )
        own.members = {name: member(name, "1.0") for name in "ab"}
        own.members_revision = 8

    def ask(self, question):
        if isinstance(question.request, Fence) and self.before_fence:
            act, self.before_fence = self.before_fence, None
            act()
        where = question.place and question.place.partition
        if where in self.down:
            return Failed("no answer")
        reply, _ = execute(self.states[where], question.request, 50_000, self.identities[where])
        return replace(reply, durable=False) if where in self.undurable else reply

    def call(self, request):
        return execute_dialogue(request, self.states[None].record, self.ask)

    def write(self, name="a", partition=1, **changes):
        own = self.states[None]
        origin = Origin(name, member(name, "1.0").incarnation, own.record.generation, 5)
        put = Put(KEYS[partition], "1.0", b"x")
        return self.call(Write(replace(origin, **changes), "notes", (put,)))

    def fail_over(self, partition):
        """Another process, without the last writes: here, without the fence."""
        self.identities[partition] += ", restarted"

    def commit(self, **changes):
        """Change the record as a commit does."""
        own = self.states[None]
        own.record = replace(own.record, revision=own.record.revision + 1, **changes)


@pytest.fixture
def servers():
    return Servers()


def test_keys_with_the_same_text_in_braces_are_together():
    places = {partition_of(f"{{ann}}:{number}", 16) for number in range(50)}
    assert len(places) == 1
    assert len({partition_of(f"ann:{number}", 16) for number in range(500)}) == 16
    assert partition_of("{}x", 1000) != partition_of("{}y", 1000)


def test_parts_of_collections_have_names():
    assert split_part_name(part_name("notes", 3)) == ("notes", 3)
    assert split_part_name("notes") == ("notes", None)


def test_the_first_write_fences_its_partition(servers):
    assert servers.write() == Written((1,))
    assert servers.states[1].record.identity == servers.identities[1]
    assert servers.states[2].record is None


def test_a_write_under_an_older_version_is_refused_everywhere(servers):
    servers.write()
    servers.commit(raised_revision=6)
    servers.call(ReadSnapshot())
    assert servers.write() == Stale("acting")
    assert servers.write(raised_revision=6) == Written((2,))


def test_an_excluded_member_writes_nowhere(servers):
    for partition in range(PARTITIONS):
        servers.write("b", partition)
    incarnation = servers.states[None].members["b"].incarnation
    request = Exclude("b", "ann", "dead", True, incarnation)
    servers.down = {2}
    assert "partitions 2" in servers.call(request).reason
    servers.down = set()
    servers.call(request)
    assert {servers.write("b", partition) for partition in range(PARTITIONS)} == {Stale("member")}


def test_a_partition_that_missed_an_exclusion_learns_of_it_from_the_master(servers):
    servers.write("b", 2)
    request = Exclude("b", "ann", "dead", True, servers.states[None].members["b"].incarnation)
    servers.down = {2}
    assert isinstance(servers.call(request), Failed)
    assert servers.call(ReadSnapshot()).snapshot.missing_partitions == (2,)
    servers.down = set()
    servers.call(ReadSnapshot())
    assert servers.write("b", 2) == Stale("member")
    assert isinstance(servers.call(request), Done)  # so the command can be repeated


def test_an_exclusion_delays_no_other_member(servers):
    """The exclusion happens between the reading of the member and the fence."""
    request = Exclude("b", "ann", "dead", True, servers.states[None].members["b"].incarnation)
    servers.before_fence = lambda: servers.call(request)
    assert servers.write("a") == Written((1,))


def test_what_was_read_before_an_exclusion_does_not_bring_the_member_back(servers):
    """The exclusion happens between the reading of the member and the fence."""
    incarnation = servers.states[None].members["b"].incarnation

    def exclude():
        servers.call(Exclude("b", "ann", "dead", True, incarnation))

    servers.before_fence = exclude
    assert servers.write("b") == Stale("member")


def test_a_late_message_does_not_bring_back_a_member_that_every_partition_forgot(servers):
    incarnation = servers.states[None].members["b"].incarnation

    def exclude():
        servers.down = {1}
        servers.call(Exclude("b", "ann", "dead", True, incarnation))
        servers.down = set()
        servers.call(ReadSnapshot())

    servers.before_fence = exclude
    assert servers.write("b") == Stale("member")


def test_what_was_read_before_a_restart_does_not_bring_the_earlier_process_back(servers):
    members = servers.states[None].members
    earlier = members["a"].incarnation

    def restart():
        members["a"] = replace(members["a"], incarnation=earlier + 1)
        servers.states[None].members_revision += 1
        assert servers.write(incarnation=earlier + 1) == Written((1,))

    servers.before_fence = restart
    assert servers.write() == Stale("member")


def test_a_partition_that_failed_over_gets_a_record_that_was_read_afterwards(servers):
    servers.write()
    servers.fail_over(1)
    servers.before_fence = lambda: servers.fail_over(1)
    assert not isinstance(servers.write(), Written)
    assert servers.write() == Written((2,))


def test_an_older_record_does_not_replace_a_fence(servers):
    def rise():
        servers.commit(raised_revision=6)
        servers.call(ReadSnapshot())

    servers.before_fence = rise
    assert servers.write() == Stale("acting")
    assert servers.states[1].record.raised_revision == 6


def test_what_the_store_has_lost_ends_with_its_verification(servers):
    own = servers.states[None]
    before = own.record
    servers.commit(raised_revision=6)
    servers.call(ReadSnapshot())
    own.record = replace(before, verification=60_000)
    assert servers.write() == Written((1,))


def test_the_whole_state_has_the_records_of_all_partitions(servers):
    for partition in range(PARTITIONS):
        servers.write(partition=partition)
    snapshot = servers.call(ReadSnapshot()).snapshot
    assert {name: dict(one.counts) for name, one in snapshot.collections.items()} == {
        f"notes {partition}": {"1.0": 1} for partition in range(PARTITIONS)
    }
    assert snapshot.missing_partitions == ()


def test_a_scan_reads_some_partitions_at_the_same_time(servers):
    keys = set(KEYS.values())
    for partition in range(PARTITIONS):
        servers.write(partition=partition)
    found = servers.call(Scan("notes", "0", 100))
    assert ({key for key, _ in found.documents}, found.cursor) == (keys, "0")
    servers.down = {1}
    assert isinstance(servers.call(Scan("notes", "0", 100)), Failed)


def test_a_partition_that_does_not_answer_is_missing(servers):
    servers.down = {1}
    reply = servers.call(ReadSnapshot())
    assert isinstance(reply, SnapshotRead)
    assert reply.snapshot.missing_partitions == (1,)


def test_reading_fences_all_partitions_with_the_newest_record(servers):
    servers.call(ReadSnapshot())
    servers.commit(settled_revision=5)
    servers.call(ReadSnapshot())
    newest = servers.states[None].record.order
    assert [servers.states[one].record.order for one in range(PARTITIONS)] == [newest] * PARTITIONS


def test_a_commit_that_relies_on_data_needs_the_replicas_of_all_partitions(servers):
    own = servers.states[None]
    own.master_token = "m"
    snapshot = servers.call(ReadSnapshot()).snapshot
    commit = Commit(
        "m", own.record.epoch, own.record.revision, 8, own.record, "audited", "",
        partitions=snapshot.partitions,
    )  # fmt: skip
    servers.fail_over(2)
    assert isinstance(servers.call(commit), Failed)
    assert own.record.revision == commit.revision
    servers.identities[2] = snapshot.partitions[2]
    servers.undurable = {0}
    reply = servers.call(commit)
    assert isinstance(reply, Done)
    assert not reply.durable


def test_failed_records_are_resolved_in_all_partitions(servers):
    servers.call(ReadSnapshot())
    assert servers.call(Resolve("notes", "", "retry", "ann")) == Resolved(0)


def test_failed_records_are_not_resolved_while_records_are_moved(servers):
    servers.commit(repartition=Repartition(PARTITIONS, 5, "ann", "", 1, 1))
    refused = servers.call(Resolve("notes", "", "retry", "ann"))
    assert refused.rule == "repartition_under_way"
    error = refusal_error(refused, "a", V("1.0"), V("1.0"), "")
    assert str(error).startswith("the records are being moved to other partitions")


def new_cluster(**changes):
    """One whose partitions still have records of an earlier one."""
    notes = {"notes 1": CollectionView(counts={"1.0": 3}), "notes 2": CollectionView()}
    unformed = record(None, partitions=3)
    able = member("a", **{"installed": "2.0"} | changes)
    return snapshot(unformed, able, collections=notes, partitions=("x", "y", "z"))


def test_a_new_cluster_converts_the_records_that_it_finds():
    decision = next_decision(new_cluster(), 1, MasterKnowledge())
    assert (decision.record.acting, decision.record.data) == (V("2.0"), V("1.0"))


def test_a_new_cluster_waits_for_software_that_reads_the_records_that_it_finds():
    too_new = new_cluster(lowest="2.0")
    assert next_decision(too_new, 1, MasterKnowledge()) is None
    (blocker,) = forming_blockers(too_new, 1)
    assert "there is shared data in the format of 1.0" in blocker.evidence
    too_old = new_cluster(installed="0.9")
    assert next_decision(too_old, 1, MasterKnowledge()) is None
    (blocker,) = forming_blockers(too_old, 1)
    assert blocker.evidence == "a has 0.9, and there is shared data in the format of 1.0"


def test_missing_partitions_are_named_although_nothing_waits_for_them():
    idle = snapshot(record("1.0", partitions=4), member("a", "1.0", operating_revision=10))
    assert all_blockers(replace(idle, partitions=("w", "x", "y", "z")), 1) == []
    (blocker,) = all_blockers(replace(idle, partitions=("w", "", "", "z")), 1)
    assert blocker.subject == "1-2"
    assert "slots 4096 to 12287" in blocker.evidence


def test_a_missing_partition_delays_whatever_depends_on_data():
    whole = new_cluster()
    missing = replace(whole, partitions=("x", "", "z"))
    assert next_decision(missing, 1, MasterKnowledge()) is None
    (blocker,) = forming_blockers(missing, 1)
    assert "partition 1" in blocker.evidence
    converting = replace(missing, record=record("2.0", data=V("1.0"), partitions=3), collections={})
    assert conversion_blockers(converting, 1)
    returning = Downgrade(V("1.0"), "ann", "", 1, ("1.0",), formats_enforced=True)
    lowering = replace(missing, record=record("2.0", downgrade=returning), collections={})
    assert next_decision(lowering, 1, MasterKnowledge()) is None
    lowers = next_decision(replace(lowering, partitions=("x", "y", "z")), 1, MasterKnowledge())
    assert lowers.kind is DecisionKind.LOWERED


def test_neighbouring_partitions_that_are_missing_share_one_blocker():
    state = snapshot(record(partitions=4), member("a"), partitions=("", "", "x", ""))
    assert [one.subject for one in all_blockers(state, 1)] == ["0-1", "3"]

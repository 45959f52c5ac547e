"""Conversion of shared data, and what the data version waits for."""

import pytest

from peerupgrade.core.data.completion import ConversionWatch, is_data_pending
from peerupgrade.core.data.converter import Converter
from peerupgrade.core.data.pace import Pace
from peerupgrade.core.data.progress import conversion_progress, shown_progress, target_format
from peerupgrade.core.messages.effects import CallStore, ConvertDocuments, SetTimer
from peerupgrade.core.messages.inputs import ObservedLatency
from peerupgrade.core.messages.replies import Audited, Batch, NoBatch
from peerupgrade.core.messages.requests import Conversion, Origin, StoredDocument
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.collections import CollectionView, Parked
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import Repartition, UpgradeInProgress
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import all_blockers
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import documents, reader
from tests.support.values import replace

NOTES = {"notes": (V("1.0"), V("2.0"))}
SETTLED = record("2.0", data=V("1.0"), raised_revision=8, settled_revision=8)
OLD = StoredDocument("1.0", 7, b"old")
DONE = (Conversion("k", "1.0", 7, b"new"),)
REST = ObservedLatency(0.001, 0.001)


def origin(raised=8):
    return Origin("a", 1, "g", raised)


class Machine:
    """One converter; the record that its node has."""

    def __init__(self, formats=NOTES, pace=None):
        self.core = Converter(Timers(), formats, pace or Pace(full=True))
        self.call = 0

    def reconcile(self, the_record=SETTLED, who=None, now=1.0):
        due = (who or origin()) if self.core.is_due(the_record) else None
        return self.asked(self.core.reconcile(now, due, the_record))

    def reply(self, reply, now=1.0):
        return self.asked(self.core.replied(now, self.call, reply))

    def converted(self, now=1.0, latency=REST):
        return self.asked(self.core.converted(now, self.call, DONE, 0.001, latency))

    def asked(self, effects):
        for effect in effects:
            if isinstance(effect, CallStore):
                self.call = effect.call
        return effects


def test_nothing_is_converted_before_all_members_have_settled():
    machine = Machine()
    assert machine.reconcile(replace(SETTLED, settled_revision=7)) == []
    assert machine.reconcile(replace(SETTLED, data=V("2.0"))) == []
    assert machine.reconcile(replace(SETTLED, pause=Hold("ann", "peak", 1))) == []
    (ask,) = machine.reconcile()
    assert (ask.request.collection, ask.request.target, ask.request.batch_start) == (
        "notes",
        "2.0",
        "",
    )


def test_the_only_partition_of_a_later_layout_is_converted():
    (ask,) = Machine().reconcile(replace(SETTLED, layout=2))
    assert ask.request.collection == "notes 0"


def test_a_program_without_collections_converts_nothing():
    assert Machine(formats={}).reconcile() == []
    assert Machine(formats={"notes": (V("3.0"),)}).reconcile() == []


def test_a_converted_batch_is_returned_with_the_next_request():
    machine = Machine()
    machine.reconcile()
    (work,) = machine.reply(Batch("0", "9", (("k", OLD),)))
    assert work == ConvertDocuments("notes", "2.0", (("k", OLD),), machine.call)
    (ask,) = machine.converted()
    assert (ask.request.batch_start, ask.request.batch_end, ask.request.results) == ("0", "9", DONE)


def test_a_program_older_than_the_data_leaves_it_to_others():
    machine = Machine(formats={"notes": (V("1.0"), V("2.0")), "other": (V("2.0"),)})
    machine.reconcile()
    newer = replace(OLD, format="2.1")
    (ask,) = machine.reply(Batch("0", "9", (("k", OLD), ("m", newer))))
    assert ask.request.collection == "other"
    (timer,) = machine.reply(NoBatch("done"))
    (ask,) = machine.asked(machine.core.resume(timer.at_s))
    assert ask.request.collection == "other"


def test_a_record_older_than_the_data_version_is_tried_although_no_member_need_read_it():
    """A server that lost writes has it; to leave it to others would delay the upgrade for ever."""
    machine = Machine(formats={"notes": (V("1.5"), V("2.0"))})
    machine.reconcile(replace(SETTLED, data=V("1.5")))
    (work,) = machine.reply(Batch("0", "9", (("k", OLD),)))
    assert work == ConvertDocuments("notes", "2.0", (("k", OLD),), machine.call)


def test_an_empty_batch_only_advances_the_checkpoint():
    machine = Machine()
    machine.reconcile()
    (ask,) = machine.reply(Batch("0", "9", ()))
    assert (ask.request.batch_start, ask.request.batch_end, ask.request.results) == ("0", "9", ())


def test_it_pauses_as_the_pace_requires():
    machine = Machine(pace=Pace())
    machine.reconcile()
    machine.reply(Batch("0", "9", (("k", OLD),)))
    machine.converted(latency=ObservedLatency())
    (timer,) = machine.reply(Batch("9", "0", (("k", OLD),)))
    assert isinstance(timer, SetTimer)
    assert timer.at_s > 1.0
    (work,) = machine.core.resume(timer.at_s)
    assert isinstance(work, ConvertDocuments)


def test_collections_are_converted_in_turn_and_checked_again():
    machine = Machine(formats={"a": (V("2.0"),), "b": (V("2.0"),)})
    (ask,) = machine.reconcile()
    assert ask.request.collection == "a"
    (ask,) = machine.reply(NoBatch("taken", 3000))
    assert ask.request.collection == "b"
    (timer,) = machine.reply(NoBatch("done"))
    assert isinstance(timer, SetTimer)
    (ask,) = machine.asked(machine.core.resume(timer.at_s))
    assert ask.request.collection == "a"


@pytest.mark.parametrize(
    ("the_record", "who"),
    [(replace(SETTLED, pause=Hold("ann", "peak", 1)), origin()), (SETTLED, origin(9))],
)
def test_a_changed_record_cancels_pending_work(the_record, who):
    machine = Machine()
    machine.reconcile()
    old_call = machine.call
    machine.reconcile(the_record, who)
    assert machine.core.replied(1.0, old_call, Batch("0", "0", (("k", OLD),))) == []
    assert machine.core.converted(1.0, old_call, DONE, 0.001, REST) == []


# --- what the master waits for --------------------------------------------------------------------


def view(counts, formats=NOTES["notes"], the_record=SETTLED, **notes):
    one = member("a", "2.0", collections={"notes": formats} if formats else {})
    shown = CollectionView(counts=counts, **notes)
    return snapshot(
        replace(the_record, upgrade=UpgradeInProgress("1.0", 1)), one, collections={"notes": shown}
    )


def decide(shown, *audited, **progress):
    return next_decision(
        shown, shown.now_ms, MasterKnowledge(audited=frozenset(audited), **progress)
    )


def blocked(shown):
    return {(one.code, one.subject) for one in all_blockers(shown, shown.now_ms)}


def test_data_version_rises_when_counters_and_scan_agree():
    done = view({"2.0": 5})
    assert decide(done) is None
    assert decide(done, "notes", data_durable=True).kind is DecisionKind.CONVERTED
    assert decide(done, "notes", data_durable=True, data_read=False) is None
    assert blocked(done) == {("converting", "notes")}


def test_data_version_waits_for_the_replicas():
    again = decide(view({"2.0": 5}), "notes")
    assert again.kind is DecisionKind.AUDITED
    assert again.record.data == V("1.0")


def test_older_records_block_even_if_a_scan_has_found_none():
    shown = view({"1.0": 1, "2.0": 5}, converted=4, started_at_ms=1_000_000 - 8000)
    assert decide(shown, "notes") is None
    (blocker,) = all_blockers(shown, shown.now_ms)
    assert blocker.evidence == (
        "notes: [################....] 5 of 6 records done, to format 2.0, about 2 s left"
    )


def test_a_parked_record_is_a_blocker():
    shown = view({"1.0": 1}, parked={"k": Parked("1.0", "ValueError: no", 5)})
    assert decide(shown, "notes") is None
    assert blocked(shown) == {("parked", "notes/k")}


@pytest.mark.parametrize("parked", [{}, {"k": Parked("1.0", "no", 5)}])
def test_a_finished_collection_does_not_look_busy_while_another_one_blocks(parked):
    alone = view({"1.0": 1}, parked=parked)
    both = snapshot(
        alone.record,
        member("a", "2.0", collections=NOTES | {"tags": NOTES["notes"]}),
        collections={**alone.collections, "tags": CollectionView(counts={"2.0": 5})},
    )
    assert blocked(both) == blocked(alone)


def test_many_parked_records_are_summarized():
    parked = {f"k{n:02}": Parked("1.0", "no", 5) for n in range(30)}
    found = blocked(view({"1.0": 30}, parked=parked))
    assert len(found) == 21
    assert ("parked", "notes") in found


def test_records_without_a_codec_are_a_blocker():
    shown = view({"1.0": 1}, formats=())
    assert decide(shown, "notes") is None
    assert blocked(shown) == {("no_codec", "notes")}


def test_an_older_program_cannot_know_the_newest_format():
    """Every program was put back to 1.0 after the raise; an agent with 2.0 is left."""
    older = member(
        "b", "1.0", membership=MembershipState.STANDBY, collections={"notes": (V("1.0"),)}
    )
    shown = view({"1.0": 5}, formats=())
    shown = replace(shown, members={**shown.members, "b": older})
    assert decide(shown, "notes", data_durable=True) is None
    assert ("no_codec", "notes") in blocked(shown)
    ways = [way for one in all_blockers(shown, shown.now_ms) for way in one.ways]
    assert "data delete" not in [way.act for way in ways]  # the older program still uses them


def test_an_empty_collection_is_no_blocker():
    assert decide(view({}, formats=()), data_durable=True).kind is DecisionKind.CONVERTED


def test_a_pause_is_shown():
    paused = replace(SETTLED, pause=Hold("ann", "peak hour", 1))
    (blocker,) = all_blockers(view({"1.0": 1}, the_record=paused), 1_000_000)
    assert "paused by ann: peak hour" in blocker.evidence
    assert blocker.remedy == "peerupgrade data resume"


def test_the_target_is_the_newest_format_of_the_acting_version():
    assert target_format((V("1.0"), V("2.0"), V("3.0")), V("2.5")) == "2.0"
    assert target_format((V("1.9"), V("1.10")), V("2.0")) == "1.10"
    assert target_format((V("3.0"),), V("2.0")) == ""


def test_there_is_no_progress_without_a_record():
    assert conversion_progress(snapshot(None), 0) == []


def test_an_unchanged_record_does_not_restart_the_conversion():
    machine = Machine()
    machine.reconcile()
    assert machine.reconcile() == []
    assert not machine.core.is_due(None)


def test_a_converter_that_has_stopped_ignores_its_timer_and_its_batch():
    machine = Machine()
    machine.reconcile()
    machine.reply(Batch("", "5", (("k", OLD),)))
    machine.reconcile(replace(SETTLED, data=V("2.0")))
    assert machine.core.resume(2.0) == machine.converted() == []


def test_a_batch_is_returned_once_and_only_to_its_own_request():
    machine = Machine()
    machine.reconcile()
    machine.reply(Batch("", "5", (("k", OLD),)))
    first = machine.call
    assert machine.core.converted(1.0, first - 1, DONE, 0.001, REST) == []
    assert len(machine.converted()) == 1
    assert machine.converted() == []
    assert machine.core.replied(1.0, first, Batch("", "5", (("k", OLD),))) == []


def test_a_collection_with_a_format_of_an_unknown_version_is_left_to_others():
    machine = Machine()
    machine.reconcile()
    (pause,) = machine.reply(Batch("", "5", (("k", replace(OLD, format="unknown")),)))
    assert isinstance(pause, SetTimer)


def test_the_master_scans_each_part_until_a_scan_finds_nothing_older():
    parts = documents({"2.0": 1}, "notes 0") | documents({"2.0": 1}, "notes 1")
    state, watch = (
        snapshot(SETTLED, reader("a", "2.0", "2.0"), collections=parts),
        ConversionWatch(),
    )
    watch.snapshot_read(state)
    scanned = []
    for older in (1, 0, 0):
        scanned.append(watch.next_request(state, 1, 3, "token").collection)
        watch.collection_audited(scanned[-1], Audited(True, older))
    assert scanned == ["notes 0", "notes 0", "notes 1"]
    assert watch.next_request(state, 1, 3, "token") is None


@pytest.mark.parametrize("known", [["1.0", "2.0"], []])
def test_a_collection_with_parked_documents_or_without_a_codec_is_not_scanned(known):
    notes = documents({"1.0": 1}, parked={"k": Parked("1.0", "broken", 1)} if known else {})
    state, watch = (
        snapshot(SETTLED, reader("a", "2.0", *known), collections=notes),
        ConversionWatch(),
    )
    watch.snapshot_read(state)
    assert watch.next_request(state, 1, 3, "token") is None
    assert len(all_blockers(state, 1)) == 1


def test_no_data_is_pending_in_a_store_that_is_not_verified():
    assert is_data_pending(snapshot(SETTLED))
    assert not is_data_pending(snapshot(SETTLED, identity="restarted"))
    assert not is_data_pending(snapshot(None))


def test_a_collection_with_only_skipped_documents_is_still_shown():
    collections = documents({"1.0": 4}) | documents({}, "tags", skipped=1) | documents({}, "empty")
    shown = shown_progress(snapshot(SETTLED, collections=collections))
    assert [(one.collection, one.share) for one in shown] == [("notes", 0), ("tags", 1)]
    for unformed in (snapshot(one, collections=collections) for one in (None, record(None))):
        assert shown_progress(unformed) == conversion_progress(unformed, 1) == []


@pytest.mark.parametrize(
    ("converted", "started_at_ms", "remaining_s"),
    [(2, 1000, 8), (0, 1000, None), (2, 0, None), (2, 5000, None)],
)
def test_the_remaining_time_needs_a_measured_speed(converted, started_at_ms, remaining_s):
    notes = documents({"1.0": 4}, converted=converted, started_at_ms=started_at_ms)
    (progress,) = conversion_progress(snapshot(SETTLED, collections=notes), 5000)
    assert progress.remaining_s == remaining_s


def test_counters_and_scans_count_only_for_the_servers_that_have_answered():
    state, watch = snapshot(SETTLED, partitions=("x", "y")), ConversionWatch()
    watch.snapshot_read(replace(state, partitions=("x", "")))
    assert not watch.has_current_counters(state)
    watch.snapshot_read(state)
    watch.next_request(state, 1, 3, "token")
    watch.collection_audited("notes 0", Audited(True, 0))
    assert watch.scanned_collections(state) == {"notes 0"}
    assert watch.scanned_collections(replace(state, partitions=("x", "restarted"))) == set()


def test_no_data_is_pending_while_it_is_moved_to_other_partitions():
    moving = replace(SETTLED, repartition=Repartition(1, 3, "ann", "", 1, 10))
    assert not is_data_pending(snapshot(moving))

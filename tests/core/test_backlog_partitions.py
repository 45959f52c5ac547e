"""The records of a backlog are spread over partitions, which answer at different moments."""

from itertools import count

from msgspec import msgpack

from peerupgrade.core.data.open_jobs import JobGroup, backlog_count, is_older_job, schedule_key
from peerupgrade.core.data.partition_requests import execute_dialogue
from peerupgrade.core.messages.replies import Failed, JobsCounted, Stale, View, Written
from peerupgrade.core.messages.requests import CountJobs, EndJob, OpenJob, ReadRecord, TrackJobs
from peerupgrade.core.model.record import Repartition
from peerupgrade.core.model.schemes import PEP440
from tests.core.builders import V, record

PARTED = record(layout=2, partitions=2)
OLD, NEW = msgpack.encode("1.0"), msgpack.encode("2.0")


def counted(*answers, known=PARTED, newest=PARTED):
    """Count with these answers: those of both partitions, and then their second ones."""
    left = iter(answers)

    def answer(question):
        return View(newest, "server") if isinstance(question.request, ReadRecord) else next(left)

    return execute_dialogue(CountJobs("jobs"), known, answer)


def test_the_partitions_add_up():
    one = JobsCounted(((OLD, "mail", 2, 1),), {OLD: 5})
    assert backlog_count(counted(one, one, one, one)).groups == (JobGroup("1.0", "mail", 4, 2),)


def test_a_chain_that_is_always_in_the_other_partition_is_counted():
    before, after = JobsCounted((), {OLD: 5, NEW: 9}), JobsCounted((), {OLD: 6, NEW: 9})
    assert backlog_count(counted(before, before, before, after)).groups == (
        JobGroup("1.0", "", open=1, due=1),
    )


def test_a_count_is_incomplete_unless_every_partition_has_been_counted():
    done, repairing = JobsCounted((), {}), JobsCounted((), {}, is_complete=False)
    assert counted(done, repairing, repairing, done).is_complete
    assert not counted(done, repairing, done, repairing).is_complete
    assert counted(done, done, done, Failed("no answer")) == Failed("no answer")
    moving = record(layout=2, partitions=2, repartition=Repartition(1, 2, "ann", "", 1, 10))
    assert not counted(*[done] * 4, known=moving, newest=moving).is_complete
    assert not counted(*[done] * 4, newest=record(layout=4, partitions=3)).is_complete


def test_a_job_ends_only_after_its_follower_is_recorded():
    layout, sent = PARTED.data_layout, []
    keys = {layout.place_of(str(number)): str(number) for number in range(20)}
    here, there = keys.values()
    stamps = count(1)

    def answer(question):
        sent.extend(question.request.changes)
        assert {layout.place_of(one.key) for one in question.request.changes} == {question.place}
        return Written(tuple(next(stamps) for _ in question.request.changes))

    changes = (OpenJob(here, OLD), OpenJob(there, OLD), EndJob(here))
    assert execute_dialogue(TrackJobs("jobs", changes), PARTED, answer) == Written((1, 2, 3))
    assert sent == list(changes)


def test_a_refusal_of_one_partition_is_the_reply():
    request = TrackJobs("jobs", (OpenJob("key", OLD),))
    assert execute_dialogue(request, record(), lambda _: Stale("acting")) == Stale("acting")


def test_a_single_partition_is_asked_once_and_the_layout_must_be_confirmed():
    one = JobsCounted(((OLD, "", 1, 1),), {OLD: 1})
    assert counted(one, known=record(), newest=record()).groups == one.groups
    answers = iter([one, Failed("no answer")])
    reply = execute_dialogue(CountJobs("jobs"), record(), lambda _: next(answers))
    assert reply == Failed("no answer")


def test_schedules_and_foreign_records_are_no_jobs():
    groups = ((OLD, schedule_key("mail from us", "1.0"), 1, 1), (b"", "", 3, 3))
    count = backlog_count(JobsCounted(groups, {}))
    assert (count.groups, count.schedules) == ((), (("mail from us", "1.0"),))


def test_a_job_without_a_version_is_older_and_one_of_a_reverted_change_is_not():
    versions = ("", "1.0", "2.0", "a reverted change")
    assert [one for one in versions if is_older_job(PEP440.text, one, V("2.0"))] == ["", "1.0"]

"""Which jobs a worker puts back, and what operators are told about them."""

import pytest

from peerupgrade.core.data.put_back import (
    offspring_version,
    other_release,
    put_back_warnings,
    sending_release,
)
from peerupgrade.core.model.member import ProcessReport, PutBackJobs
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.runtime.program.put_backs import PutBacks
from tests.core.builders import member

V = PEP440.parse


@pytest.mark.parametrize(
    ("sent_under", "sent_by", "expected"),
    [
        *((supported, "", None) for supported in ("2", "3", "")),
        *((other, "", other) for other in ("1", "4", "reverted")),
        ("2", "3", None),
        ("3", "4", "4"),  # a forgotten gate, or a new task in an old chain
        ("", "4", "4"),  # a script that has not started its node
        ("3", "reverted", "reverted"),
        ("4", "5", "5"),
        ("4", "3", "4"),  # this release has retried a newer job
        ("1", "3", "1"),
    ],
)
def test_a_job_is_for_another_release_if_its_version_or_its_sender_is(
    sent_under, sent_by, expected
):
    assert other_release(PEP440.text, sent_under, sent_by, V("2"), V("3")) == expected


@pytest.mark.parametrize(
    ("earlier", "expected"), [("", "3"), ("2", "3"), ("4", "4"), ("reverted", "reverted")]
)
def test_a_job_names_the_newest_release_that_has_written_it(earlier, expected):
    assert sending_release(PEP440.text, earlier, V("3")) == expected


@pytest.mark.parametrize(
    ("present", "parents", "installed", "expected"),
    [
        ("1", ["2"], "2", "2"),
        ("1", ["", "3", "2"], "3", "3"),
        ("1", ["2"], "1", "1"),  # an older worker writes only what its release can run
        ("2", ["1"], "2", "2"),
        ("1", ["a reverted change"], "2", "1"),
    ],
)
def test_a_job_inherits_only_a_newer_version_that_its_sender_has(
    present, parents, installed, expected
):
    assert offspring_version(PEP440.text, present, parents, PEP440.parse(installed)) == expected


def worker(name, version, count):
    report = ProcessReport(put_back=(PutBackJobs("export", version, "run: it", count),))
    return member(name, "3", lowest="2", process=report)


def test_jobs_that_pass_several_workers_are_counted_once():
    assert [*put_back_warnings(PEP440.text, [worker("a", "4", 5), worker("b", "4", 3)])] == [
        (
            "a and b cannot run 'export' as the release 4 sends it, and put back at least 5 jobs",
            "to run them, start a worker with the release 4. To discard them, run: it",
        )
    ]


def test_an_older_job_needs_a_release_that_supports_it():
    ((_, remedy),) = put_back_warnings(PEP440.text, [worker("a", "1", 1)])
    assert "whose lowest_supported is 1 or lower" in remedy


def test_a_discarded_job_counts_no_longer():
    seen, kind = PutBacks(), PutBackJobs("export", "4", "")
    seen.note("a", kind, 0)
    assert seen.report(0)
    seen.forget("a")
    assert seen.report(2) == ()


def test_a_job_counts_once_and_only_while_it_comes_back():
    seen, kind = PutBacks(), PutBackJobs("export", "4", "")
    assert [seen.note(job, kind, at_s) for job, at_s in (("a", 0), ("b", 1), ("a", 3))][2] == 3
    assert [[one.count for one in seen.report(at_s)] for at_s in (4, 22, 60)] == [[2], [1], []]

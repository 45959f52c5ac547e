"""The warning about queued jobs that an older release may be unable to run."""

import pytest

from peerupgrade.core.data.open_jobs import (
    OpenJobs,
    is_job_record,
    is_newer_job,
    possible_backlogs,
)
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import documents, reader

JOB_ID = "0123456789abcdef" * 2


def jobs(**changes):
    return OpenJobs("mail", V("1.0"), **{"due": changes.get("jobs", 0), **changes})


@pytest.mark.parametrize(
    ("found", "has"),
    [
        (jobs(jobs=2), "has 2 open jobs"),
        (jobs(schedules=1), "has 1 repeated schedule"),
        (jobs(jobs=1, schedules=2), "has 1 open job and 2 repeated schedules"),
        (
            jobs(jobs=2, is_complete=False),
            "could not be read to its end, and has at least 2 open jobs",
        ),
        (jobs(is_complete=False), "could not be read to its end, and may have open jobs"),
    ],
)
def test_the_warning_claims_only_what_was_read(found, has):
    assert found.evidence == (
        f"the backlog 'mail' {has} of versions newer than 1.0, which workers with 1.0 may fail to"
        " run"
    )
    assert found.warning == f"{found.evidence}; {found.remedy}"


def test_the_remedy_lets_the_newer_workers_finish():
    assert jobs(jobs=1).remedy == (
        "before you replace the newer workers, let them finish: peerupgrade downgrade start 1.0"
        " --wait. Delete a job that no worker can finish from its queue. Then, in a script with"
        " PEERUPGRADE_OBSERVER=true, call node.start_in_thread() and"
        " node.run_sync(backlog.give_up(after='1.0'))"
    )


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"has_older_workers": True}, "stop the older workers, which may take them. Then, before"),
        ({"converts_back": True}, "start 1.0 --convert-back --wait."),
        ({"due": 0}, "(1 not due yet), which workers with 1.0 may fail to run; no command waits"),
        ({"schedules": 1}, "No command waits for a repeated schedule, or a job that"),
        ({"stranded": ("",)}, "no newer worker is left to run them. Start one"),
        ({"stranded": ("slow",)}, "no newer worker is left to run them in 'slow'. Start one"),
    ],
)
def test_the_remedy_fits_the_situation(changes, words):
    assert words in jobs(jobs=1, **changes).warning


@pytest.mark.parametrize(
    ("members", "counts", "found"),
    [
        ([reader("a", "2.0", "0", backlogs=("notes",))], {}, {"notes": True}),
        ([member("a", backlogs=("notes",)), reader("b", "1.0", "0")], {"0": 1}, {"notes": True}),
        ([], {"0": 1}, {"notes": False}),
        ([member("a", backlogs=())], {"0": 1}, {"notes": False}),
        ([reader("a", "2.0", "0", backlogs=())], {"0": 1}, {}),
        ([], {"0": 1, "1.0": 1}, {}),
    ],
)
def test_a_collection_is_guessed_to_be_a_backlog_only_if_no_member_can_tell(members, counts, found):
    assert possible_backlogs(snapshot(record(), *members, collections=documents(counts))) == found


@pytest.mark.parametrize(
    ("key", "value", "is_job"),
    [
        (JOB_ID, "2.0", True),
        (f"{JOB_ID}:send", "2.0", True),
        ("schedule of send", "2.0", True),
        (JOB_ID, {"version": "2.0"}, False),
        (f"{JOB_ID}0", "2.0", False),
        ("ann", "2.0", False),
    ],
)
def test_a_record_of_a_job_is_known_by_its_key_and_its_value(key, value, is_job):
    assert is_job_record(key, value) is is_job


@pytest.mark.parametrize(
    ("sent_under", "is_newer"), [("2.0", True), ("forgotten", True), ("1.0", False), ("", False)]
)
def test_a_job_counts_as_newer_unless_its_version_is_old_enough_or_missing(sent_under, is_newer):
    assert is_newer_job(record().scheme, sent_under, V("1.0")) is is_newer

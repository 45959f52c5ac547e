"""Finds the queued jobs that an older release may be unable to run, and words the warning.

Theory of operation: a `Backlog` keeps a record of each open job in a collection, with the version
that its sender behaved as. Members announce which of their collections are backlogs. But a rollback
is needed most when no member is left. So a collection that no member has counts as a backlog if its
format, keys and values are all those of one.

Open jobs never forbid a downgrade, because an incident cannot wait for a job that is due next week.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress

from msgspec import MsgspecError, Struct, msgpack

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.data.progress import format_version
from peerupgrade.core.messages.replies import JobsCounted
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version

FORMAT = "0"  # the only format of a backlog's collection
SCHEDULE = "schedule "  # begins the key of a record that stands for repeated schedules
_SCHEDULE_OF = f"{SCHEDULE}of "
_KEY = re.compile(rf"[0-9a-f]{{32}}(:|$)|{_SCHEDULE_OF}")


class JobGroup(Struct, frozen=True):
    """The open jobs that were sent under one version to one queue.

    Attributes:
        version: The version as its sender wrote it, which the cluster may have forgotten.
        queue: The name of the queue; "" if the record does not name it.
        due: How many of the `open` jobs may have begun by now.
    """

    version: str
    queue: str
    open: int
    due: int


class BacklogCount(Struct, frozen=True):
    """Everything that is open in one backlog.

    Attributes:
        schedules: The task and the version of each repeated schedule.
        is_exact: Whether every open job is counted. Otherwise there may be more.
    """

    groups: tuple[JobGroup, ...] = ()
    schedules: tuple[tuple[str, str], ...] = ()
    is_exact: bool = True


class OpenJobs(Struct, frozen=True):
    """What one backlog has of versions that are newer than `version`.

    Attributes:
        due: How many of the `jobs` may have begun by now.
        schedules: The number of tasks with repeated schedules, which keep sending such jobs.
        is_complete: Whether every record was read. Otherwise there may be more.
        stranded: The queues in which due jobs have no living worker with their release.
        has_older_workers: Whether a worker without a newer release may take the jobs.
        converts_back: Whether the advised downgrade must convert records back.
        may_rise: Whether the cluster is back at `version`, and no hold keeps it there.
    """

    backlog: str
    version: Version
    jobs: int = 0
    due: int = 0
    schedules: int = 0
    is_complete: bool = True
    stranded: tuple[str, ...] = ()
    has_older_workers: bool = False
    converts_back: bool = False
    may_rise: bool = False

    @property
    def has_workers(self) -> bool:
        """True if waiting can help, because every due job has a worker that can run it."""
        return not self.stranded

    @property
    def evidence(self) -> str:
        """The first half of the warning."""
        counts = ((self.jobs, "open job"), (self.schedules, "repeated schedule"))
        found = " and ".join(counted(number, noun) for number, noun in counts if number)
        has = f"has {found}"
        if not self.is_complete:
            has = f"has at least {found}" if found else "may have open jobs"
            has = f"could not be read to its end, and {has}"
        later = f" ({self.jobs - self.due} not due yet)" if self.due < self.jobs else ""
        return (
            f"the backlog {self.backlog!r} {has} of versions newer than {self.version}{later},"
            f" which workers with {self.version} may fail to run"
        )

    @property
    def remedy(self) -> str:
        """The second half of the warning."""
        give_up = (
            "from its queue. Then, in a script with PEERUPGRADE_OBSERVER=true, call"
            " node.start_in_thread() and"
            f" node.run_sync(backlog.give_up(after={self.version.text!r}))"
        )
        if self.stranded:
            named = names_in_prose([repr(queue) for queue in self.stranded if queue])
            # With only newer workers left, the release that was rolled back would return.
            start = "First run: peerupgrade hold --reason 'newer jobs are left'. Then start"
            return (
                f"no newer worker is left to run them{named and f' in {named}'}."
                f" {start if self.may_rise else 'Start'} one, and stop any older workers."
                f" Or save the arguments of each job, and delete it {give_up}"
            )
        sentences = []
        if self.due or not self.is_complete:
            first = "stop the older workers, which may take them. Then, " * self.has_older_workers
            options = "--convert-back --wait" if self.converts_back else "--wait"
            sentences.append(
                f"{first}before you replace the newer workers, let them finish: peerupgrade"
                f" downgrade start {self.version} {options}. Delete a job that no worker can finish"
                f" {give_up}"
            )
        if self.schedules or self.due < self.jobs:
            later = "a repeated schedule, or a job" if self.schedules else "a job"
            sentences.append(
                f"{'No' if sentences else 'no'} command waits for {later} that is due later. Cancel"
                " it, and send it again after the downgrade"
            )
        return ". ".join(sentences)

    @property
    def warning(self) -> str:
        """The evidence with its remedy."""
        return f"{self.evidence}; {self.remedy}"


def possible_backlogs(snapshot: Snapshot) -> Mapping[str, bool]:
    """Name the collections that may be backlogs, each with whether a member announces it."""
    members = snapshot.members.values()
    found = {name: True for member in members for name in member.backlogs or ()}
    for name, view in snapshot.whole_collections.items():
        is_used = any(name in member.collections for member in members)
        if set(view.counts) == {FORMAT} and not is_used:
            found.setdefault(name, False)
    return dict(sorted(found.items()))


def backlog_count(counted_jobs: JobsCounted) -> BacklogCount:
    """Translate the store's count of a backlog, which may name a group once for each partition."""
    every, due = Counter[tuple[str, str]](), Counter[tuple[str, str]]()
    schedules = set[tuple[str, str]]()
    for payload, queue, open_jobs, due_jobs in counted_jobs.groups:
        if (version := job_version(payload)) is None:
            continue
        if queue.startswith(_SCHEDULE_OF):
            schedules.add((queue.removeprefix(_SCHEDULE_OF).rpartition(" from ")[0], version))
        else:
            every[version, queue] += open_jobs
            due[version, queue] += due_jobs
    groups = tuple(JobGroup(*group, every[group], due[group]) for group in sorted(every))
    return BacklogCount(groups, tuple(sorted(schedules)), counted_jobs.is_complete)


def schedule_key(task: str, version: str) -> str:
    """Return the key of the record for repeated schedules. The index has it as their queue."""
    return f"{_SCHEDULE_OF}{task} from {version}"


def is_job_record(key: str, value: object) -> bool:
    """True if a `Backlog` could have written this record."""
    return isinstance(value, str) and _KEY.match(key) is not None


def job_version(payload: bytes) -> str | None:
    """Return the version in a job's record; None if the payload is no text."""
    with suppress(MsgspecError, ValueError):
        return msgpack.decode(payload, type=str)
    return None


def is_older_job(scheme: str, sent_under: str, version: Version) -> bool:
    """True if a job is older than `version`. A job of a change that was reverted is not."""
    if not sent_under:  # an ephemeral node has sent it before it knew a version
        return True
    parsed = format_version(scheme, sent_under)
    return parsed is not None and parsed < version


def is_newer_job(scheme: str, sent_under: str, version: Version) -> bool:
    """True if a job is newer than `version`, or has a version that the cluster has forgotten."""
    if not sent_under:  # an ephemeral node has sent it before it knew a version
        return False
    parsed = format_version(scheme, sent_under)
    return parsed is None or parsed > version

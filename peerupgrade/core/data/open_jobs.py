"""Finds the queued jobs that an older release may be unable to run, and words the warning.

Theory of operation: a `Backlog` keeps a record of each open job in a collection, with the version
that its sender behaved as. Members announce which of their collections are backlogs. But a rollback
is needed most when no member is left. So a collection that no member has counts as a backlog if its
format, keys and values are all those of one.

Open jobs never forbid a downgrade, because an incident cannot wait for a job that is due next week.

A job behaves as the acting version, not as the one that it was sent under. So lowering that version
can harm a job even on a newer worker, if the job writes to a collection that has a newer format.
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
        schedules: The number of tasks with repeated schedules, which keep sending such jobs.
        is_complete: Whether every record was read. Otherwise there may be more.
        keys: The keys of the jobs' records, without the names of the jobs.
        has_workers: Whether a member with a newer release answers, and has this backlog. It may
            only send jobs, which nobody else can tell.
        has_older_workers: The same for the members without a newer release.
        unwritable: The collections that have no format of `version`.
        downgraded: The collections whose writes go through a `downgrade` at `version`.
        converts_back: Whether the advised downgrade must convert records back.
    """

    backlog: str
    version: Version
    jobs: int = 0
    schedules: int = 0
    is_complete: bool = True
    keys: tuple[str, ...] = ()
    has_workers: bool = True
    has_older_workers: bool = False
    unwritable: tuple[str, ...] = ()
    downgraded: tuple[str, ...] = ()
    converts_back: bool = False

    @property
    def evidence(self) -> str:
        """The first half of the warning."""
        counts = ((self.jobs, "open job"), (self.schedules, "repeated schedule"))
        found = " and ".join(counted(number, noun) for number, noun in counts if number)
        has = f"has {found}"
        if not self.is_complete:
            has = f"has at least {found}" if found else "may have open jobs"
            has = f"could not be read to its end, and {has}"
        return (
            f"the backlog {self.backlog!r} {has} of versions newer than {self.version}, which"
            f" workers with {self.version} may fail to run"
        )

    @property
    def risk(self) -> str:
        """What the lower acting version does to a job on a newer worker; "" if nothing is known."""
        harms = (
            (self.unwritable, "fails if it writes to {}"),
            (self.downgraded, "fails if it writes a new field to {}"),
        )
        found = [text.format(names_in_prose([*map(repr, names)])) for names, text in harms if names]
        lowered = f"job that runs while the cluster acts at {self.version}"
        return f"a {lowered} {', and '.join(found)}" if found else ""

    @property
    def remedy(self) -> str:
        """The second half of the warning."""
        give_up = f"from its queue, and call Backlog.give_up(after={self.version.text!r})"
        if not self.has_workers:
            return (
                "no newer worker is left to run them. Start one, and stop any older workers. Or"
                f" save the arguments of each job, delete it {give_up}"
            )
        first = "stop the older workers, which may take them. Then, " * self.has_older_workers
        options = "--convert-back --wait-for-jobs" if self.converts_back else "--wait-for-jobs"
        risk = f" Even on a newer worker, {self.risk}." if self.risk else ""
        later = "a repeated schedule, or a job" if self.schedules else "a job"
        return (
            f"{first}before you replace the newer workers, let them finish: peerupgrade downgrade"
            f" start {self.version} {options}.{risk} Cancel {later} that is due much later, and"
            f" send it again after the downgrade. Delete a job that no worker can finish {give_up}"
        )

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

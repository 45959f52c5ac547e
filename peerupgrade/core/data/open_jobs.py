"""Finds the queued jobs that an older release may be unable to run, and words the warning.

Theory of operation: a `Backlog` keeps a record of each open job in a collection, with the version
that its sender behaved as. Members announce which of their collections are backlogs. But a rollback
is needed most when no member is left, and older releases of peerupgrade announce nothing. In those
cases a collection counts as a backlog if its format, keys and values are all those of one.

Open jobs never forbid a downgrade, because an incident cannot wait for a job that is due next week.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from msgspec import Struct

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.data.progress import format_version
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version

FORMAT = "0"  # the only format of a backlog's collection
SCHEDULE = "schedule "  # begins the key of a record that stands for repeated schedules
_KEY = re.compile(rf"[0-9a-f]{{32}}(:|$)|{SCHEDULE}of ")


class OpenJobs(Struct, frozen=True):
    """What one backlog has of versions that are newer than `version`.

    Attributes:
        schedules: The number of tasks with repeated schedules, which keep sending such jobs.
        is_complete: Whether every record was read. Otherwise there may be more.
    """

    backlog: str
    version: Version
    jobs: int = 0
    schedules: int = 0
    is_complete: bool = True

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
    def remedy(self) -> str:
        """The second half of the warning."""
        later = "a repeated schedule, or a job" if self.schedules else "a job"
        return (
            "before you replace the newer workers, let them finish: peerupgrade downgrade start"
            f" {self.version} --wait-for-jobs. Cancel {later} that is due much later, and send it"
            " again after the downgrade. Delete a job that no worker can finish from its queue,"
            f" and call Backlog.give_up(after={self.version.text!r})"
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
        if set(view.counts) == {FORMAT}:
            users = [member for member in members if name in member.collections]
            if not users or any(member.backlogs is None for member in users):
                found.setdefault(name, False)
    return dict(sorted(found.items()))


def is_job_record(key: str, value: object) -> bool:
    """True if a `Backlog` could have written this record."""
    return isinstance(value, str) and _KEY.match(key) is not None


def is_newer_job(scheme: str, sent_under: str, version: Version) -> bool:
    """True if a job is newer than `version`, or has a version that the cluster has forgotten."""
    if not sent_under:  # an ephemeral node has sent it before it knew a version
        return False
    parsed = format_version(scheme, sent_under)
    return parsed is None or parsed > version

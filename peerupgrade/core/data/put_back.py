"""Decides which jobs a worker puts back, and words the warning about them.

Theory of operation: a queue destroys a job whose name the worker does not know, or whose arguments
it cannot take. That is right for a mistake of the sender, because no worker will ever run such a
job. But if the worker's release does not support the job's version, another release can run it, and
it must stay in the queue until that release comes. The worker decides this by itself, from the
job's version and its own. So the job is safe whatever command has led to the rollback, and also
while the store is down.

A job's version says how its sender meant to behave, but not what its code could do. A new release
that acts at the old version may have forgotten a gate, and a new task that replaces an old one has
the version of the old chain. So a job also names the release that has sent it.

A job that fits is run whatever its version, or every rollback would stop all work that is queued.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.data.open_jobs import is_newer_job
from peerupgrade.core.data.progress import format_version
from peerupgrade.core.model.member import Member, PutBackJobs
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.versions import Version


def other_release(
    scheme: str, sent_under: str, sent_by: str, lowest: Version, installed: Version
) -> str | None:
    """Return the release that a job was made for, unless the worker supports the job.

    The worker must put such a job back if it does not know its name, or cannot take its arguments.

    Args:
        scheme: The scheme by which the worker parses versions.
        sent_under: The job's version; "" if it has none.
        sent_by: The result of `sending_release`; "" if that is the job's version, or unknown.
        lowest: The oldest version that the worker's release supports.
        installed: The worker's release.
    """
    for version in (sent_by, sent_under):
        if is_newer_job(scheme, version, installed):
            return version
    return sent_under if _is_older(scheme, sent_under, lowest) else None


def sending_release(scheme: str, earlier: str, installed: Version) -> str:
    """Return the newest release whose code has written a part of an outgoing job.

    `earlier` is that release for the job that this one repeats or continues, or else "". An older
    worker that sends the next task of a chain only passes on what the newer release has written.
    """
    return earlier if is_newer_job(scheme, earlier, installed) else installed.text


def offspring_version(scheme: str, present: str, parents: Iterable[str], installed: Version) -> str:
    """Return the version of a job that a running job sends while its node behaves as `present`.

    After a rollback, a newer job may send jobs that only its own release can run. It need not ask
    a gate for that, because it was itself sent behind one. So they get its version, by which a
    rollback awaits them, and older workers put them back. That ends on a worker without that
    release, whose code can write nothing newer.

    `parents` has the version of the running job, or of each job of a batch.
    """
    newest, text = format_version(scheme, present) if present else None, present
    for sent_under in parents:
        parsed = format_version(scheme, sent_under) if sent_under != text else None
        if newest is not None and parsed is not None and newest < parsed <= installed:
            newest, text = parsed, sent_under
    return text


def _is_older(scheme: str, sent_under: str, lowest: Version) -> bool:
    parsed = format_version(scheme, sent_under) if sent_under else None
    return parsed is not None and parsed < lowest


def put_back_warnings(scheme: str, members: Iterable[Member]) -> Iterator[tuple[str, str]]:
    """Yield the evidence and the remedy for each kind of job that these members put back."""
    kinds: dict[tuple[str, str], list[tuple[Member, PutBackJobs]]] = {}
    for member in members:
        for jobs in member.process.put_back:
            kinds.setdefault((jobs.name, jobs.version), []).append((member, jobs))
    for (name, version), reports in sorted(kinds.items()):
        # The workers get the same jobs in turn, so a sum would count each job several times.
        member, most = max(reports, key=lambda report: report[1].count)
        workers = names_in_prose([worker.id for worker, _ in reports])
        evidence = (
            f"{workers} cannot run {name!r} as the release {version} sends it, and"
            f" {'puts' if len(reports) == 1 else 'put'} back at least {counted(most.count, 'job')}"
        )
        able = f"with the release {version}"
        if _is_older(scheme, version, member.lowest):
            able = f"with an earlier release, whose lowest_supported is {version} or lower"
        yield evidence, f"to run them, start a worker {able}. To discard them, {most.discard}"

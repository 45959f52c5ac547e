"""Which members take the jobs of a backlog, and which queues are left without a worker.

Theory of operation: senders have a backlog, too, so the integration of a job queue lets each member
announce the queues that it takes jobs from. A member that has the backlog but announces nothing may
be a worker for every queue. It has release 0.6.0, or its program uses a queue of its own.

Only a read of the backlog tells which jobs are due. During a bake time, the master's node does
that, and reports the queues without a worker as part of its member.
"""

from __future__ import annotations

from collections.abc import Iterable

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import ANY_QUEUE, DueJobs, Member, MembershipState
from peerupgrade.core.model.snapshot import Snapshot


def workers_of(snapshot: Snapshot, backlog: str, queue: str) -> list[Member]:
    """Return the members that may take a job from this queue now; `ANY_QUEUE` if it is unknown."""
    members = (
        snapshot.members[name]
        for offers, names in groups.grouped(snapshot, _offers).items()
        if any(
            own == backlog and (ANY_QUEUE in (queue, taken) or queue == taken)
            for own, taken in offers
        )
        for name in names
    )
    return [member for member in members if not member.has_lease_ended(snapshot.now_ms)]


def takes_everything(snapshot: Snapshot, backlog: str) -> bool:
    """True if some member is a worker for all queues of a backlog, whatever jobs it has."""
    workers = workers_of(snapshot, backlog, ANY_QUEUE)
    return any((backlog, ANY_QUEUE) in (_offers(worker) or ()) for worker in workers)


def unattended_queues(snapshot: Snapshot) -> list[DueJobs]:
    """Return the reported queues that have due jobs, and still have no worker."""
    reports = groups.grouped(snapshot, _reported)
    found = {(one.backlog, one.queue): one for report in reports for one in report}
    return [found[key] for key in sorted(found) if not workers_of(snapshot, *key)]


def unattended_text(queues: Iterable[DueJobs]) -> str:
    """Say which due jobs no member takes."""
    return ", and ".join(
        f"no member is a worker for {counted(one.jobs, 'due job')} in"
        f"{f' the queue {one.queue!r} of' if one.queue else ''} the backlog {one.backlog!r}"
        for one in queues
    )


def _offers(member: Member) -> frozenset[tuple[str, str]] | None:
    """Return each backlog and queue that a member may take jobs from."""
    if member.membership is not MembershipState.SERVING or not member.backlogs:
        return None
    announced = {one.backlog: one.queues for one in member.process.intakes}
    return frozenset(
        (backlog, queue)
        for backlog in member.backlogs
        for queue in announced.get(backlog, (ANY_QUEUE,))
    )


def _reported(member: Member) -> tuple[DueJobs, ...] | None:
    return member.process.unattended or None

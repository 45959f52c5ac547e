"""Finds the member that should be master, because it would run more of the master jobs.

Theory of operation: a job runs whichever node is master (see `job_offers`). Even so, the role moves
to the member with the most jobs, and then with the newest release, because the jobs of a single
program may rely on their node being the master. Every release of peerupgrade must pass the role on
in this very order, or two of them would send it back and forth.

The role also moves away from a master whose job is failing (R78), but only to a member with the
same jobs. That member must not have failed in the same round, which is a chain of failures on one
node after the other. So the role visits each node once, and then stays. The cause may end on every
node but the last, so that one begins another round after five minutes. That wait doubles each time.

An upgrade comes first: the role does not move to a member that would have to give it up for a hook
or a rollout.
"""

from __future__ import annotations

from collections.abc import Iterator
from collections.abc import Set as AbstractSet

from peerupgrade.core.data.hook_runners import members_with_hooks
from peerupgrade.core.data.migrations import awaited_notes, runners
from peerupgrade.core.data.progress import due_hooks
from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.mastership.job_plan import JobSet, job_set_of
from peerupgrade.core.mastership.job_runs import ROUND_MS, failing_runs, has_failing_runs
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.rollout.order import next_members

_GAP_MS = 30_000  # a job that has not failed for this long ends a round
_ROUND_MS_MAX = 3_600_000


def successor_for_jobs(snapshot: Snapshot, now_ms: int, liveness: Liveness) -> str:
    """Return the member to which the master should hand its role; "" if it should keep it."""
    if not is_formed(snapshot) or not groups.grouped(snapshot, job_set_of):
        return ""
    better = list(_better_members(snapshot, snapshot.members.get(snapshot.record.master), now_ms))
    if not better:
        return ""
    going_down = {member.id for member in next_members(snapshot, now_ms, liveness)}
    if snapshot.record.rollout is not None:
        going_down |= {turn.node for turn in snapshot.record.rollout.turns}
    has_hooks = snapshot.verified and bool(due_hooks(snapshot))
    able = set(members_with_hooks(snapshot)) if has_hooks else set()
    if snapshot.verified and (awaited := awaited_notes(snapshot)):
        able = set(runners(snapshot, awaited[0].migration))
    for names in better:
        free = (names & able if able else names) - going_down
        if successor := living_one(snapshot, free, liveness):
            return successor
    return ""


def living_one(snapshot: Snapshot, names: AbstractSet[str], liveness: Liveness) -> str:
    """Choose one of these members that is alive, or return "". The choice varies with the term."""
    alive = sorted(filter(liveness.is_alive, names))
    return alive[snapshot.record.epoch % len(alive)] if alive and snapshot.record else ""


def _is_above(other: JobSet, own: JobSet | None) -> bool:
    return own is None or (other > own and other.names != own.names)


def _better_members(
    snapshot: Snapshot, master: Member | None, now_ms: int
) -> Iterator[AbstractSet[str]]:
    """Yield the groups of members that would be a better master, the best group first."""
    sets = groups.grouped(snapshot, job_set_of)
    own = job_set_of(master) if master is not None else None

    def above(rank: JobSet | None) -> list[JobSet]:
        return [jobs for jobs in sets if _is_above(jobs, rank)]

    yield from (sets[jobs] for jobs in sorted(above(own), reverse=True))
    failing = [run for run in failing_runs(master) if not run.until_ms] if master else []
    if master is None or own is None or not failing:
        return
    tried = _tried(snapshot, min(run.since_ms for run in failing), now_ms)
    for jobs in sorted(sets, reverse=True):
        # Such a member has the same jobs, and would not pass the role on to another program.
        if above(jobs) == above(own):
            yield sets[jobs] - tried - {master.id}


def _tried(snapshot: Snapshot, since_ms: int, now_ms: int) -> set[str]:
    """Return who else has failed in the round that has reached the master at `since_ms`."""
    members = groups.members_where(snapshot, has_failing_runs)
    runs = [(run.until_ms, run.since_ms, one.id) for one in members for run in failing_runs(one)]
    began_ms, wait_ms, tried = since_ms, ROUND_MS, set()
    for until_ms, first_ms, name in sorted(runs, reverse=True):
        if until_ms + _GAP_MS > began_ms:
            tried.add(name)
            if until_ms - first_ms < ROUND_MS:
                began_ms = min(began_ms, first_ms)
            else:  # that member has ended the previous round
                wait_ms = min(2 * (until_ms - first_ms), _ROUND_MS_MAX)
    return tried if now_ms < since_ms + wait_ms else set()

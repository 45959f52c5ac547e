"""Which master jobs may run on other nodes than the master, and on which nodes they may not (R90).

Theory of operation: every job that a member could run now may be offered, with one exception.

Members do not say which program they are. If one release has the job "send" and the next one has
"deliver" instead, these may be two programs, or the same work under a new name, which must not be
done twice. Then only the jobs of the master or of the higher rank run, until the releases are the
same. Two things remove that doubt. The store remembers which jobs were seen side by side within one
release, and a node with a disk remembers which jobs it had with the older release.

Members with the same version count as one release, unless their `sources` show two builds.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import combinations, product
from typing import NamedTuple

import msgspec
from msgspec import Struct

from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.mastership.job_runs import ROUND_MS, failing_runs, has_failing_runs
from peerupgrade.core.model import groups
from peerupgrade.core.model.job_locks import JobPair, Offers
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.service import runnable_jobs
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.sources import Source, renamed_pairs
from peerupgrade.core.model.versions import Version


class JobSet(NamedTuple):
    """The jobs that a member could run now. The order of these tuples is the members' rank."""

    size: int
    installed: Version
    names: tuple[str, ...]
    sources: tuple[Source, ...] = ()


class JobPlan(Struct, frozen=True):
    """What the master does with the members' jobs.

    Attributes:
        offers: What it offers, unless it runs the job itself.
        held_back: The jobs that may be another release's jobs under other names.
        side_by_side: The pairs of jobs that are known to belong to different programs, sorted.
    """

    offers: Offers = msgspec.field(default_factory=dict)
    held_back: frozenset[str] = frozenset()
    side_by_side: tuple[JobPair, ...] = ()


NO_JOBS = JobPlan()


def job_set_of(member: Member) -> JobSet | None:
    """Return the jobs of a member; None if it could run none now."""
    names = runnable_jobs(member)
    sources = member.process.job_sources
    return JobSet(len(names), member.installed, names, sources) if names else None


def plan_jobs(
    snapshot: Snapshot, now_ms: int, liveness: Liveness, side_by_side: Iterable[JobPair] = ()
) -> JobPlan:
    """Return the plan. `side_by_side` comes from the last one, which the store may not have yet."""
    sets = groups.grouped(snapshot, job_set_of)
    if not sets or snapshot.record is None:
        return NO_JOBS
    known = {*side_by_side, *snapshot.jobs_side_by_side}
    for one, other in combinations(sets, 2):
        if one.installed == other.installed and not _are_two_builds(one, other):
            known |= _pairs(one, other)

    def may_be_renamed(one: JobSet, other: JobSet) -> bool:
        older, newer = sorted((one, other), key=lambda jobs: jobs.installed)
        pairs = _pairs(older, newer)
        if not pairs or not pairs.isdisjoint(known):
            return False
        if older.installed == newer.installed:  # a disk does not tell two builds apart
            return True
        members = map(snapshot.members.__getitem__, sets[newer])
        return not any(_was_other_program(member, older, newer) for member in members)

    master, chosen = snapshot.record.master, list[JobSet]()
    for jobs in sorted(sets, key=lambda jobs: (master in sets[jobs], jobs), reverse=True):
        # A renamed job must not run beside the same job under its former name (R90).
        if not any(may_be_renamed(jobs, other) for other in chosen):  # mutant: R90 renamed
            chosen.append(jobs)
    running = {name for jobs in chosen for name in jobs.names}

    def barred(job: str) -> tuple[str, ...]:
        able = [members for jobs, members in sets.items() if job in jobs.names]
        return _barred(snapshot, now_ms, liveness, job, able)

    return JobPlan(
        {job: barred(job) for job in sorted(running)},
        frozenset(name for jobs in sets for name in jobs.names) - running,
        tuple(sorted(known)),
    )


def _are_two_builds(one: JobSet, other: JobSet) -> bool:
    """True if a job of one set is missing from another build of its module, which has a new one."""
    pairs = renamed_pairs(one.sources, other.sources)
    return any(own.name not in other.names and new.name not in one.names for own, new in pairs)


def _pairs(one: JobSet, other: JobSet) -> set[JobPair]:
    """Return the pairs of a job that only one set has and a job that only the other has."""
    pairs = product({*one.names} - {*other.names}, {*other.names} - {*one.names})
    return {(min(pair), max(pair)) for pair in pairs}


def _was_other_program(member: Member, older: JobSet, own: JobSet) -> bool:
    """True if a member remembers the time of the older release, and did not have its jobs then."""
    past = member.past_jobs
    if past is None or past.since > older.installed:
        return False
    return ({*older.names} - {*own.names}).isdisjoint(past.names)


def _barred(
    snapshot: Snapshot, now_ms: int, liveness: Liveness, job: str, able: list[frozenset[str]]
) -> tuple[str, ...]:
    """Return the members on which a job fails or has just failed, if another can try it (R78).

    So a job that fails everywhere visits each member once, and stays on the last one for a round.
    """
    failed = [
        member.id
        for member in groups.members_where(snapshot, has_failing_runs)
        for run in failing_runs(member)
        if run.name == job and (not run.until_ms or now_ms < run.until_ms + ROUND_MS)
    ]
    untried = (name for names in able for name in names if name not in failed)
    return tuple(failed) if failed and any(map(liveness.is_alive, untried)) else ()

"""Tells operators where each master job runs, or why it does not. No job blocks an upgrade."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.mastership.job_plan import plan_jobs
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import JobRun, JobState, Member, MembershipState
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.service import is_drained, runnable_jobs
from peerupgrade.core.model.snapshot import Snapshot


class Absence(StrEnum):
    """Why no node is known to run a job."""

    WAITING = "waiting"  # it should begin by itself, or vanish with its release
    STOPPED = "stopped"  # it needs an operator
    UNKNOWN = "unknown"


class JobStatus(Struct, frozen=True):
    """One master job of the cluster.

    Attributes:
        node, since_ms: Where it has its state and since when; "" and 0 if no node has begun it.
        note: The error of a failing job, or the reason for its absence.
        remedy: What an operator can do; "" if nothing is known to be wrong.
    """

    name: str
    state: JobState | Absence
    node: str = ""
    since_ms: int = 0
    note: str = ""
    remedy: str = ""

    @property
    def needs_operator(self) -> bool:
        """True if the job does not work, and waiting will probably not help."""
        return self.state in (JobState.FAILING, Absence.STOPPED)

    @property
    def problem(self) -> str:
        """What is wrong with a job that has a remedy, as a clause."""
        if self.state is JobState.FAILING:
            return f"the master job {self.name!r} keeps failing on {self.node}"
        return f"no node runs the master job {self.name!r}"


def job_statuses(snapshot: Snapshot, liveness: Liveness, *, is_live: bool) -> list[JobStatus]:
    """Return the status of each job that a member has. `is_live` says that the store answers."""
    holders: dict[str, list[Member]] = {}
    for member in groups.members_where(snapshot, _has_jobs):
        for name in member.process.jobs:
            holders.setdefault(name, []).append(member)
    if not is_live:
        note = "the store does not answer, and no job runs on a node that cannot reach it"
        return [JobStatus(name, Absence.UNKNOWN, note=note) for name in sorted(holders)]
    master = snapshot.members.get(snapshot.record.master) if snapshot.record else None
    if master is not None and not _may_live(master, liveness):
        master = None
    return [_status(snapshot, name, master, holders[name], liveness) for name in sorted(holders)]


def _status(
    snapshot: Snapshot, name: str, master: Member | None, holders: list[Member], liveness: Liveness
) -> JobStatus:
    lock = snapshot.job_locks.get(name)
    is_locked = lock is not None and snapshot.now_ms < lock.until_ms
    runner = snapshot.members.get(lock.node) if lock is not None and is_locked else master
    run = _run_on(runner, name) if runner is not None else None
    if runner is None or run is None or run.until_ms:
        state, note, remedy = _absence(snapshot, name, master, holders, liveness)
        return JobStatus(name, state, note=note, remedy=remedy)
    remedy = ""
    if run.state is JobState.FAILING:
        remedy = f"remove the cause, which the log of {runner.id} shows"
        if others := [one.id for one in holders if one is not runner and _run_on(one, name)]:
            remedy += (
                f"; the job has failed on {names_in_prose(others)} before, and is tried there again"
                f" later, or at once if you restart {runner.id}"
            )
    return JobStatus(name, run.state, runner.id, run.since_ms, run.error, remedy)


def _absence(
    snapshot: Snapshot, name: str, master: Member | None, holders: list[Member], liveness: Liveness
) -> tuple[Absence, str, str]:
    """Return the state, the reason and the remedy of a job that no node has begun."""
    plan = plan_jobs(snapshot, snapshot.now_ms, liveness)
    living = [member for member in holders if _may_live(member, liveness)]
    able = [member for member in living if runnable_jobs(member)]
    if not able and any(map(_is_on_its_way, living)):
        note = "each node that could run it is starting, stopping or being upgraded"
        return (
            Absence.WAITING,
            note,
            "wait; the job begins once such a node serves",
        )
    names = names_in_prose([member.id for member in able or holders])
    if not able:
        note = f"only {names} can run it, and no such node is in service"
        return Absence.STOPPED, note, "bring back a node that has the job, or start a new one"
    if master is not None and name not in runnable_jobs(master) and name in plan.held_back:
        note = (
            f"it is registered on {names}, but nodes with another release have other jobs, of"
            " which one may be this job under another name"
        )
        remedy = "finish the upgrade, so that all nodes have one release"
        if len(groups.by_installed(snapshot)) == 1:
            remedy += f"; if it belongs to another program, write @node.while_master(name={name!r})"
        return Absence.WAITING, note, remedy
    note = "it waits for an election, a cancelled job, a hook, or a store that has restarted"
    remedy = "wait a few seconds; if it lasts, read the master's log, and run: peerupgrade doctor"
    return Absence.WAITING, note, remedy


def _run_on(member: Member, name: str) -> JobRun | None:
    return next((run for run in member.process.runs or () if run.name == name), None)


def _may_live(member: Member, liveness: Liveness) -> bool:
    return liveness.of(member.id) in (Verdict.ALIVE, Verdict.SUSPECTED)


def _is_on_its_way(member: Member) -> bool:
    return member.membership is MembershipState.SERVING or is_drained(member)


def _has_jobs(member: Member) -> bool:
    return bool(member.process.jobs)

"""What requests and jobs say about a release: does a kind of them fail, and has any succeeded?

Theory of operation: a bake time is evidence only if the release does its work in it (R69). The
total of a process cannot show that, because a busy route that works hides one that always fails. So
members count by name, and the counts of all members are added up.

The members of the previous release may be gone by then, so `work_notes` remembers how they fared.
"""

from __future__ import annotations

from collections.abc import Iterable
from collections.abc import Set as AbstractSet

from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member, is_healthy
from peerupgrade.core.model.names import join_names
from peerupgrade.core.model.service import fails_requests
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.work import NO_NOTES, Tally, WorkNotes, WorkReport

_NOTHING = WorkReport()


def failing_names(snapshot: Snapshot, ignored: AbstractSet[str] = frozenset()) -> str:
    """Say which routes and tasks fail, unless they did with the previous release; or return ""."""
    members, excused = reporters(snapshot, ignored), _notes(snapshot).excused
    failing = [one for one in pooled(present_reports(snapshot, members)) if one.fails]
    # A route that was broken before would otherwise hold every release back.
    failing = [one for one in failing if one.name not in excused]  # mutant: R69 before
    if not failing:
        return ""
    worst, *others = sorted(failing, key=lambda one: (-one.failed, one.name))
    names = {
        member.id
        for member in members
        if any(one.name == worst.name and one.failed for one in report_of(member).tallies)
    }
    where = groups.join_members(snapshot, names) if names else "processes that have stopped"
    also = f", and {join_names([one.name for one in others])} failed, too" if others else ""
    return (
        f"{worst.name} has failed {worst.failed} of {worst.failed + worst.succeeded} times"
        f" on {where}{also}"
    )


def newly_failing_members(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that fail most requests, unless those failures are old or excused.

    This covers what no single name shows: requests that hang, a few failures each of many names,
    and members of release 0.6.0, which report no names.
    """
    return groups.names_where(snapshot, _fails_newly, _notes(snapshot).excused)


def unready_names(snapshot: Snapshot) -> str:
    """Say which routes have only answered "not ready" in a warm-up that goes on; or return ""."""
    excused = _notes(snapshot).excused
    # A process whose answers are all of that kind counts as starting, which holds a raise anyway.
    for member in filter(lambda member: is_healthy(member.health), reporters(snapshot)):
        for tally in report_of(member).tallies:
            if tally.unready and tally.name not in excused:
                return f"{tally.name} is not ready on {member.id}"
    return ""


def silence(snapshot: Snapshot, release: Version) -> str:
    """Say that a release has done no work yet, although the previous one had; or return ""."""
    record, notes = snapshot.record, _notes(snapshot)
    if record is None or record.acting is None or not had_work(record.acting, notes):
        return ""
    if any(version >= release for version in working_releases(snapshot)):
        return ""
    # An agent, or a member of release 0.6.0, would never report the work that it does.
    can_tell = groups.grouped(snapshot, _tells_work)
    if can_tell.keys() != {"yes"}:
        return ""
    return f"no request or job has succeeded with {release} yet, although some did before"


def awaited_work(snapshot: Snapshot, release: Version) -> str:
    """Say why the bake time of a release may not end, even if its time is up; or return ""."""
    return unready_names(snapshot) or silence(snapshot, release)


def present_reports(snapshot: Snapshot, members: Iterable[Member]) -> list[WorkReport]:
    """Return the reports of stopped processes whose release still runs, and those of `members`."""
    releases = [version for version, _ in groups.by_installed(snapshot)]
    departed = [one.report for one in _notes(snapshot).departed if one.installed in releases]
    return [*departed, *map(report_of, members)]


def pooled(reports: Iterable[WorkReport]) -> list[Tally]:
    """Add up the tallies by name. Of the reports about the same counters, only the last counts."""
    distinct = {(report.counters, one.name): one for report in reports for one in report.tallies}
    sums: dict[str, Tally] = {}
    for one in distinct.values():
        known = sums.get(one.name) or Tally(one.name)
        sums[one.name] = Tally(
            one.name,
            known.succeeded + one.succeeded,
            known.failed + one.failed,
            known.unready + one.unready,
        )
    return list(sums.values())


def had_work(acting: Version, notes: WorkNotes) -> bool:
    """True if the release of the acting version has done work, perhaps in its own bake time."""
    has_risen = notes.baking is not None and notes.baking <= acting
    return has_risen or (notes.active is not None and notes.active >= acting)


def working_releases(snapshot: Snapshot) -> tuple[Version, ...]:
    """Return the releases that have done work on a present member, or in the present bake time."""
    return (*groups.grouped(snapshot, _worked), *filter(None, [_notes(snapshot).baking]))


def _notes(snapshot: Snapshot) -> WorkNotes:
    return snapshot.record.work if snapshot.record is not None else NO_NOTES


def reporters(snapshot: Snapshot, ignored: AbstractSet[str] = frozenset()) -> list[Member]:
    """List the members that report tallies."""
    return groups.by_name(snapshot, groups.names_where(snapshot, _has_tallies) - ignored)


def report_of(member: Member) -> WorkReport:
    """Return a member's report. That of an observer says nothing about its release."""
    return _NOTHING if member.observes else member.process.work or _NOTHING


def _has_tallies(member: Member) -> bool:
    return bool(report_of(member).tallies)


def _worked(member: Member) -> Version | None:
    return member.installed if report_of(member).worked == member.installed else None


def _tells_work(member: Member) -> str:
    """Return "yes" if a member reports its work, and "no" if an embedded node fails to."""
    if member.observes:
        return ""
    return "yes" if member.process.work is not None else "no" if member.has_own_program else ""


def _fails_newly(excused: tuple[str, ...], member: Member) -> bool:
    report = member.process.work
    if report is None or report.hangs or not fails_requests(member):
        return fails_requests(member)
    old = sum(tally.failed for tally in report.tallies if tally.name in excused)
    return sum(tally.failed for tally in report.tallies) > 2 * old

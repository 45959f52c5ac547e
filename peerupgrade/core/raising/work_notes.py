"""What the master notes in the cluster record about the members' requests and jobs (R69).

Theory of operation: a member reports a name by itself only if most of its calls fail there, so a
healthy service sends no counts. Those reports alone would make a rare error look like the rule, if
many members each have few calls. So the master lists such names in the cluster record as *watched*,
and then the other members report their successes, too.

A server may recycle each worker before a rare route has failed five times in it. So the master
copies the last report of a process that shuts down, and keeps it for a bake time.

A release is judged against the previous one, whose members may be gone before its own start. So the
master also notes which names fail with the previous release, and whether that has any work. A note
about a name is dropped when the name recovers. Otherwise one outage would excuse it for good.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import nsmallest

from msgspec.structs import replace

from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member, ProcessReport
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.work import EXPIRY_MS, FAILED_MIN, Departed, WorkNotes, WorkReport
from peerupgrade.core.raising.bake_clock import is_held_by_downgrade
from peerupgrade.core.raising.schema_bake import announced_schemas
from peerupgrade.core.raising.undisturbed import bake_ms
from peerupgrade.core.raising.work import (
    had_work,
    pooled,
    present_reports,
    report_of,
    reporters,
    working_releases,
)

_EXCUSED_MAX, _WATCHED_MAX, _DEPARTED_MAX = 64, 16, 16
_WATCHED_FROM = 2  # failures; the successes should be known before there are enough for a verdict


def due_work_notes(snapshot: FormedSnapshot, now_ms: int) -> WorkNotes:
    """Return the notes that the cluster record should have now."""
    record, members = snapshot.record, reporters(snapshot)
    acting, working = record.acting, working_releases(snapshot)
    has_worked = had_work(acting, record.work) or any(one <= acting for one in working)
    notes = _with_due_excuses(snapshot, members)
    reports = present_reports(snapshot, members)
    suspects = {one.name for report in reports for one in report.tallies if one.is_suspect}
    watched = {
        one.name
        for one in pooled(reports)
        if one.name in suspects and one.failed + one.unready >= _WATCHED_FROM
    }
    return replace(
        notes,
        active=acting if has_worked else None,
        # A release that is deployed again, perhaps with other code, must show its work again.
        baking=max((one for one in working if _is_baking(record) and one > acting), default=None),
        watched=_limited(watched.difference(notes.excused), notes.watched, _WATCHED_MAX),
        departed=_due_departed(snapshot, members, now_ms),
    )


def is_noted(record: ClusterRecord, installed: Version, process: ProcessReport) -> bool:
    """True unless the cluster would forget something about a member's work if that left now."""
    notes, acting, report = record.work, record.acting, process.work
    if acting is None or report is None:
        return True
    worked, last = report.worked, _last_report(process, notes)
    if last is not None and all(last != one.report for one in notes.departed):
        return False
    if installed > acting:
        is_new = worked == installed and (notes.baking is None or notes.baking < installed)
        return not (is_new and _is_baking(record))
    failing = {tally.name for tally in report.tallies if tally.keeps_failing}
    return (worked is None or had_work(acting, notes)) and failing.issubset(notes.excused)


def _with_due_excuses(snapshot: FormedSnapshot, members: Iterable[Member]) -> WorkNotes:
    """Return the notes with the names that fail with the previous release."""
    acting, notes = snapshot.record.acting, snapshot.record.work
    # What has failed with a release that was rolled back must not excuse its correction.
    if notes.downgrades != snapshot.record.downgrades:
        notes = replace(notes, excused=(), inherited=())
    schemas = announced_schemas(snapshot) or frozenset(notes.schemas)
    inherited = notes.inherited if schemas.issubset(notes.schemas) else notes.excused
    # A release that only brings a contraction has the acting version, but must not excuse itself.
    # It may have done so already, because it can fail before it says that a contraction waits.
    if groups.names_where(snapshot, _awaits_own_contraction, acting):
        excused = tuple(name for name in notes.excused if name in inherited)
    else:
        reports = [one.report for one in notes.departed if one.installed <= acting]
        tallies = pooled(reports + [report_of(one) for one in members if one.installed <= acting])
        failing = {one.name for one in tallies if one.keeps_failing}
        well = {one.name for one in tallies if one.succeeded >= FAILED_MIN and not one.is_suspect}
        excused = _limited(failing.union(notes.excused) - well, failing, _EXCUSED_MAX)
    return replace(
        notes,
        excused=excused,
        downgrades=snapshot.record.downgrades if excused else 0,
        schemas=tuple(sorted(schemas)) if excused else (),
        inherited=tuple(name for name in inherited if name in excused),
    )


def _due_departed(
    snapshot: FormedSnapshot, members: Iterable[Member], now_ms: int
) -> tuple[Departed, ...]:
    """Return the last reports that have not expired, and those of members that shut down."""
    notes, kept_ms = snapshot.record.work, bake_ms(snapshot) or EXPIRY_MS
    # An entry that seems to last much longer was made before the store's clock was set back.
    latest_ms = now_ms + 2 * max(kept_ms, EXPIRY_MS)
    due = {one.report.counters: one for one in notes.departed if now_ms < one.until_ms < latest_ms}
    last = {
        report.counters: Departed(member.installed, report, now_ms + kept_ms)
        for member in members
        if (report := _last_report(member.process, notes))
    }
    for counters, one in list(last.items())[:_DEPARTED_MAX]:
        known = due.pop(counters, one)
        due[counters] = known if known.report == one.report else one
    return tuple(due.values())[-_DEPARTED_MAX:]


def _last_report(process: ProcessReport, notes: WorkNotes) -> WorkReport | None:
    """Return what to keep of a process that shuts down; None if it does not, or has nothing.

    A name that fails by this report alone has already started the bake time over. Its failures
    must not count against a corrected release.
    """
    if process.work is None or not process.is_closed:
        return None
    tallies = tuple(
        replace(one, unready=0)
        for one in process.work.tallies
        if (one.succeeded or one.failed) and not one.fails and one.name not in notes.excused
    )
    return WorkReport(None, tallies, process.work.counters) if tallies else None


def _is_baking(record: ClusterRecord) -> bool:
    """True during a bake time, except while a downgrade waits for the corrected release."""
    return record.bake is not None and not is_held_by_downgrade(record)


def _limited(names: Iterable[str], preferred: Iterable[str], most: int) -> tuple[str, ...]:
    first = frozenset(preferred)
    return tuple(sorted(nsmallest(most, names, key=lambda name: (name not in first, name))))


def _awaits_own_contraction(acting: Version, member: Member) -> bool:
    return member.awaits_contraction and member.installed <= acting

"""Fills in the fields of the cluster record that releases before 0.6.0 have not stored.

Theory of operation: such a record has the defaults in these fields, although the facts follow from
its other fields and from the members. The master commits the completed record before any other
decision, so no rule has to make up for a missing field.

Nothing in a store tells which release has written it, and a backup or a state directory can bring
an old record back at any time. So the master asks before each decision, and a complete record must
come back unchanged. Only fields that 0.6.0 knows may be filled in, because it can be master next.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

from peerupgrade.core.data.progress import format_version
from peerupgrade.core.model.holders import holds_of, with_changed_holds
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import FormedRecord
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.rollout.rollback import with_last_good

# Up to 0.3.0, only its reason has marked the hold of an abort. Up to 0.6.0, that reason has ended
# with advice for those releases, which no screen shows.
_ABORTED = re.compile(
    r"(?P<reason>the rollout to (?P<release>\S+) was aborted.*)"
    r"; to remove that release instead: peerupgrade upgrade abort --rollback"
)


def with_missing_fields(snapshot: FormedSnapshot) -> FormedRecord:
    """Return the record of a snapshot with all its fields; the same object if it lacks none."""
    record = _with_first_migration(_with_held_release(_with_rejected_release(snapshot.record)))
    # The last good release depends on the rejected ones, so it follows in the next decision.
    return _with_rollback_target(snapshot) if record is snapshot.record else record


def _with_rollback_target(snapshot: FormedSnapshot) -> FormedRecord:
    """Note the last good release, if a rollback has begun without it."""
    record, rollout = snapshot.record, snapshot.record.rollout
    if rollout is None or not (rollout.takes_all_back or rollout.rolling_back):
        return record
    noted = with_last_good(snapshot, rollout)
    return record if noted is rollout else replace(record, rollout=noted)


def _with_rejected_release(record: FormedRecord) -> FormedRecord:
    """Note the release of the last rollout as rejected, if it was aborted or rolled back."""
    last = record.rollout_end
    if last is None or last.given_up or last.phase.goes_forward or not last.kind.can_be_rolled_back:
        return record
    return replace(record, rollout_end=replace(last, given_up=(last.version,)))


def _with_held_release(record: FormedRecord) -> FormedRecord:
    """Give the hold of an abort the release that its reason names, and drop the advice."""

    def completed(hold: Hold) -> Hold:
        found = _ABORTED.fullmatch(hold.reason)
        release = hold.release or (found and format_version(record.scheme, found["release"]))
        return replace(hold, reason=found["reason"], release=release) if found and release else hold

    is_complete = all(completed(hold) is hold for hold in holds_of(record))
    return record if is_complete else with_changed_holds(record, completed)


def _with_first_migration(record: FormedRecord) -> FormedRecord:
    """Note that the store has the migrations of its last upgrade, unless it has lost writes."""
    if record.first_migrated_from is not None or record.completion is None or record.verification:
        return record
    before = format_version(record.scheme, record.completion.before)
    return record if before is None else replace(record, first_migrated_from=before)

"""The hold that keeps the acting version from rising to a rejected release (R46).

Theory of operation: all members can have a rejected release right after its rollout was aborted, or
later, when the last node with an older release retires. A raise cannot be undone, so the master
sets a hold. It is an ordinary hold, so the store enforces it, and an
operator who trusts the release after all can end it. The master ends the hold itself as soon as the
next raise would lead to another release.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import is_rejected_release, is_removed_release
from peerupgrade.core.model.holders import (
    held_release,
    holds_of,
    is_of_abort,
    is_of_downgrade,
    with_own_hold,
    without_holds,
)
from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.notes import abort_note
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.blockers import raise_target


def abort_hold(release: Version, by: str, now_ms: int) -> Hold:
    """Return the hold that keeps the acting version from rising to a rejected release."""
    return Hold(by, abort_note(release.text), now_ms, 0, release, HoldCause.ABORT)


def without_abort_hold(record: ClusterRecord) -> ClusterRecord:
    """Return the record after the hold of an abort has ended by itself."""
    return replace(without_holds(record, is_of_abort), hold_lapsed=True)


def with_due_hold(snapshot: FormedSnapshot, now_ms: int) -> ClusterRecord:
    """Return the record with the hold of an abort set or ended; unchanged if neither is due."""
    record, last = snapshot.record, snapshot.record.rollout_end
    held = held_release(record)
    if last is None or not (held or last.given_up):
        return record
    target = raise_target(snapshot, record)
    if target is None:
        return record
    # The last report of a member that is away for its turn can be older than its installation.
    expected = min(groups.grouped(snapshot, _expected_release))
    if not any(
        release == held or is_rejected_release(record, release) for release in (target, expected)
    ):
        if held is None and not last.was_held:
            return record
        # No rejected release is next any longer. If the hold stayed, it would block a good release.
        ended = without_abort_hold(record) if held else record  # mutant: R46 ends
        return replace(ended, rollout_end=replace(last, was_held=False))
    # If `was_held` is set and the hold is gone, an operator has ended it, and that decision stands.
    is_due = target > record.acting and is_rejected_release(record, target) and not last.was_held
    # An abort sets a hold only if a raise is ahead at that moment. This hold covers the case that
    # the last node with an older release leaves afterwards.
    if not is_due or _was_installed_by_hand(snapshot, target):  # mutant: R46 later
        return record
    # Whoever ends the hold of a downgrade means to return to that release, so it needs no second.
    if not any(map(is_of_downgrade, holds_of(record))):
        record = with_own_hold(record, abort_hold(target, last.aborted_by or record.master, now_ms))
    return replace(record, rollout_end=replace(last, was_held=True))


def _expected_release(member: Member) -> Version:
    """Return the release that a member will have once it is back from its turn."""
    progress = member.turn_progress
    return progress.version if progress and progress.is_out_of_service else member.installed


def _was_installed_by_hand(snapshot: FormedSnapshot, release: Version) -> bool:
    """True if an operator has asked for the release by installing it without a rollout."""
    # A stale image is no such request. Its host is about to install the last good release (R100).
    is_stale = is_removed_release(snapshot.record, release) and any(  # mutant: R100 hold
        member.goes_back and member.installed == release for member in snapshot.members.values()
    )
    return not is_stale and release in groups.grouped(snapshot, _installed_by_hand)


def _installed_by_hand(member: Member) -> Version | None:
    progress = member.turn_progress
    return None if progress and progress.version == member.installed else member.installed

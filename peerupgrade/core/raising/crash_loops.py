"""Tells a release that keeps crashing from a platform that now and then kills a container (R58).

The store cannot see why a process has vanished, so one crash proves nothing. Neither do many at
once, as when a machine with all its workers is lost. What marks a crash loop is the succession: a
member that was started after a crash soon crashes, too.
"""

from __future__ import annotations

from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Crash, Member, crash_of
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version


def repeated_crash(snapshot: Snapshot, oldest: Version, within_ms: int) -> Crash | None:
    """Return the latest crash in a crash loop of the release `oldest` or a newer one; or None.

    That is the crash of a member that ran for less than `within_ms`, and was started after another
    member with its release had crashed.
    """
    # A member is excluded up to one lease after its own has ended, and a raise must not slip in.
    lapsed = groups.members_where(snapshot, _has_lapsed, snapshot.now_ms)  # mutant: R58 lapsed
    noted = (*snapshot.crashes, *(crash_of(member, snapshot.now_ms) for member in lapsed))
    crashes = [crash for crash in noted if crash is not None and crash.installed >= oldest]
    first_ms = min((crash.seen_at_ms for crash in crashes), default=0)
    repeated = [  # mutant: R58 once, R58 old
        crash
        for crash in crashes
        if crash.joined_at_ms > first_ms and crash.seen_at_ms < crash.joined_at_ms + within_ms
    ]
    return max(repeated, key=lambda crash: crash.at_ms, default=None)


def _has_lapsed(now_ms: int, member: Member) -> bool:
    return member.has_lease_ended(now_ms)

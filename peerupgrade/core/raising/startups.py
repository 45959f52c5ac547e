"""What the cluster does for an application that may be waiting for it in its startup (R68).

Theory of operation: a startup holds the acting version back, so a startup that waits for the
upgrade would deadlock. Its node therefore reports how far the cluster may go (`StartupNeed`). Such
a report is no proof that the release works. So the raise that is made for a startup also pauses all
migrations, conversions and contractions, just as an operator can. The pause outlives the process,
every node respects it, and a downgrade stays possible for as long as it lasts.
"""

from __future__ import annotations

from peerupgrade.core.data.progress import due_hooks
from peerupgrade.core.model import groups
from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.member import Member, MembershipState, StartupNeed
from peerupgrade.core.model.notes import STARTUP_NOTE
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot
from peerupgrade.core.raising.undisturbed import unready_members


def waiting_startups(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that let the upgrade go on, although they have not started yet."""
    return frozenset[str]().union(*groups.grouped(snapshot, _need).values())


def startups_before_raise(snapshot: FormedSnapshot) -> list[Member]:
    """Return the starting members that allow only the `before` hooks, once those have run."""
    names = groups.grouped(snapshot, _need).get(StartupNeed.HOOKS)
    if not names or not snapshot.record.is_raising or due_hooks(snapshot):
        return []
    return list(groups.by_name(snapshot, names))


def pause_at_raise(snapshot: FormedSnapshot, now_ms: int) -> Hold | None:
    """Return the pause that the record gets together with a higher acting version."""
    # Without a pause, migrations would rule out a downgrade for a release that may never start.
    names = waiting_startups(snapshot)  # mutant: R68
    if snapshot.record.pause is not None or not names:
        return snapshot.record.pause
    return Hold(min(names), STARTUP_NOTE, now_ms, stated_cause=HoldCause.STARTUP)


def is_paused_for_startup(record: ClusterRecord) -> bool:
    """True if the acting version rose for a startup, and no startup has succeeded since."""
    return record.pause is not None and record.pause.cause is HoldCause.STARTUP


def has_startup_succeeded(snapshot: FormedSnapshot) -> bool:
    """True if the pause for a startup can end, because that member or a successor has started."""
    pause = snapshot.record.pause
    if pause is None or not is_paused_for_startup(snapshot.record):
        return False
    if waiting_startups(snapshot) or unready_members(snapshot):
        return False
    # A member that was already running says nothing about the startup that caused the pause.
    return any(  # mutant: R68 other
        member.id == pause.by or member.joined_at_ms > pause.at_ms
        for member in snapshot.members.values()
        if member.health is not None and member.membership is MembershipState.SERVING
    )


def _need(member: Member) -> StartupNeed | None:
    return member.process.startup_need

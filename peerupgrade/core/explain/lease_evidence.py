"""Adds to the blockers of an upgrade that their members' leases are running out, or have ended."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache, partial

from msgspec.structs import replace

from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.ways import Act, If, Ways, exclude, start, wait
from peerupgrade.core.raising.blockers import highest_installed
from peerupgrade.core.reasons.codes import Blocker, Trait
from peerupgrade.core.reasons.member_reasons import older_version

_ABOUT_MEMBER = Trait.MEMBER | Trait.STOPPED_STEP
_FORGETS = wait("wait: the cluster forgets a container after its lease has ended")


def with_lease_evidence(
    blockers: Iterable[Blocker], snapshot: Snapshot, now_ms: int
) -> list[Blocker]:
    """Extend each blocker about a member with the state of its lease, if that is running out."""
    shown, is_newest_gone = [], cache(partial(_is_newest_gone, snapshot))
    for blocker in blockers:
        member = snapshot.members.get(blocker.subject)
        if blocker.code is older_version.code and is_newest_gone():
            # The platform has just rolled back, so the advice to finish the deploy would undo that.
            gone = "the containers with that version have stopped renewing their leases"
            shown.append(replace(blocker.noting(gone, gone), ways=(_FORGETS,), is_passing=True))
        elif member and member.ephemeral and member.membership is not MembershipState.AWAY:
            shown.append(_for_container(blocker, member, snapshot, now_ms))
        elif member is None or not member.lease_ms or not blocker.code.has(_ABOUT_MEMBER):
            shown.append(blocker)
        elif member.membership is MembershipState.AWAY and member.has_lease_ended(now_ms):
            ended = _with_ended_lease(blocker, member, now_ms)
            shown.append(blocker if blocker.is_outage else ended)  # a new start may crash, too
        elif blocker.code.has(Trait.MEMBER) and _is_late(member, snapshot):
            shown.append(_with_late_renewal(blocker, member, now_ms))
        else:
            shown.append(blocker)
    return shown


def _is_newest_gone(snapshot: Snapshot) -> bool:
    newest = highest_installed(snapshot)
    holders = (member for member in snapshot.members.values() if member.installed == newest)
    return all(member.ephemeral and _is_late(member, snapshot) for member in holders)


def _for_container(blocker: Blocker, member: Member, snapshot: Snapshot, now_ms: int) -> Blocker:
    """Adapt a blocker to an ephemeral node, which operators neither start nor exclude.

    If its container is gone, the cluster forgets it. If it runs, it would only join again.
    """
    blocker = blocker.without(Act.EXCLUDE)
    if blocker.code.has(Trait.MEMBER) and _is_late(member, snapshot):
        ways: Ways = (_FORGETS,)
        return replace(_with_late_renewal(blocker, member, now_ms), ways=ways, is_passing=True)
    if blocker.code.has(Trait.UNRESPONSIVE):
        replacing = start(member.id, words="replace {nodes}").only(If.LASTS)
        ways = (wait("wait: the cluster forgets a container that is gone"), replacing)
        return replace(blocker, ways=ways)
    return blocker


def _with_ended_lease(blocker: Blocker, member: Member, now_ms: int) -> Blocker:
    """Add to a blocker that its member's lease has ended while the member was out of service.

    The blocker's remedy becomes to start the node again or to exclude it, because nothing else
    helps while the node does not run.
    """
    ended = f"ended {(now_ms - member.lease_until_ms) / 1000:.0f} s ago"
    blocker = blocker.noting(
        f"its lease {ended}, and it is not excluded while it is away", f"their leases {ended}"
    )
    return replace(blocker, ways=(start(member.id), exclude(member.id)))


def _with_late_renewal(blocker: Blocker, member: Member, now_ms: int) -> Blocker:
    left_s = (member.lease_until_ms - now_ms) / 1000
    ends = f"ends in {left_s:.0f} s" if left_s > 0 else f"ended {-left_s:.0f} s ago"
    blocker = blocker.noting(
        f"it has stopped renewing its lease, which {ends}",
        f"they have stopped renewing their leases, of which each {ends}",
    )
    return replace(blocker, ways=(*blocker.ways, wait("wait: the master excludes it after that")))


def _is_late(member: Member, snapshot: Snapshot) -> bool:
    """True if a member is late in renewing its lease, because less than half of it is left.

    A member normally renews when a third of the lease has passed. A member that is out of service
    (away) is never late.
    """
    # Renewals are not broadcast, so the time since the snapshot was read proves nothing.
    left_ms = member.lease_until_ms - snapshot.now_ms
    return member.membership is not MembershipState.AWAY and left_ms < member.lease_ms / 2

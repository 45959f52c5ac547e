"""Finds the members whose peerupgrade is too old to run beside this release (R36).

Theory of operation: the rules take for granted that every member behaves as `OLDEST_PEER` or a
later release does. The protocol level cannot keep an earlier one out: each node runs its own
admission script, and a higher level would refuse `OLDEST_PEER`, too. So the master does nothing
irreversible beside such a member. No version or level rises, and no node gets a newer release. A
rollback goes on, because it restores a service.

A stopped member is only a stored entry. It is replaced when its node starts with a later release.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from peerupgrade.core.model import groups
from peerupgrade.core.model.levels import OLDEST_PEER
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.errors import VersionError


def outdated_peers(snapshot: Snapshot) -> Sequence[Member]:
    """List the members that have an outdated peerupgrade, and are not stopped, sorted by name."""
    return groups.members_where(snapshot, is_outdated_peer)


def is_outdated_peer(member: Member) -> bool:
    """True if a member's peerupgrade is older than `OLDEST_PEER`, and the member is not stopped."""
    return _is_outdated(member.release) and member.membership is not MembershipState.AWAY


@lru_cache(maxsize=16)
def _is_outdated(release: str) -> bool:
    try:
        return parse_version(release) < parse_version(OLDEST_PEER)
    except VersionError:  # the member names no release
        return True

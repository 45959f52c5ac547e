"""Tells operators about nodes that have failed to start, and so block no upgrade.

Such a node has usually left the cluster, or was never admitted. Without these warnings, a deploy
that has failed would look like a cluster in which all is well.
"""

from __future__ import annotations

from collections.abc import Iterator

from peerupgrade.core.membership.health import STILL_STARTING
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Crash, Member, MembershipState
from peerupgrade.core.model.service import is_drained
from peerupgrade.core.model.snapshot import REFUSAL_MS, Snapshot


def failed_applications(snapshot: Snapshot, now_ms: int) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the evidence and a remedy for each node whose application has failed."""
    remedy = "read the application's log, and start it again with a release that works"
    for member in groups.members_where(snapshot, _has_stopped_in_startup):
        evidence = f"did not finish its startup with release {member.installed}"
        yield member.id, f"the application of {member.id} {evidence}", remedy
    left = snapshot.failed_member
    if left is not None and now_ms < left.at_ms + REFUSAL_MS and not _has_successor(snapshot, left):
        evidence = f"has failed with release {left.installed}, and has left the cluster"
        yield left.id, f"the application of {left.id} {evidence}", remedy


def failed_starts(snapshot: Snapshot, now_ms: int) -> Iterator[str]:
    """Yield a clause for each node that has failed or was refused, and has not started since."""
    yield from (evidence for _, evidence, _ in failed_applications(snapshot, now_ms))
    refused = snapshot.refused_release
    if refused is not None and now_ms < refused.at_ms + REFUSAL_MS:
        member = snapshot.members.get(refused.id)  # older releases keep the note when they join
        if member is None or member.joined_at_ms < refused.at_ms:
            yield f"{refused.id} cannot start, because release {refused.installed} was refused"


def _has_stopped_in_startup(member: Member) -> bool:
    is_starting = member.health is not None and member.health.note == STILL_STARTING
    # A rollout has its own blockers for the members that it has drained.
    return is_starting and member.membership is MembershipState.AWAY and not is_drained(member)


def _has_successor(snapshot: Snapshot, crash: Crash) -> bool:
    """True if the node, or one whose release is not older, has joined since the failure."""
    joined = (one for one in snapshot.members.values() if one.joined_at_ms >= crash.at_ms)
    return any(one.id == crash.id or one.installed >= crash.installed for one in joined)

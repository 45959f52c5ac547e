"""Tells operators about nodes that have failed to start, and so block no upgrade.

Such a node has usually left the cluster, or was never admitted. Without these warnings, a deploy
that has failed would look like a cluster in which all is well.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from peerupgrade.core.explain.older_everywhere import rollback_remedy
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Crash, Member, MembershipState
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.notes import is_startup_note
from peerupgrade.core.model.service import is_drained
from peerupgrade.core.model.snapshot import REFUSAL_MS, FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.ways import in_words
from peerupgrade.core.reasons.member_reasons import below_acting


def mutual_waiters(snapshot: Snapshot, is_alive: Callable[[str], bool]) -> list[str]:
    """Return the members whose startups wait for peers, if no other startup can end that wait."""
    starting = [one for one in groups.members_where(snapshot, _is_closed) if is_alive(one.id)]
    are_waiting = all(one.process.waits_for_peers for one in starting)
    return [one.id for one in starting] if are_waiting and len(starting) > 1 else []


def mutual_wait(names: Sequence[str]) -> tuple[str, str]:
    """Return the evidence and the remedy for startups that seem to wait for each other."""
    return (
        f"the startups of {names_in_prose(names)} seem to wait for each other, because no peer is"
        " `operating` before its own startup has ended",
        "let a startup wait only for peers that are `is_alive`, and wait for `operating` peers"
        " after it; see `peerupgrade guide peers`",
    )


def failed_applications(
    snapshot: Snapshot, now_ms: int, is_alive: Callable[[str], bool]
) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the evidence and a remedy for each application that cannot start."""
    if waiters := mutual_waiters(snapshot, is_alive):
        yield waiters[0], *mutual_wait(waiters)
    remedy = "read the application's log, and start it again with a release that works"
    stopped = groups.members_where(snapshot, _has_stopped_in_startup)
    if is_formed(snapshot):
        acting = snapshot.record.acting
        yield from _too_old([one for one in stopped if one.installed < acting], snapshot, is_alive)
        stopped = [one for one in stopped if one.installed >= acting]
    for member in stopped:
        evidence = f"did not finish its startup with release {member.installed}"
        yield member.id, f"the application of {member.id} {evidence}", remedy
    left = snapshot.failed_member
    if left is not None and now_ms < left.at_ms + REFUSAL_MS and not _has_successor(snapshot, left):
        evidence = f"has failed with release {left.installed}, and has left the cluster"
        yield left.id, f"the application of {left.id} {evidence}", remedy


def _too_old(
    members: Sequence[Member], snapshot: FormedSnapshot, is_alive: Callable[[str], bool]
) -> Iterator[tuple[str, str, str]]:
    """Yield the warnings for members whose start has failed only because of the acting version."""
    if not members:
        return
    record = snapshot.record
    back = rollback_remedy(min(one.installed for one in members), snapshot, is_alive)
    for member in members:
        evidence = (
            f"{member.id} cannot start with release {member.installed}, because the cluster acts"
            f" at {record.acting}"
        )
        newer = below_acting(record, member).ways[0]
        yield member.id, evidence, in_words((back, newer) if back else (newer,))


def failed_starts(
    snapshot: Snapshot, now_ms: int, is_alive: Callable[[str], bool]
) -> Iterator[str]:
    """Yield a clause for each node that has failed or was refused, and has not started since."""
    yield from (evidence for _, evidence, _ in failed_applications(snapshot, now_ms, is_alive))
    refused = snapshot.refused_release
    if refused is not None and now_ms < refused.at_ms + REFUSAL_MS:
        member = snapshot.members.get(refused.id)  # the note can outlast a later start
        if member is None or member.joined_at_ms < refused.at_ms:
            yield f"{refused.id} cannot start, because release {refused.installed} was refused"


def _is_closed(member: Member) -> bool:
    return member.process.is_closed and member.membership is MembershipState.SERVING


def _has_stopped_in_startup(member: Member) -> bool:
    is_starting = member.health is not None and is_startup_note(member.health.note)
    # A rollout has its own blockers for the members that it has drained.
    return is_starting and member.membership is MembershipState.AWAY and not is_drained(member)


def _has_successor(snapshot: Snapshot, crash: Crash) -> bool:
    """True if the node, or one whose release is not older, has joined since the failure."""
    joined = (one for one in snapshot.members.values() if one.joined_at_ms >= crash.at_ms)
    return any(one.id == crash.id or one.installed >= crash.installed for one in joined)
